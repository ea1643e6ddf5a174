//! Keeps a replica of some groups on this host, with the role that the host has in the root.
//!
//! The list of these groups is not stored. Every host names them at each start, and then asks their leaders
//! for its own changes. The host that leads also removes the members of hosts that have left the root.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use kontiki_core::{Change, GroupId, MemberState, Membership, NewMember, NodeId};
use kontiki_driver::host::placement::{member_for, on_host};
use kontiki_driver::life::current_id;
use tokio::time::{Instant, sleep};

use super::locating::{Located, locate, own_report};
use crate::host::error::HostError;
use crate::host::replicas::LocalHost;
use crate::sync::lock;

/// The groups that have a replica on every host.
pub(in crate::host) struct Everywhere {
    local: Arc<LocalHost>,
    groups: Mutex<BTreeSet<GroupId>>,
    /// Locked while this host asks for changes, and while it leaves.
    turn: tokio::sync::Mutex<()>,
}

impl Everywhere {
    pub(in crate::host) fn new(local: Arc<LocalHost>) -> Arc<Self> {
        Arc::new(Self { local, groups: Mutex::default(), turn: Default::default() })
    }

    /// Adds a group that exists, and waits until this host has a replica of it.
    pub(in crate::host) async fn add(self: &Arc<Self>, group: GroupId) -> Result<(), HostError> {
        let local = &self.local;
        if lock(&self.groups).insert(group) {
            local.cluster.root().link().platform.spawn(Arc::clone(self).follow_root(group));
        }
        let host = local.cluster.this_host.get();
        let link = local.cluster.root().link();
        let mut warn_at = link.deadline();
        loop {
            let look = local.call(move |groups| {
                let here = &groups.host;
                (here.replica(group).is_some(), here.has_banned(group), here.is_full())
            });
            match look.await? {
                (true, _, _) => return Ok(()),
                (_, true, _) => return Err(HostError::Removed { group, host }),
                (_, _, true) => return Err(HostError::TooManyGroups { group, host }),
                _ => local.cluster.pause().await,
            }
            if Instant::now() >= warn_at {
                tracing::warn!(%group, "waiting for the leader of a group to add this host");
                warn_at = link.deadline();
            }
        }
    }

    pub(in crate::host) fn has(&self, group: GroupId) -> bool {
        lock(&self.groups).contains(&group)
    }

    /// Gives up this host's replicas. It asks for them again when the result is dropped.
    pub(in crate::host) async fn withdraw(&self) -> Result<impl Send + '_, HostError> {
        let turn = self.turn.lock().await;
        let groups = lock(&self.groups).clone();
        for replica in groups.into_iter().filter_map(|group| self.local.table.running(group)) {
            replica.handle.leave().await?;
        }
        Ok(turn)
    }

    async fn has_room_for(&self, group: GroupId) -> bool {
        let look = self.local.call(move |groups| {
            let here = &groups.host;
            !here.has_banned(group) && (here.replica(group).is_some() || !here.is_full())
        });
        look.await == Ok(true)
    }

    async fn follow_root(self: Arc<Self>, group: GroupId) {
        let cluster = &*self.local.cluster;
        while !self.local.has_stopped() {
            let turn = self.turn.lock().await;
            let plan = |group: &Located| plan(&cluster.hosts(), cluster.this_host, group);
            // At rest, the own replica shows that nothing is to be done, and no message is sent.
            if Located::among(own_report(&self.local, group)).is_none_or(|own| plan(&own).is_some())
                && self.has_room_for(group).await
                && let Some(located) = locate(cluster, group).await
            {
                located.change(cluster, Vec::from_iter(plan(&located))).await;
            }
            drop(turn);
            sleep(cluster.election_timeout).await;
        }
    }
}

/// Returns the next change that `host` asks for.
fn plan(root: &Membership, host: NodeId, group: &Located) -> Option<Change> {
    let is_voter = match root.member(host)?.state {
        MemberState::VOTER => true,
        MemberState::LEARNER => false,
        _ => return None, // The root is changing the role of this host.
    };
    let Some(own) = on_host(&group.membership, host.get()) else {
        let new = NewMember { id: member_for(&group.membership, host), address: String::new() };
        return Some(if is_voter { Change::AddVoter(new) } else { Change::AddLearner(new) });
    };
    match own.state {
        MemberState::LEARNER if is_voter => Some(Change::Promote(own.id)),
        MemberState::VOTER if !is_voter => Some(Change::Demote(own.id)),
        _ if group.report.is_leader && group.report.member == own.id => {
            // A host with a new disk first gets its replica, so that the group keeps its size.
            let has_left = |host: NodeId| {
                let present = current_id(root, host);
                root.was_removed(host)
                    && (root.was_removed(present)
                        || on_host(&group.membership, present.get()).is_some())
            };
            let mut members = group.membership.members().iter();
            members
                .find(|member| has_left(member.id.host()))
                .map(|member| Change::Remove(member.id))
        }
        _ => None,
    }
}
