//! A reconciliation loop for groups with a replica on every host: it keeps this host's replica in
//! the role that the host has in the *root*, the group of all hosts.
//!
//! The list of these groups is not stored. Every host names them at each start, and then asks their
//! leaders for the changes that concern it. The host that leads also removes the members on hosts
//! that have left the root.
//!
//! The group follows the root with a delay. Two invariants keep it as tolerant of failures:
//! - If the group has a voter whose host no longer votes in the root, a host becomes a voter in the
//!   same change in which that one loses its vote. If it were added beside a dead voter, the quorum
//!   would grow, and its next failure would stop the group.
//! - No host gives up its vote before [its successor](super::succession) has one.

use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki_core::{Change, GroupId, Member, MemberState, Membership, NewMember, NodeId};
use kontiki_driver::host::placement::{member_for, on_host};
use kontiki_driver::life::current_id;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::locating::{Located, locate, own_report};
use super::succession::{await_successors, lacks_vote};
use crate::host::error::HostError;
use crate::host::replicas::LocalHost;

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
        if self.groups.lock().insert(group) {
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
        self.groups.lock().contains(&group)
    }

    /// Waits until no group needs the vote of this host, which is about to leave.
    pub(in crate::host) async fn await_successors(&self) -> Result<(), HostError> {
        let groups = self.groups.lock().clone();
        for group in groups.into_iter().filter(|group| self.local.table.running(*group).is_some()) {
            await_successors(&self.local.cluster, group).await?;
        }
        Ok(())
    }

    /// Removes this host's replicas from their groups. The host asks for them again once the
    /// returned guard is dropped.
    pub(in crate::host) async fn withdraw(&self) -> Result<impl Send + '_, HostError> {
        let turn = self.turn.lock().await;
        let groups = self.groups.lock().clone();
        for replica in groups.into_iter().filter_map(|group| self.local.table.running(group)) {
            replica.handle.leave().await?;
        }
        Ok(turn)
    }

    async fn has_capacity_for(&self, group: GroupId) -> bool {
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
            // In the steady state, the local replica shows that nothing is to be done, so no RPC is
            // sent.
            if Located::among(own_report(&self.local, group))
                .is_none_or(|own| !plan(&own).is_empty())
                && self.has_capacity_for(group).await
                && let Some(located) = locate(cluster, group).await
            {
                located.change(cluster, plan(&located)).await;
            }
            drop(turn);
            sleep(cluster.election_timeout).await;
        }
    }
}

/// Returns the next changes that `host` asks for.
fn plan(root: &Membership, host: NodeId, group: &Located) -> Vec<Change> {
    let is_voter = match root.member(host).map(|member| member.state) {
        Some(MemberState::VOTER) => true,
        Some(MemberState::LEARNER) => false,
        _ => return Vec::new(), // The root is changing the role of this host.
    };
    let members = &group.membership;
    let take_vote = |change| [free_vote(root, host, members), vec![change]].concat();
    let Some(own) = on_host(members, host.get()) else {
        let new = NewMember { id: member_for(members, host), address: String::new() };
        return if is_voter {
            take_vote(Change::AddVoter(new))
        } else {
            vec![Change::AddLearner(new)]
        };
    };
    match own.state {
        MemberState::LEARNER if is_voter => take_vote(Change::Promote(own.id)),
        MemberState::VOTER if !is_voter && !root.voters().any(|it| lacks_vote(members, it)) => {
            vec![Change::Demote(own.id)]
        }
        _ if group.report.is_leader && group.report.member == own.id => {
            // A host with a new disk first gets its replica, so that the group keeps its size.
            let has_left = |host: NodeId| {
                let present = current_id(root, host);
                root.was_removed(host)
                    && (root.was_removed(present) || on_host(members, present.get()).is_some())
            };
            let left = members.members().iter().find(|member| has_left(member.id.host()));
            Vec::from_iter(left.map(|member| Change::Remove(member.id)))
        }
        _ => Vec::new(),
    }
}

/// Returns the changes that free a vote for `host`. They remove its earlier generations, or else retire one
/// voter whose host no longer votes in the root.
fn free_vote(root: &Membership, host: NodeId, group: &Membership) -> Vec<Change> {
    let present = |member: &Member| current_id(root, member.id.host());
    let has_left = |member: &Member| root.was_removed(member.id.host());
    let earlier =
        group.members().iter().filter(|member| has_left(member) && present(member) == host);
    let removals: Vec<_> = earlier.map(|member| Change::Remove(member.id)).collect();
    if !removals.is_empty() {
        return removals;
    }
    let retire = |voter: &Member| {
        if has_left(voter) {
            (!root.is_voter(present(voter))).then_some(Change::Remove(voter.id))
        } else {
            root.is_learner(voter.id.host()).then_some(Change::Demote(voter.id))
        }
    };
    let voters = group.members().iter().filter(|member| member.state == MemberState::VOTER);
    voters.filter_map(retire).take(1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_voter_takes_the_vote_of_a_host_that_the_root_has_removed_or_demoted() {
        let id = |id| NodeId::new(id).expect("not zero");
        let group = Membership::new([1, 2, 3].map(id)).expect("voters");
        let grown = Membership::new([1, 2, 3, 4].map(id)).expect("voters");
        assert_eq!(free_vote(&grown, id(4), &group), []);
        for changes in [[Change::Remove(id(3))], [Change::Demote(id(3))]] {
            let root = grown.changed(&changes, |_| true).expect("valid").after_joint();
            assert_eq!(free_vote(&root.expect("joint"), id(4), &group), changes);
        }
    }
}
