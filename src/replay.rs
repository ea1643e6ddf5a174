//! Time-travel debugging and point-in-time recovery: replays the log of an [`App`] from a data
//! directory, to find out which command did what.
//!
//! ```no_run
//! use kontiki::replay::Replay;
//!
//! # fn run<Shop: kontiki::App<Command: std::fmt::Debug> + Default>(
//! #     is_sold_out: fn(&Shop) -> bool,
//! # ) -> Result<(), kontiki::Error> {
//! let mut replay = Replay::open("data/1", Shop::default)?;
//! if let Some(found) = replay.find(is_sold_out)? {
//!     println!("entry {}: {:?}", found.index, found.command);
//!     replay.seek(found.index.prev())?;
//!     replay.save("before.backup")?;
//! }
//! # Ok(())
//! # }
//! ```
//! A replay takes no lock and changes no file, so the node may run meanwhile. Only [tables](crate::tables)
//! cannot be read from a node that is writing them; begin with [a backup](Source::start_from) then.

pub(crate) mod files;
mod source;

use std::collections::VecDeque;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;

use kontiki_core::{Entry, Index, LogPosition};
pub use kontiki_driver::protocol::Executed;
use kontiki_driver::protocol::{Phase, Replica, SourceReader, Use};
use kontiki_driver::{App, Runner, StateMachine};
use kontiki_storage::Backup;
use kontiki_storage::internal::{Retained, RetainedError};

use crate::error::error_from;
use crate::start::import::{ImportError, save_at};
use files::{Files, Saved};
pub use source::Source;

/// The advice for a state before the range.
const EARLIER: &str = "pass a backup to Source::start_from, or read another node";
const RETENTION: &str = "to keep the entries after a backup from now on, raise Builder::log_retention and \
                         log_retention_bytes";

/// The state of a group at one index, which can move through the retained entries. All methods block.
///
/// A replay executes the commands with your `apply`, so use the release that runs the group. The replay
/// compares its state with the digests that the nodes have recorded in the log. Rows of tables
/// that come from a backup, or that commands change, are kept in memory.
#[doc(alias("time travel", "point-in-time recovery", "PITR"))]
pub struct Replay<A> {
    initial_state: Box<dyn Fn() -> A + Send>,
    retained: Retained,
    /// The saved states that this release can read, oldest first. `None` stands for the bootstrap
    /// of the group.
    starts: Vec<Option<Saved>>,
    range: RangeInclusive<Index>,
    machine: Runner<A>,
    /// The entries after the applied one that were read already.
    next: VecDeque<Entry>,
}

/// The reason why a [`Replay`] cannot answer.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The files are missing, damaged or not those of a node, or they lack the entries after a state.
    #[error("{0}")]
    Unreadable(String),
    /// The index is outside the [range](Replay::range).
    #[error(
        "the state at entry {index} is not available, only those at entries {} to {}; {}",
        range.start(), range.end(), advice_outside(range, *index)
    )]
    NotRetained {
        /// The index.
        index: Index,
        /// The range.
        range: RangeInclusive<Index>,
    },
    /// The condition of [`find`](Replay::find) holds at this index, and after all later entries.
    #[error(
        "the condition holds from entry {0} on, where the search began, so no later command has \
         made it true; seek to the start of the range, or {EARLIER}; {RETENTION}"
    )]
    HoldsAlready(Index),
    /// This program cannot decode or execute the history, or does not get the state that the nodes had.
    #[error("cannot replay: {0}")]
    State(String),
    /// The backup was not written.
    #[error("cannot save the backup {}: {}", .0.file.display(), .0.reason)]
    Save(ImportError),
}

error_from!(ReplayError);

/// Says how to get the state at an index outside the range.
fn advice_outside(range: &RangeInclusive<Index>, index: Index) -> String {
    if index > *range.end() {
        return "for a later one, read a node that has the entry, or open the replay again".into();
    }
    format!("for an earlier one, {EARLIER}; {RETENTION}")
}

