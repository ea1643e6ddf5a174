//! Changes the members of a group in terms of hosts.

use std::sync::Arc;

use kontiki_core::{
    Change, ChangeError, ChangeSet, GroupId, Member, MemberState, Membership, NewMember, NodeId,
};
use kontiki_driver::sessions::Answer;
use tokio::time::sleep;

use super::HostError;
use super::creating::Presence;
use super::question::{Question, Reply, ask_own_host};
use super::shared::Shared;
use crate::error::{ChangeMembershipError, StopReason};
use crate::link::Link;
use crate::status::Members;

/// Refuses to add a member on an unknown host, or a second one on any host. The result is refused in
/// turn if the members change before it is executed. In the root, refuses to remove a host in use.
pub(crate) async fn check_placement<R: Send + 'static>(
    link: &Link<R>,
    mut set: ChangeSet,
) -> Result<ChangeSet, ChangeMembershipError> {
    if link.root.is_none() {
        return check_departures(link, &set.changes).await.map(|()| set);
    }
    let added = set.changes.iter().filter_map(|change| match change {
        Change::AddVoter(member) | Change::AddLearner(member) => Some(member.id),
        _ => None,
    });
    let added: Vec<NodeId> = added.collect();
    let Some(root) = link.root.as_ref().filter(|_| !added.is_empty()) else { return Ok(set) };
    let is_host = |hosts: &Members, id: NodeId| hosts.membership.member(id.host()).is_some();
    let mut hosts = root.link().members.borrow().clone();
    if !added.iter().all(|id| is_host(&hosts, *id)) {
        hosts = root.link().newest_members().await?;
    }
    let group = link.newest_members().await?;
    let mut members: Vec<NodeId> = group.membership.members().iter().map(|it| it.id).collect();
    for id in added {
        if !is_host(&hosts, id) {
            return Err(ChangeMembershipError::Refused(ChangeError::UnknownMember(id.host())));
        }
        if let Some(other) = members.iter().find(|it| **it != id && it.host() == id.host()) {
            return Err(ChangeMembershipError::Refused(ChangeError::DuplicateMember(*other)));
        }
        members.push(id);
    }
    set.expected.get_or_insert(group.index);
    Ok(set)
}

/// Refuses to remove a host that answers and has replicas, because it would stop for good. One that
/// has lost its disk does not answer under its old id.
async fn check_departures<R: Send + 'static>(
    root: &Link<R>,
    changes: &[Change],
) -> Result<(), ChangeMembershipError> {
    for change in changes {
        if let Change::Remove(host) = *change
            && let Some(Reply::Replicas(Some((replicas, first)))) =
                ask_own_host(root, Question::ReplicasOn(host)).await
        {
            return Err(ChangeMembershipError::HostInUse { host: host.get(), replicas, first });
        }
    }
    Ok(())
}

impl Shared {
    pub(super) async fn move_replica(
        self: &Arc<Self>,
        group: GroupId,
        from: u64,
        to: u64,
    ) -> Result<(), HostError> {
        let link = match self.started(group).await {
            Err(HostError::NoReplica { .. })
                if from == self.id.get() && self.has_moved(group, to).await? =>
            {
                return Ok(());
            }
            replica => replica?.link.clone(),
        };
        if self.known_host(to).is_err() {
            self.root().link().newest_members().await?;
        }
        let target = self.known_host(to)?;
        let Members { index, membership } = link.newest_members().await?;
        let is_moving =
            |old: &Member| !matches!(old.state, MemberState::VOTER | MemberState::LEARNER);
        match (on_host(&membership, from), on_host(&membership, to)) {
            (None, Some(_)) if membership.removed().iter().any(|id| id.host().get() == from) => {}
            (None, _) => return Err(HostError::NoReplica { group, host: from }),
            (Some(old), Some(_)) if !is_moving(old) => {
                return Err(HostError::HasReplica { group, host: to });
            }
            (Some(_), Some(_)) => {} // An earlier call has begun the move.
            (Some(old), None) => {
                let new = successor(&membership, target);
                self.check_room(group, new).await?;
                let changes = replacement(old, new);
                let set = ChangeSet { changes, expected: Some(index), force: false };
                match link.change_membership(set).await {
                    // This replica may be gone before it hears the outcome.
                    Err(ChangeMembershipError::Unknown) if from == self.id.get() => {}
                    changed => drop(changed?),
                }
            }
        }
        let moved = async {
            // A replica that leads stays until it has handed over.
            if from != self.id.get() && has_left(&link, from).await {
                return Ok(());
            }
            match link.stopped().await {
                StopReason::Removed => Ok(()),
                _ => Err(HostError::of_stopped(&link).await),
            }
        };
        // Other groups may take the last places on the host meanwhile.
        let new =
            on_host(&membership, to).map_or_else(|| successor(&membership, target), |it| it.id);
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
            moved = moved => moved,
            refusal = refused => cancel_move(&link, to).await.and(Err(refusal)),
        }
    }

    /// Returns whether this host has given its replica away, and the host `to` has one.
    async fn has_moved(&self, group: GroupId, to: u64) -> Result<bool, HostError> {
        let Presence::Absent { was_removed: true, .. } = self.find(group).await? else {
            return Ok(false);
        };
        let to = self.known_host(to)?;
        loop {
            match self.ask(to, Question::Find(group)).await {
                Ok(Reply::Found(there)) => return Ok(matches!(there, Presence::Replica(_))),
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

    pub(super) async fn prefer_leader(&self, group: GroupId, host: u64) -> Result<(), HostError> {
        self.known_host(host)?;
        let link = self.started(group).await?.link.clone();
        let membership = link.newest_members().await?.membership;
        let preferred = on_host(&membership, host).ok_or(HostError::NoReplica { group, host })?.id;
        let priority = |it: &Member| Change::SetPriority(it.id, (it.id == preferred).into());
        let changes = membership.members().iter().map(priority).collect();
        match link.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await {
            Ok(_) | Err(ChangeMembershipError::Refused(ChangeError::NothingChanges)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn on_host(membership: &Arc<Membership>, host: u64) -> Option<&Member> {
    membership.members().iter().find(|member| member.id.host().get() == host)
}

/// Returns the id of the group's next member on `host`.
fn successor(membership: &Membership, host: NodeId) -> NodeId {
    let earlier = membership.removed().iter().filter(|id| id.host() == host);
    host.with_generation(earlier.map(|id| id.generation().saturating_add(1)).max().unwrap_or(0))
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

/// Waits until the committed configuration has no member on `host`. Returns false if this replica
/// stops before.
async fn has_left(link: &Link<Answer>, host: u64) -> bool {
    let mut members = link.members.clone();
    let left = members.wait_for(|it| on_host(&it.membership, host).is_none()).await;
    let Ok(index) = left.map(|members| members.index) else { return false };
    link.applied.clone().wait_for(|applied| *applied >= index).await.is_ok()
}
