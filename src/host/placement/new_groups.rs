//! Initial placement: chooses the hosts of a group that is created without a list of hosts.
//!
//! The replicas are spread over as many zones as possible, and rendezvous hashing breaks ties. Hosts that
//! are down come last. Leaving hosts are never chosen, and draining ones only if too few others remain.
//!
//! The first call that registers the id in the root (the group of all hosts) decides, and all other
//! calls adopt its hosts. Shortly after its start, a host waits until all others are live, so that the
//! first groups do not all go to the hosts that start first.

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::host::planner::{Candidate, first_hosts};
use kontiki_driver::protocol::{Registered, Registry};

use super::settings::Placement;
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::groups::creating::{self, ChosenBy, founding};
use crate::host::groups::search::{self, Search};
use crate::host::replicas::LocalHost;

/// The time after its start in which a host waits for all others, in election timeouts. Otherwise
/// the first groups would all be placed on the hosts that start first.
const STARTING_TIMEOUTS: u32 = 3;

/// Creates the group. The first call that registers the id decides the hosts, and all other calls
/// adopt them.
pub(in crate::host) async fn create(
    local: &LocalHost,
    settings: &Placement,
    group: GroupId,
    kind: &str,
) -> Result<(), HostError> {
    founding(group, [local.cluster.this_host.get()], kind)?;
    local.cluster.catch_up().await?;
    loop {
        let known = known_founders(&local.cluster, group).await?;
        let is_new = known.is_none();
        let hosts = match known {
            Some(hosts) => hosts,
            None => choose(local, settings, group).await?,
        };
        let founding = founding(group, hosts.iter().map(|id| id.get()), kind)?;
        let created = creating::create(local, group, &founding, ChosenBy::Placement).await;
        if created.is_ok() || !is_new || local.cluster.newest_record(group).await?.is_none() {
            return created;
        }
    }
}

async fn known_founders(
    cluster: &Cluster,
    group: GroupId,
) -> Result<Option<Vec<NodeId>>, HostError> {
    let founding = match cluster.newest_record(group).await? {
        None => return Ok(None),
        Some(Registered::Created(founding)) => Founding::decode(&founding),
        Some(Registered::Removed(host)) => match search::search(cluster, group).await {
            Search::Found(founding) => Founding::decode(&founding),
            _ => return Err(HostError::Removed { group, host }),
        },
    };
    Ok(Some(founding.ok_or(HostError::InvalidGroup(group))?.founders().to_vec()))
}

async fn choose(
    local: &LocalHost,
    settings: &Placement,
    group: GroupId,
) -> Result<Vec<NodeId>, HostError> {
    loop {
        let mut live: Vec<_> = local.call(|it| it.host.live_hosts().collect()).await?;
        live.push(local.cluster.this_host);
        let hosts = local.cluster.hosts();
        let is_starting =
            local.cluster.uptime() < local.cluster.election_timeout * STARTING_TIMEOUTS;
        let choose = |registry: &Registry| {
            let directives = registry.directives(local.cluster.id)?;
            let zone = |id: NodeId| directives.zones.get(&id.get()).filter(|_| live.contains(&id));
            let staying =
                hosts.members().iter().map(|it| it.id).filter(|id| !local.cluster.is_leaving(*id));
            let mut candidates: Vec<_> =
                staying.map(|id| Candidate { id, zone: zone(id).map(String::as_str) }).collect();
            if is_starting && candidates.iter().any(|it| it.zone.is_none()) {
                return None;
            }
            let is_draining = |it: &Candidate<'_>| directives.draining.contains(&it.id.get());
            let replicas = settings.rules.replicas;
            if candidates.iter().filter(|it| !is_draining(it)).count() >= replicas {
                candidates.retain(|it| !is_draining(it));
            }
            Some(first_hosts(group, candidates, replicas))
        };
        match local.cluster.registry().look(choose).await {
            Some(hosts) => return Ok(hosts),
            None => local.cluster.pause().await,
        }
    }
}
