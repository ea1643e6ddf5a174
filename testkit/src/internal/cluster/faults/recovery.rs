//! The recovery phase of a random run. Within a bounded time after the repair, a leader must
//! commit, every request and membership change must end, and all logs and state machines must be
//! equal.

use core::time::Duration;

use kontiki_core::{Entry, NodeId};

use super::membership::is_changing;
use super::{RECOVERY_ELECTIONS_MAX, RECOVERY_ELECTIONS_WITHOUT_PRE_VOTE_MAX, RandomRun, Report};
use crate::cluster::DiskMode;
use crate::cluster::{Conditions, CoreCluster, Member, Wake};

/// The longest wait for the reply to a forwarded change, in election timeouts: two steps of six writes,
/// each of which counts for at most ten timeouts, and two more timeouts.
const SLOW_REPLY_TIMEOUTS_MAX: u32 = 122;

impl RandomRun {
    pub(super) fn check_recovery(mut self, election_timeout: Duration) -> Report {
        self.repair_all();
        let cluster = &mut self.cluster;
        let floor = cluster.oracles().ledger().committed();
        let elections = if self.settings.all_pre_vote() {
            RECOVERY_ELECTIONS_MAX
        } else {
            RECOVERY_ELECTIONS_WITHOUT_PRE_VOTE_MAX
        };
        let most = election_timeout * elections;
        let recovery = cluster.run_until(most, |cluster| committing_leader(cluster).is_some());
        if recovery.is_none() && may_have_no_leader(cluster) {
            return self.report(most, true);
        }
        let recovery = recovery.unwrap_or_else(|| panic!("no leader commits after {most:?}"));
        // Membership changes complete, and leadership may move to a node with a higher priority.
        cluster.run_for(election_timeout * 10);
        self.stop_removed_nodes();
        let cluster = &mut self.cluster;
        cluster.run_for(election_timeout * 10);
        // A node whose last writes were slow waits longer for the reply to a forwarded change.
        cluster.run_until(election_timeout * SLOW_REPLY_TIMEOUTS_MAX, |cluster| {
            cluster.oracles().requests().open().len() == 0
        });
        let late: Vec<_> = cluster.oracles().requests().open().collect();
        assert!(late.is_empty(), "requests have not ended: {late:?}");
        let leader = cluster.leader().expect("the cluster keeps its leader");
        let membership =
            cluster.member(leader).raft().expect("the leader runs").membership().clone();
        let changing = membership.members().iter().filter(|it| is_changing(it.state));
        assert_eq!(changing.count(), 0, "membership changes have not completed: {membership:?}");

        cluster.propose(leader, ["end"]);
        cluster.read(leader);
        cluster.run_for(election_timeout * 2);
        assert_eq!(cluster.leader(), Some(leader), "the cluster keeps its leader");
        let open = cluster.oracles().requests().open().len();
        assert_eq!(open, 0, "a healthy cluster answers all requests");
        assert!(cluster.oracles().ledger().committed() > floor, "the cluster commits new entries");
        let best = cluster.member(leader);
        assert_eq!(
            best.store().durable().last_index(),
            best.applied(),
            "the leader applies all entries"
        );
        for member in membership.members() {
            assert_equal((leader, best), (member.id, cluster.member(member.id)));
        }
        self.report(recovery, false)
    }

    /// Repairs all faults. Damaged or replaced disks stay as they are.
    fn repair_all(&mut self) {
        self.cluster.network().heal_all();
        self.cluster.set_conditions(Conditions::default());
        for id in self.cluster.ids() {
            self.repair_node(id);
        }
    }

    /// Lets a node run on a working disk.
    pub(super) fn repair_node(&mut self, id: NodeId) {
        let cluster = &mut self.cluster;
        cluster.resume(id, Wake::MessagesFirst);
        cluster.set_disk(id, DiskMode::Working);
        if cluster.member(id).raft().is_some_and(|raft| raft.deadline().is_none()) {
            let store = cluster.member(id).store();
            let pending = store.writes().filter_map(|write| write.knowledge.as_deref());
            let found = pending.chain([store.knowledge()]).find_map(|known| known.contradiction);
            assert_eq!(found, None, "{id:?} stops although all disks are honest");
            cluster.crash(id, 0); // The restart uses working storage.
        }
        self.start(id);
    }

    /// Stops removed nodes that could disturb the group. A removed node that does not know of its
    /// removal is harmless only if pre-vote and check-quorum are enabled.
    fn stop_removed_nodes(&mut self) {
        let ledger = self.cluster.oracles().ledger();
        let members = ledger.membership_at(ledger.committed()).1.clone();
        for id in self.cluster.ids() {
            if members.member(id).is_none() && !self.settings.protect_leaders() {
                self.cluster.crash(id, 0);
            }
        }
    }

    fn report(&self, recovery: Duration, stuck: bool) -> Report {
        let oracles = self.cluster.oracles();
        Report {
            nodes: self.nodes,
            recovery,
            committed: oracles.ledger().committed(),
            ending: oracles.requests().ending(),
            lease_reads: oracles.lease_reads(),
            installed: oracles.installed(),
            stuck,
        }
    }
}

/// Returns the leader if it has committed an entry of the newest term known to any member.
fn committing_leader(cluster: &CoreCluster) -> Option<NodeId> {
    let leader = cluster.leader()?;
    let raft = cluster.member(leader).raft()?;
    let commit = raft.commit_index();
    let members = raft.membership().members().iter().map(|member| member.id);
    let rafts = members.filter_map(|id| cluster.member(id).raft());
    let newest = rafts.map(kontiki_core::Raft::term).max();
    let is_newest = newest.is_none_or(|newest| newest <= raft.term());
    (raft.term_at(commit) == Some(raft.term()) && is_newest).then_some(leader)
}

/// Returns whether some configuration in use has no majority of undamaged logs.
fn may_have_no_leader(cluster: &CoreCluster) -> bool {
    let is_whole = |id: NodeId| {
        let raft = cluster.member(id).raft();
        raft.is_some_and(|raft| raft.repair_target().is_none())
    };
    let mut rafts = cluster.members().filter_map(|(_, member)| member.raft());
    rafts.any(|raft| {
        let membership = raft.membership();
        membership.voters().len() > 0 && !membership.has_quorum(is_whole)
    })
}

fn assert_equal((leader, best): (NodeId, &Member), (id, member): (NodeId, &Member)) {
    let (log, other) = (best.store().durable(), member.store().durable());
    assert_eq!(log.last(), other.last(), "the logs of {leader:?} and {id:?} differ");
    let first = log.base().index.max(other.base().index).next();
    let of = |image: &'_ crate::cluster::Image| -> Vec<Entry> {
        image.entries(first, image.last_index()).to_vec()
    };
    assert!(of(log) == of(other), "the logs of {leader:?} and {id:?} differ");
    assert!(best.machine() == member.machine(), "the states of {leader:?} and {id:?} differ");
    assert!(member.store().durable().repair_target().is_none(), "{id:?} has a repaired log");
}
