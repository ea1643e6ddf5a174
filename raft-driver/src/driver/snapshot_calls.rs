//! Snapshots on request: tracks the callers that wait for one, and starts the snapshots that are
//! due after a step.
//!
//! A caller that needs any snapshot shares the one in progress, and is answered only once the log
//! has durably recorded it. A caller that needs a file, as for a backup, waits for a state that is
//! captured after its call. A failed snapshot fails all calls that still wait for one. An *extra*
//! snapshot does not shorten the history that the log keeps.

use std::mem;
use std::time::Duration;

use kontiki_core::{Event, Index, Instant, Refusal, Snapshot, Ticket};

use super::snapshots::{Due, Extra};
use super::{Driver, NoSnapshot, RequestResult, Task, Work, refuse_all};

/// The callers that wait for a snapshot.
#[derive(Debug)]
pub(super) struct SnapshotCalls<W> {
    /// The callers for which the next snapshot suffices, with or without a file.
    any: Vec<W>,
    /// The callers that need a file of a state that is not captured yet.
    next_file: Vec<W>,
    /// The callers that wait for the file in progress.
    this_file: Vec<W>,
    /// The callers whose snapshot is recorded in the log by this write, which is not durable yet.
    unrecorded: Vec<(Ticket, W, RequestResult)>,
}

impl<W> SnapshotCalls<W> {
    pub(super) fn new() -> Self {
        Self {
            any: Vec::new(),
            next_file: Vec::new(),
            this_file: Vec::new(),
            unrecorded: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.any.len() + self.next_file.len() + self.this_file.len() + self.unrecorded.len()
    }

    pub(super) fn on_persisted(&mut self, ticket: Ticket, work: &mut Work<W>) {
        let recorded = self.unrecorded.extract_if(.., |(record, ..)| *record <= ticket);
        work.ended.extend(recorded.map(|(_, waiter, result)| (waiter, result)));
    }

    pub(super) fn stop(&mut self, work: &mut Work<W>) {
        self.any.extend(self.unrecorded.drain(..).map(|(_, waiter, _)| waiter));
        self.end_unserved(&RequestResult::Stopped, work);
    }

    /// Ends the calls that have no snapshot yet.
    fn end_unserved(&mut self, result: &RequestResult, work: &mut Work<W>) {
        for callers in [&mut self.any, &mut self.this_file, &mut self.next_file] {
            end(callers, result, work);
        }
    }
}

impl<W> Driver<W> {
    /// Takes a snapshot. If one is in progress, the caller waits for that one.
    #[doc(alias("compaction", "checkpoint"))]
    pub fn take_snapshot(&mut self, now: Instant, waiter: W, work: &mut Work<W>) {
        if self.is_full() {
            return refuse_all([waiter], Refusal::Overloaded, work);
        }
        if let Err(last) = self.snapshots.request(self.raft.applied_index()) {
            if self.snapshots.is_extra(last) {
                self.change_core(now, work, |raft, effects| raft.compact(now, effects));
                self.follow_up(now, work);
            }
            return self.end_when_recorded(vec![waiter], Err(NoSnapshot::NothingNew(last)), work);
        }
        self.snapshot_calls.any.push(waiter);
        self.follow_up(now, work);
    }

    /// Builds a snapshot file of a state that is captured after this call, even if the state machine
    /// is durable by itself, or nothing was applied since the last file.
    #[doc(alias = "backup")]
    pub fn take_snapshot_file(&mut self, now: Instant, waiter: W, work: &mut Work<W>) {
        if self.is_full() {
            return refuse_all([waiter], Refusal::Overloaded, work);
        }
        self.snapshots.request_file();
        self.snapshot_calls.next_file.push(waiter);
        self.follow_up(now, work);
    }

    /// Works like [`take_snapshot`](Self::take_snapshot), but does not shorten the history.
    pub fn take_extra_snapshot(&mut self, now: Instant, waiter: W, work: &mut Work<W>) {
        self.take_extra(now, Extra::State, waiter, work);
    }

    /// Works like [`take_snapshot_file`](Self::take_snapshot_file), but does not shorten the history.
    pub fn take_extra_snapshot_file(&mut self, now: Instant, waiter: W, work: &mut Work<W>) {
        self.take_extra(now, Extra::File, waiter, work);
    }

    /// Sends peers a snapshot instead of the entries up to `index`, once a snapshot covers them.
    pub fn withhold_log(&mut self, index: Index) {
        self.raft.withhold_log(index);
    }

    /// Returns whether the snapshot at `last` is an extra one with a file. The job that deletes the
    /// files before it must then keep the history.
    pub fn keeps_past_before(&self, last: Index) -> bool {
        self.snapshots.is_extra(last) && self.snapshots.file().is_some()
    }

