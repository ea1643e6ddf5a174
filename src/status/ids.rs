//! Maps member ids to the ids that operators have configured.
//!
//! Raft must not reuse the id of a member that has lost its disk. Its replacement therefore gets
//! that id plus [`ID_STEP`], and counts as the next *generation* of the same node.

use std::fmt;

use kontiki_core::{Membership, NodeId};
pub(crate) use kontiki_driver::life::ID_STEP;
use kontiki_driver::life::is_known;
use serde::Serialize;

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
