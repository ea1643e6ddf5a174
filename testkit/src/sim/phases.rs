//! Runs the fault phase of a plan, repairs everything, and checks that the cluster recovers within
//! a bounded time.

use core::time::Duration;

use kontiki_core::{Instant, NodeId, Raft};
use kontiki_driver::StateMachine;

use super::run::{Report, Violation};
use super::{Action, Cluster, NetworkFaults, Scheduled};
use crate::cluster::faults::{RECOVERY_ELECTIONS_MAX, RECOVERY_ELECTIONS_WITHOUT_PRE_VOTE_MAX};
use crate::oracles::NodeView as _;

impl<S: StateMachine> Cluster<S> {
    /// Runs the plan and the recovery phase.
    ///
    /// # Errors
    /// Returns the first violation found.
    ///
    /// # Panics
    /// Panics if a core invariant is violated. [`run`](super::run()) reports such a panic as a
    /// violation instead.
    pub fn run(mut self) -> Result<Report, Violation> {
        self.run_to_end().map_err(|reason| self.violation(reason))?;
        Ok(self.report())
    }

    pub(super) fn run_to_end(&mut self) -> Result<(), String> {
        for (number, (at, _)) in self.plan.actions.iter().enumerate().rev().collect::<Vec<_>>() {
            let at = Instant(0) + Duration::from_millis(*at);
            self.scheduled.insert((at, number as u64), (Scheduled::Action(number), None));
        }
        self.begin_calls();
        let last = self.plan.actions.last().map_or(0, |(at, _)| *at);
        let fault_phase = Duration::from_millis(self.plan.settings.fault_phase_ms.max(last));
        self.run_until(fault_phase, |_| false)?;
        self.check_recovery()
    }

    /// Runs until `done` returns true, for at most this long. Returns whether it did.
    fn run_until(
        &mut self,
        most: Duration,
        mut done: impl FnMut(&Self) -> bool,
    ) -> Result<bool, String> {
        let limit = self.now + most;
        while !done(self) {
            if !self.step(limit) {
                return self.check_violation().map(|()| done(self));
            }
            self.check_violation()?;
        }
        Ok(true)
    }

    pub(crate) fn check_violation(&mut self) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    /// Handles the next scheduled event. If none is due by `limit`, advances the time to it and
    /// returns `false`.
    pub(crate) fn step(&mut self, limit: Instant) -> bool {
        let timer = self.next_timer();
        let slot = self.scheduled.keys().next().copied();
        let times = [timer.map(|it| it.0), slot.map(|it| it.0)];
        let Some(next) = times.into_iter().flatten().min().filter(|next| *next <= limit) else {
            self.now = self.now.max(limit);
            self.monitor.lock().now = self.now;
            return false;
        };
        self.now = self.now.max(next);
        self.monitor.lock().now = self.now;
        self.figures.steps += 1;
        match slot.filter(|slot| slot.0 <= next).and_then(|slot| self.scheduled.remove(&slot)) {
            Some((Scheduled::Action(number), _)) => {
                self.perform(self.plan.actions[number].1.clone())
            }
            Some((Scheduled::Client(client), _)) => self.on_client(client),
            Some((Scheduled::CallTimeout(client, attempt), _)) => {
                self.on_call_timeout(client, attempt)
            }
            Some((Scheduled::Node(id, what), run)) => {
                // Drop events of an earlier run of the node.
                let is_current = run.is_none_or(|run| self.nodes[&id].run == run);
                if is_current && self.nodes.contains_key(&id) {
                    self.arrive(id, what);
                }
            }
            None => {
                if let Some((_, id)) = timer {
                    self.fire_timer(id);
                }
            }
        }
        true
    }

    /// Checks liveness after all faults are repaired: a leader commits within a few election
    /// timeouts, every call ends, and all replicas are equal. The cluster may stay without a leader
    /// if too many voters have lost their logs.
    fn check_recovery(&mut self) -> Result<(), String> {
        self.repair_all();
        if let Some(missing) = self.await_progress()? {
            if !self.may_have_no_leader() {
                return Err(format!("liveness: {missing}"));
            }
            self.has_lost_quorum = true;
        }
        self.compare_all()?;
        self.client_summary =
            self.workload.verify().map_err(|reason| format!("clients: {reason}"))?;
        Ok(())
    }

