//! Safe decommissioning: refuses to remove a host from the root (the group of all hosts) while it
//! has replicas, because a removed host stops permanently.
//!
//! 1. Before a removal, every host asks the leaving host for its replicas. If it has any, the
//!    removal is refused. If it has none, it promises to accept none while the removal may be in
//!    flight.
//! 2. Once the removal is requested, the root's membership shows the host as leaving, and it
//!    accepts no replica.
//! 3. A host that does not reply may be alive. It is removed only if a majority of the root's
//!    voters gets no reply either, and [every group keeps a reachable majority](super::majorities).
//! 4. Otherwise the removal may destroy a group. It then needs a forced change, or a reply from the
//!    host itself with another disk. A refused connection proves no more than silence, because a
//!    firewall or a proxy may refuse it.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Weak;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kontiki_core::{Change, ChangeSet, NodeId};
use kontiki_driver::clock::ReplicatedClock;
use kontiki_driver::life::{ID_STEP, current_id};
use kontiki_driver::protocol::{Directive, Registry};
use kontiki_platform::Boxed;
use tokio::time::{timeout, timeout_at};

use super::majorities;
use crate::engine::link::HostRules;
use crate::error::ChangeMembershipError;
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::messages::{Reply, Rpc};
use crate::host::replicas::LocalHost;

/// The time that a host has to connect, and to delete the replicas that were moved away, in
/// election timeouts. The hosts that probe it get one more for their own reply.
const LEAVING_TIMEOUTS: u32 = 2;

/// The rules for the membership changes of the root.
pub(in crate::host) struct RootRules(pub(in crate::host) Weak<Cluster>);

impl HostRules for RootRules {
    fn root_clock(&self) -> Option<&ReplicatedClock> {
        None
    }

    fn check_change(&self, set: ChangeSet) -> Boxed<'_, Result<ChangeSet, ChangeMembershipError>> {
        Box::pin(async move {
            let cluster = self.0.upgrade().ok_or(ChangeMembershipError::Stopped)?;
            let checks = async {
                for change in &set.changes {
                    match change {
                        Change::Remove(host) => check(&cluster, *host, &set).await?,
                        Change::AddVoter(new) | Change::AddLearner(new) => {
                            end_drain(&cluster, new.id).await?;
                        }
                        _ => {}
                    }
                }
                Ok(())
            };
            let checked = timeout_at(cluster.root().link().deadline(), checks).await;
            checked.unwrap_or(Err(ChangeMembershipError::Busy)).map(|()| set)
        })
    }
}

/// Fails unless the host has no replicas, or may be removed without a reply. `set` is the change
/// that removes it.
async fn check(
    cluster: &Cluster,
    host: NodeId,
    set: &ChangeSet,
) -> Result<(), ChangeMembershipError> {
    let root = cluster.root().link().newest_members().await?.membership;
    if root.member(host).is_none() {
        return Ok(()); // The core refuses the request.
    }
    let given = cluster.given_id(host.get()).id;
    let mut replies: FuturesUnordered<_> =
        root.members().iter().map(|member| probe_through(cluster, member.id, host)).collect();
    let mut without_reply = BTreeSet::new();
    while let Some(reply) = replies.next().await {
        match reply {
            Some((_, Reply::Replicas(None))) => return Ok(()),
            Some((_, Reply::Replicas(Some((replicas, first))))) => {
                return Err(ChangeMembershipError::HostInUse { host: given, replicas, first });
            }
            Some((asked, _)) => _ = without_reply.insert(asked),
            None => {}
        }
    }
    if !root.has_quorum(|id| without_reply.contains(&id)) {
        return Err(ChangeMembershipError::Busy);
    }
    if is_given_up(cluster, host, set) {
        return Ok(());
    }
    without_reply.remove(&host);
    match majorities::first_at_risk(cluster, &root, host, &without_reply).await {
        Some(group) => Err(ChangeMembershipError::HostSilent { host: given, group }),
        None => Ok(()),
    }
}

/// Ends the drain of a host that has left, and is about to return as `next`. Its next generation
/// would otherwise inherit the drain, as after the loss of a disk.
async fn end_drain(cluster: &Cluster, next: NodeId) -> Result<(), ChangeMembershipError> {
    let root = cluster.hosts();
    let Some(first) = NodeId::new(next.get() % ID_STEP) else { return Ok(()) };
    if !root.was_removed(current_id(&root, first)) {
        return Ok(());
    }
    let drained = |registry: &Registry| {
        let mut hosts = registry.directives(cluster.id)?.draining.iter().copied();
        hosts.find(|host| host % ID_STEP == first.get())
    };
    while let Some(host) = cluster.registry().look(drained).await {
        let ended = cluster.direct(Directive::Undrain(host)).await;
        ended.map_err(|_| ChangeMembershipError::Stopped)?;
    }
    Ok(())
}

/// An indirect probe: asks the host `asked` for the replicas on `leaving`. Only a connected host
/// gets extra time for its own reply, so that dead hosts do not use up a call timeout of three
/// election timeouts.
async fn probe_through(
    cluster: &Cluster,
    asked: NodeId,
    leaving: NodeId,
) -> Option<(NodeId, Reply)> {
    let limit = cluster.election_timeout * LEAVING_TIMEOUTS;
    // The other host may have a longer election timeout, so the request carries the time limit.
    let mut asking = pin!(async {
        loop {
            match cluster.ask(asked, Rpc::ReplicasOn(leaving, limit)).await {
                Ok(reply) => return (asked, reply),
                Err(_) => cluster.pause().await,
            }
        }
    });
    match timeout(limit, &mut asking).await {
        Err(_) if cluster.is_reachable(asked) => {
            timeout(cluster.election_timeout, asking).await.ok()
        }
        reply => reply.ok(),
    }
}

/// Returns whether an unreachable host may be removed even if that destroys groups.
fn is_given_up(cluster: &Cluster, host: NodeId, set: &ChangeSet) -> bool {
    set.force || cluster.transport.upgrade().is_some_and(|peers| peers.has_other_disk(host))
}

/// Handles an indirect probe: replies with the replicas that `host` keeps. Refuses if that host
/// does not reply, at the latest after `limit`.
pub(in crate::host) async fn lasting_replicas(
    cluster: &Cluster,
    host: NodeId,
    limit: Duration,
) -> Reply {
    let mut known = Reply::Refused(format!("host {host:#} does not answer"));
    let asking = async {
        loop {
            if let Ok(Reply::Replicas(replicas)) = cluster.ask(host, Rpc::Replicas).await {
                known = Reply::Replicas(replicas);
                if replicas.is_none() {
                    return;
                }
            }
            cluster.pause().await;
        }
    };
    // Ignore a timeout: `known` has the last reply in either case.
    let _ = timeout(limit.min(cluster.election_timeout * LEAVING_TIMEOUTS), asking).await;
    known
}

/// Replies with the number of this host's replicas, and the first of their groups.
pub(in crate::host) async fn own_replicas(local: &LocalHost) -> Result<Reply, HostError> {
    let replicas = local.call(|groups| {
        let first = groups.host.replicas().next().map(|(id, _)| id.group);
        if first.is_none() {
            groups.stay_empty();
        }
        Reply::Replicas(first.map(|first| (groups.host.replicas().count() as u64, first)))
    });
    replicas.await
}
