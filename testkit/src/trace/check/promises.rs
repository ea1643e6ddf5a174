//! Rules for promises to other nodes (Raft figure 2: "updated on stable storage before
//! responding").
//!
//! - **durable-promise**: votes, candidacies and acknowledgements are durable before they are sent.
//! - **acknowledged-held**: acknowledged entries are in the log.

use super::node::Node;
use super::{Verdict, ensure};
use crate::trace::MessageSummary;

const DURABLE: &str = "durable-promise";

pub(super) fn on_send(node: &mut Node, (to, term): (u64, u64), says: &MessageSummary) -> Verdict {
    if !node.is_known {
        return Ok(());
    }
    let (id, promised) = (node.id, node.promised);
    match *says {
        MessageSummary::VoteReply { granted: true } => {
            let is_durable = promised.term == term && promised.vote == Some(to);
            ensure(is_durable || promised.term > term, DURABLE, || {
                format!("N{id} votes for N{to} in term {term} before the vote is durable")
            })
        }
        MessageSummary::Vote { last, .. } => {
            let is_durable = promised.term == term && promised.vote == Some(id);
            ensure(is_durable, DURABLE, || {
                format!("N{id} requests votes in term {term} before its own vote is durable")
            })?;
            ensure(node.log.is_durable(last.1), DURABLE, || {
                format!("N{id} requests votes with a log up to {} that is not durable", last.1)
            })
        }
        MessageSummary::Accept { matched } => {
            let last = node.log.last().1;
            ensure(matched <= last, "acknowledged-held", || {
                format!("N{id} acknowledges up to {matched}, but its log ends at {last}")
            })?;
            ensure(node.log.is_durable(matched), DURABLE, || {
                format!("N{id} acknowledges up to {matched} before those entries are durable")
            })?;
            let (in_term, before) = node.acknowledged;
            let most = if in_term == term { before.max(matched) } else { matched };
            node.acknowledged = (term, most);
            Ok(())
        }
        _ => Ok(()), // Not a promise.
    }
}
