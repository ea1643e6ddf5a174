//! Validates the membership changes of a host's groups: each member is on a known host, and no host
//! has two. Only additions are checked. They become conditional on the membership that was checked
//! (compare-and-swap), so that two concurrent changes cannot break the rule.

use std::sync::{Arc, Weak};

use kontiki_core::{Change, ChangeError, ChangeSet, GroupId, Membership, NodeId};
use kontiki_driver::clock::ReplicatedClock;
use kontiki_platform::Boxed;

use crate::engine::link::{HostRules, Link};
use crate::error::ChangeMembershipError;
use crate::handle::sessions::{Answer, Session};
use crate::host::table::ReplicaTable;
use crate::status::Members;

/// The rules for any group but the root.
pub(super) struct GroupRules {
    table: Weak<ReplicaTable>,
    root: Session,
    group: GroupId,
}

impl GroupRules {
    pub(super) fn new(table: &Arc<ReplicaTable>, root: Session, group: GroupId) -> Self {
        Self { table: Arc::downgrade(table), root, group }
    }
}

impl HostRules for GroupRules {
    fn root_clock(&self) -> Option<&ReplicatedClock> {
        Some(&self.root.link().time)
    }

    fn process_of(&self, member: NodeId) -> NodeId {
        member.host()
    }

    fn hosts(&self) -> Option<Arc<Membership>> {
        Some(Arc::clone(&self.root.link().members.borrow().membership))
    }

    fn check_change(&self, set: ChangeSet) -> Boxed<'_, Result<ChangeSet, ChangeMembershipError>> {
        Box::pin(async move {
            match self.table.upgrade().and_then(|table| table.running(self.group)) {
                Some(replica) => check_placement(&self.root, &replica.link, set).await,
                None => Ok(set), // The replica has stopped, and refuses the request itself.
            }
        })
    }
}

/// Refuses to add a member on an unknown host, or a second member on any host. The returned change
/// is conditional: it fails if the membership changes before it is executed.
async fn check_placement(
    root: &Session,
    link: &Link<Answer>,
    mut set: ChangeSet,
) -> Result<ChangeSet, ChangeMembershipError> {
    let added = set.changes.iter().filter_map(|change| match change {
        Change::AddVoter(member) | Change::AddLearner(member) => Some(member.id),
        _ => None,
    });
    let added: Vec<NodeId> = added.collect();
    if added.is_empty() {
        return Ok(set);
    }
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
