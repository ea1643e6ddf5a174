//! Keeps a host from leaving the root with replicas, because it would stop for good.
//!
//! 1. Before a removal, every host asks the leaving one for its replicas. If it has any, the removal
//!    is refused. If it has none, it promises to take none while the request may be on its way.
//! 2. From the request on, the root's members show the host as leaving, and it takes no replica.
//! 3. A host that does not answer may be alive. It leaves only if a majority of the root's voters has
//!    no answer either, and other hosts show a replica of every group.
//! 4. Otherwise a group may be [lost](super::HostError::Lost) with it. That takes a forced change, or
//!    the host's own answer with another disk. A refused connection proves no more than silence,
//!    because a firewall or a proxy may refuse it.

use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki_core::{AfterLeaving, ChangeSet, MemberState, Membership, NodeId};
use kontiki_platform::JoinSet;
use tokio::time::timeout;

use super::lost;
use super::question::{Question, Reply};
use super::shared::Shared;
use crate::error::ChangeMembershipError;

/// The time that a host has to connect, and to delete the replicas that were moved away, in election
/// timeouts. Those who ask it have one more for their own answer.
const LEAVING_TIMEOUTS: u32 = 2;

/// Returns whether the root has begun to remove a host.
pub(super) fn is_leaving(root: &Membership, host: NodeId) -> bool {
    use {
        AfterLeaving::Removed,
        MemberState::{Leaving, Voter},
    };
    let state = root.member(host).map(|member| member.state);
    matches!(state, Some(Voter { retiring: Some(Removed) } | Leaving(Removed)))
        || root.was_removed(host)
}

/// Fails unless the host has no replicas, or may leave without an answer. `set` removes it.
pub(super) async fn check(
    shared: &Arc<Shared>,
    host: NodeId,
    set: &ChangeSet,
) -> Result<(), ChangeMembershipError> {
    let root = shared.root().link().newest_members().await?.membership;
    if root.member(host).is_none() {
        return Ok(()); // The core refuses the request.
    }
    let ask = |asked| {
        let shared = Arc::clone(shared);
        let patience = shared.election_timeout * (LEAVING_TIMEOUTS + 1);
        timeout(patience, async move {
            loop {
                match shared.ask(asked, Question::ReplicasOn(host)).await {
                    Ok(reply) => return (asked, reply),
                    Err(_) => shared.pause().await,
                }
            }
        })
    };
    let mut replies: JoinSet<_> = root.members().iter().map(|member| ask(member.id)).collect();
    let mut without_answer = BTreeSet::new();
    while let Some(reply) = replies.join_next().await {
        match reply {
            Ok(Ok((_, Reply::Replicas(None)))) => return Ok(()),
            Ok(Ok((_, Reply::Replicas(Some((replicas, first)))))) => {
                return Err(ChangeMembershipError::HostInUse { host: host.get(), replicas, first });
            }
            Ok(Ok((asked, _))) => _ = without_answer.insert(asked),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    if !root.has_quorum(|id| without_answer.contains(&id)) {
        return Err(ChangeMembershipError::Busy);
    }
    if is_given_up(shared, host, set) {
        return Ok(());
    }
    without_answer.remove(&host);
    match lost::first_lacking(shared, &Vec::from_iter(without_answer)).await {
        Some(group) => Err(ChangeMembershipError::HostSilent { host: host.get(), group }),
        None => Ok(()),
    }
}

/// Returns whether a host that does not answer may take groups with it.
fn is_given_up(shared: &Shared, host: NodeId, set: &ChangeSet) -> bool {
    set.force || shared.transport().upgrade().is_some_and(|peers| peers.has_other_disk(host))
}

/// Answers with the replicas that `host` keeps. Refuses if it does not answer.
pub(super) async fn lasting_replicas(shared: &Shared, host: NodeId) -> Reply {
    let mut known = Reply::Refused(format!("host {} does not answer", host.get()));
    let asking = async {
        loop {
            if let Ok(Reply::Replicas(replicas)) = shared.ask(host, Question::Replicas).await {
                known = Reply::Replicas(replicas);
                if replicas.is_none() {
                    return;
                }
            }
            shared.pause().await;
        }
    };
    // Either outcome leaves the last answer.
    let _ = timeout(shared.election_timeout * LEAVING_TIMEOUTS, asking).await;
    known
}

/// Answers with the number of this host's replicas, and the first of their groups.
pub(super) async fn own_replicas(shared: &Shared) -> Reply {
    let replicas = shared.call(|groups| {
        let first = groups.host.replicas().next().map(|(id, _)| id.group);
        if first.is_none() {
            groups.stay_empty();
        }
        Reply::Replicas(first.map(|first| (groups.host.replicas().count() as u64, first)))
    });
    replicas.await.unwrap_or_else(|error| Reply::Refused(error.to_string()))
}