impl<A: App> Replay<A> {
    /// Begins with the oldest saved state of the node from which this release arrives at the newest one. After
    /// replicas have diverged, or with a later release, the [range](Self::range) may begin before that state.
    ///
    /// `initial_state` returns the state that you pass to
    /// [`Builder::start`](crate::Builder::start), for example `Shop::default`.
    ///
    /// # Errors
    /// The files cannot be read, or do not belong to this `App`.
    pub fn open(
        source: impl Into<Source>,
        initial_state: impl Fn() -> A + Send + 'static,
    ) -> Result<Self, ReplayError> {
        let source = source.into();
        let files = Files::open(&source.path)?;
        let retained = files.group(source.group)?.clone();
        if let Some(damage) = &retained.damage {
            return Err(ReplayError::unreadable(RetainedError::Damaged(damage.clone())));
        }
        let start = source.start(&files)?;
        let machine = load(initial_state(), start.as_ref(), &retained)?;
        let is_continued = source.backup.is_some()
            || start.as_ref().is_none_or(|start| start.is_continued_by(&retained));
        let last = if is_continued { retained.log.last_index() } else { machine.applied() };
        let initial_state = Box::new(initial_state);
        let range = machine.applied()..=last;
        let earlier = source.starts_before(machine.applied(), &retained)?;
        let starts = vec![start];
        let mut replay =
            Self { initial_state, retained, starts, range, machine, next: VecDeque::new() };
        replay.pass_founding()?;
        replay.range = replay.index()..=last;
        if is_continued && !earlier.is_empty() {
            replay.extend_back(earlier)?;
        }
        if source.backup.is_some() {
            replay.confirm()?;
        }
        Ok(replay)
    }

    /// Returns the indexes at which the state is available: from the saved state to the end of the log.
    pub fn range(&self) -> RangeInclusive<Index> {
        self.range.clone()
    }

    /// Returns the last index that the node has recorded as committed. Later entries are usually
    /// committed too, but a new leader may have replaced those of a node that was partitioned.
    pub fn committed(&self) -> Index {
        self.retained.committed.max(*self.range.start())
    }

    /// Returns the index of the present state.
    pub fn index(&self) -> Index {
        self.machine.applied()
    }

    /// Calls `read` with the present state.
    ///
    /// # Errors
    /// The tables cannot be read.
    pub fn read<T>(&self, read: impl FnOnce(&A) -> T) -> Result<T, ReplayError> {
        let view = self.machine.view();
        view.look(|replica| replica.guarded(|replica| read(replica.state())))
            .map_err(ReplayError::unreadable)
    }

    /// Executes the next command, and returns it. Returns `None` at the end of the log. Commands of timers
    /// count too; repetitions and rejected commands do not.
    ///
    /// # Errors
    /// See [`ReplayError`].
    pub fn next_command(&mut self) -> Result<Option<Executed<A::Command>>, ReplayError> {
        while let Some(entry) = self.next_entry()? {
            let executed = Replica::step(&mut self.machine, &entry).map_err(ReplayError::state)?;
            self.compare()?;
            if executed.is_some() {
                return Ok(executed);
            }
        }
        Ok(None)
    }

    /// Moves to the state after the entry at `index`. The replay continues from the nearest saved state.
    ///
    /// # Errors
    /// See [`ReplayError`].
    pub fn seek(&mut self, index: Index) -> Result<(), ReplayError> {
        if !self.range.contains(&index) {
            return Err(ReplayError::NotRetained { index, range: self.range() });
        }
        let nearest = self.starts.iter().flatten().rfind(|start| start.index() <= index);
        if index < self.index() || nearest.is_some_and(|start| start.index() >= self.index()) {
            self.machine = load((self.initial_state)(), nearest, &self.retained)?;
        }
        self.advance(index)
    }

    fn advance(&mut self, index: Index) -> Result<(), ReplayError> {
        self.next.clear();
        while self.index() < index {
            self.apply(&entries(&self.retained, self.index().next(), index)?)?;
        }
        self.compare()
    }

    /// Executes commands until one makes `condition` true, and returns that command. The state is then the
    /// one after it. Returns `None` if no command does.
    ///
    /// # Errors
    /// [`HoldsAlready`](ReplayError::HoldsAlready) if the condition is never false.
    pub fn find(
        &mut self,
        mut condition: impl FnMut(&A) -> bool,
    ) -> Result<Option<Executed<A::Command>>, ReplayError> {
        let first = self.index();
        let mut was_false = !self.read(&mut condition)?;
        while let Some(executed) = self.next_command()? {
            let holds = self.read(&mut condition)?;
            if holds && was_false {
                return Ok(Some(executed));
            }
            was_false = !holds;
        }
        if was_false { Ok(None) } else { Err(ReplayError::HoldsAlready(first)) }
    }

