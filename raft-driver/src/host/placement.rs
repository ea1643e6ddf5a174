//! Replica moves: plans the membership changes that move a replica from one host to another. The
//! state of a move is in the group's members, so a move can be planned again at any of its steps.
//!
//! A move is one set of changes: it adds a member on the target host, and removes the old one. The
//! new member never reuses a removed id: it gets the next *generation*, a counter within the id.
//!
//! A group moves one voter at a time, unless the new member is on the same host. Repeating a
//! pending move changes nothing, and the opposite move cancels it.

use kontiki_core::{Change, Member, MemberState, Membership, NewMember, NodeId};

use crate::life::ID_STEP;

/// The reason why a replica cannot be moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveRefused {
    /// The source has no member.
    NoReplica,
    /// The target has a member that is no part of this move.
    HasReplica,
}

/// Returns the group's member on `host`.
pub fn on_host(membership: &Membership, host: u64) -> Option<&Member> {
    membership.members().iter().find(|member| member.id.host().get() == host)
}

/// Returns the id of the group's member on `host`, or else the id that follows its removed ones.
pub fn member_for(membership: &Membership, host: NodeId) -> NodeId {
    if let Some(member) = on_host(membership, host.get()) {
        return member.id;
    }
    let earlier = membership.removed().iter().filter(|id| id.host() == host);
    host.with_generation(earlier.map(|id| id.generation().saturating_add(1)).max().unwrap_or(0))
}

/// Returns the changes that make `preferred` the only member with a higher priority.
#[doc(alias("preferred leader", "leader affinity"))]
pub fn plan_preference(membership: &Membership, preferred: NodeId) -> Vec<Change> {
    plan_priority(membership, preferred, 1)
}

/// Returns the changes that give `preferred` this priority, and all others none.
pub fn plan_priority(membership: &Membership, preferred: NodeId, priority: u8) -> Vec<Change> {
    let set =
        |it: &Member| Change::SetPriority(it.id, if it.id == preferred { priority } else { 0 });
    membership.members().iter().map(set).collect()
}

/// Returns whether the host `from` has no member, and the member `new` awaits no promotion.
pub fn is_moved(membership: &Membership, from: u64, new: NodeId) -> bool {
    let has_joined =
        |it: &Member| matches!(it.state, MemberState::Voter { .. } | MemberState::LEARNER);
    on_host(membership, from).is_none() && membership.member(new).is_some_and(has_joined)
}

/// Returns whether a move from the host `from` to the member `new` must wait for a pending move.
///
/// The members do not show which learner replaces which voter, so a group moves one voter at a time. A
/// later generation of the same host need not wait for other voters, because its id shows its own.
pub fn overlaps(membership: &Membership, from: u64, new: NodeId) -> bool {
    let Some(old) = on_host(membership, from) else { return false };
    let is_new_move = membership.is_voter(old.id) && membership.member(new).is_none();
    let is_same_host = new.get().wrapping_sub(from).is_multiple_of(ID_STEP);
    let blocks = |member: &Member| {
        matches!(member.state, MemberState::Voter { retiring: Some(_) })
            && (member.id == old.id || !is_same_host)
    };
    is_new_move && membership.members().iter().any(blocks)
}

/// Returns the changes that a move from the host `from` to the member `new` still needs.
///
/// # Errors
/// See [`MoveRefused`].
#[doc(alias("rebalance", "relocate"))]
pub fn plan_move(
    membership: &Membership,
    from: u64,
    new: NodeId,
) -> Result<Vec<Change>, MoveRefused> {
    use MemberState::{Joining, Learner, Leaving, Voter};
    let has_left = membership.removed().iter().any(|id| id.host().get() == from);
    match (on_host(membership, from), membership.member(new)) {
        (None, Some(_)) if has_left => Ok(Vec::new()),
        (None, _) => Err(MoveRefused::NoReplica),
        (Some(old), None) => Ok(replacement(old, new)),
        (Some(old), Some(other)) => match (old.state, other.state) {
            // An earlier call has begun this move.
            (Voter { retiring: Some(_) }, Learner { promote: true }) | (Leaving(_), Joining) => {
                Ok(Vec::new())
            }
            // The opposite move is pending. Its voter stays once no learner is left to replace it.
            (Learner { promote: true }, Voter { retiring: Some(_) }) => {
                Ok(vec![Change::Remove(old.id)])
            }
            _ => Err(MoveRefused::HasReplica),
        },
    }
}

/// Returns the changes that replace `old` by the member `id`.
pub(super) fn replacement(old: &Member, id: NodeId) -> Vec<Change> {
    let new = NewMember { id, address: String::new() };
    let add = if old.state == MemberState::LEARNER { Change::AddLearner } else { Change::AddVoter };
    vec![Change::Remove(old.id), add(new), Change::SetPriority(id, old.priority)]
}
