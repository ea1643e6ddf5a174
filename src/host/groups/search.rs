//! Scatter-gather search for the replicas of a group. The *root*, the group of all hosts, records
//! only a group's *founding*: its bootstrap arguments, with its first hosts (*founders*). It does
//! not record where the replicas are now.
//!
//! **A group is nowhere only if every host says so in two searches in a row**, because a replica
//! may move between two replies. If no replica is found and a host does not reply, the result is
//! undecided.
//!
//! A group that is nowhere is *lost* if its founders can no longer bootstrap it: the replica of one
//! was removed, a majority of them has left the root, or the group came from a backup of all
//! groups.

use std::time::Duration;

use futures_util::future::join_all;
use kontiki_core::{Founding, GroupId, NodeId};
use tokio::time::timeout;

use crate::host::cluster::Cluster;
use crate::host::messages::{Presence, Reply, Rpc};

/// The result of asking all hosts for a group.
pub(in crate::host) enum Search {
    /// A host has a replica with this encoded founding.
    Found(Vec<u8>),
    /// All hosts have sent these replies, and none has a replica.
    Nowhere(Vec<(NodeId, Presence)>),
    /// Some hosts have not replied, and the others have no replica.
    Undecided,
}

pub(in crate::host) async fn search(cluster: &Cluster, group: GroupId) -> Search {
    match search_once(cluster, group).await {
        // Search again: a replica may have moved between two replies, or to a host that has just
        // joined.
        Search::Nowhere(_) => match cluster.root().link().newest_members().await {
            Ok(_) => search_once(cluster, group).await,
            Err(_) => Search::Undecided,
        },
        result => result,
    }
}

async fn search_once(cluster: &Cluster, group: GroupId) -> Search {
    let all = cluster.hosts();
    let hosts = cluster.reachable_hosts();
    let replies = ask_all(cluster, &hosts, cluster.election_timeout, || Rpc::Find(group)).await;
    let founding = replies.iter().find_map(|(_, presence)| match presence {
        Presence::Replica(founding) => Some(founding.clone()),
        Presence::Absent { .. } => None,
    });
    match founding {
        Some(founding) => Search::Found(founding),
        None if replies.len() == all.members().len() => Search::Nowhere(replies),
        None => Search::Undecided,
    }
}

/// Returns whether a host that is not a founder has a replica of the group.
pub(super) async fn has_spread(cluster: &Cluster, group: GroupId, founding: &Founding) -> bool {
    let mut hosts = cluster.reachable_hosts();
    hosts.retain(|id| !founding.founders().contains(id));
    let replies = ask_all(cluster, &hosts, cluster.election_timeout, || Rpc::Find(group)).await;
    replies.iter().any(|(_, presence)| matches!(presence, Presence::Replica(_)))
}

/// Returns whether the founders can no longer bootstrap a group: the replica of one was removed, or
/// a majority of them has left the root.
pub(super) fn is_past_founding(
    cluster: &Cluster,
    founding: &Founding,
    replies: &[(NodeId, Presence)],
) -> bool {
    let has_given_away = |(host, presence): &(NodeId, Presence)| {
        founding.founders().contains(host)
            && matches!(presence, Presence::Absent { was_removed: true, .. })
    };
    replies.iter().any(has_given_away) || is_majority(founding, departed(cluster, founding))
}

/// Returns whether no host has a replica of a registered group, and none will get one. `None` if
/// that depends on a host that has not replied.
pub(in crate::host) async fn is_lost(
    cluster: &Cluster,
    group: GroupId,
    founding: &[u8],
) -> Option<bool> {
    match search(cluster, group).await {
        Search::Found(_) => Some(false),
        Search::Nowhere(_) if cluster.is_restored(group).await => Some(true),
        Search::Nowhere(replies) => Some(
            Founding::decode(founding).is_some_and(|it| is_past_founding(cluster, &it, &replies)),
        ),
        Search::Undecided => None,
    }
}

/// Sends an RPC to these hosts in parallel, and returns the replies that arrive within `limit`.
pub(super) async fn ask_all(
    cluster: &Cluster,
    hosts: &[NodeId],
    limit: Duration,
    rpc: impl Fn() -> Rpc,
) -> Vec<(NodeId, Presence)> {
    let mut asking = Vec::new();
    for &host in hosts {
        asking.push(timeout(limit, cluster.ask(host, rpc())));
    }
    let replies = hosts.iter().zip(join_all(asking).await);
    let found = replies.filter_map(|(host, reply)| match reply {
        Ok(Ok(Reply::Found(presence))) => Some((*host, presence)),
        _ => None,
    });
    found.collect()
}

/// Returns the number of founders that are no longer hosts.
pub(super) fn departed(cluster: &Cluster, founding: &Founding) -> usize {
    founding.founders().iter().filter(|id| cluster.known_host(id.get()).is_err()).count()
}

pub(super) fn is_majority(founding: &Founding, count: usize) -> bool {
    count > founding.founders().len() / 2
}
