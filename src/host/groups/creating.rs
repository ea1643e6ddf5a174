//! Bootstraps (*founds*) and removes groups. The *founders* are the hosts of a group's first
//! voters. A creation has three idempotent steps:
//!
//! 1. The founders report whether they have capacity, so that a refused call does not use up the
//!    id.
//! 2. The root (the group of all hosts) registers the id. Of several calls with different
//!    arguments, only the first succeeds.
//! 3. The founders store the group.
//!
//! Steps 1 and 3 each need a majority of the founders, in which a founder that has left the root
//! counts too. A repeated call does not bootstrap a group again once its replicas have moved or
//! were removed: it searches all hosts, and reports that the group exists, is lost or was removed.
//!
//! A removal is recorded in the root before this host deletes its replica.

use std::collections::BTreeSet;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::host::CreateRefused;
use kontiki_driver::protocol::{Registered, Registration, Registry};
use tokio::time::Instant;

use super::health;
use super::search::{self, Search, ask_all, departed, is_majority};
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::messages::{Presence, Rpc};
use crate::host::replicas::{HostGroups, LocalHost};

/// The time that a founder has to store a group at the first attempt, in election timeouts.
const STORING_TIMEOUTS: u32 = 3;

/// The state of a group whose id is registered.
pub(in crate::host) enum Reserved {
    /// The founders may still have to store the group.
    Pending,
    /// The group was stored before, and a host has a replica. Its founders may have none.
    Exists,
}

/// The party that has chosen the founders of a group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::host) enum ChosenBy {
    Application,
    Placement,
}

/// Checks the arguments of a new group.
pub(in crate::host) fn founding(
    group: GroupId,
    hosts: impl IntoIterator<Item = u64>,
    kind: &str,
) -> Result<Founding, HostError> {
    if group == GroupId::ROOT {
        return Err(HostError::Root);
    }
    let hosts = hosts.into_iter().map(|id| NodeId::new(id).ok_or(HostError::UnknownHost(id)));
    let hosts: Vec<_> = hosts.collect::<Result<_, _>>()?;
    Founding::new(kind, hosts).ok_or(HostError::InvalidGroup(group))
}

/// Resolves the application's host ids to members of the root: to the founders of the group if it
/// was created with these hosts, and otherwise to their current ids.
pub(in crate::host) async fn resolve(
    cluster: &Cluster,
    group: GroupId,
    hosts: Vec<u64>,
) -> Result<Vec<u64>, HostError> {
    let given =
        |hosts: &[u64]| BTreeSet::from_iter(hosts.iter().map(|host| cluster.given_id(*host).id));
    if let Some(Registered::Created(founding)) = cluster.newest_record(group).await?
        && let Some(founding) = Founding::decode(&founding)
    {
        let founders: Vec<_> = founding.founders().iter().map(|id| id.get()).collect();
        if given(&founders) == given(&hosts) {
            return Ok(founders);
        }
    }
    Ok(hosts.into_iter().map(|host| cluster.present_id(host)).collect())
}

pub(in crate::host) async fn create(
    local: &LocalHost,
    group: GroupId,
    founding: &Founding,
    chosen_by: ChosenBy,
) -> Result<(), HostError> {
    let is_repeated = local.cluster.newest_record(group).await?.is_some();
    let mut limit = local.cluster.election_timeout * STORING_TIMEOUTS;
    while let (Reserved::Pending, hosts) = reserve(local, group, founding, chosen_by).await? {
        let create = || Rpc::Create { group, founding: founding.encode() };
        let mut stored = departed(&local.cluster, founding);
        let began = Instant::now();
        let replies = ask_all(&local.cluster, &hosts, limit, create).await;
        // A replica may have moved away just now. The next reservation finds out.
        if replies.iter().any(|(_, it)| matches!(it, Presence::Absent { was_removed: true, .. })) {
            continue;
        }
        for (host, presence) in replies {
            check(group, founding, host, &presence)?;
            stored += usize::from(matches!(presence, Presence::Replica(_)));
        }
        if is_majority(founding, stored) {
            break;
        }
        limit = limit.max(2 * began.elapsed()); // The disks may be slow.
        local.cluster.pause().await;
    }
    if is_repeated { health::check(&local.cluster, group, founding).await } else { Ok(()) }
}

