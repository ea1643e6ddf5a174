//! The id that a node was given, and the ids of the members that it has been.
//!
//! A node that has lost its disk must not count as the old member, whose votes and acknowledgements are
//! lost. It therefore becomes a member with another id: the old one plus 2^32.

use std::fmt;

use kontiki_core::{Membership, NodeId};
use serde::Serialize;

/// The difference between the id of a member and that of its replacement.
pub(crate) const ID_STEP: u64 = 1 << 32;

/// A member, as its operator knows it. All calls that name a member accept [`id`](Self::id).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[non_exhaustive]
pub struct GivenId {
    /// The id in the node's settings.
    pub id: u64,
    /// The number of times that the node was replaced, because it had lost its disk.
    pub generation: u32,
}

impl GivenId {
    /// Follows the replacements of `member` back, as far as `group` knows them.
    pub(crate) fn of(group: &Membership, member: NodeId) -> Self {
        if !is_known(group, member) && (ID_STEP..ID_STEP << 6).contains(&member.get()) {
            // A replacement has not received its own entry yet.
            return Self {
                id: member.get() % ID_STEP,
                generation: (member.get() / ID_STEP) as u32,
            };
        }
        // A replaced member gives up its address. One that has an address is another node with a similar id.
        let is_replaced = |id: &NodeId| {
            group.was_removed(*id)
                || group.member(*id).is_some_and(|member| member.address.is_empty())
        };
        let earlier = |id: &NodeId| NodeId::new(id.get().wrapping_sub(ID_STEP)).filter(is_replaced);
        let (generation, first) =
            (0..).zip(std::iter::successors(Some(member), earlier)).last().unwrap_or((0, member));
        Self { id: first.get(), generation }
    }
}

/// Formats the id in decimal, with its generation unless that is zero: `2 (generation 1)`.
impl fmt::Display for GivenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.generation {
            0 => self.id.fmt(f),
            generation => write!(f, "{} (generation {generation})", self.id),
        }
    }
}

/// Returns the id of the newest replacement of `id`, or `id` if it was never replaced.
pub(crate) fn current_id(group: &Membership, id: NodeId) -> NodeId {
    let later = |id: &NodeId| next_id(*id).filter(|id| is_known(group, *id));
    std::iter::successors(Some(id), later).last().unwrap_or(id)
}

/// Returns the id of the replacement of `id`.
pub(crate) fn next_id(id: NodeId) -> Option<NodeId> {
    NodeId::new(id.get().wrapping_add(ID_STEP))
}

fn is_known(group: &Membership, id: NodeId) -> bool {
    group.member(id).is_some() || group.was_removed(id)
}
