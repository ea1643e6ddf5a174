//! Membership changes: validates a set of changes, and computes the resulting configuration. The
//! leader decides when a change may be made; see `leader/membership.rs`.
//!
//! A set is applied in order, and is refused as a whole if one change is invalid or no voter would
//! remain. A new voter starts as a learner (thesis §4.2.1). A voter that is removed or demoted
//! leaves in a joint phase at once. If the same set adds voters, it *retires* instead: it keeps
//! voting until its replacement is promoted; see `successors.rs`.

use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use super::{AfterLeaving, Member, MemberFacts, MemberState, Membership};
use crate::{Incarnation, Index, NodeId};

/// The maximum length of a member's address, in bytes.
const ADDRESS_BYTES_MAX: usize = 4096;
/// The maximum length of a member's metadata, in bytes. Every configuration in the log contains it.
const METADATA_BYTES_MAX: usize = 1024;
/// The maximum number of members.
const MEMBERS_MAX: usize = 1024;

/// A node to be added. To give it metadata, add a [`Change::SetMetadata`] to the same set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct NewMember {
    /// The id. It must never have been used in this group.
    pub id: NodeId,
    /// The address at which other members reach it. May be empty; otherwise unique in the group.
    pub address: String,
}

/// A change of one member.
#[doc(alias = "ConfChange")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Change {
    /// Adds a voter. It starts as a learner and is promoted once it has caught up (thesis §4.2.1).
    #[doc(alias("AddServer", "AddNode"))]
    AddVoter(NewMember),
    /// Adds a learner that is not promoted automatically.
    AddLearner(NewMember),
    /// Makes a learner a voter. It must have caught up.
    Promote(NodeId),
    /// Makes a voter a learner.
    Demote(NodeId),
    /// Removes a member permanently. If the same set adds voters, the member leaves when they join,
    /// so that the number of voters does not drop in the meantime. It stays if those are removed.
    #[doc(alias("RemoveServer", "RemoveNode"))]
    Remove(NodeId),
    /// Changes the address of a member.
    SetAddress(NodeId, String),
    /// Changes the priority of a member.
    SetPriority(NodeId, u8),
    /// Replaces the [metadata](Member::metadata) of a member, at most 1024 bytes. For a new member,
    /// put this change after the one that adds it.
    SetMetadata(NodeId, String),
    /// Records the disk of a member.
    SetIncarnation(NodeId, Incarnation),
    /// Cancels pending changes: learners stay learners, and retiring voters stay voters.
    Cancel,
}

/// A set of changes that are made atomically.
#[doc(alias("ConfChangeV2", "joint consensus"))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct ChangeSet {
    /// The changes, applied in this order.
    pub changes: Vec<Change>,
    /// The index of the configuration that the caller has seen. The set is refused if another one
    /// is in force, so that two operators cannot overwrite each other's changes.
    pub expected: Option<Index>,
    /// Changes the voters without checking that a majority of the new ones works. If it does not,
    /// the group waits for them: a forced change is never reverted.
    pub force: bool,
}

impl From<Change> for ChangeSet {
    fn from(change: Change) -> Self {
        Self { changes: vec![change], ..Self::default() }
    }
}

