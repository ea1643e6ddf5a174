//! Runs the merges that the schedule chooses for a table, one at a time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::Table;
use crate::store::disk::folder::Pace;
use crate::store::disk::levels::Levels;
use crate::store::disk::merge::Merge;
use crate::store::disk::queue::Mergeable;
use crate::store::disk::schedule::{Cursors, Pass, Schedule};
use crate::store::error::StoreError;

#[derive(Default)]
pub(super) struct Merging {
    cursors: Cursors,
    /// The pass that the garbage has called for.
    cleaning: Option<Cleaning>,
}

/// A pass in progress.
struct Cleaning {
    pass: Pass,
    /// The garbage that had been written when it began.
    garbage_before: u64,
    /// The version after its last merge.
    version: u64,
}

impl Mergeable for Table {
    fn merge_once(self: Arc<Self>) -> bool {
        self.merge()
    }
}

impl Table {
    /// Does a bounded part of the merges that are due, and returns true if the files have changed.
    /// An error stops the store.
    pub fn merge(self: &Arc<Self>) -> bool {
        let Some(mut merging) = self.merging.try_lock() else {
            return false; // `rewrite` asks again.
        };
        let before = self.version();
        let merged = self.catching_panics(|| {
            self.merge_overflow(&mut merging.cursors)?;
            self.merge_garbage(&mut merging.cleaning)
        });
        match merged {
            Ok(()) | Err(StoreError::Closed) => {}
            Err(error) => self.folder.directory.fail(&error),
        }
        let has_changed = self.version() != before;
        if has_changed {
            self.request_merge();
        }
        has_changed
    }

    /// Rewrites all files without their garbage, and calls `on_merged` after each slice.
    ///
    /// # Errors
    /// If the disk fails or is nearly full, the files of the slice are deleted, and the store
    /// continues.
    pub fn rewrite(
        self: &Arc<Self>,
        on_merged: impl Fn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut cleaning = self.begin(Pass::over_all_files);
        loop {
            let mut merging = self.merging.lock();
            let has_merged = self.catching_panics(|| {
                // The merger may never get the lock, and writers wait for these merges.
                self.merge_overflow(&mut merging.cursors)?;
                self.clean(&mut cleaning)
            });
            drop(merging);
            self.request_merge();
            if !has_merged? {
                return Ok(());
            }
            on_merged()?;
        }
    }

    fn merge_overflow(&self, cursors: &mut Cursors) -> Result<(), StoreError> {
        if let Some(moves) = self.plan(|schedule| schedule.moves()) {
            self.commit(&moves)?;
        }
        let merge = self.plan(|schedule| schedule.overflow(cursors));
        merge.map_or(Ok(()), |merge| self.run(&merge, Pace::Merge))
    }

    /// Continues the pass over the garbage, or begins one if it is due.
    fn merge_garbage(&self, slot: &mut Option<Cleaning>) -> Result<(), StoreError> {
        loop {
            let garbage_bytes = self.current.lock().manifest.garbage_bytes;
            if slot.is_none() && self.plan(|schedule| schedule.is_pass_due(garbage_bytes)) {
                *slot = Some(self.begin(Pass::over_garbage));
            }
            // The old files of the last slice stay on disk until the store takes a newer view.
            let viewed = self.current.lock().viewed;
            let Some(mut cleaning) = slot.take_if(|it| it.version <= viewed) else { return Ok(()) };
            match self.clean(&mut cleaning) {
                Ok(true) => *slot = Some(cleaning),
                Ok(false) => continue, // What was written meanwhile may call for another pass.
                Err(error) if error.is_lack_of_space() => {
                    tracing::warn!(%error, "cannot free the space of compacted versions");
                }
                Err(error) => return Err(error),
            }
            return Ok(());
        }
    }

    fn begin(&self, pass: fn(&Levels) -> Pass) -> Cleaning {
        let current = self.current.lock();
        let pass = pass(&current.manifest.levels);
        Cleaning { pass, garbage_before: current.garbage_written, version: 0 }
    }

    /// Does the next merge of a pass. Returns false if the pass has ended instead.
    fn clean(&self, cleaning: &mut Cleaning) -> Result<bool, StoreError> {
        let Some(merge) = self.plan(|schedule| cleaning.pass.next(schedule)) else {
            // The errors of the estimates end here.
            let _turn = self.turn.lock();
            let mut current = self.current.lock();
            current.manifest.garbage_bytes = current.garbage_written - cleaning.garbage_before;
            return Ok(false);
        };
        self.run(&merge, Pace::Pass)?;
        cleaning.version = self.version();
        Ok(true)
    }

    fn plan<T>(&self, choose: impl FnOnce(Schedule<'_>) -> T) -> T {
        let levels = &self.current.lock().manifest.levels;
        choose(Schedule { levels, file_bytes: self.folder.directory.file_bytes })
    }

    fn run(&self, merge: &Merge, pace: Pace) -> Result<(), StoreError> {
        self.commit(&merge.write(&self.folder, pace)?)
    }

    /// Stops the store if merges panic or meet damage.
    fn catching_panics<T>(
        &self,
        merges: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let stop = |error: &StoreError| self.folder.directory.fail(error);
        let merged = catch_unwind(AssertUnwindSafe(merges));
        let merged = merged.map_err(|_| StoreError::panicked("a merge")).inspect_err(stop)?;
        if let Err(error) = &merged
            && error.is_damage()
        {
            stop(error);
        }
        merged
    }
}
