//! Creates and removes groups. A creation has three steps, and each can be repeated:
//!
//! 1. The founders say whether they have room, so that a refused call does not use up the id.
//! 2. The root registers the id. Of several calls with different arguments, only the first passes.
//! 3. The founders store the group.

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::host::CreateRefused;
use kontiki_driver::protocol::{Format, Registered, Registration, Registry};
use kontiki_platform::JoinSet;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::HostError;
use super::groups::HostGroups;
use super::health;
use super::question::{Question, Reply};
use super::search::{self, Search};
use super::shared::Shared;

/// The time that a founder has to store a group, in election timeouts.
const STORING_TIMEOUTS: u32 = 3;

/// A host's knowledge of a group.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Presence {
    /// The host has a replica with this encoded founding.
    Replica(Vec<u8>),
    /// The host has no replica, and may lack the room for one.
    Absent { was_removed: bool, is_full: bool },
}

/// The state of a group whose id is registered.
pub(super) enum Reserved {
    /// The founders may still have to store the group.
    Pending,
    /// The group was stored before, and a host has a replica. Its founders may have none.
    Exists,
}

/// The party that has chosen the founders of a group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChosenBy {
    Application,
    Placement,
}

pub(super) async fn create(
    shared: &Arc<Shared>,
    group: GroupId,
    founding: &Founding,
    chosen_by: ChosenBy,
) -> Result<(), HostError> {
    let is_repeated = shared.newest_record(group).await?.is_some();
    while let (Reserved::Pending, hosts) = reserve(shared, group, founding, chosen_by).await? {
        let create = || Question::Create { group, founding: founding.encode() };
        let patience = shared.election_timeout * STORING_TIMEOUTS;
        let mut stored = departed(shared, founding);
        let answers = ask_all(shared, &hosts, patience, create).await;
        // A replica may have moved away just now. The next reservation finds out.
        if answers.iter().any(|(_, it)| matches!(it, Presence::Absent { was_removed: true, .. })) {
            continue;
        }
        for (host, presence) in answers {
            check(group, founding, host, &presence)?;
            stored += usize::from(matches!(presence, Presence::Replica(_)));
        }
        if is_majority(founding, stored) {
            break;
        }
        shared.pause().await;
    }
    if is_repeated { health::check(shared, group, founding).await } else { Ok(()) }
}

/// Registers the id once a majority of the founders can take the group. Returns those founders.
pub(super) async fn reserve(
    shared: &Arc<Shared>,
    group: GroupId,
    founding: &Founding,
    chosen_by: ChosenBy,
) -> Result<(Reserved, Vec<NodeId>), HostError> {
    loop {
        let record = shared.newest_record(group).await?;
        // The founders of a restored group were hosts of another cluster, so only its kind counts.
        let is_restored = shared.is_restored(group).await;
        let check_other = |other: &[u8]| match Founding::decode(other) {
            Some(other) if is_restored && other.kind() == founding.kind() => Ok(()),
            _ => check_founding(group, founding, other),
        };
        match &record {
            Some(Registered::Created(other)) => check_other(other)?,
            // The removal of one replica does not end a group that has others.
            Some(Registered::Removed(host)) => {
                return match search::search(shared, group).await {
                    Search::Found(other) => {
                        check_other(&other).map(|()| (Reserved::Exists, Vec::new()))
                    }
                    _ => Err(HostError::Removed { group, host: *host }),
                };
            }
            None => {
                let mut founders = founding.founders().iter();
                founders.try_for_each(|id| shared.staying_host(id.get()).map(drop))?;
            }
        }
        let found = find_on_founders(shared, group, founding).await?;
        if is_restored || record.is_some() && search::is_past_founding(shared, founding, &found) {
            match search::search(shared, group).await {
                Search::Found(_) => return Ok((Reserved::Exists, Vec::new())),
                Search::Nowhere(_) => return Err(HostError::Lost(group)),
                Search::Undecided => shared.pause().await,
            }
            continue;
        }
        found.iter().try_for_each(|(host, it)| check(group, founding, *host, it))?;
        if is_majority(founding, found.len() + departed(shared, founding)) {
            let created = Registered::Created(founding.encode().into());
            check_record(group, founding, &register(shared, group, created, chosen_by).await?)?;
            return Ok((Reserved::Pending, found.iter().map(|(host, _)| *host).collect()));
        }
        if record.is_some() && search::has_spread(shared, group, founding).await {
            return Ok((Reserved::Exists, Vec::new()));
        }
        shared.pause().await;
    }
}

/// Records the removal in the root, and only then deletes this host's replica. A host without a
/// replica leaves the record of a group alone, unless that is lost.
pub(super) async fn remove(shared: &Arc<Shared>, group: GroupId) -> Result<(), HostError> {
    let ban = || shared.change(move |host| host.ban(group));
    while let Some(Registered::Created(founding)) = shared.newest_record(group).await?
        && let Presence::Absent { .. } = find(shared, group).await?
    {
        match search::is_lost(shared, group, &founding).await {
            Some(true) => break,
            Some(false) => {
                // This host may be the last founder that could have stored the group.
                ban().await?;
                if search::is_lost(shared, group, &founding).await != Some(true) {
                    return Ok(());
                }
            }
            None => shared.pause().await,
        }
    }
    register(shared, group, Registered::Removed(shared.id.get()), ChosenBy::Application).await?;
    ban().await
}

