//! Rules for elections (Raft §5.2, §5.4.1).
//!
//! - **one-leader**: a term has at most one leader (Election Safety).
//! - **one-vote**: a node votes at most once per term, also across restarts.
//! - **up-to-date-log**: a node votes only for candidates whose log is at least as up to date as
//!   its own.
//! - **elected**: a leader has the votes of a majority. Its own vote counts once it is durable.
//! - **leader-completeness**: a leader has all entries that were committed in earlier terms.

use super::ledger::Ledger;
use super::node::Node;
use super::{RuleViolation, Verdict, ensure};
use crate::trace::{HardStateMark, Line, MessageSummary, Persist, Role, Start};

pub(super) fn on_start(ledger: &mut Ledger, node: &Node, start: &Start, line: Line) -> Verdict {
    record_stored_vote(ledger, node, start.hard_state, line)
}

/// A vote counts once it is durable or sent. Before that, a crash may undo it.
pub(super) fn on_persisted(ledger: &mut Ledger, node: &Node, line: Line) -> Verdict {
    record_stored_vote(ledger, node, node.promised, line)
}

/// A restored node abstains by storing a vote for itself, also if it has voted in that term before.
fn record_stored_vote(
    ledger: &mut Ledger,
    node: &Node,
    state: HardStateMark,
    line: Line,
) -> Verdict {
    let has_voted = ledger.votes.contains_key(&(node.id, state.term));
    let vote = state.vote.filter(|vote| !(has_voted && *vote == node.id));
    vote.map_or(Ok(()), |vote| record_vote(ledger, (node.id, state.term), vote, line))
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

/// Returns the number of votes for other nodes.
pub(super) fn on_send(
    ledger: &mut Ledger,
    node: &Node,
    (to, term): (u64, u64),
    says: &MessageSummary,
    line: Line,
) -> Result<u64, RuleViolation> {
    match says {
        MessageSummary::VoteReply { granted: true } => {
            record_vote(ledger, (node.id, term), to, line).map(|()| 1)
        }
        MessageSummary::Vote { .. } => {
            record_vote(ledger, (node.id, term), node.id, line).map(|()| 0)
        }
        _ => Ok(0), // Not a vote.
    }
}

fn record_vote(ledger: &mut Ledger, at: (u64, u64), to: u64, line: Line) -> Verdict {
    let (known, since) = *ledger.votes.entry(at).or_insert((to, line));
    ensure(known == to, "one-vote", || {
        format!(
            "N{} votes for N{to} in term {}, but has voted for N{known} (line {})",
            at.0, at.1, since.number
        )
    })
}

/// Returns the number of elections won, which is zero or one.
pub(super) fn on_role(
    ledger: &mut Ledger,
    node: &Node,
    term: u64,
    role: Role,
    line: Line,
) -> Result<u64, RuleViolation> {
    if role != Role::Leader {
        return Ok(0);
    }
    let id = node.id;
    if let Some(leader) = ledger.leaders.get(&term) {
        ensure(leader.id == id, "one-leader", || {
            format!(
                "N{id} leads in term {term}, but so does N{} (line {})",
                leader.id, leader.line.number
            )
        })?;
        return Ok(0);
    }
    if node.is_known {
        has_votes(node, term)?;
        is_complete(ledger, node, term)?;
    }
    ledger.elect(term, node, line);
    Ok(1)
}

fn has_votes(node: &Node, term: u64) -> Verdict {
    let own = node.promised.term == term && node.promised.vote == Some(node.id);
    let has_voted = |voter| if voter == node.id { own } else { node.votes.contains(&voter) };
    ensure(node.has_quorum(has_voted), "elected", || {
        let own = if own { "its own vote and " } else { "only " };
        format!("N{} leads in term {term} with {own}the votes of {:?}", node.id, node.votes)
    })
}

fn is_complete(ledger: &Ledger, node: &Node, term: u64) -> Verdict {
    // Entries that the leader itself has committed were compared at that time.
    for (index, committed) in ledger.committed.range(node.commit.max(node.log.base().1) + 1..) {
        if committed.in_term >= term {
            continue;
        }
        let held = node.log.term_at(*index);
        ensure(held == Some(committed.term), "leader-completeness", || {
            let held =
                held.map_or("no entry".to_owned(), |term| format!("an entry of term {term}"));
            format!(
                "N{} leads in term {term} with {held} at index {index}, but N{} has committed an \
                 entry of term {} in term {}",
                node.id, committed.by, committed.term, committed.in_term
            )
        })?;
    }
    Ok(())
}
