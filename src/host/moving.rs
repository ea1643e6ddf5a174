//! Moves a replica to another host. Each call finds the state of the move in the group's members, so
//! it can be repeated.

use std::sync::Arc;

use kontiki_core::{
    Change, ChangeSet, GroupId, Member, MemberState, Membership, NewMember, NodeId,
};
use kontiki_driver::sessions::Answer;
use tokio::time::sleep;

use super::HostError;
use super::creating::Presence;
use super::placement::on_host;
use super::question::{Question, Reply};
use super::shared::Shared;
use crate::engine::link::Link;
use crate::error::{ChangeMembershipError, StopReason};
use crate::status::Members;

impl Shared {
    pub(super) async fn move_replica(
        self: &Arc<Self>,
        group: GroupId,
        from: u64,
        to: u64,
    ) -> Result<(), HostError> {
        match self.move_through_replica(group, from, to).await {
            // The replica that moves may be deleted before the call, or at any of its steps.
            Err(HostError::NoReplica { .. } | HostError::Members(_))
                if from == self.id.get() && self.has_moved(group, to).await? =>
            {
                Ok(())
            }
            moved => moved,
        }
    }

    /// Begins or resumes a move through this host's replica, and waits for its end.
    async fn move_through_replica(
        self: &Arc<Self>,
        group: GroupId,
        from: u64,
        to: u64,
    ) -> Result<(), HostError> {
        let link = self.started(group).await?.link.clone();
        if self.known_host(to).is_err() {
            self.root().link().newest_members().await?;
        }
        let target = self.known_host(to)?;
        let Members { index, membership } = link.newest_members().await?;
        let new =
            on_host(&membership, to).map_or_else(|| successor(&membership, target), |it| it.id);
        let changes = plan_move(group, &membership, from, new)?;
        if !changes.is_empty() {
            self.check_room(group, new).await?;
            let set = ChangeSet { changes, expected: Some(index), force: false };
            match link.change_membership(set).await {
                // This replica may be gone before it hears the outcome.
                Err(ChangeMembershipError::Unknown) if from == self.id.get() => {}
                changed => drop(changed?),
            }
        }
        // Other groups may take the last places on the host meanwhile.
        let refused = async {
            loop {
                sleep(self.election_timeout).await;
                if let Err(refusal) = self.check_room(group, new).await {
                    return refusal;
                }
            }
        };
        tokio::select! {
            biased;
            moved = self.wait_for_move(group, &link, &membership, from, new) => moved,
            refusal = refused => cancel_move(&link, to).await.and(Err(refusal)),
        }
    }

    /// Waits until the member on `from` has left, and the member `new` has a replica.
    async fn wait_for_move(
        &self,
        group: GroupId,
        link: &Link<Answer>,
        before: &Membership,
        from: u64,
        new: NodeId,
    ) -> Result<(), HostError> {
        let host = self.id.get();
        // A move that is sent elsewhere still replaces the voter with which it began.
        let is_leaving = from == host
            || on_host(before, host)
                .is_some_and(|it| matches!(it.state, MemberState::Voter { retiring: Some(_) }));
        // A replica that leads stays until it has handed over.
        if from == host || !is_replaced(link, from, new).await {
            match link.stopped().await {
                StopReason::Removed if is_leaving => {}
                StopReason::Removed => return Err(HostError::NoReplica { group, host }),
                _ => return Err(HostError::of_stopped(link).await),
            }
        }
        // A voter has caught up before its promotion, but a learner is a member at once.
        let is_voter = link.members.borrow().membership.voters().any(|id| id == new);
        while !is_voter && !self.has_replica(group, new.host()).await {
            self.pause().await;
        }
        Ok(())
    }

    /// Returns whether this host has given its replica away, and the host `to` has one.
    async fn has_moved(&self, group: GroupId, to: u64) -> Result<bool, HostError> {
        let was_removed =
            matches!(self.find(group).await?, Presence::Absent { was_removed: true, .. });
        Ok(was_removed && self.has_replica(group, self.known_host(to)?).await)
    }

    /// Asks a host until it answers.
    async fn has_replica(&self, group: GroupId, host: NodeId) -> bool {
        loop {
            match self.ask(host, Question::Find(group)).await {
                Ok(Reply::Found(there)) => return matches!(there, Presence::Replica(_)),
                Ok(_) | Err(_) => self.pause().await,
            }
        }
    }

    /// Fails if the host of a new member says that it cannot take it.
    async fn check_room(self: &Arc<Self>, group: GroupId, new: NodeId) -> Result<(), HostError> {
        let host = new.host().get();
        let found =
            self.ask_all(&[new.host()], self.election_timeout, || Question::Find(group)).await;
        match found[..] {
            [(_, Presence::Absent { was_removed: true, .. })] if new.generation() == 0 => {
                Err(HostError::Removed { group, host })
            }
            [(_, Presence::Absent { is_full: true, .. })] => {
                Err(HostError::TooManyGroups { group, host })
            }
            _ => Ok(()),
        }
    }
}

/// Returns the id of the group's next member on `host`.
fn successor(membership: &Membership, host: NodeId) -> NodeId {
    let earlier = membership.removed().iter().filter(|id| id.host() == host);
    host.with_generation(earlier.map(|id| id.generation().saturating_add(1)).max().unwrap_or(0))
}

/// Returns the changes that a move from the host `from` to the member `new` still needs.
fn plan_move(
    group: GroupId,
    membership: &Membership,
    from: u64,
    new: NodeId,
) -> Result<Vec<Change>, HostError> {
    use MemberState::{Joining, Learner, Leaving, Voter};
    let has_left = membership.removed().iter().any(|id| id.host().get() == from);
    match (on_host(membership, from), membership.member(new)) {
        (None, Some(_)) if has_left => Ok(Vec::new()),
        (None, _) => Err(HostError::NoReplica { group, host: from }),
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
            _ => Err(HostError::HasReplica { group, host: new.host().get() }),
        },
    }
}

/// Returns the changes that replace `old` by the member `id`.
fn replacement(old: &Member, id: NodeId) -> Vec<Change> {
    let new = NewMember { id, address: String::new() };
    let add = if old.state == MemberState::LEARNER { Change::AddLearner } else { Change::AddVoter };
    vec![Change::Remove(old.id), add(new), Change::SetPriority(id, old.priority)]
}

/// Removes the new member on `host`, and keeps the one that it was to replace.
async fn cancel_move(link: &Link<Answer>, host: u64) -> Result<(), HostError> {
    let Members { index, membership } = link.newest_members().await?;
    if let Some(new) = on_host(&membership, host).filter(|it| membership.is_learner(it.id)) {
        let changes = vec![Change::Cancel, Change::Remove(new.id)];
        link.change_membership(ChangeSet { changes, expected: Some(index), force: false }).await?;
    }
    Ok(())
}

/// Waits until the committed configuration has no member on `from`, and `new` awaits no promotion.
/// Returns false if this replica stops before.
async fn is_replaced(link: &Link<Answer>, from: u64, new: NodeId) -> bool {
    let has_joined =
        |it: &Member| matches!(it.state, MemberState::Voter { .. } | MemberState::LEARNER);
    let mut members = link.members.clone();
    let replaced = members.wait_for(|Members { membership, .. }| {
        on_host(membership, from).is_none() && membership.member(new).is_some_and(has_joined)
    });
    let Ok(index) = replaced.await.map(|members| members.index) else { return false };
    link.applied.clone().wait_for(|applied| *applied >= index).await.is_ok()
}
