//! Exchanges reports with the peers, as questions over the transport. They protect the group from a
//! disk that went back in time.

use kontiki_core::{Instant, LogReader, PeerReport};
use kontiki_driver::{Questions, StateMachine};
use tokio::time::timeout;

use super::Engine;
use crate::completion::Completion;
use crate::persist::Job;
use crate::transport::{Peers, ask_for_report};

impl<S: StateMachine, L: LogReader, T: Peers> Engine<S, L, T> {
    /// Sends this node's report. Failures are ignored, because the driver asks again.
    pub(super) fn ask(&self, Questions { to, report, round, .. }: Questions) {
        for peer in to {
            let asking =
                timeout(self.report_timeout, ask_for_report(&*self.transport, peer, &report));
            let completions = self.reports.clone();
            tokio::spawn(async move {
                if let Ok(Some(report)) = asking.await {
                    // Ignore the error: the driver has stopped.
                    let _ = completions.send(Completion::Answer { round, report });
                }
            });
        }
    }

    pub(super) fn on_answer(&mut self, now: Instant, round: u64, report: &PeerReport) {
        let has_waited = self.driver.raft().awaited_voters().is_some();
        self.driver.on_answer(now, round, report, &mut self.work);
        if has_waited && self.driver.raft().awaited_voters().is_none() {
            tracing::info!("all voters have reported; this restored node takes part again");
        }
    }

    /// Passes new knowledge to the storage thread, after the writes of this turn.
    pub(super) fn remember(&mut self) {
        let Some(knowledge) = self.driver.take_knowledge() else { return };
        let known = self.views.status.lock().ok().and_then(|status| status.repair_target);
        if let Some(target) = knowledge.repair_target.filter(|target| Some(*target) != known) {
            tracing::warn!(last = ?target.last, "this node lacks entries that it may have \
                acknowledged, as after a restore; it does not campaign until it has them again");
        }
        // Ignore the error: the storage thread has reported why it ended.
        let _ = self.writes.send((Job::Remember(knowledge), self.clock.hold()));
    }
}