/// Registers the id once a majority of the founders can take the group. Returns those founders.
pub(in crate::host) async fn reserve(
    local: &LocalHost,
    group: GroupId,
    founding: &Founding,
    chosen_by: ChosenBy,
) -> Result<(Reserved, Vec<NodeId>), HostError> {
    loop {
        let record = local.cluster.newest_record(group).await?;
        // The founders of a restored group were hosts of another cluster, so only its kind counts.
        let is_restored = local.cluster.is_restored(group).await;
        let check_other = |other: &[u8]| match Founding::decode(other) {
            Some(other) if is_restored && other.kind() == founding.kind() => Ok(()),
            _ => check_founding(group, founding, other),
        };
        match &record {
            Some(Registered::Created(other)) => check_other(other)?,
            // The removal of one replica does not end a group that has others.
            Some(Registered::Removed(host)) => {
                return match search::search(&local.cluster, group).await {
                    Search::Found(other) => {
                        check_other(&other).map(|()| (Reserved::Exists, Vec::new()))
                    }
                    _ => Err(HostError::Removed { group, host: *host }),
                };
            }
            None => {
                let mut founders = founding.founders().iter();
                founders.try_for_each(|id| local.cluster.staying_host(id.get()).map(drop))?;
            }
        }
        let found = find_on_founders(local, group, founding).await?;
        if is_restored
            || record.is_some() && search::is_past_founding(&local.cluster, founding, &found)
        {
            match search::search(&local.cluster, group).await {
                Search::Found(_) => return Ok((Reserved::Exists, Vec::new())),
                Search::Nowhere(_) => return Err(HostError::Lost(group)),
                Search::Undecided => local.cluster.pause().await,
            }
            continue;
        }
        found.iter().try_for_each(|(host, it)| check(group, founding, *host, it))?;
        if is_majority(founding, found.len() + departed(&local.cluster, founding)) {
            let created = Registered::Created(founding.encode().into());
            check_record(
                group,
                founding,
                &register(&local.cluster, group, created, chosen_by).await?,
            )?;
            return Ok((Reserved::Pending, found.iter().map(|(host, _)| *host).collect()));
        }
        if record.is_some() && search::has_spread(&local.cluster, group, founding).await {
            return Ok((Reserved::Exists, Vec::new()));
        }
        local.cluster.pause().await;
    }
}

/// Records the removal in the root, and only then deletes this host's replica. A host without a
/// replica changes the group's record only if the group is lost.
pub(in crate::host) async fn remove(local: &LocalHost, group: GroupId) -> Result<(), HostError> {
    let ban = || local.change(move |host| host.ban(group));
    while let Some(Registered::Created(founding)) = local.cluster.newest_record(group).await?
        && let Presence::Absent { .. } = find(local, group).await?
    {
        match search::is_lost(&local.cluster, group, &founding).await {
            Some(true) => break,
            Some(false) => {
                // This host may be the last founder that could have stored the group.
                ban().await?;
                if search::is_lost(&local.cluster, group, &founding).await != Some(true) {
                    return Ok(());
                }
            }
            None => local.cluster.pause().await,
        }
    }
    register(
        &local.cluster,
        group,
        Registered::Removed(local.cluster.this_host.get()),
        ChosenBy::Application,
    )
    .await?;
    ban().await
}

/// Proposes a record to the root, and returns the record that is in effect afterwards.
async fn register(
    cluster: &Cluster,
    group: GroupId,
    record: Registered,
    chosen_by: ChosenBy,
) -> Result<Registered, HostError> {
    let id = cluster.id;
    let is_removal = matches!(record, Registered::Removed(_));
    let lacks_ban =
        |it: &Registry| is_removal && !it.has_banned(id, cluster.this_host.get(), group.0);
    let decided = |registry: &Registry| match registry.get(id, group.0) {
        Some(Registered::Created(_)) if is_removal => None,
        Some(_) if lacks_ban(registry) => None,
        Some(found) => Some(Ok(found)),
        None => registry.is_full(id).then_some(Err(HostError::TooManyIds(group))),
    };
    let registration = match (record, chosen_by) {
        (Registered::Created(founding), ChosenBy::Placement) => {
            Registration::Movable { cluster: id, group: group.0, founding }
        }
        (record, _) => Registration::Group { cluster: id, group: group.0, record },
    };
    cluster.registry().register(registration, decided).await.ok_or(HostError::Stopped)?
}

/// Asks the live founders whether they have a replica, and returns the replies.
async fn find_on_founders(
    local: &LocalHost,
    group: GroupId,
    founding: &Founding,
) -> Result<Vec<(NodeId, Presence)>, HostError> {
    let own = local.cluster.this_host;
    let mut hosts = founding.founders().to_vec();
    let live = move |groups: &mut HostGroups| {
        let is_live = |id: &NodeId| *id == own || groups.host.live_hosts().any(|it| it == *id);
        hosts.retain(|id| groups.is_open && is_live(id));
        hosts
    };
    let hosts = local.call(live).await?;
    Ok(ask_all(&local.cluster, &hosts, local.cluster.election_timeout, || Rpc::Find(group)).await)
}

pub(in crate::host) async fn find(
    local: &LocalHost,
    group: GroupId,
) -> Result<Presence, HostError> {
    local.wait_for_lost_groups().await?;
    if local.table.is_remnant(group) {
        return Ok(Presence::Absent { was_removed: true, is_full: false });
    }
    local
        .call(move |HostGroups { host, .. }| match host.replica(group) {
            Some((_, founding)) => Presence::Replica(founding.encode()),
            None => {
                Presence::Absent { was_removed: host.has_tombstone(group), is_full: host.is_full() }
            }
        })
        .await
}

pub(in crate::host) async fn create_here(
    local: &LocalHost,
    group: GroupId,
    founding: Founding,
) -> Result<Presence, HostError> {
    local.change(move |host| presence(&founding, host.create(group, &founding))).await
}

/// Converts the result of a local creation to a reply.
pub(in crate::host) fn presence(
    founding: &Founding,
    created: Result<(), CreateRefused>,
) -> Presence {
    match created {
        Ok(()) => Presence::Replica(founding.encode()),
        Err(CreateRefused::Conflict(other)) => Presence::Replica(other.encode()),
        Err(refused) => Presence::Absent {
            was_removed: refused == CreateRefused::Removed,
            is_full: refused == CreateRefused::Full,
        },
    }
}

/// Fails if a founder's reply forbids the creation.
pub(in crate::host) fn check(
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
