//! Lets a script drive a cluster in place of a plan and a workload.

use core::time::Duration;

use bytes::Bytes;
use kontiki_core::{AdminRequest, Instant, NodeId, Raft};
use kontiki_driver::protocol::Fingerprint;
use kontiki_driver::trace::Sink;
use kontiki_driver::{Applied, Driver, ReadKind, RequestResult, StateMachine, Work};

use super::node::Waiter;
use super::{Cluster, NodeEvent, Plan, Settings, workload};
use crate::trace::recording::Actions;

/// The client of the waiters of a script.
pub(super) const SCRIPT: u64 = u64::MAX - 1;

/// A request of a script to one node.
#[derive(Clone)]
pub(crate) enum Submission {
    Propose(Bytes),
    Read,
    Admin(AdminRequest),
    /// Takes a snapshot, and removes the log before it.
    Snapshot,
}

impl Submission {
    pub(super) fn pass_to<W>(
        self,
        driver: &mut Driver<W>,
        now: Instant,
        reads: ReadKind,
        waiter: W,
        work: &mut Work<W>,
    ) {
        match self {
            Self::Propose(entry) => driver.propose(now, &mut vec![(entry, waiter)], work),
            Self::Read => driver.read(now, reads, &mut vec![waiter], work),
            Self::Admin(request) => driver.admin(now, request, waiter, work),
            Self::Snapshot => {
                driver.release_log(driver.raft().last().index);
                driver.take_snapshot(now, waiter, work);
            }
        }
    }
}

/// The number of a submission, and its response or any other result.
pub(crate) type Ended<R> = (u64, Result<Applied<R>, RequestResult>);

impl<S: StateMachine> Cluster<S> {
    /// Creates a cluster in which nothing happens by itself but Raft. The script compares the states,
    /// asks for snapshots, and decides which disks may be damaged.
    pub(crate) fn manual(
        nodes: u64,
        seed: u64,
        call_timeout: Duration,
        make: impl Fn(NodeId) -> S + 'static,
    ) -> Self {
        let settings = Settings { snapshot_entries: u64::MAX, ..Settings::default() };
        let plan = Plan { seed, nodes, settings, actions: Vec::new() };
        let mut cluster = Self::build(plan, make, |_| workload::nobody(), false);
        cluster.call_timeout = call_timeout;
        cluster.checks_core = false;
        cluster.hashes.compare_by(|_| Ok(Fingerprint::default()));
        cluster.with_founders()
    }

    pub(crate) fn record(&mut self, sink: Sink) {
        let recording = &mut self.monitor.lock().recording;
        recording.begin(sink);
        for raft in self.nodes.values().filter_map(|node| node.raft()) {
            recording.on_start(raft.id(), self.now, raft);
        }
    }

    pub(crate) fn record_actions(&mut self, actions: Actions) {
        self.monitor.lock().recording.actions = Some(actions);
    }

    pub(crate) fn allow_damage(&mut self, id: NodeId) {
        self.minority.insert(id);
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    /// Returns the number of the node's process and the time on its clock, if the process exists.
    pub(crate) fn process(&self, id: NodeId) -> Option<(u64, Instant)> {
        let node = self.nodes.get(&id).filter(|node| node.running.is_some())?;
        Some((node.run, node.clock.local(self.now)))
    }

    /// Returns whether the node runs and is not paused.
    pub(crate) fn is_up(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.is_up())
    }

    /// Returns whether the node runs, and has a write to its log in flight that will complete.
    pub(crate) fn is_writing(&self, id: NodeId) -> bool {
        let node = self.nodes.get(&id).filter(|node| node.is_up() && !node.disk_state.stalled);
        node.and_then(|node| node.running.as_ref()).is_some_and(|running| running.is_writing())
    }

    pub(crate) fn raft(&self, id: NodeId) -> Option<&Raft> {
        self.nodes.get(&id)?.raft()
    }

    pub(crate) fn look<T>(&self, id: NodeId, look: impl FnOnce(&S) -> T) -> Option<T> {
        let running = self.nodes.get(&id)?.running.as_ref()?;
        Some(running.applier.look(|checked| look(checked.machine())))
    }

    /// Passes a request to a node whose process exists.
    pub(crate) fn submit(&mut self, id: NodeId, number: u64, submission: Submission) {
        self.open.insert((SCRIPT, number), (id, self.nodes[&id].run));
        self.handle_event(id, NodeEvent::Manual(number, submission));
    }

    pub(crate) fn take_ended(&mut self) -> Vec<Ended<S::Response>> {
        std::mem::take(&mut self.ended)
    }

    pub(super) fn on_submission(&mut self, id: NodeId, number: u64, submission: Submission) {
        self.drive(id, |driver, now, work| {
            submission.pass_to(driver, now, ReadKind::Confirmed, (SCRIPT, number), work);
        });
    }

    pub(super) fn end_submission(
        &mut self,
        waiter: Waiter,
        result: Result<Applied<S::Response>, RequestResult>,
    ) {
        match self.open.remove(&waiter) {
            Some(_) => self.ended.push((waiter.1, result)),
            None => self.report_violation(format!("call {} got two answers", waiter.1)),
        }
    }
}
