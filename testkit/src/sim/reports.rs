//! Carries the reports that nodes exchange, as calls that may be lost in either direction.

use core::time::Duration;

use kontiki_core::{NodeId, PeerReport};
use kontiki_driver::{Driver, StateMachine, Work};

use super::node::Waiter;
use super::{Cluster, NodeEvent, Scheduled};

/// A question or its answer.
pub(super) struct Exchange {
    pub(super) report: PeerReport,
    /// The disk of the sender.
    disk: u64,
    /// The run of the node that asks. Only that run receives the answer.
    run: u64,
    round: u64,
    is_answer: bool,
}

impl<S: StateMachine> Cluster<S> {
    /// Sends the questions that the driver of a node has.
    pub(super) fn ask(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        let (disk, run) = (node.incarnation, node.run);
        let Some(asked) = node.running.as_mut().and_then(|it| it.driver.take_questions()) else {
            return;
        };
        for to in asked.to {
            let (report, round) = (asked.report.clone(), asked.round);
            self.send_exchange(to, Exchange { report, disk, run, round, is_answer: false });
        }
    }

    pub(super) fn on_exchange(&mut self, id: NodeId, exchange: Exchange) {
        let Exchange { report, disk, run, round, is_answer } = exchange;
        if !self.admit(id, report.from(), disk) {
            return;
        }
        if is_answer {
            if run == self.nodes[&id].run {
                self.drive(id, |driver, now, work| driver.on_answer(now, round, &report, work));
            }
        } else if let Some(own) = self.drive(id, |it, now, work| it.answer(now, &report, work)) {
            let disk = self.nodes[&id].incarnation;
            let answer = Exchange { report: own, disk, run, round, is_answer: true };
            self.send_exchange(report.from(), answer);
        }
    }

    /// Calls the driver of a running node, and performs the resulting work.
    pub(super) fn drive<T>(
        &mut self,
        id: NodeId,
        call: impl FnOnce(&mut Driver<Waiter>, kontiki_core::Instant, &mut Work<Waiter>) -> T,
    ) -> Option<T> {
        let node = self.nodes.get_mut(&id)?;
        let mut work = Work::default();
        let result =
            call(&mut node.running.as_mut()?.driver, node.clock.local(self.now), &mut work);
        self.dispatch(id, work);
        Some(result)
    }

    fn send_exchange(&mut self, to: NodeId, exchange: Exchange) {
        let most = Duration::from_millis(self.network_faults.latency_ms);
        let after = self.dice.reports.within(((most / 10).max(self.latency_min), most));
        if !self.dice.reports.chance(self.network_faults.lost) {
            self.schedule(after, Scheduled::Node(to, NodeEvent::Exchange(exchange)), None);
        }
    }
}