    /// Waits until the repaired cluster has a leader, has ended every call and has caught up.
    /// Returns a description of the first step that times out.
    fn await_progress(&mut self) -> Result<Option<String>, String> {
        let timeout = Duration::from_secs(1);
        let elections = if self.plan.settings.pre_vote {
            RECOVERY_ELECTIONS_MAX
        } else {
            RECOVERY_ELECTIONS_WITHOUT_PRE_VOTE_MAX
        };
        let most = timeout * elections;
        let began = self.now;
        if !self.run_until(most, |cluster| cluster.committing_leader().is_some())? {
            return Ok(Some(format!(
                "no leader has committed {most:?} after all faults were repaired"
            )));
        }
        self.recovery = self.now.since(began);
        self.run_until(timeout * 4, |_| false)?;
        self.is_draining = true;
        let quiet = |cluster: &Self| cluster.open.is_empty() && cluster.is_idle();
        if !self.run_until(Duration::from_secs(120), quiet)? {
            let open = self.open.len();
            return Ok(Some(format!("{open} calls have not ended after two minutes")));
        }
        self.run_until(timeout * 10, |cluster| cluster.have_caught_up().is_ok())?;
        Ok(self.have_caught_up().err())
    }

    fn is_idle(&self) -> bool {
        self.callers.iter().all(|caller| !caller.is_busy())
    }

    /// Repairs all links, disks and nodes. Damaged or replaced disks stay as they are.
    pub(crate) fn repair_all(&mut self) {
        self.log_event(|| "> all faults are repaired".into());
        self.monitor.lock().recording.on_action(self.now, &Action::Calm);
        self.network.heal_all();
        self.network_faults = NetworkFaults { lost: 0, repeated: 0, latency_ms: 1 };
        for id in self.ids() {
            self.resume(id);
            self.work(id);
            let node = self.node_mut(id);
            node.disk.limit_growth(None);
            node.disk.forget_faults();
            self.restart(id);
        }
    }

    /// Returns the leader if it has committed an entry of the newest term known to any member.
    pub(crate) fn committing_leader(&self) -> Option<NodeId> {
        let leader = self.leader()?;
        let raft = self.nodes[&leader].raft()?;
        let members = raft.membership().members().iter().map(|member| member.id);
        let rafts = members.filter_map(|id| self.nodes.get(&id)?.raft());
        let newest = rafts.map(Raft::term).max();
        let is_newest = newest.is_none_or(|newest| newest <= raft.term());
        let commit = raft.commit_index();
        (raft.term_at(commit) == Some(raft.term()) && is_newest).then_some(leader)
    }

    /// Checks that all running members have the leader's log and have applied it.
    pub(crate) fn have_caught_up(&self) -> Result<(), String> {
        let leader = self.leader().ok_or("the cluster has lost its leader")?;
        let raft = self.nodes[&leader].raft().ok_or("the leader has stopped")?;
        let last = raft.last();
        if raft.applied_index() != last.index {
            return Err(format!("{leader:?} has not applied its whole log"));
        }
        for member in raft.membership().members() {
            let Some(node) = self.nodes.get(&member.id) else { continue };
            let Some(running) = &node.running else { continue };
            let disk = kontiki_core::Incarnation::new(node.incarnation);
            if member.incarnation.is_some_and(|known| Some(known) != disk) {
                continue; // A wiped node may know only members that were removed.
            }
            let other = running.driver.raft();
            let is_down = |id| self.nodes.get(&id).is_none_or(|node| !node.is_up());
            if other.awaited_voters().is_some_and(|mut awaited| awaited.any(is_down)) {
                continue; // A restored node waits until this voter is back or removed.
            }
            if other.last() != last || other.applied_index() != last.index {
                return Err(format!("{:?} has not caught up with {leader:?}", member.id));
            }
        }
        Ok(())
    }

    /// Compares the state of every running node with the other nodes at the same index.
    fn compare_all(&self) -> Result<(), String> {
        let mut running = self.nodes.values().filter_map(|node| node.running.as_ref());
        running.try_for_each(|running| running.applier.look(|checked| checked.compare()))
    }

    /// Returns the number of committed entries.
    pub(super) fn committed(&self) -> u64 {
        let monitor = self.monitor.lock();
        debug_assert!(monitor.shadows.values().all(|it| it.run() > 0), "all nodes have started");
        monitor.oracles.ledger().committed().0
    }
}
