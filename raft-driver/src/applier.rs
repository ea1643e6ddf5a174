//! The apply loop: applies committed entries to the state machine, in order. Restoring and
//! capturing the state use the same queue, so that they are ordered with the entries.
//!
//! No entry is applied twice, or after a gap: entries that the state already has are skipped, and a
//! batch ends where a snapshot has replaced the log. Their callers get no response. A panic of the
//! state machine counts as its failure, and a state whose change has failed is never captured.
//!
//! This module starts no threads. Its caller decides where the work is done.

use std::any::Any;
use std::fmt;
use std::io::{self, Read};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kontiki_core::{Entry, Index, LogPosition, LogReader, Payload, Saved, SnapshotStore};
use parking_lot::{Mutex, MutexGuard};

use crate::clock::ReplicatedClock;
use crate::driver::{Batch, Progress, Task};
use crate::machine::{Applied, StateMachine};
use crate::panics::describe;
use crate::sessions;
use crate::source_reader::SourceReader;
use crate::threshold::Threshold;

/// The size of the entries that are read from storage at once. A larger entry is read alone.
const READ_BYTES_MAX: Threshold = Threshold { usual: 1 << 20, shrunk: 2 << 10 };

/// The answer to a waiting caller. `None` if the response is lost, because a snapshot has replaced
/// the entry.
pub type Answer<W, S> = (W, Option<Applied<<S as StateMachine>::Response>>);

/// The result of a task.
pub type TaskResult<W, S> = Result<TaskOutput<Answer<W, S>>, TaskError>;

/// The output of a completed task.
#[derive(Debug)]
pub enum TaskOutput<A> {
    /// The output of [`Task::Apply`].
    Applied {
        /// The progress, to be reported to the driver.
        progress: Progress,
        /// The answers to the waiting callers.
        answers: Vec<A>,
    },
    /// The output of [`Task::Install`]: the state machine has applied everything up to this index.
    Installed(Index),
    /// The output of [`Task::Capture`], or the error of the state machine.
    Captured(Result<Captured, String>),
}

/// A captured state.
pub struct Captured {
    /// The last index whose effects are in the state.
    pub index: Index,
    /// The encoded state.
    pub state: Box<dyn Read + Send>,
}

impl fmt::Debug for Captured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Captured({})", self.index)
    }
}

/// The error of a task. The node stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskError {
    /// The log or a snapshot failed.
    Storage(String),
    /// The state machine failed.
    Machine(String),
}

/// Runs the state machine. The apply thread and the driver's thread share it and take turns.
#[doc(alias("apply loop", "FSM runner"))]
pub struct Applier<S, L> {
    replica: Mutex<MachineState<S>>,
    reader: L,
    snapshots: Arc<dyn SnapshotStore>,
    snapshot_bytes: Arc<AtomicU64>,
}

/// A captured state that notes its size when it has been read.
struct Measured {
    state: Box<dyn Read + Send>,
    len_bytes: u64,
    snapshot_bytes: Arc<AtomicU64>,
}

struct MachineState<S> {
    machine: S,
    /// The last index whose effects are in the state.
    index: Index,
    /// False during a change of the state, and after one has failed.
    is_consistent: bool,
    clock: Option<ReplicatedClock>,
}

impl<S> MachineState<S> {
    fn change<T, E>(&mut self, change: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        let was_consistent = std::mem::take(&mut self.is_consistent);
        change(self).inspect(|_| self.is_consistent = was_consistent)
    }
}

impl<S: StateMachine, L: LogReader> Applier<S, L> {
    /// Creates an applier for this state machine. It reads older entries with `reader`, and
    /// restores the state from `snapshots`.
    pub fn new(machine: S, reader: L, snapshots: Arc<dyn SnapshotStore>) -> Self {
        let index = machine.applied();
        let replica = MachineState { machine, index, is_consistent: true, clock: None };
        Self { replica: Mutex::new(replica), reader, snapshots, snapshot_bytes: Arc::default() }
    }

    /// Tells this clock the time in the responses, if they are the [answers](sessions::Answer) of sessions.
    #[must_use]
    pub fn with_clock(mut self, clock: ReplicatedClock) -> Self {
        self.replica.get_mut().clock = Some(clock);
        self
    }

