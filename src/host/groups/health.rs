//! A health check for an existing group, so that a repeated creation does not succeed while the
//! group is down.
//!
//! The check asks the reachable hosts in turn: this host, the *founders* (the hosts on which the
//! group was bootstrapped), then the others. **It passes at the first healthy (*sound*) replica,
//! and fails only if a replica is down and none is healthy.**
//!
//! Without a healthy replica, the check repeats while the result is open: a host has not replied, a
//! replica is *in doubt* (it waits for a repair or the like, and has no leader), or no replica was
//! found and some host is unreachable.

use kontiki_core::{Founding, GroupId, NodeId, ReplicaId};
use tokio::time::timeout;

use super::status::could_not_start;
use crate::error::ReplicaDown;
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::messages::{Health, Reply, Rpc};
use crate::host::replicas::LocalHost;

/// Fails if a replica of the group is down, and no reachable host has a healthy one.
pub(super) async fn check(
    cluster: &Cluster,
    group: GroupId,
    founding: &Founding,
) -> Result<(), HostError> {
    loop {
        let mut down = None;
        let mut is_undecided = false;
        let hosts = reachable_hosts(cluster, founding);
        for &host in &hosts {
            match timeout(cluster.election_timeout, cluster.ask(host, Rpc::Health(group))).await {
                Ok(Ok(Reply::Health(Health::Absent))) => {}
                Ok(Ok(Reply::Health(Health::Down(reason)))) => {
                    down = Some(ReplicaDown::new(ReplicaId { group, member: host }, reason));
                }
                Ok(Ok(Reply::Health(Health::Sound))) => return Ok(()),
                Ok(_) | Err(_) => is_undecided = true,
            }
        }
        // The only replica may be on a host that is still connecting.
        is_undecided |= down.is_none() && hosts.len() < cluster.hosts().members().len();
        if !is_undecided {
            return down.map_or(Ok(()), |down| Err(HostError::ReplicaDown(down)));
        }
        cluster.pause().await;
    }
}

pub(in crate::host) async fn of_replica(local: &LocalHost, group: GroupId) -> Health {
    match local.started(group).await {
        Ok(replica) => match replica.link.down() {
            Some(down) => Health::Down(down.reason),
            None if replica.link.current_status().is_unaided() => Health::InDoubt,
            None => Health::Sound,
        },
        Err(HostError::Failed { reason, .. }) => Health::Down(could_not_start(&reason)),
        Err(_) => Health::Absent,
    }
}

/// Returns this host, the founders, and then the others.
fn reachable_hosts(cluster: &Cluster, founding: &Founding) -> Vec<NodeId> {
    let mut hosts = cluster.reachable_hosts();
    hosts.sort_by_key(|id| (*id != cluster.this_host, !founding.founders().contains(id)));
    hosts
}
