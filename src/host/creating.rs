//! Creates a group: first asks every live host whether the id is taken, then the founders to store it.
//!
//! Two calls with different arguments may race, or miss each other in a partition. Their groups
//! cannot mix, because every message carries the fingerprint of its founding.

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::host::CreateRefused;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::HostError;
use super::groups::HostGroups;
use super::question::{Question, Reply};
use super::shared::Shared;
use crate::reads::Consistency;

/// The time that a founder has to store a group, in election timeouts.
const STORING_TIMEOUTS: u32 = 3;

/// A host's knowledge of a group.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Presence {
    /// The host has a replica with this encoded founding.
    Replica(Vec<u8>),
    Removed,
    /// The host has no replica, and may lack the room for one.
    Unknown {
        is_full: bool,
    },
}

/// The result of a creation on one founder.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Creation {
    Stored,
    Refused(Presence),
}

impl Shared {
    pub(super) async fn create(
        self: &Arc<Self>,
        group: GroupId,
        founding: &Founding,
    ) -> Result<(), HostError> {
        let founders = founding.founders();
        let check_hosts = || founders.iter().try_for_each(|id| self.known_host(id.get()).map(drop));
        if check_hosts().is_err() {
            // This host may not know the newest members of the root.
            let read = self.root().link().read(Consistency::Linearizable).await;
            read.map_err(|_| HostError::TimedOut(group))?;
            check_hosts()?;
        }
        while !self.try_create(group, founding).await? {
            sleep(self.election_timeout / 50).await;
        }
        Ok(())
    }

    /// Returns false if too few hosts have answered.
    async fn try_create(
        self: &Arc<Self>,
        group: GroupId,
        founding: &Founding,
    ) -> Result<bool, HostError> {
        let founders = founding.founders();
        let is_majority = |count: usize| count > founders.len() / 2;
        let live = |groups: &mut HostGroups| {
            groups.is_open.then(|| groups.host.live_hosts().collect::<Vec<_>>())
        };
        let Some(mut hosts) = self.call(live).await? else { return Ok(false) };
        hosts.push(self.id);
        let mut found = Vec::new();
        for (host, reply) in
            self.ask_all(&hosts, self.election_timeout, || Question::Find(group)).await
        {
            if let Reply::Found(presence) = reply {
                found.push((host, presence));
            }
        }
        let exists = found.iter().any(|(_, it)| matches!(it, Presence::Replica(_)));
        // A founder that has given its replica away has stored the group before.
        let has_left = |it: &Presence| exists && matches!(it, Presence::Removed);
        for (host, presence) in found.iter().filter(|(_, it)| !has_left(it)) {
            check(group, founding, *host, presence)?;
        }
        if found.iter().any(|(_, it)| has_left(it)) {
            return Ok(true);
        }
        hosts = found.iter().map(|(host, _)| *host).filter(|it| founders.contains(it)).collect();
        if !is_majority(hosts.len()) {
            return Ok(false);
        }
        let mut stored = 0;
        let create = || Question::Create { group, founding: founding.encode() };
        for (host, reply) in
            self.ask_all(&hosts, self.election_timeout * STORING_TIMEOUTS, create).await
        {
            match reply {
                Reply::Created(Creation::Stored) => stored += 1,
                Reply::Created(Creation::Refused(it)) => check(group, founding, host, &it)?,
                _ => {}
            }
        }
        Ok(is_majority(stored))
    }

    /// Returns the replies that arrive in time.
    async fn ask_all(
        self: &Arc<Self>,
        hosts: &[NodeId],
        patience: Duration,
        question: impl Fn() -> Question,
    ) -> Vec<(NodeId, Reply)> {
        let mut asking = JoinSet::new();
        for &host in hosts {
            let (shared, question) = (Arc::clone(self), question());
            asking.spawn(async move {
                let reply = timeout(patience, shared.ask(host, question)).await;
                Some((host, reply.ok()?.ok()?))
            });
        }
        let mut replies = Vec::new();
        while let Some(reply) = asking.join_next().await {
            replies.extend(reply.ok().flatten());
        }
        replies
    }

    pub(super) async fn find(&self, group: GroupId) -> Result<Presence, HostError> {
        self.call(move |groups| match groups.host.replica(group) {
            Some((_, founding)) => Presence::Replica(founding.encode()),
            None if groups.host.has_tombstone(group) => Presence::Removed,
            None => Presence::Unknown { is_full: groups.host.is_full() },
        })
        .await
    }

    pub(super) async fn create_here(
        &self,
        group: GroupId,
        founding: Founding,
    ) -> Result<Creation, HostError> {
        Ok(match self.change(move |host| host.create(group, &founding)).await? {
            Ok(()) => Creation::Stored,
            Err(CreateRefused::Conflict(other)) => {
                Creation::Refused(Presence::Replica(other.encode()))
            }
            Err(CreateRefused::Removed) => Creation::Refused(Presence::Removed),
            Err(refused) => {
                Creation::Refused(Presence::Unknown { is_full: refused == CreateRefused::Full })
            }
        })
    }
}

/// Fails if a host's knowledge forbids the creation.
fn check(
    group: GroupId,
    founding: &Founding,
    host: NodeId,
    presence: &Presence,
) -> Result<(), HostError> {
    let is_founder = founding.founders().contains(&host);
    let host = host.get();
    match presence {
        Presence::Replica(other) => match Founding::decode(other).filter(|it| it != founding) {
            Some(other) => {
                let hosts = other.founders().iter().map(|id| id.get()).collect();
                Err(HostError::Conflict { group, hosts, kind: other.kind().to_owned() })
            }
            None => Ok(()),
        },
        Presence::Removed => Err(HostError::Removed { group, host }),
        Presence::Unknown { is_full: true } if is_founder => {
            Err(HostError::TooManyGroups { group, host })
        }
        Presence::Unknown { .. } => Ok(()),
    }
}