    /// Returns the size of the last snapshot that was restored or captured, or zero.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes.load(Relaxed)
    }

    /// Returns the state machine.
    pub fn into_machine(self) -> S {
        self.replica.into_inner().machine
    }

    /// Calls `look` with the state machine, between two tasks.
    pub fn look<T>(&self, look: impl FnOnce(&S) -> T) -> T {
        look(&self.replica.lock().machine)
    }

    /// Returns whether the task is a batch that the state machine calls [quick](StateMachine::is_quick). The
    /// calling thread must then perform it next, which saves the switch to the apply thread and back. Call this
    /// only while the apply thread has no tasks.
    pub fn is_quick<W>(&self, task: &Task<W>) -> bool {
        let Task::Apply(Batch { first, entries: Some(entries), .. }) = task else { return false };
        self.replica.try_lock().is_some_and(|replica| {
            *first == replica.index.next() && replica.machine.is_quick(entries)
        })
    }

    /// Performs a task. A panic of the state machine counts as its failure.
    pub fn perform<W>(&self, task: Task<W>) -> TaskResult<W, S> {
        let done = panic::catch_unwind(AssertUnwindSafe(|| {
            let mut replica = self.replica.lock();
            let done = match task {
                Task::Apply(batch) => replica.change(|replica| self.apply(replica, batch)),
                Task::Install(last) => replica.change(|replica| self.install(replica, last)),
                Task::Capture if replica.is_consistent => {
                    Ok(TaskOutput::Captured(self.capture(&replica)))
                }
                Task::Capture => {
                    Ok(TaskOutput::Captured(Err("the state machine has failed".into())))
                }
            };
            // A capture for another node must get its turn, even if further batches always wait.
            MutexGuard::unlock_fair(replica);
            done
        }));
        done.unwrap_or_else(|panic| Err(TaskError::Machine(describe(&*panic))))
    }

    fn apply<W>(&self, replica: &mut MachineState<S>, batch: Batch<W>) -> TaskResult<W, S> {
        let Batch { first, last, entries, waiters } = batch;
        let mut feed = Feed { replica, waiters: waiters.into_iter().peekable(), answers: vec![] };
        feed.answers.reserve(feed.waiters.len());
        let (mut bytes, mut responses) = (0, Vec::new());
        let held = feed.replica.index;
        let applied = if held.next() < first {
            held // A snapshot has replaced the entries in between, so this batch cannot be applied.
        } else if let Some(entries) = entries {
            bytes += feed.feed(&entries, &mut responses)?;
            last
        } else {
            let (mut next, mut entries) = (first, Vec::new());
            while next <= last {
                entries.clear();
                self.reader
                    .read(next, last, READ_BYTES_MAX.get(), &mut entries)
                    .map_err(|error| TaskError::Storage(error.to_string()))?;
                let Some(newest) = entries.last() else { break }; // Replaced by a snapshot.
                next = newest.index.next();
                bytes += feed.feed(&entries, &mut responses)?;
            }
            next.prev()
        };
        let Feed { waiters, mut answers, replica } = feed;
        // Entries that a snapshot has replaced have no response.
        answers.extend(waiters.map(|(_, waiter)| (waiter, None)));
        let durable = replica.machine.durable();
        let progress = Progress { applied, last, bytes, durable };
        Ok(TaskOutput::Applied { progress, answers })
    }

    /// Restores the newest snapshot, which may be newer than `last`. Entries that it covers are
    /// then skipped.
    fn install<W>(&self, replica: &mut MachineState<S>, last: LogPosition) -> TaskResult<W, S> {
        if replica.index < last.index {
            let advice = "this node's log no longer has the entries that the snapshot covers; \
                          replace the node with a new member, which receives the state from the \
                          others";
            let wrong = |reason: String| {
                TaskError::Storage(format!(
                    "the snapshot at index {} {reason}; {advice}",
                    last.index
                ))
            };
            // The cause may pass, and a start repairs real damage from the other members.
            let unreadable = |error: &dyn fmt::Display| {
                TaskError::Storage(format!(
                    "the snapshot at index {} cannot be read ({error}); correct the cause, and \
                     start the node again",
                    last.index
                ))
            };
            let newest = self.snapshots.newest();
            let newest = newest.map_err(|error| unreadable(&error))?;
            let source = newest.ok_or_else(|| wrong("is missing".into()))?;
            let found = source.snapshot().last.index;
            if found < last.index {
                return Err(wrong(format!("is missing, and the newest ends at index {found}")));
            }
            tracing::info!(index = %found, bytes = source.len_bytes(), "restoring a snapshot");
            self.snapshot_bytes.store(source.len_bytes(), Relaxed);
            let mut state = SourceReader::new(source);
            let restored = replica.machine.restore(found, &mut state);
            if let Some(error) = state.error() {
                return Err(unreadable(&error));
            }
            restored.map_err(|error| TaskError::Machine(error.to_string()))?;
            replica.index = found;
        }
        Ok(TaskOutput::Installed(last.index))
    }

    fn capture(&self, replica: &MachineState<S>) -> Result<Captured, String> {
        let state = replica.machine.snapshot().map_err(|error| error.to_string())?;
        let snapshot_bytes = Arc::clone(&self.snapshot_bytes);
        let state = Box::new(Measured { state, len_bytes: 0, snapshot_bytes });
        Ok(Captured { index: replica.index, state })
    }
}

