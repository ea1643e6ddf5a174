//! Rules for commits (Raft §5.3, §5.4.2).
//!
//! - **quorum-commit**: a leader commits an entry of its own term after a majority has acknowledged
//!   it in this term. The leader itself counts once the entry is durable.
//! - **follower-commit**: a follower commits only what a leader has committed and its own log
//!   contains.

use super::node::Node;
use super::{Ledger, Verdict, ensure};
use crate::trace::Position;

/// Records the entries that are committed when a node starts.
pub(super) fn on_start(ledger: &mut Ledger, node: &Node) -> Verdict {
    record_commits(ledger, node, node.log.base().1 + 1, node.commit)
}

pub(super) fn on_commit(ledger: &mut Ledger, node: &Node, index: u64) -> Verdict {
    if !node.is_known {
        return Ok(());
    }
    let (id, last) = (node.id, node.log.last().1);
    ensure(index <= last, "follower-commit", || {
        format!("N{id} commits up to {index}, but its log ends at {last}")
    })?;
    if node.is_leader {
        by_quorum(node, index)?;
    } else {
        ensure(index <= node.leader_commit, "follower-commit", || {
            format!(
                "N{id} commits up to {index}, but leaders have committed only up to {}",
                node.leader_commit
            )
        })?;
    }
    record_commits(ledger, node, node.commit + 1, index)
}

fn by_quorum(node: &Node, index: u64) -> Verdict {
    let (id, term) = (node.id, node.term);
    let held = node.log.term_at(index);
    ensure(held == Some(term), "quorum-commit", || {
        format!("N{id} commits up to {index} in term {term}, but the entry there has term {held:?}")
    })?;
    let holds = |voter| {
        if voter == id {
            return node.log.is_durable(index);
        }
        node.matched.get(&voter).is_some_and(|matched| *matched >= index)
    };
    ensure(node.has_quorum(holds), "quorum-commit", || {
        let own = if node.log.is_durable(index) { "durable" } else { "not durable" };
        format!(
            "N{id} commits up to {index} without a majority: the entry is {own} on the leader, and \
             acknowledged up to {:?} by {:?}",
            node.matched, node.members.voters
        )
    })
}

fn record_commits(ledger: &mut Ledger, node: &Node, first: u64, last: u64) -> Verdict {
    let position = |index| Some(Position(node.log.slot(index)?.term, index));
    (first..=last).filter_map(position).try_for_each(|at| ledger.on_commit(node.witness(), at))
}
