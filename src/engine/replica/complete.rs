//! Handles completions: turns the results of worker threads and the events of the transport into
//! inputs of the driver.
//!
//! A failure of the log or of the state machine stops the replica (fail-stop), and it acknowledges
//! nothing further. A failed snapshot is only reported. Damage that is found in the background
//! begins an orderly shutdown, in which a leader first transfers its leadership.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kontiki_core::{Index, Instant, PeerReport, Stop};
use kontiki_driver::protocol::REPLY_TIME;
use kontiki_driver::sessions::stopwatch::Laps;
use kontiki_driver::{BuildFailed, Input, TaskError, TaskOutput};

use super::{AnswerOf, Replica};
use crate::engine::callers::Caller;
use crate::engine::completion::Completion;
use crate::error::{ProposeError, StopReason};
use crate::peers::{IncomingReport, Notice};

impl<R: Send + 'static> Replica<R> {
    /// Handles a completed or failed operation. Returns the reason if the node must stop.
    pub(super) fn complete(
        &mut self,
        now: Instant,
        done: Completion<AnswerOf<R>>,
    ) -> Option<StopReason> {
        let input = match done {
            Completion::Persisted(ticket) => Input::Persisted(ticket),
            Completion::Loaded { load, term, entries } => match entries {
                Err(reason) if self.driver.has_entries_of(&load, term) => {
                    return Some(self.fail(now, StopReason::Storage(reason)));
                }
                entries => Input::Loaded { peer: load.peer, entries: entries.unwrap_or_default() },
            },
            Completion::ReportRequest(IncomingReport { report, answer, .. }) => {
                // Ignore the error: the peer has cancelled its request.
                let _ = answer.send(self.driver.answer(now, &report, &mut self.work));
                return None;
            }
            Completion::ReportReply { round, report } => {
                self.on_report_reply(now, round, &report);
                return None;
            }
            Completion::Task(Ok(done), laps) => return self.on_done(now, done, laps),
            Completion::Task(Err(TaskError::Storage(reason)), _) => {
                return Some(self.fail(now, StopReason::Storage(reason)));
            }
            // A node whose state machine has failed must not stay leader.
            Completion::Task(Err(TaskError::Machine(reason)), _) => {
                return Some(self.fail(now, StopReason::StateMachine(reason)));
            }
            Completion::Built { snapshot, result: Ok(()) } => {
                tracing::info!(last = ?snapshot.last, "wrote a snapshot");
                self.status().snapshot_failure = None;
                self.follow_snapshot_size(Duration::ZERO); // The next one may be due in this step.
                Input::Built(Ok(snapshot))
            }
            Completion::Built { snapshot, result: Err(reason) } => {
                tracing::warn!(last = ?snapshot.last, reason, "cannot write a snapshot");
                self.status().snapshot_failure = Some(reason);
                Input::Built(Err(BuildFailed))
            }
            Completion::Opened { outgoing, opened, slot } => {
                self.on_opened(now, outgoing, opened, slot);
                return None;
            }
            Completion::Notice(notice) => return self.on_notice(now, notice),
            Completion::LogIsFull => {
                self.driver.shed_log(now, &mut self.work);
                return None;
            }
            Completion::LogIsOld => {
                self.compact_old_log(now);
                return None;
            }
            Completion::AwaitedMembers(members) => {
                self.driver.name_witnesses(now, members, &mut self.work);
                return None;
            }
            Completion::LossAccepted => {
                self.driver.accept_loss(now, &mut self.work);
                return None;
            }
            Completion::SnapshotSent(outgoing, sent) => {
                self.on_sent(now, outgoing, sent);
                return None;
            }
            Completion::DiskRunsLow => {
                self.abort_transfers(now);
                return None;
            }
            Completion::StorageFailed(reason) => {
                return Some(self.fail(now, StopReason::Storage(reason)));
            }
        };
        self.driver.handle(now, input, &mut self.work);
        None
    }

    /// A snapshot also waits for an unfinished capture, with which its pause would share the processor. The size of
    /// the capture is added to that of the last snapshot, so the log stays bounded.
    fn follow_snapshot_size(&mut self, apply_time: Duration) {
        if self.facilities.config.snapshots_follow_size() {
            let unfinished =
                self.link.upgrade().map_or(0, |it| it.unfinished_capture_bytes.load(Relaxed));
            let bytes = self.worker.applier.snapshot_bytes() + unfinished;
            self.driver.follow_snapshot_size(bytes, apply_time);
        }
    }

    /// Handles the output of a task of the state machine.
    fn on_done(
        &mut self,
        now: Instant,
        done: TaskOutput<AnswerOf<R>>,
        laps: Option<Laps>,
    ) -> Option<StopReason> {
        let ended_at = self.now(); // A quick task has run since the turn began.
        let busy_for = ended_at.since(std::mem::replace(&mut self.busy_since, ended_at));
        self.facilities.slow_tasks.on_busy(busy_for);
        let input = match done {
            TaskOutput::Applied { progress, answers } => {
                let laps = laps.unwrap_or(Laps { total: busy_for, ..Laps::default() });
                self.charge(ended_at, progress.applied, laps, &answers);
                self.follow_snapshot_size(busy_for);
                self.proposals.on_answered(answers.len());
                for (caller, applied) in answers {
                    if let Caller::Propose(seat) = caller {
                        // The response is lost if a snapshot has replaced the entry.
                        self.runs.answer(seat, applied.ok_or(ProposeError::Unknown));
                    }
                }
                if let Some(missing) = self.driver.missing_entry(progress) {
                    return Some(StopReason::Storage(format!(
                        "the log no longer has entry {missing}, which the state machine has not \
                         applied; replace this node with a new member"
                    )));
                }
                Input::Applied(progress)
            }
            TaskOutput::Installed(index) => Input::Installed(index),
            TaskOutput::Captured(captured) => {
                self.build(now, captured);
                return None;
            }
        };
        self.driver.handle(now, input, &mut self.work);
        None
    }

    /// Charges the runs of this replica for their commands in a task, which has ended with the entry `last`.
    fn charge(&mut self, now: Instant, last: Index, laps: Laps, answers: &[AnswerOf<R>]) {
        let before = self.driver.raft().applied_index();
        let charges = self.apply_wait.on_applied(now, before, last, laps);
        if charges.wait > REPLY_TIME
            && let Some(link) = self.link.upgrade()
        {
            *link.applied_late.lock() = last;
        }
        for answer in answers {
            if let (Caller::Propose(seat), Some(applied)) = answer {
                self.runs.charge(now, seat, charges.wait, charges.of(applied.index));
            }
        }
    }

    /// Stops the core as after a storage failure, so that it acknowledges nothing further.
    fn fail(&mut self, now: Instant, reason: StopReason) -> StopReason {
        self.driver.handle(now, Input::StorageFailed, &mut self.work);
        reason
    }

    /// Passes the log summary of a peer to the driver, for rollback protection.
    fn on_report_reply(&mut self, now: Instant, round: u64, report: &PeerReport) {
        let has_waited = self.driver.raft().awaited_voters().is_some();
        self.driver.on_answer(now, round, report, &mut self.work);
        if has_waited && self.driver.raft().awaited_voters().is_none() {
            tracing::info!("all voters have reported; this restored node takes part again");
        }
    }

    pub(crate) fn on_notice(&mut self, now: Instant, notice: Notice) -> Option<StopReason> {
        let input = match notice {
            Notice::Identified { peer, incarnation } => Input::Identified { peer, incarnation },
            Notice::PeerGone(peer) => Input::PeerGone(peer),
            Notice::SnapshotReceived { from, term, snapshot } => {
                Input::SnapshotReceived { from, term, snapshot }
            }
            Notice::Removed => return Some(StopReason::Removed),
            Notice::WrongDisk(reason) => return Some(StopReason::WrongDisk(reason)),
            Notice::RunsTwice(reason) => {
                // The engine completes all writes before it counts as stopped.
                self.driver.handle(
                    now,
                    Input::Stop(Stop::RunsTwice(reason.clone())),
                    &mut self.work,
                );
                return Some(StopReason::RunsTwice(reason));
            }
            Notice::SnapshotDamaged => Input::SnapshotDamaged,
            Notice::Damaged(reason) => {
                self.begin_shutdown(now, StopReason::Damaged(reason));
                return None;
            }
        };
        self.driver.handle(now, input, &mut self.work);
        None
    }
}