impl Read for Measured {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.state.read(into)?;
        self.len_bytes += count as u64;
        if count == 0 && !into.is_empty() {
            self.snapshot_bytes.store(self.len_bytes, Relaxed);
        }
        Ok(count)
    }
}

/// Calls [`StateMachine::preview`] with the entries of a log that was just opened.
pub fn preview(machine: &mut impl StateMachine, reader: &impl LogReader, saved: &Saved) {
    let mut next = saved.applied.max(saved.snapshot.index).next();
    let last = saved.log.last_index();
    let batches = std::iter::from_fn(|| {
        let mut entries = Vec::new();
        // Ignore the error: it is reported when the entry is applied.
        (next <= last)
            .then(|| reader.read(next, last, READ_BYTES_MAX.get(), &mut entries))?
            .ok()?;
        next = entries.last()?.index.next();
        Some(entries)
    });
    machine.preview(&mut batches.flatten());
}

/// A batch that is being applied.
struct Feed<'a, W, S: StateMachine> {
    replica: &'a mut MachineState<S>,
    waiters: std::iter::Peekable<std::vec::IntoIter<(Index, W)>>,
    answers: Vec<Answer<W, S>>,
}

impl<W, S: StateMachine> Feed<'_, W, S> {
    /// Applies consecutive entries, except those that were applied before. Returns their size.
    fn feed(
        &mut self,
        entries: &[Entry],
        responses: &mut Vec<S::Response>,
    ) -> Result<u64, TaskError> {
        let Some(newest) = entries.last() else { return Ok(0) };
        let held = entries.partition_point(|entry| entry.index <= self.replica.index);
        let entries = &entries[held..];
        let MachineState { machine, index, clock, .. } = &mut *self.replica;
        if entries.is_empty() {
            return Ok(0);
        }
        machine.apply(entries, responses).map_err(|error| TaskError::Machine(error.to_string()))?;
        *index = newest.index;
        let answer = responses.last().and_then(|last| (last as &dyn Any).downcast_ref());
        if let (Some(clock), Some(sessions::Answer { clock_ms, .. })) = (clock, answer) {
            clock.note_applied(entries, *clock_ms);
        }
        let commands = entries.iter().filter(|entry| matches!(entry.payload, Payload::Command(_)));
        let count = commands.clone().count();
        if count != responses.len() {
            let reason = format!("it returned {} responses for {count} commands", responses.len());
            return Err(TaskError::Machine(reason));
        }
        if self.waiters.len() == 0 {
            responses.clear();
        }
        for (entry, response) in commands.zip(responses.drain(..)) {
            while let Some((_, gone)) = self.waiters.next_if(|(index, _)| *index < entry.index) {
                self.answers.push((gone, None));
            }
            if let Some((index, waiter)) = self.waiters.next_if(|(index, _)| *index == entry.index)
            {
                self.answers.push((waiter, Some(Applied { index, response })));
            }
        }
        Ok(entries.iter().map(|entry| entry.size_bytes() as u64).sum())
    }
}

#[cfg(test)]
mod tests;
