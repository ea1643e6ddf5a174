//! The state machine of one checkpoint (flush). Commands and reads continue during all of its
//! steps. A checkpoint saves the unsaved writes of the process's replicas in one transaction. It
//! first *freezes* them: sets them apart from later writes.
//!
//! ```text
//!   Idle ──freeze the writes──▶ Frozen ──write to the store──▶ Written ──tell the replicas──▶ Idle
//! ```
//! No lock is held between two steps, so a simulation can run other work there. Invariant: a thread
//! that needs the writer first completes the checkpoint in progress. To other writers, a checkpoint
//! is therefore atomic.

use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Database, Prepared, Saving};

/// The checkpoint in progress.
#[derive(Default)]
pub(super) enum Flush {
    #[default]
    Idle,
    Frozen(Vec<Prepared>),
    Written(Vec<Prepared>, Result<(), String>),
}

impl Database {
    /// Saves states in one transaction, and tells their replicas the result.
    #[doc(alias("checkpoint", "flush"))]
    pub fn save(&self, saving: Saving) {
        let mut flush = self.writer();
        *flush = self.freeze(saving);
        while self.advance(&mut flush).is_continue() {}
        // The caller may save again at once, while other replicas wait for the writer.
        MutexGuard::unlock_fair(flush);
    }

    /// Returns a function that takes the next step of [`save`](Self::save). Call it until it breaks.
    pub fn save_in_steps(self: Arc<Self>, saving: Saving) -> impl FnMut() -> ControlFlow<()> {
        let mut has_begun = false;
        move || {
            if mem::replace(&mut has_begun, true) {
                return self.advance(&mut self.writer.lock());
            }
            let mut flush = self.writer();
            *flush = self.freeze(saving);
            flush.flow()
        }
    }

    /// Completes the checkpoint in progress, and excludes others.
    pub(super) fn writer(&self) -> MutexGuard<'_, Flush> {
        let mut flush = self.writer.lock();
        while self.advance(&mut flush).is_continue() {}
        flush
    }

    /// Releases the replicas of a checkpoint that is between two steps. Never waits for a step.
    pub(super) fn abandon_flush(&self) {
        if let Some(mut flush) = self.writer.try_lock() {
            *flush = Flush::Idle;
        }
    }

    fn advance(&self, flush: &mut Flush) -> ControlFlow<()> {
        match mem::take(flush) {
            Flush::Idle => {}
            Flush::Frozen(prepared) => {
                let written = self.write_frozen(&prepared);
                *flush = Flush::Written(prepared, written);
            }
            Flush::Written(prepared, written) => self.on_written(prepared, &written),
        }
        flush.flow()
    }

    fn freeze(&self, saving: Saving) -> Flush {
        let mut state = self.state.lock();
        let unsaved = mem::take(&mut state.unsaved);
        state.weight = 0;
        drop(state);
        let prepared: Vec<_> = unsaved
            .into_iter()
            .filter_map(|(id, unsaved)| self.prepare(id, unsaved, saving))
            .collect();
        if prepared.is_empty() { Flush::Idle } else { Flush::Frozen(prepared) }
    }

    fn write_frozen(&self, prepared: &[Prepared]) -> Result<(), String> {
        let old = self.old_versions(prepared)?;
        let changes = prepared.iter().flat_map(Prepared::changes);
        self.shared.store.write(&mut changes.chain(old.changes()))
    }

    fn on_written(&self, prepared: Vec<Prepared>, written: &Result<(), String>) {
        for Prepared { id, replica, index, rows, .. } in prepared {
            if written.is_ok() {
                let mut state = self.state.lock();
                state.heads.insert((id.group, id.member), Some((index, rows.space)));
                state.received.forget_up_to(id, index);
            }
            replica.on_saved(written.clone().map(|()| index));
        }
    }
}

impl Flush {
    fn flow(&self) -> ControlFlow<()> {
        match self {
            Self::Idle => ControlFlow::Break(()),
            Self::Frozen(_) | Self::Written(..) => ControlFlow::Continue(()),
        }
    }
}
