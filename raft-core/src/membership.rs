//! The cluster configuration: members, voters and quorums under joint consensus (Raft §6).
//!
//! ```text
//!                 add              enter joint           leave joint
//!   (no member) ───────▶ Learner ─────────────▶ Joining ────────────▶ Voter
//!                          ▲                                            │
//!                          │ leave joint                                │
//!   (no member) ◀──────────┴──────────────── Leaving ◀──────────────────┘
//!                                                         enter joint
//! ```
//!
//! While a member is `Joining` or `Leaving`, the configuration is joint (C-old,new in the paper).
//! During this *joint phase*, every decision needs a majority of the old voters and a majority of
//! the new ones (thesis §4.3). Voters change in no other way.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::{Incarnation, NodeId};

mod change;
mod encoding;
mod successors;

pub use change::{Change, ChangeError, ChangeSet, NewMember};
pub use encoding::MembershipDecodeError;
pub(crate) use successors::MemberFacts;

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Member {
    /// The member's id. The id of a removed member is never used again.
    pub id: NodeId,
    /// Whether the member votes.
    pub state: MemberState,
    /// The address at which other members reach it. Opaque to Raft; empty if unknown.
    pub address: String,
    /// The identity of its disk, once known. A node with another disk has lost its vote and its
    /// log, so it does not count as this member.
    pub incarnation: Option<Incarnation>,
    /// The priority for leadership. The leader transfers its leadership to the live member with the
    /// highest priority, if that member's log is up to date.
    pub priority: u8,
    /// Text of the application about the member, such as an HTTP address or a zone. Opaque to Raft;
    /// empty by default.
    pub metadata: String,
}

/// The role of a member in elections and commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum MemberState {
    /// Receives the log, but does not vote (thesis §4.2.1).
    #[doc(alias = "non-voter")]
    Learner {
        /// Whether the leader makes it a voter as soon as it has caught up.
        promote: bool,
    },
    /// Votes.
    Voter {
        /// Set if the voter leaves as soon as its successor can join.
        retiring: Option<AfterLeaving>,
    },
    /// Votes only in the new configuration of a joint phase.
    Joining,
    /// Votes only in the old configuration of a joint phase.
    Leaving(AfterLeaving),
}

/// The state of a voter after it has left the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AfterLeaving {
    /// Removed permanently.
    Removed,
    /// Kept as a learner.
    Learner,
}

impl MemberState {
    /// A voter that is not retiring.
    pub const VOTER: Self = Self::Voter { retiring: None };
    /// A learner that is not promoted automatically.
    pub const LEARNER: Self = Self::Learner { promote: false };
}

/// The configuration of a group. A node that has not joined its group yet has a configuration
/// without voters, which has no majority.
///
/// Invariants: `members` and `removed` ascend and share no id. `voters` and `outgoing` are derived
/// from `members`. `outgoing` is empty outside a joint phase.
#[doc(alias("ConfState", "configuration"))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    members: Vec<Member>,
    removed: Vec<NodeId>,
    /// The voters, in a joint phase those of the new configuration.
    voters: Vec<NodeId>,
    /// In a joint phase, the voters of the old configuration.
    outgoing: Vec<NodeId>,
}

impl Membership {
    /// Returns a group with these voters, or `None` if there are none.
    pub fn new(voters: impl IntoIterator<Item = NodeId>) -> Option<Self> {
        Self::founded(voters.into_iter().map(|id| (id, "")))
    }

