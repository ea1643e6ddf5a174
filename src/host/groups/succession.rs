//! The wait of a host that leaves a group which is [on every host](super::everywhere).
//!
//! Invariant: a host keeps its vote in the group while a *successor* has none. That is a host which
//! votes in the root (the group of all hosts), or is catching up to do so. The group would otherwise
//! be smaller than the root, and could stop at a failure that the root survives.
//!
//! A successor may catch up for as long as it needs. Any other delay has a limit. After it, an
//! unreachable successor is passed over, because the root lacks its vote too. A reachable one that
//! takes no replica makes the call fail.

use kontiki_core::{GroupId, Member, MemberState, Membership, NodeId};
use kontiki_driver::host::placement::on_host;
use tokio::time::{Instant, sleep};

use super::locating::{Located, locate};
use crate::host::cluster::Cluster;
use crate::host::error::HostError;

/// The limit of a delay, in election timeouts.
const DELAY_TIMEOUTS: u32 = 10;

/// The reason why a host cannot leave yet.
enum Awaited {
    /// A successor catches up, in the root or in the group.
    CatchingUp(NodeId),
    /// A reachable successor has no replica.
    Replica(NodeId),
    /// The group has no leader, or no successor is reachable.
    Contact,
}

/// Waits until a group does not need the vote of this host.
pub(super) async fn await_successors(cluster: &Cluster, group: GroupId) -> Result<(), HostError> {
    let link = cluster.root().link();
    let delay_max = cluster.election_timeout * DELAY_TIMEOUTS;
    let mut limit = Instant::now() + delay_max;
    let mut warn_at = limit;
    loop {
        let root = link.newest_members().await?.membership;
        let awaited = match locate(cluster, group).await {
            Some(located) if located.report.is_leader => awaited(cluster, &root, &located),
            _ => Some(Awaited::Contact),
        };
        let now = Instant::now();
        match awaited {
            None => return Ok(()),
            Some(Awaited::CatchingUp(host)) => {
                limit = now + delay_max;
                if now >= warn_at {
                    tracing::warn!(%group, host = %host.display(),
                        "waiting to leave until another host votes in a group");
                    warn_at = limit;
                }
            }
            Some(_) if now < limit => {}
            Some(Awaited::Contact) => return Ok(()),
            Some(Awaited::Replica(host)) => return Err(no_replica(cluster, group, host)),
        }
        sleep(cluster.election_timeout / 4).await;
    }
}

fn awaited(cluster: &Cluster, root: &Membership, group: &Located) -> Option<Awaited> {
    let members = &group.membership;
    on_host(members, cluster.this_host.get()).filter(|own| members.is_voter(own.id))?;
    let is_successor = |host: &&Member| {
        let is_to_vote = matches!(
            host.state,
            MemberState::VOTER | MemberState::Joining | MemberState::Learner { promote: true }
        );
        is_to_vote && lacks_vote(members, host.id)
    };
    let mut successors = root.members().iter().filter(is_successor).map(|host| host.id).peekable();
    successors.peek()?;
    Some(match successors.find(|host| cluster.is_reachable(*host)) {
        Some(host) if root.is_learner(host) || on_host(members, host.get()).is_some() => {
            Awaited::CatchingUp(host)
        }
        Some(host) => Awaited::Replica(host),
        None => Awaited::Contact,
    })
}

/// Returns whether a host has yet to get its vote in a group. A joint phase does not count, because
/// it can be reverted. A host that has given up its replica is taken to be leaving, so that hosts
/// which leave together do not wait for each other.
pub(super) fn lacks_vote(group: &Membership, host: NodeId) -> bool {
    match on_host(group, host.get()) {
        Some(member) => matches!(member.state, MemberState::Learner { .. } | MemberState::Joining),
        None => !group.removed().iter().any(|id| id.host() == host),
    }
}

fn no_replica(cluster: &Cluster, group: GroupId, host: NodeId) -> HostError {
    let given = |host: NodeId| cluster.given_id(host.get()).id;
    HostError::CannotDrain {
        host: given(cluster.this_host),
        reason: format!(
            "host {} votes in the root, but has no replica of group {group}; let \
             ensure_everywhere succeed there, or demote that host",
            given(host)
        ),
    }
}
