//! Rules for commits (Raft §5.3, §5.4.2).
//!
//! - **quorum-commit**: a leader commits an entry of its own term after a majority has acknowledged
//!   it in this term. The leader itself counts once the entry is durable.
//! - **follower-commit**: a follower commits only what a leader has committed and its own log
//!   contains.
//! - **committed-once**: only one entry is committed at an index (State Machine Safety).
//! - **leader-completeness**: leaders of later terms had the entry when they were elected.

use super::ledger::{Committed, Ledger};
use super::node::Node;
use super::{Verdict, ensure};
use crate::trace::Role;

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
    if node.role == Role::Leader {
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
    let id = node.id;
    for index in first..=last {
        let Some(slot) = node.log.slot(index) else { continue };
        let new =
            Committed { term: slot.term, checksum: slot.checksum, in_term: node.term, by: id };
        let is_new = !ledger.committed.contains_key(&index);
        let known = ledger.committed.entry(index).or_insert(new);
        same(known, &new, index)?;
        known.checksum = known.checksum.or(new.checksum);
        known.in_term = known.in_term.min(new.in_term);
        if is_new {
            for (term, leader) in ledger.leaders.range(node.term + 1..) {
                ensure(!leader.lacks(index, slot.term), "leader-completeness", || {
                    format!(
                        "N{id} commits index {index} of term {} in term {}, but N{} leads in term \
                         {term} without it (line {})",
                        slot.term, node.term, leader.id, leader.line.number
                    )
                })?;
            }
        }
    }
    Ok(())
}

/// Checks that two nodes have committed the same entry.
fn same(known: &Committed, new: &Committed, index: u64) -> Verdict {
    let is_same = known.term == new.term
        && (known.checksum.is_none() || new.checksum.is_none() || known.checksum == new.checksum);
    ensure(is_same, "committed-once", || {
        format!(
            "N{} and N{} have committed different entries at index {index}, of terms {} and {}",
            new.by, known.by, new.term, known.term
        )
    })
}