/// The reason why a set of changes was refused. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum ChangeError {
    /// The node is not a member.
    UnknownMember(NodeId),
    /// The node is a member already.
    DuplicateMember(NodeId),
    /// The node was removed. Removed ids cannot be used again.
    RemovedMember(NodeId),
    /// The named member already has this address.
    DuplicateAddress(NodeId),
    /// The address for this member is too long.
    AddressTooLong(NodeId),
    /// The metadata for this member is too long.
    MetadataTooLong(NodeId),
    /// The group has the maximum number of members.
    TooManyMembers,
    /// The set contains conflicting changes of this member.
    Contradiction(NodeId),
    /// The group would have no voter.
    NoVoterLeft,
    /// The member is not a learner, so it cannot be promoted.
    NotLearner(NodeId),
    /// The member is not a voter, so it cannot be demoted.
    NotVoter(NodeId),
    /// The learner does not answer, or has not caught up.
    LearnerLags(NodeId),
    /// Another change is in progress. Retry when it has ended.
    InProgress,
    /// The learner replaces a voter, so the leader promotes it when it has caught up. To promote it
    /// and keep that voter, [cancel](Change::Cancel) the replacement first. A host also refuses
    /// to move a voter with this error while another move of the group is pending.
    Replacing,
    /// The configuration in force is not the expected one.
    NotExpected {
        /// The index of the configuration in force.
        in_force: Index,
    },
    /// The leader has not committed an entry of its term yet. Retry soon.
    TooEarly,
    /// Too few of the new voters answer and make entries durable, so the group would stop.
    NoLiveQuorum,
    /// The members already match the requested changes.
    NothingChanges,
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownMember(id) => write!(f, "there is no member {id:#}"),
            Self::DuplicateMember(id) => write!(f, "there already is a member {id:#}"),
            Self::RemovedMember(id) => write!(
                f,
                "member {id:#} was removed, and removed ids cannot be used again; use another id"
            ),
            Self::DuplicateAddress(id) => write!(f, "member {id:#} already has this address"),
            Self::AddressTooLong(id) => {
                write!(f, "the address of member {id:#} is longer than {ADDRESS_BYTES_MAX} bytes")
            }
            Self::MetadataTooLong(id) => {
                write!(f, "the metadata of member {id:#} is longer than {METADATA_BYTES_MAX} bytes")
            }
            Self::TooManyMembers => write!(f, "a group has at most {MEMBERS_MAX} members"),
            Self::Contradiction(id) => {
                write!(f, "the changes of member {id:#} conflict; make them one after the other")
            }
            Self::NoVoterLeft => f.write_str("the group would have no voter; add one first"),
            Self::NotLearner(id) => {
                write!(f, "member {id:#} is not a learner, so it cannot be promoted")
            }
            Self::NotVoter(id) => write!(f, "member {id:#} is not a voter"),
            Self::LearnerLags(id) => write!(
                f,
                "learner {id:#} does not answer, or has not caught up with the leader; try again \
                 when it has"
            ),
            Self::InProgress => {
                f.write_str("another membership change is in progress; try again when it has ended")
            }
            Self::Replacing => f.write_str(
                "voters are being replaced; wait until the new members have caught up, or cancel \
                 the replacement",
            ),
            Self::NotExpected { in_force } => write!(
                f,
                "the members have changed in the meantime (the current configuration has index \
                 {in_force}); check them and try again"
            ),
            Self::TooEarly => f.write_str("the leader was only just elected; try again"),
            Self::NoLiveQuorum => f.write_str(
                "too few of the new voters are running, so the group would stop; start them \
                 first, or force the change",
            ),
            Self::NothingChanges => f.write_str("the members already match the requested changes"),
        }
    }
}

impl core::error::Error for ChangeError {}

impl Membership {
    /// Returns the configuration after `changes`. If they change the voters, it is in a joint
    /// phase, or waits for learners to catch up. `has_caught_up` returns whether a learner could
    /// vote now.
    ///
    /// # Errors
    /// Returns the reason if one of the changes cannot be made.
    pub fn changed(
        &self,
        changes: &[Change],
        has_caught_up: impl Fn(NodeId) -> bool,
    ) -> Result<Self, ChangeError> {
        self.changed_under(changes, MemberFacts::assumed(&has_caught_up))
    }

