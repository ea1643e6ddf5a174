//! Finds out whether an existing group is down, so that its repeated creation does not hide that.

use kontiki_core::{Founding, GroupId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::HostError;
use super::question::{Question, Reply};
use super::shared::Shared;
use super::status::could_not_start;
use crate::error::ReplicaDown;

/// The state of a host's replica of a group.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Health {
    Absent,
    Sound,
    /// The host is still [looking](super::doubt) for a member that can help the replica.
    InDoubt,
    Down(String),
}

/// Fails if a replica of the group is down, and no reachable host has a sound one.
pub(super) async fn check(
    shared: &Shared,
    group: GroupId,
    founding: &Founding,
) -> Result<(), HostError> {
    loop {
        let mut down = None;
        let mut is_undecided = false;
        let hosts = reachable_hosts(shared, founding);
        for &host in &hosts {
            match timeout(shared.election_timeout, shared.ask(host, Question::Health(group))).await
            {
                Ok(Ok(Reply::Health(Health::Absent))) => {}
                Ok(Ok(Reply::Health(Health::Down(reason)))) => {
                    down = Some(ReplicaDown::new(ReplicaId { group, member: host }, reason));
                }
                Ok(Ok(Reply::Health(Health::InDoubt)) | Err(_)) | Err(_) => is_undecided = true,
                Ok(Ok(Reply::Health(Health::Sound))) => return Ok(()),
                // A host of an earlier release cannot tell, and may have a sound replica.
                Ok(Ok(_)) => return Ok(()),
            }
        }
        // The only replica may be on a host that is still connecting.
        is_undecided |= down.is_none() && hosts.len() < shared.hosts().members().len();
        if !is_undecided {
            return down.map_or(Ok(()), |down| Err(HostError::ReplicaDown(down)));
        }
        shared.pause().await;
    }
}

pub(super) async fn of_replica(shared: &Shared, group: GroupId) -> Health {
    match shared.started(group).await {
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
fn reachable_hosts(shared: &Shared, founding: &Founding) -> Vec<NodeId> {
    let mut hosts = shared.reachable_hosts();
    hosts.sort_by_key(|id| (*id != shared.id, !founding.founders().contains(id)));
    hosts
}