/// Returns the record that is in force after this one was proposed.
async fn register(
    shared: &Shared,
    group: GroupId,
    record: Registered,
    chosen_by: ChosenBy,
) -> Result<Registered, HostError> {
    let (cluster, is_removal) = (shared.cluster, matches!(record, Registered::Removed(_)));
    let needs_ban = is_removal && shared.registry().format() >= Format::Three;
    let lacks_ban = |it: &Registry| needs_ban && !it.has_banned(cluster, shared.id.get(), group.0);
    let decided = |registry: &Registry| match registry.get(cluster, group.0) {
        Some(Registered::Created(_)) if is_removal => None,
        Some(_) if lacks_ban(registry) => None,
        Some(found) => Some(Ok(found)),
        None => registry.is_full(cluster).then_some(Err(HostError::TooManyIds(group))),
    };
    let registration = match (record, chosen_by) {
        (Registered::Created(founding), ChosenBy::Placement) => {
            Registration::Movable { cluster, group: group.0, founding }
        }
        (record, _) => Registration::Group { cluster, group: group.0, record },
    };
    shared.registry().register(registration, decided).await.ok_or(HostError::Stopped)?
}

/// Returns the number of founders that are no longer hosts.
pub(super) fn departed(shared: &Shared, founding: &Founding) -> usize {
    founding.founders().iter().filter(|id| shared.known_host(id.get()).is_err()).count()
}

/// Returns the knowledge of the founders that answer.
async fn find_on_founders(
    shared: &Arc<Shared>,
    group: GroupId,
    founding: &Founding,
) -> Result<Vec<(NodeId, Presence)>, HostError> {
    let (own, mut hosts) = (shared.id, founding.founders().to_vec());
    let live = move |groups: &mut HostGroups| {
        let is_live = |id: &NodeId| *id == own || groups.host.live_hosts().any(|it| it == *id);
        hosts.retain(|id| groups.is_open && is_live(id));
        hosts
    };
    let hosts = shared.call(live).await?;
    Ok(ask_all(shared, &hosts, shared.election_timeout, || Question::Find(group)).await)
}

/// Returns the replies that arrive in time.
pub(super) async fn ask_all(
    shared: &Arc<Shared>,
    hosts: &[NodeId],
    patience: Duration,
    question: impl Fn() -> Question,
) -> Vec<(NodeId, Presence)> {
    let mut asking = JoinSet::new();
    for &host in hosts {
        let (shared, question) = (Arc::clone(shared), question());
        asking.spawn(async move {
            match timeout(patience, shared.ask(host, question)).await {
                Ok(Ok(Reply::Found(presence))) => Some((host, presence)),
                _ => None,
            }
        });
    }
    let mut replies = Vec::new();
    while let Some(reply) = asking.join_next().await {
        replies.extend(reply.ok().flatten());
    }
    replies
}

pub(super) async fn find(shared: &Shared, group: GroupId) -> Result<Presence, HostError> {
    shared.wait_for_lost_groups().await?;
    shared
        .call(move |HostGroups { host, .. }| match host.replica(group) {
            Some((_, founding)) => Presence::Replica(founding.encode()),
            None => {
                Presence::Absent { was_removed: host.has_tombstone(group), is_full: host.is_full() }
            }
        })
        .await
}

pub(super) async fn create_here(
    shared: &Shared,
    group: GroupId,
    founding: Founding,
) -> Result<Presence, HostError> {
    shared.change(move |host| presence(&founding, host.create(group, &founding))).await
}

/// Returns a host's knowledge after a creation.
pub(super) fn presence(founding: &Founding, created: Result<(), CreateRefused>) -> Presence {
    match created {
        Ok(()) => Presence::Replica(founding.encode()),
        Err(CreateRefused::Conflict(other)) => Presence::Replica(other.encode()),
        Err(refused) => Presence::Absent {
            was_removed: refused == CreateRefused::Removed,
            is_full: refused == CreateRefused::Full,
        },
    }
}

pub(super) fn is_majority(founding: &Founding, count: usize) -> bool {
    count > founding.founders().len() / 2
}

/// Fails if a founder's knowledge forbids the creation.
pub(super) fn check(
    group: GroupId,
    founding: &Founding,
    host: NodeId,
    presence: &Presence,
) -> Result<(), HostError> {
    let host = host.get();
    match presence {
        Presence::Replica(other) => check_founding(group, founding, other),
        Presence::Absent { was_removed: true, .. } => Err(HostError::Removed { group, host }),
        Presence::Absent { is_full: true, .. } => Err(HostError::TooManyGroups { group, host }),
        Presence::Absent { .. } => Ok(()),
    }
}

fn check_record(group: GroupId, founding: &Founding, record: &Registered) -> Result<(), HostError> {
    match record {
        Registered::Created(other) => check_founding(group, founding, other),
        Registered::Removed(host) => Err(HostError::Removed { group, host: *host }),
    }
}

fn check_founding(group: GroupId, founding: &Founding, other: &[u8]) -> Result<(), HostError> {
    let other = Founding::decode(other).ok_or(HostError::InvalidGroup(group))?;
    if other == *founding {
        return Ok(());
    }
    if other.backup() != founding.backup() {
        return Err(HostError::OtherOrigin(group));
    }
    let hosts = other.founders().iter().map(|id| id.get()).collect();
    Err(HostError::Conflict { group, hosts, kind: other.kind().to_owned() })
}
