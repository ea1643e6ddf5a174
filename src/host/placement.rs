//! Changes the members of a group in terms of hosts.

use kontiki_core::{Change, ChangeError, ChangeSet, GroupId, Member, Membership, NodeId};

use super::HostError;
use super::question::{Question, Reply, ask_own_host};
use super::shared::Shared;
use crate::engine::link::Link;
use crate::error::ChangeMembershipError;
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

pub(super) fn on_host(membership: &Membership, host: u64) -> Option<&Member> {
    membership.members().iter().find(|member| member.id.host().get() == host)
}