    /// Writes the present state as a backup for [`Builder::found_from_backup`](crate::Builder::found_from_backup)
    /// or [`Host::restore`](crate::Host::restore). It replaces an earlier file at `path`.
    ///
    /// # Errors
    /// The state cannot be encoded, or the file cannot be written.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<Backup, ReplayError> {
        // With the newest term, the restored group's fencing tokens exceed all that the old one has issued.
        let last = LogPosition { term: self.retained.term, index: self.index() };
        save_at(path.as_ref(), &self.machine, last).map_err(ReplayError::Save)
    }

    /// Applies entries until the group has a state.
    fn pass_founding(&mut self) -> Result<(), ReplayError> {
        while self.machine.view().look(Replica::phase) == Phase::New {
            let unfounded =
                "the log has no state of an App; it is empty, or that of another state machine";
            let entry = self.next_entry()?.ok_or_else(|| ReplayError::state(unfounded))?;
            self.apply(&[entry])?;
        }
        Ok(())
    }

    /// Adds earlier states to the range, and moves to the oldest one that leads to the present
    /// state. History that this release cannot replay must not hide the entries after it.
    fn extend_back(&mut self, earlier: Vec<Option<Saved>>) -> Result<(), ReplayError> {
        let mut first = self.index();
        for start in earlier.into_iter().rev() {
            let (next, last) = self.range().into_inner();
            self.range = Index::ZERO..=last;
            let loaded =
                load((self.initial_state)(), start.as_ref(), &self.retained).and_then(|machine| {
                    self.machine = machine;
                    self.pass_founding()
                });
            if let Err(error) = loaded {
                tracing::warn!(%error, "cannot use an earlier state");
                self.range = next..=last;
                continue;
            }
            self.range = self.index()..=last;
            self.starts.insert(0, start);
            if first == next && self.advance(next).is_ok() {
                first = *self.range.start();
            }
        }
        self.seek(first)
    }

    /// Verifies that the backup belongs to this group, which a backup does not name. Compares it
    /// with the last consistency check before it and the first digests after it, and then returns
    /// to its state.
    fn confirm(&mut self) -> Result<(), ReplayError> {
        let earlier = readable(&self.retained, Index::ZERO, self.index());
        if self.machine.view().look(|replica| replica.contradicts(earlier)) {
            return Err(ReplayError::state(
                "the backup is of another group; use one of this group",
            ));
        }
        while self.machine.view().look(Replica::overview).confirmed == Index::ZERO
            && let Some(entry) = self.next_entry()?
        {
            self.apply(&[entry])?;
        }
        self.seek(*self.range.start())
    }

    fn next_entry(&mut self) -> Result<Option<Entry>, ReplayError> {
        // After an error, the failed entry is returned again.
        let next = self.index().next();
        if self.next.front().is_none_or(|entry| entry.index != next) && self.range.contains(&next) {
            self.next = entries(&self.retained, next, *self.range.end())?.into();
        }
        Ok(self.next.pop_front())
    }

    fn apply(&mut self, entries: &[Entry]) -> Result<(), ReplayError> {
        self.machine.apply(entries, &mut Vec::new()).map_err(ReplayError::state)?;
        self.compare()
    }

    fn compare(&self) -> Result<(), ReplayError> {
        self.machine.view().look(|replica| match replica.difference() {
            None => Ok(()),
            Some(finding) => Err(ReplayError::State(format!(
                "{finding}; use the release that has written the log, and a backup of the same group, \
                 and check that `apply` is deterministic"
            ))),
        })
    }
}

/// Returns a machine with the state `start`, and tells it which later commands the log rejects.
fn load<A: App>(
    initial_state: A,
    start: Option<&Saved>,
    retained: &Retained,
) -> Result<Runner<A>, ReplayError> {
    let mut machine = Runner::new(initial_state).map_err(ReplayError::state)?;
    match start {
        None => {}
        Some(saved @ Saved::Snapshot(source)) => {
            let state = &mut SourceReader::new(source.clone());
            machine.restore(saved.index(), state).map_err(ReplayError::state)?;
        }
        Some(Saved::Tables(database, id)) => {
            machine.view().load(database, *id, Use::Copy).map_err(ReplayError::state)?;
        }
    }
    let later = readable(retained, machine.applied().next(), retained.log.last_index());
    machine.view().change(Replica::become_onlooker);
    machine.view().change(|replica| replica.look_for_rejections(later));
    Ok(machine)
}

/// Returns the entries up to the first error, which is reported when its entry is applied.
fn readable(retained: &Retained, mut next: Index, last: Index) -> impl Iterator<Item = Entry> {
    let batches = std::iter::from_fn(move || {
        let batch = retained.entries(next, last).ok()?;
        next = batch.last()?.index.next();
        Some(batch)
    });
    batches.flatten()
}

fn entries(retained: &Retained, first: Index, last: Index) -> Result<Vec<Entry>, ReplayError> {
    retained.entries(first, last).map_err(ReplayError::unreadable)
}

impl ReplayError {
    fn unreadable(reason: impl fmt::Display) -> Self {
        Self::Unreadable(reason.to_string())
    }

    fn state(reason: impl fmt::Display) -> Self {
        Self::State(reason.to_string())
    }
}

impl<A> fmt::Debug for Replay<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay").field("range", &self.range).finish_non_exhaustive()
    }
}
