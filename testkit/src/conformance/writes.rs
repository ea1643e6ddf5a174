//! Constructors for writes and entries.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{
    Entry, HardState, Index, LogPosition, Membership, NodeId, Payload, Snapshot, SnapshotMark,
    Term, Ticket, Write,
};

/// Returns the ID of the node with this number.
///
/// # Panics
/// Panics if the number is zero.
pub fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("node numbers start at one")
}

/// Returns the founding members of a new store.
pub fn founders() -> Membership {
    Membership::new([1, 2, 3].map(node)).expect("the group has voters")
}

/// Returns a position in the log.
pub fn at(index: u64, term: u64) -> LogPosition {
    LogPosition { term: Term(term), index: Index(index) }
}

/// Returns an entry with a command.
pub fn command(index: u64, term: u64, payload: &[u8]) -> Entry {
    let payload = Payload::Command(Bytes::copy_from_slice(payload));
    Entry { index: Index(index), term: Term(term), payload }
}

/// Returns a write that appends entries.
pub fn entries(entries: impl IntoIterator<Item = Entry>) -> Write {
    Write {
        ticket: Ticket(0),
        truncate: None,
        entries: entries.into_iter().collect(),
        hard_state: None,
        snapshot: None,
        knowledge: None,
    }
}

/// Returns a write that truncates the log after `last` and appends entries.
pub fn cut(last: u64, more: impl IntoIterator<Item = Entry>) -> Write {
    Write { truncate: Some(Index(last)), ..entries(more) }
}

/// Returns a write of the hard state.
pub fn hard(term: u64, vote: Option<u64>, commit: u64) -> Write {
    let hard_state = HardState { term: Term(term), vote: vote.map(node), commit: Index(commit) };
    Write { hard_state: Some(hard_state), ..entries([]) }
}

/// Returns a write that refers to a snapshot ending at `last` and moves the start of the log to
/// `base`.
pub fn mark(last: LogPosition, base: LogPosition, members: (Index, Arc<Membership>)) -> Write {
    let (membership_index, membership) = members;
    let snapshot = Snapshot { last, membership, membership_index };
    Write { snapshot: Some(Box::new(SnapshotMark { snapshot, base })), ..entries([]) }
}
