//! Rules for values that must not decrease (Raft figure 2).
//!
//! - **monotonic**: terms and commit indexes never decrease during a run. The term and the vote
//!   also survive restarts on the same disk. `applied-in-order` covers the applied index.
//! - **durable**: durable entries that were committed or acknowledged exist after a restart, unless
//!   the node knows that its log is damaged.

use super::node::Node;
use super::{Verdict, ensure};
use crate::trace::{Persist, Start};

const BACK: &str = "monotonic";
const LOST: &str = "durable";

pub(super) fn on_start(node: &Node, start: &Start) -> Verdict {
    if !node.has_history || node.disk != start.disk {
        return Ok(());
    }
    let (id, found, promised) = (node.id, start.hard_state, node.promised);
    ensure(found.term >= promised.term, BACK, || {
        format!("N{id} starts in term {}, but was in term {} before", found.term, promised.term)
    })?;
    let is_kept =
        found.term > promised.term || promised.vote.is_none_or(|vote| found.vote == Some(vote));
    ensure(is_kept, BACK, || format!("N{id} has lost its vote of term {}", found.term))?;
    if start.repair_target.is_some() {
        return Ok(());
    }
    let last = start.last.1;
    let committed = node.commit.min(node.log.last().1);
    let is_kept = last >= committed || !node.log.is_durable(committed);
    ensure(is_kept, LOST, || {
        format!("N{id} starts with a log up to {last}, but had committed up to {committed}")
    })?;
    // Acknowledged entries may be replaced only in a later term.
    let (term, acknowledged) = node.acknowledged;
    ensure(found.term > term || last >= acknowledged, LOST, || {
        format!("N{id} starts with a log up to {last}, but had acknowledged up to {acknowledged}")
    })
}

pub(super) fn on_role(node: &Node, term: u64) -> Verdict {
    ensure(!node.is_known || term >= node.term, BACK, || {
        format!("N{} goes back from term {} to term {term}", node.id, node.term)
    })
}

pub(super) fn on_persist(node: &Node, write: &Persist) -> Verdict {
    let Some(state) = write.hard_state.filter(|_| node.is_known) else { return Ok(()) };
    let (id, before) = (node.id, node.written);
    ensure(state.term >= before.term, BACK, || {
        format!("N{id} writes term {} after term {}", state.term, before.term)
    })?;
    let is_kept =
        state.term > before.term || before.vote.is_none_or(|vote| state.vote == Some(vote));
    ensure(is_kept, BACK, || format!("N{id} changes its vote in term {}", state.term))?;
    ensure(state.commit >= before.commit, BACK, || {
        format!("N{id} writes commit index {} after {}", state.commit, before.commit)
    })
}

pub(super) fn on_commit(node: &Node, index: u64) -> Verdict {
    ensure(!node.is_known || index >= node.commit, BACK, || {
        format!("the commit index of N{} decreases from {} to {index}", node.id, node.commit)
    })
}
