//! One *turn* (one pass of the event loop) of the root replica: passes it the received messages,
//! then sends its messages and queues its writes. The root is the only replica of a node, or the
//! group of all hosts. It uses the transport and the log directly.
//!
//! Messages leave before entries are applied, because other nodes wait for them. For rollback
//! protection, a disk that was restored from a copy stays marked as restored until the other groups
//! of the host no longer need that mark, even if the root has recovered earlier.

use std::sync::Arc;

use kontiki_core::Instant;
use kontiki_driver::Questions;
use tokio::time::timeout;

use super::{Drained, Engine};
use crate::engine::completion::Completion;
use crate::engine::persist::Job;
use crate::error::StopReason;
use crate::peers::{Notice, ask_for_report};

impl<R: Send + 'static> Engine<R> {
    /// Passes the inputs to the root. Returns the reason if it must stop.
    pub(super) fn begin_root_turn(
        &mut self,
        now: Instant,
        drained: &mut Drained,
    ) -> Option<StopReason> {
        let root = &mut self.root;
        for envelope in drained.control.drain(..).chain(drained.bulk.drain(..)).flatten() {
            let (from, term) = (envelope.from, envelope.term);
            if !root.driver.raft().accepts_term(term) {
                tracing::error!(from = %from.display(), %term, "ignored a message whose term is too far ahead");
            }
            root.receive(now, envelope);
        }
        let mut reason = None;
        drained.gone.clear();
        for notice in drained.notices.drain(..) {
            if let Notice::PeerGone(peer) = notice {
                drained.gone.push(peer);
            }
            reason = root.on_notice(now, notice).or(reason);
        }
        reason = root.handle_mail(now).or(reason);
        self.route(); // Before entries are applied, because other nodes wait for the messages.
        reason
    }

    /// Performs the tasks of the root. Returns the reason if it must stop, which may be the given one.
    pub(super) fn finish_root_turn(
        &mut self,
        now: Instant,
        reason: Option<StopReason>,
    ) -> Option<StopReason> {
        let reason = self.root.perform_tasks(now).or(reason);
        self.route();
        reason.or_else(|| self.root.has_finished(now))
    }

    /// Distributes the work of the root.
    pub(super) fn route(&mut self) {
        let root = &mut self.root;
        if !root.work.sends.is_empty() {
            root.transport.send(&mut root.work.sends);
        }
        let is_restoring = self.groups.as_ref().is_some_and(|groups| groups.is_restoring());
        let mut writes = std::mem::take(&mut root.work.writes);
        for knowledge in writes.iter_mut().filter_map(|write| write.knowledge.as_deref_mut()) {
            let known = root.status().repair_target;
            if let Some(target) = knowledge.repair_target.filter(|target| Some(*target) != known) {
                tracing::warn!(last = ?target.last, "this node lacks entries that it may have \
                    acknowledged, as after a restore; it does not campaign until it has them again");
            }
            self.withheld = is_restoring.then(|| knowledge.clone());
            knowledge.is_restored |= is_restoring;
        }
        if !writes.is_empty() {
            self.writes.send(Job::Write(writes));
        }
        if let Some(knowledge) = self.withheld.take_if(|_| !is_restoring) {
            self.writes.send(Job::Remember(Box::new(knowledge)));
        }
        if let Some(requests) = root.driver.take_questions() {
            self.exchange_reports(requests);
        }
        self.root.dispatch();
    }

    /// Rollback protection: exchanges log summaries with peers, to detect a disk that was restored
    /// from an old copy. Failures are ignored, because the driver retries.
    fn exchange_reports(&self, Questions { to, report, round, .. }: Questions) {
        let max_wait = self.root.config().raft.election_timeout;
        for peer in to {
            let asking = timeout(max_wait, ask_for_report(&*self.root.transport, peer, &report));
            let completions = Arc::clone(self.root.completions());
            kontiki_platform::spawn(async move {
                if let Ok(Some(report)) = asking.await {
                    completions.send(Completion::ReportReply { round, report });
                }
            });
        }
    }
}
