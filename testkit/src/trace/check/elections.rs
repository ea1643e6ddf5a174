//! Rules for elections (Raft §5.2, §5.4.1).
//!
//! - **up-to-date-log**: a node votes only for candidates whose log is at least as up to date as
//!   its own.
//! - **elected**: a leader has the votes of a majority. Its own vote counts once it is durable.

use super::node::Node;
use super::{Ledger, Verdict, ensure};
use crate::invariants::Witness;
use crate::trace::{HardStateMark, MessageSummary, Persist};

/// A vote counts once it is durable or sent. Before that, a crash may undo it.
pub(super) fn on_stored(ledger: &mut Ledger, node: &Node, state: HardStateMark) -> Verdict {
    // A restored node abstains by storing a vote for itself, also if it has voted in that term.
    let abstains = |vote: &u64| *vote == node.id && ledger.has_voted(node.id, state.term);
    let Some(vote) = state.vote.filter(|vote| !abstains(vote)) else { return Ok(()) };
    ledger.on_vote(Witness { term: state.term, ..node.witness() }, vote)
}

pub(super) fn on_persist(node: &Node, write: &Persist) -> Verdict {
    let Some(state) = write.hard_state else { return Ok(()) };
    let Some(vote) = state.vote else { return Ok(()) };
    let is_new = (node.written.term, node.written.vote) != (state.term, Some(vote));
    let Some(asked) = node.vote_requests.get(&vote).filter(|_| is_new && node.is_known) else {
        return Ok(());
    };
    let own = node.log.last();
    ensure(*asked >= own, "up-to-date-log", || {
        format!(
            "N{} votes for N{vote}, whose log ends at {}:{}, but its own ends at {}:{}",
            node.id, asked.1, asked.0, own.1, own.0
        )
    })
}

pub(super) fn on_send(
    ledger: &mut Ledger,
    node: &Node,
    (to, term): (u64, u64),
    says: &MessageSummary,
) -> Verdict {
    let voter = Witness { term, ..node.witness() };
    match says {
        MessageSummary::VoteReply { granted: true } => ledger.on_vote(voter, to),
        MessageSummary::Vote { .. } => ledger.on_vote(voter, node.id),
        _ => Ok(()), // Not a vote.
    }
}

pub(super) fn on_lead(ledger: &mut Ledger, node: &Node) -> Verdict {
    if node.is_known && !ledger.has_leader(node.term) {
        has_votes(node, node.term)?;
    }
    ledger.on_lead(node.witness(), || node.is_known.then(|| node.log.terms()))
}

fn has_votes(node: &Node, term: u64) -> Verdict {
    let own = node.promised.term == term && node.promised.vote == Some(node.id);
    let has_voted = |voter| if voter == node.id { own } else { node.votes.contains(&voter) };
    ensure(node.has_quorum(has_voted), "elected", || {
        let own = if own { "its own vote and " } else { "only " };
        format!("N{} leads in term {term} with {own}the votes of {:?}", node.id, node.votes)
    })
}
