//! The generations of an id.
//!
//! A node that has lost its disk must not count as the old member, whose votes and acknowledgements are
//! lost. It therefore becomes a member with another id: the old one plus 2^32.

use kontiki_core::{Membership, NodeId};

/// The difference between the id of a member and that of its replacement.
pub const ID_STEP: u64 = 1 << 32;

/// Returns the id of the newest replacement of `id`, or `id` if it was never replaced.
pub fn current_id(group: &Membership, id: NodeId) -> NodeId {
    let later = |id: &NodeId| next_id(*id).filter(|id| is_known(group, *id));
    std::iter::successors(Some(id), later).last().unwrap_or(id)
}

/// Returns the id of the replacement of `id`.
pub fn next_id(id: NodeId) -> Option<NodeId> {
    NodeId::new(id.get().wrapping_add(ID_STEP))
}

/// Returns whether `id` is a member of the group, or was one.
pub fn is_known(group: &Membership, id: NodeId) -> bool {
    group.member(id).is_some() || group.was_removed(id)
}