    fn take_extra(&mut self, now: Instant, extra: Extra, waiter: W, work: &mut Work<W>) {
        if self.is_full() {
            return refuse_all([waiter], Refusal::Overloaded, work);
        }
        if let Err(last) = self.snapshots.request_extra(extra, self.raft.applied_index()) {
            return self.end_when_recorded(vec![waiter], Err(NoSnapshot::NothingNew(last)), work);
        }
        match extra {
            Extra::State => self.snapshot_calls.any.push(waiter),
            Extra::File => self.snapshot_calls.next_file.push(waiter),
        }
        self.follow_up(now, work);
    }

    /// Delays the snapshots that the policy asks for, until the log has outgrown the last one, or would take
    /// long to replay. Call this before each `Input::Applied`, with the time that the batch has taken, and
    /// without any time before each `Input::Built`.
    pub fn follow_snapshot_size(&mut self, snapshot_bytes: u64, apply_time: Duration) {
        self.snapshots.follow_size(snapshot_bytes, apply_time);
    }

    /// Returns whether a state machine that is durable by itself has applied entries since its last checkpoint.
    pub fn lacks_checkpoint(&self) -> bool {
        self.snapshots.durable().is_some_and(|durable| durable < self.raft.applied_index())
    }

    /// Handles a state machine that has become durable up to `index` since its last batch.
    pub fn on_durable(&mut self, now: Instant, index: Index, work: &mut Work<W>) {
        self.snapshots.on_durable(Some(index));
        self.follow_up(now, work);
    }

    /// Handles a new file, and answers the callers that it satisfies.
    pub(super) fn on_built(&mut self, now: Instant, snapshot: Snapshot, work: &mut Work<W>) {
        let last = snapshot.last.index;
        self.snapshots.on_built(now, &snapshot, &mut work.snapshots);
        self.record_snapshot(now, snapshot, work);
        let callers = mem::take(&mut self.snapshot_calls.any);
        self.end_when_recorded(callers, Ok(last), work);
        end(&mut self.snapshot_calls.this_file, &RequestResult::Snapshot(Ok(last)), work);
        self.follow_up(now, work);
    }

    fn record_snapshot(&mut self, now: Instant, snapshot: Snapshot, work: &mut Work<W>) {
        self.raft.keep_history_after(self.snapshots.history_of(snapshot.last.index));
        self.handle_event(now, Event::SnapshotTaken(snapshot), work);
        self.raft.keep_history_after(None);
    }

    /// Answers the callers once the log has recorded the newest snapshot. Until then, a restart
    /// begins with an older one, and applies entries that the next release may not understand.
    fn end_when_recorded(
        &mut self,
        mut callers: Vec<W>,
        result: Result<Index, NoSnapshot>,
        work: &mut Work<W>,
    ) {
        let result = RequestResult::Snapshot(result);
        let Some(record) = self.snapshots.pending_record() else {
            return end(&mut callers, &result, work);
        };
        let waiting = callers.into_iter().map(|waiter| (record, waiter, result.clone()));
        self.snapshot_calls.unrecorded.extend(waiting);
    }

    /// Begins the snapshot that is due, and tells peers and callers if none can be built.
    pub(super) fn follow_up_snapshots(&mut self, now: Instant, work: &mut Work<W>) {
        while let Some(peer) = self.snapshots.pop_undeliverable(now) {
            self.handle_event(now, Event::SnapshotSent { peer, last: None }, work);
        }
        match self.snapshots.due(now, self.raft.applied_index()) {
            None => {}
            Some(Due::Capture) => {
                let SnapshotCalls { next_file, this_file, .. } = &mut self.snapshot_calls;
                this_file.append(next_file);
                work.tasks.push(Task::Capture);
            }
            Some(Due::Compact(index)) => {
                let snapshot = self.raft.snapshot_at(index);
                let taken = snapshot.as_ref().map(|it| it.last.index).ok_or(NoSnapshot::Failed);
                if let Some(snapshot) = snapshot {
                    self.record_snapshot(now, snapshot, work);
                }
                let callers = mem::take(&mut self.snapshot_calls.any);
                self.end_when_recorded(callers, taken, work);
            }
        }
        if self.snapshots.has_failed(now) {
            self.snapshot_calls
                .end_unserved(&RequestResult::Snapshot(Err(NoSnapshot::Failed)), work);
        }
    }

    /// Returns when snapshots need the timer. Callers learn of a failed capture at once.
    pub(super) fn snapshot_deadline(&self, now: Instant) -> Option<Instant> {
        let has_unserved = self.snapshot_calls.len() > self.snapshot_calls.unrecorded.len();
        let has_news = self.snapshots.has_failed(now) && has_unserved;
        if has_news { Some(now) } else { self.snapshots.deadline() }
    }
}

fn end<W>(callers: &mut Vec<W>, result: &RequestResult, work: &mut Work<W>) {
    work.ended.extend(callers.drain(..).map(|waiter| (waiter, result.clone())));
}
