//! The generations of a node id, which fence a member that has lost its disk.
//!
//! A node that has lost its disk must not count as the old member, whose votes and acknowledgements are
//! lost. It therefore becomes a member with another id: the old one plus 2^32.

use kontiki_core::{Membership, NodeId};

/// The difference between the id of a member and that of its replacement.
pub const ID_STEP: u64 = 1 << 32;

/// The most generations of an id. The ids of a host's replicas use the higher bits.
const GENERATIONS_MAX: usize = 1 << 16;

/// Returns the newest generation of `id` that is a member, or else the last one that was. A removed
/// generation may follow a member, which it was to replace.
pub fn current_id(group: &Membership, id: NodeId) -> NodeId {
    generations(group, id).max_by_key(|id| group.member(*id).is_some()).unwrap_or(id)
}

/// Returns the first generation of `id` that the group has never had, unless all are used.
pub fn unused_id(group: &Membership, id: NodeId) -> Option<NodeId> {
    let last = generations(group, id).take(GENERATIONS_MAX - 1).last()?;
    [Some(last), next_id(last)].into_iter().flatten().find(|id| !is_known(group, *id))
}

/// Returns the id of the replacement of `id`.
pub fn next_id(id: NodeId) -> Option<NodeId> {
    NodeId::new(id.get().wrapping_add(ID_STEP))
}

/// Returns whether `id` is a member of the group, or was one.
pub fn is_known(group: &Membership, id: NodeId) -> bool {
    group.member(id).is_some() || group.was_removed(id)
}

/// Returns `id`, and its later generations that the group knows.
fn generations(group: &Membership, id: NodeId) -> impl Iterator<Item = NodeId> {
    std::iter::successors(Some(id), |id| next_id(*id).filter(|id| is_known(group, *id)))
}