    /// Returns the configuration that bootstraps (*founds*) a group with these voters and their
    /// addresses, or `None` if there are none.
    #[doc(alias = "bootstrap")]
    pub fn founded<'a>(voters: impl IntoIterator<Item = (NodeId, &'a str)>) -> Option<Self> {
        let member = |(id, address): (NodeId, &str)| Member {
            id,
            state: MemberState::VOTER,
            address: address.to_owned(),
            incarnation: None,
            priority: 0,
            metadata: String::new(),
        };
        let group = Self::from_parts(voters.into_iter().map(member).collect(), Vec::new())?;
        (!group.voters.is_empty()).then_some(group)
    }

    /// Returns the empty configuration of a node that has not joined its group yet.
    pub fn unknown() -> Self {
        Self::default()
    }

    /// Builds a configuration, or returns `None` if an id occurs twice.
    fn from_parts(mut members: Vec<Member>, mut removed: Vec<NodeId>) -> Option<Self> {
        members.sort_by_key(|member| member.id);
        removed.sort_unstable();
        let ids: BTreeSet<NodeId> = members.iter().map(|member| member.id).collect();
        let gone: BTreeSet<NodeId> = removed.iter().copied().collect();
        let unique = ids.len() == members.len() && gone.len() == removed.len();
        if !unique || !ids.is_disjoint(&gone) {
            return None;
        }
        let mut group = Self { members, removed, voters: Vec::new(), outgoing: Vec::new() };
        group.derive_voters();
        Some(group)
    }

    /// Derives the voters of both configurations from the members.
    fn derive_voters(&mut self) {
        self.voters.clear();
        self.outgoing.clear();
        let mut is_joint = false;
        for member in &self.members {
            match member.state {
                MemberState::Learner { .. } => {}
                MemberState::Voter { .. } => {
                    self.voters.push(member.id);
                    self.outgoing.push(member.id);
                }
                MemberState::Joining => self.voters.push(member.id),
                MemberState::Leaving(_) => self.outgoing.push(member.id),
            }
            is_joint |= matches!(member.state, MemberState::Joining | MemberState::Leaving(_));
        }
        if !is_joint {
            self.outgoing.clear();
        }
    }

    /// Returns all members, ordered by id.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the same members without their incarnations.
    #[must_use]
    pub fn without_incarnations(mut self) -> Self {
        for member in &mut self.members {
            member.incarnation = None;
        }
        self
    }

    /// Returns the configuration after a disaster recovery, whose only voter is `survivor`. The
    /// earlier generations of its id count as removed, so that the id in its settings still
    /// resolves to it. All other ids are free again.
    pub fn recovered_by(&self, survivor: NodeId) -> Option<Self> {
        let address = self.member(survivor).map_or("", |member| member.address.as_str());
        let is_replaced = |id: &NodeId| {
            self.was_removed(*id)
                || self.member(*id).is_some_and(|member| member.address.is_empty())
        };
        let earlier = |id: &NodeId| NodeId::new(id.get().wrapping_sub(1 << 32)).filter(is_replaced);
        let removed = core::iter::successors(earlier(&survivor), earlier).collect();
        Self::from_parts(Self::founded([(survivor, address)])?.members, removed)
    }

    /// Returns the member `id`.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        let at = self.members.binary_search_by_key(&id, |member| member.id).ok()?;
        Some(&self.members[at])
    }

    /// Returns the ids of all removed members, in order.
    pub fn removed(&self) -> &[NodeId] {
        &self.removed
    }

    /// Returns whether `id` was removed. Removed ids are never used again.
    pub fn was_removed(&self, id: NodeId) -> bool {
        self.removed.binary_search(&id).is_ok()
    }

    /// Returns the voters in ascending order, in a joint phase those of the new configuration.
    pub fn voters(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.voters.iter().copied()
    }

    /// Returns the voters of the old configuration in a joint phase, and none otherwise.
    pub fn outgoing(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.outgoing.iter().copied()
    }

    /// Returns whether this is a joint configuration, which needs majorities of both the old and
    /// the new voters (Raft §6).
    #[doc(alias = "joint consensus")]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether `node` votes in either configuration.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Returns whether `node` is a member that does not vote.
    pub fn is_learner(&self, node: NodeId) -> bool {
        let state = self.member(node).map(|member| member.state);
        matches!(state, Some(MemberState::Learner { .. }))
    }

    /// Returns the size of a majority, in a joint phase that of the new configuration.
    pub fn quorum(&self) -> usize {
        majority(self.voters.len())
    }

    /// Returns whether `agrees` holds for a majority, in a joint phase for one of each
    /// configuration (Raft §6).
    pub fn has_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        let holds = |voters: &[NodeId]| {
            voters.iter().filter(|&&voter| agrees(voter)).count() >= majority(voters.len())
        };
        holds(&self.voters) && (!self.is_joint() || holds(&self.outgoing))
    }

    /// Returns the largest value that a majority has reached, in a joint phase a majority of each
    /// configuration (Raft §5.3, §6). Applied to match indexes, this is the commit index; applied
    /// to times, it is when a quorum was last heard. `None` without voters. `scratch` is reused
    /// memory.
    pub(crate) fn quorum_value<T: Ord + Copy>(
        &self,
        scratch: &mut Vec<T>,
        value: impl Fn(NodeId) -> T,
    ) -> Option<T> {
        let mut reached = |voters: &[NodeId]| {
            scratch.clear();
            scratch.extend(voters.iter().map(|&voter| value(voter)));
            scratch.sort_unstable();
            scratch.get(voters.len().checked_sub(majority(voters.len()))?).copied()
        };
        let entered = reached(&self.voters)?;
        if !self.is_joint() {
            return Some(entered);
        }
        Some(entered.min(reached(&self.outgoing)?))
    }
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Lists the members by id, with their state: `1, 2, 3 (learner)`.
impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, member) in self.members.iter().enumerate() {
            let state = match member.state {
                MemberState::Learner { promote: false } => " (learner)",
                MemberState::Learner { promote: true } => " (learner, to be promoted)",
                MemberState::Voter { retiring: None } => "",
                MemberState::Voter { retiring: Some(_) } => " (retiring)",
                MemberState::Joining => " (joining)",
                MemberState::Leaving(_) => " (leaving)",
            };
            let comma = if at == 0 { "" } else { ", " };
            f.write_str(comma)?;
            match f.alternate() {
                true => write!(f, "{:#}", member.id)?,
                false => write!(f, "{}", member.id)?,
            }
            f.write_str(state)?;
        }
        Ok(())
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Membership {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.members, &self.removed).serialize(serializer)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Membership {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (members, removed) = serde::Deserialize::deserialize(deserializer)?;
        Self::from_parts(members, removed)
            .ok_or_else(|| serde::de::Error::custom("an id occurs twice in the membership"))
    }
}

#[cfg(test)]
mod tests;
