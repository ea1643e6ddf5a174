//! Moves a replica or prefers a leader, through any host that has a replica of the group.

use std::sync::Arc;

use kontiki_core::{ChangeError, ChangeSet, GroupId, NodeId};
use kontiki_driver::host::placement::{on_host, plan_priority};
use kontiki_driver::host::planner::CHOSEN_PRIORITY;
use serde::{Deserialize, Serialize};

use super::question::{Question, Reply};
use super::shared::Shared;
use super::{HostError, moving};
use crate::error::ChangeMembershipError;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Arrangement {
    Move { from: u64, to: u64 },
    Leader(u64),
}

/// A [`HostError`] on the wire. The numbers are hosts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum NotArranged {
    Other(String),
    Refused(ChangeError),
    UnknownHost(u64),
    Leaving(u64),
    NoReplica(u64),
    HasReplica(u64),
    Removed(u64),
    TooManyGroups(u64),
    MoveCancelled(u64),
}

/// Has no timeout. Each arrangement can be repeated, so a failed connection leads to the next host.
pub(super) async fn arrange(
    shared: &Arc<Shared>,
    group: GroupId,
    arrangement: Arrangement,
) -> Result<(), HostError> {
    let result = arrange_here(shared, group, arrangement).await;
    let mut may_have_replica = lacks_replica(shared, group, &result);
    while may_have_replica {
        may_have_replica = false;
        for host in shared.reachable_hosts() {
            match shared.ask(host, Question::Arrange(group, arrangement)).await {
                Ok(Reply::Done) => return Ok(()),
                Ok(Reply::NotArranged(error)) => return Err(error.into_error(group, host)),
                Ok(Reply::Busy) | Err(_) => may_have_replica = true,
                Ok(_) => {}
            }
        }
        shared.pause().await;
    }
    result
}

pub(super) async fn answer(
    shared: &Arc<Shared>,
    group: GroupId,
    arrangement: Arrangement,
) -> Reply {
    let link = match shared.started(group).await {
        Ok(replica) => replica.link.clone(),
        Err(error) => return Reply::Refused(error.to_string()),
    };
    if link.down().is_some() || link.leadership().current().leader.is_none() {
        link.requests.ring();
        return Reply::Busy;
    }
    match arrange_here(shared, group, arrangement).await {
        result if lacks_replica(shared, group, &result) => Reply::Busy,
        result => result.map_or_else(|error| Reply::NotArranged(error.into()), |()| Reply::Done),
    }
}

async fn arrange_here(
    shared: &Arc<Shared>,
    group: GroupId,
    arrangement: Arrangement,
) -> Result<(), HostError> {
    match arrangement {
        Arrangement::Move { from, to } => moving::move_replica(shared, group, from, to).await,
        Arrangement::Leader(host) => prefer_leader(shared, group, host).await,
    }
}

fn lacks_replica(shared: &Shared, group: GroupId, result: &Result<(), HostError>) -> bool {
    *result == Err(HostError::NoReplica { group, host: shared.id.get() })
        && shared.replica(group).is_none()
}

async fn prefer_leader(shared: &Shared, group: GroupId, host: u64) -> Result<(), HostError> {
    shared.known_host(host)?;
    let link = shared.started(group).await?.link.clone();
    let membership = link.newest_members().await?.membership;
    let preferred = on_host(&membership, host).ok_or(HostError::NoReplica { group, host })?.id;
    let priority = shared.controller.get().map_or(1, |_| CHOSEN_PRIORITY);
    let changes = plan_priority(&membership, preferred, priority);
    match link.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await {
        Ok(_) | Err(ChangeMembershipError::Refused(ChangeError::NothingChanges)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

impl From<HostError> for NotArranged {
    fn from(error: HostError) -> Self {
        match error {
            HostError::Members(ChangeMembershipError::Refused(reason)) => Self::Refused(reason),
            HostError::UnknownHost(host) => Self::UnknownHost(host),
            HostError::Leaving(host) => Self::Leaving(host),
            HostError::NoReplica { host, .. } => Self::NoReplica(host),
            HostError::HasReplica { host, .. } => Self::HasReplica(host),
            HostError::Removed { host, .. } => Self::Removed(host),
            HostError::TooManyGroups { host, .. } => Self::TooManyGroups(host),
            HostError::MoveCancelled { host, .. } => Self::MoveCancelled(host),
            other => Self::Other(other.to_string()),
        }
    }
}

impl NotArranged {
    fn into_error(self, group: GroupId, sender: NodeId) -> HostError {
        match self {
            Self::Other(reason) => HostError::OnHost { host: sender.get(), reason },
            Self::Refused(reason) => ChangeMembershipError::Refused(reason).into(),
            Self::UnknownHost(host) => HostError::UnknownHost(host),
            Self::Leaving(host) => HostError::Leaving(host),
            Self::NoReplica(host) => HostError::NoReplica { group, host },
            Self::HasReplica(host) => HostError::HasReplica { group, host },
            Self::Removed(host) => HostError::Removed { group, host },
            Self::TooManyGroups(host) => HostError::TooManyGroups { group, host },
            Self::MoveCancelled(host) => HostError::MoveCancelled { group, host },
        }
    }
}