    pub(crate) fn changed_under(
        &self,
        changes: &[Change],
        known: MemberFacts<'_>,
    ) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::InProgress);
        }
        if changes
            .iter()
            .any(|change| matches!(change, Change::Promote(id) if self.is_successor(*id)))
        {
            return Err(ChangeError::Replacing);
        }
        let mut after = self.clone();
        for (at, change) in changes.iter().enumerate() {
            if let Some(id) = change.member()
                && changes[..at].iter().any(|other| other.conflicts_with(id, change))
            {
                return Err(ChangeError::Contradiction(id));
            }
            after.apply(change, known.is_ready)?;
        }
        // Retiring voters wait for the learners that replace them.
        if !changes.iter().any(|change| matches!(change, Change::AddVoter(_))) {
            after.retire_now(changes);
            after.keep_voters_without_successor(self, known);
        }
        after.derive_voters();
        if after.voters.is_empty() || after.loses_all_voters() {
            return Err(ChangeError::NoVoterLeft);
        }
        if after == *self {
            return Err(ChangeError::NothingChanges);
        }
        after.members.shrink_to_fit();
        Ok(after)
    }

    /// Returns the configuration after the joint phase, or `None` outside of one (Raft §6).
    #[must_use]
    pub fn after_joint(&self) -> Option<Self> {
        if !self.is_joint() {
            return None;
        }
        let mut after = self.clone();
        for member in &self.members {
            match member.state {
                MemberState::Joining => {
                    after.known_member_mut(member.id).state = MemberState::VOTER
                }
                MemberState::Leaving(AfterLeaving::Learner) => {
                    after.known_member_mut(member.id).state = MemberState::LEARNER;
                }
                MemberState::Leaving(AfterLeaving::Removed) => after.remove(member.id),
                MemberState::Learner { .. } | MemberState::Voter { .. } => {}
            }
        }
        after.derive_voters();
        Some(after)
    }

    fn loses_all_voters(&self) -> bool {
        let stays = |member: &Member| match member.state {
            MemberState::Learner { promote } => promote,
            MemberState::Voter { retiring } => retiring.is_none(),
            MemberState::Joining => true,
            MemberState::Leaving(_) => false,
        };
        !self.members.iter().any(stays)
    }

    /// Moves the voters that `changes` remove or demote to `Leaving`. Voters that retire because of
    /// an earlier change continue to wait for their replacements.
    fn retire_now(&mut self, changes: &[Change]) {
        for member in &mut self.members {
            let MemberState::Voter { retiring: Some(next) } = member.state else { continue };
            let named = [Change::Remove(member.id), Change::Demote(member.id)];
            if named.iter().any(|change| changes.contains(change)) {
                member.state = MemberState::Leaving(next);
            }
        }
    }

    fn apply(
        &mut self,
        change: &Change,
        has_caught_up: impl Fn(NodeId) -> bool,
    ) -> Result<(), ChangeError> {
        match change {
            Change::AddVoter(new) => self.add(new, MemberState::Learner { promote: true }),
            Change::AddLearner(new) => self.add(new, MemberState::LEARNER),
            Change::Promote(id) => {
                let member = self.member_mut(*id)?;
                if !matches!(member.state, MemberState::Learner { .. }) {
                    return Err(ChangeError::NotLearner(*id));
                }
                if !has_caught_up(*id) {
                    return Err(ChangeError::LearnerLags(*id));
                }
                member.state = MemberState::Joining;
                Ok(())
            }
            Change::Demote(id) => {
                let member = self.member_mut(*id)?;
                if !matches!(member.state, MemberState::Voter { .. }) {
                    return Err(ChangeError::NotVoter(*id));
                }
                member.state = MemberState::Voter { retiring: Some(AfterLeaving::Learner) };
                Ok(())
            }
            Change::Remove(id) => {
                let member = self.member_mut(*id)?;
                match member.state {
                    MemberState::Learner { .. } => self.remove(*id),
                    _ => {
                        member.state = MemberState::Voter { retiring: Some(AfterLeaving::Removed) }
                    }
                }
                Ok(())
            }
            Change::SetAddress(id, address) => {
                self.member_mut(*id)?;
                self.check_address(*id, address)?;
                self.known_member_mut(*id).address = address.to_owned();
                Ok(())
            }
            Change::SetPriority(id, priority) => {
                self.member_mut(*id)?.priority = *priority;
                Ok(())
            }
            Change::SetMetadata(id, metadata) => {
                let member = self.member_mut(*id)?;
                if metadata.len() > METADATA_BYTES_MAX {
                    return Err(ChangeError::MetadataTooLong(*id));
                }
                member.metadata = metadata.to_owned();
                Ok(())
            }
            Change::SetIncarnation(id, incarnation) => {
                self.member_mut(*id)?.incarnation = Some(*incarnation);
                Ok(())
            }
            Change::Cancel => {
                for member in &mut self.members {
                    member.state = match member.state {
                        MemberState::Learner { .. } => MemberState::LEARNER,
                        MemberState::Voter { .. } => MemberState::VOTER,
                        other => other,
                    };
                }
                Ok(())
            }
        }
    }

    fn add(&mut self, new: &NewMember, state: MemberState) -> Result<(), ChangeError> {
        if self.was_removed(new.id) {
            return Err(ChangeError::RemovedMember(new.id));
        }
        self.check_address(new.id, &new.address)?;
        if self.members.len() >= MEMBERS_MAX {
            return Err(ChangeError::TooManyMembers);
        }
        let NewMember { id, address } = new.clone();
        match self.members.binary_search_by_key(&id, |member| member.id) {
            Ok(_) => Err(ChangeError::DuplicateMember(id)),
            Err(at) => {
                let metadata = String::new();
                let member =
                    Member { id, state, address, incarnation: None, priority: 0, metadata };
                self.members.insert(at, member);
                Ok(())
            }
        }
    }

    fn check_address(&self, id: NodeId, address: &str) -> Result<(), ChangeError> {
        if address.len() > ADDRESS_BYTES_MAX {
            return Err(ChangeError::AddressTooLong(id));
        }
        let mut others = self.members.iter().filter(|member| member.id != id);
        match others.find(|member| !address.is_empty() && member.address == address) {
            Some(other) => Err(ChangeError::DuplicateAddress(other.id)),
            None => Ok(()),
        }
    }

    fn member_mut(&mut self, id: NodeId) -> Result<&mut Member, ChangeError> {
        match self.members.binary_search_by_key(&id, |member| member.id) {
            Ok(at) => Ok(&mut self.members[at]),
            Err(_) => Err(ChangeError::UnknownMember(id)),
        }
    }

    fn known_member_mut(&mut self, id: NodeId) -> &mut Member {
        self.member_mut(id).expect("the id was taken from the members")
    }

    fn remove(&mut self, id: NodeId) {
        self.members.retain(|member| member.id != id);
        if let Err(at) = self.removed.binary_search(&id) {
            self.removed.insert(at, id);
        }
    }
}

impl Change {
    /// Returns the member that the change concerns.
    fn member(&self) -> Option<NodeId> {
        match self {
            Self::AddVoter(new) | Self::AddLearner(new) => Some(new.id),
            Self::Promote(id)
            | Self::Demote(id)
            | Self::Remove(id)
            | Self::SetAddress(id, _)
            | Self::SetPriority(id, _)
            | Self::SetMetadata(id, _)
            | Self::SetIncarnation(id, _) => Some(*id),
            Self::Cancel => None,
        }
    }

    /// Returns whether the change has no effect on who votes.
    fn keeps_voters(&self) -> bool {
        matches!(
            self,
            Self::SetAddress(..)
                | Self::SetPriority(..)
                | Self::SetMetadata(..)
                | Self::SetIncarnation(..)
        )
    }

    fn conflicts_with(&self, id: NodeId, other: &Self) -> bool {
        let same = core::mem::discriminant(self) == core::mem::discriminant(other);
        self.member() == Some(id) && (same || (!self.keeps_voters() && !other.keeps_voters()))
    }
}
