//! The write buffer (memtable) and the undo log over the stored rows of one replica. A row is the
//! hash of its key and value, and then the value.
//!
//! ```text
//!   recent writes ──freeze──▶ writes that are being saved ──on_saved──▶ the store
//! ```
//! A read takes the first of the three layers that has its key. A write leaves the second layer
//! only after the store has it, so a checkpoint changes no result. The lock of the replica orders
//! reads and writes.
//!
//! An undo writes the old rows back as new writes, because the store may already have the newer
//! ones. A command that writes too much panics, and is rejected. A failed read is instead recorded
//! permanently and stops the replica, even if the application catches the unwinding.

use kontiki_values::codec::Reason;
use kontiki_values::digest;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::{mem, panic};

use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashSet;
use xxhash_rust::xxh3::xxh3_64;

use super::COMMAND_BYTES_MAX;
use super::database::{Pin, RowsView, Space};
use super::scan::Scan;
use super::vacant::Vacant;
use crate::outcome::Rejected;
use kontiki_values::codec::CodecError;

pub(super) const HASH_BYTES: usize = 8;
/// The weight of a write besides its bytes. Each takes memory, and changes a page of the store.
const WRITE_WEIGHT: usize = 512;

/// A key or a row.
pub type Blob = Arc<[u8]>;
/// Writes in memory. `None` is a tombstone, which hides a stored row.
pub(super) type Layer = BTreeMap<Blob, Option<Blob>>;
/// The writes or the rows of one origin, in one direction.
pub(super) type Source = Box<dyn Iterator<Item = Result<(Blob, Option<Blob>), String>> + Send>;

#[derive(Default)]
pub(crate) struct Rows {
    state: Mutex<State>,
    /// The reason why the replica must stop.
    failure: OnceLock<String>,
    /// True during the replay of an earlier format, which has accepted some rows that come back changed.
    pub(crate) is_lenient: AtomicBool,
}

#[derive(Default)]
struct State {
    contents: Contents,
    /// The hashes of the keys that were written since the last checkpoint, if that is known. Most
    /// reads are for other keys, and need not search the writes.
    unsaved: Option<FxHashSet<u64>>,
    vacant: Vacant,
    /// `None` unless a replica executes commands on these rows.
    undo: Option<Undo>,
    /// The weight of the work that was not reported to the database yet.
    unreported: usize,
    /// The limit at which the present command has panicked.
    exceeded: Option<Rejected>,
}

/// All rows of a state.
#[derive(Clone, Default)]
pub struct Contents {
    recent: Arc<Layer>,
    frozen: Arc<Layer>,
    base: Option<Base>,
    pub(crate) size: Size,
}

#[derive(Clone)]
pub(super) enum Base {
    /// Each read takes the newest view. An older one would keep the store from reusing its pages.
    Live(Arc<Space>),
    Pinned(Arc<Pin>),
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// The sum of the stored hashes, which is the checksum of the rows.
    pub(crate) sum: u64,
    pub(crate) bytes: u64,
    /// The sum that replicas compare. It differs from the checksum only if a group has had rows before format 7,
    /// whose stored hashes may differ between replicas. It then has the data sums of the changes since.
    pub(crate) compared: u64,
}

/// The writes since the savepoint of the replica.
#[derive(Default)]
struct Undo {
    old_rows: Vec<(Blob, Option<Blob>)>,
    size: Size,
    weight: usize,
    weight_of_command: usize,
}

/// The writes that bring the store up to a state.
pub(crate) struct Frozen {
    pub(super) space: Arc<Space>,
    pub(super) writes: Arc<Layer>,
    pub(super) size: Size,
}

impl Rows {
    pub(super) fn get(&self, key: &[u8]) -> Option<Blob> {
        self.or_unwind(self.try_get(key))
    }

    pub(super) fn try_get(&self, key: &[u8]) -> Result<Option<Blob>, String> {
        let state = self.state();
        let Contents { recent, frozen, base, .. } = &state.contents;
        if state.unsaved.as_ref().is_none_or(|unsaved| unsaved.contains(&xxh3_64(key)))
            && let Some(row) = recent.get(key).or_else(|| frozen.get(key))
        {
            return Ok(row.clone());
        }
        let Some(view) = base.as_ref().map(Base::view) else { return Ok(None) };
        drop(state);
        view?.get(key)
    }

    /// Writes or removes a row, and returns the previous one.
    pub(super) fn write(&self, key: &[u8], row: Option<&[u8]>) -> Option<Blob> {
        let old = self.get(key);
        row.or(old.as_deref())?;
        let key = Blob::from(key);
        let weight = WRITE_WEIGHT + key.len() + row.map_or(0, <[u8]>::len);
        let state = &mut *self.state();
        if let Some(undo) = &mut state.undo
            && !undo.add(&key, old.clone(), weight)
        {
            state.exceeded = Some(Rejected::TooManyWrites);
            panic!(
                "the command writes more than {COMMAND_BYTES_MAX} bytes to its tables; split it"
            );
        }
        state.unreported += weight;
        old.iter().for_each(|old| state.contents.size.subtract(&key, old));
        row.iter().for_each(|row| state.contents.size.add(&key, row));
        state.set(key, row.map(Blob::from));
        old
    }

    /// Returns the rows in a range. They must not be written while the scan is used, unless it is
    /// [pinned](Scan::pin) first.
    pub(super) fn scan(self: &Arc<Self>, keys: Range<Vec<u8>>) -> Scan {
        let Contents { recent, frozen, base, .. } = self.state().contents.clone();
        Scan::new(Arc::clone(self), [recent, frozen], base, keys)
    }

    /// Counts a tombstone that a scan had to skip. Many tombstones make the next checkpoint begin
    /// earlier.
    pub(super) fn on_skipped(&self) {
        self.state().unreported += WRITE_WEIGHT / 8;
    }

    pub(super) fn with_vacant<T>(&self, call: impl FnOnce(&mut Vacant) -> T) -> T {
        call(&mut self.state().vacant)
    }

    pub(crate) fn size(&self) -> Size {
        self.state().contents.size
    }

    pub(super) fn set_compared(&self, sum: u64) {
        self.state().contents.size.compared = sum;
    }

    pub(super) fn copy(&self) -> Self {
        let copy = Self::default();
        copy.replace(self.state().contents.clone());
        copy
    }

    pub(crate) fn replace(&self, contents: Contents) {
        let mut state = self.state();
        state.contents = contents;
        state.unsaved = None;
        state.vacant = Vacant::default();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Undoing.
impl Rows {
    /// Makes the present rows those to which [`undo`](Self::undo) returns.
    pub(crate) fn set_savepoint(&self) {
        let mut state = self.state();
        state.undo = Some(Undo { size: state.contents.size, ..Undo::default() });
    }

    /// Begins the count for [`COMMAND_BYTES_MAX`] anew. Returns the weight since the savepoint.
    pub(crate) fn end_command(&self) -> usize {
        let mut state = self.state();
        state.exceeded = None; // The command has caught its own panic.
        state.undo.as_mut().map_or(0, |undo| {
            undo.weight += mem::take(&mut undo.weight_of_command);
            undo.weight
        })
    }

    /// Writes the rows of the savepoint back, because the store may have the newer ones by now.
    pub(crate) fn undo(&self) {
        let mut state = self.state();
        let Undo { old_rows, size, .. } = state.undo.take().expect("a savepoint was set");
        old_rows.into_iter().rev().for_each(|(key, row)| state.set(key, row));
        state.contents.size = size;
        state.undo = Some(Undo { size, ..Undo::default() });
    }
}

/// Saving.
impl Rows {
    pub(crate) fn unreported(&self) -> usize {
        self.state().unreported
    }

    pub(crate) fn take_unreported(&self) -> usize {
        mem::take(&mut self.state().unreported)
    }

    /// Returns all writes that the store lacks.
    pub(crate) fn freeze(&self, new_space: impl FnOnce() -> Arc<Space>) -> Frozen {
        let Contents { recent, frozen, base, size } = &mut self.state().contents;
        Arc::make_mut(frozen).append(&mut Arc::unwrap_or_clone(mem::take(recent)));
        let Base::Live(space) = base.get_or_insert_with(|| Base::Live(new_space())) else {
            unreachable!("a copy of a stored state is never saved");
        };
        Frozen { space: Arc::clone(space), writes: Arc::clone(frozen), size: *size }
    }

    /// Forgets the frozen writes. Contents that have replaced them meanwhile have none.
    pub(crate) fn on_saved(&self) {
        let mut state = self.state();
        let saved = (mem::take(&mut state.contents.frozen), mem::take(&mut state.vacant));
        state.unsaved = Some(state.contents.recent.keys().map(|key| xxh3_64(key)).collect());
        drop(state);
        drop(saved); // Freeing them takes long, and commands would wait for the lock.
    }
}

/// Failures.
impl Rows {
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    pub(crate) fn check(&self) -> Result<(), CodecError> {
        self.failure().map_or(Ok(()), |reason| Err(CodecError::new(reason.to_owned())))
    }

    pub(crate) fn fail(&self, reason: String) {
        self.failure.get_or_init(|| reason);
    }

    pub(super) fn on_exceeded(&self, limit: Rejected) {
        self.state().exceeded = Some(limit);
    }

    /// Returns the limit that has caused the last panic, if one has.
    pub(crate) fn take_exceeded(&self) -> Option<Rejected> {
        self.state().exceeded.take()
    }

    /// Unwinds out of the application's code. The failure stays recorded, even if that code catches
    /// the unwinding.
    pub(super) fn unwind(&self, reason: String) -> ! {
        tracing::error!(reason, "the tables have failed");
        self.fail(reason.clone());
        panic::resume_unwind(Box::new(reason))
    }

    pub(super) fn or_unwind<T>(&self, result: Result<T, String>) -> T {
        result.unwrap_or_else(|reason| self.unwind(reason))
    }
}

impl State {
    fn set(&mut self, key: Blob, row: Option<Blob>) {
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.insert(xxh3_64(&key));
        }
        if row.is_some() {
            self.vacant.on_written(&key);
        }
        self.contents.set(key, row);
    }
}

impl Contents {
    pub(super) fn stored(base: Base, size: Size) -> Self {
        Self { base: Some(base), size, ..Self::default() }
    }

    pub(super) fn set(&mut self, key: Blob, row: Option<Blob>) {
        let recent = Arc::make_mut(&mut self.recent);
        match row {
            None if self.base.is_none() => recent.remove(&key),
            row => recent.insert(key, row),
        };
    }
}

impl Base {
    pub(super) fn view(&self) -> Result<RowsView, String> {
        match self {
            Self::Live(space) => RowsView::newest(space),
            Self::Pinned(pin) => pin.view(),
        }
    }
}

impl Undo {
    /// Returns false if the command exceeds its limit.
    fn add(&mut self, key: &Blob, old: Option<Blob>, weight: usize) -> bool {
        self.weight_of_command += weight + old.as_deref().map_or(0, <[u8]>::len);
        self.old_rows.push((Arc::clone(key), old));
        self.weight_of_command <= COMMAND_BYTES_MAX
    }
}

impl Size {
    /// Returns the amount by which the compared sum exceeds the checksum.
    pub(crate) fn offset(self) -> u64 {
        self.compared.wrapping_sub(self.sum)
    }

    pub(super) fn add(&mut self, key: &[u8], row: &[u8]) {
        self.sum = self.sum.wrapping_add(hash_of(row));
        self.compared = self.compared.wrapping_add(hash_of(row));
        self.bytes += (key.len() + row.len()) as u64;
    }

    fn subtract(&mut self, key: &[u8], row: &[u8]) {
        let compared = if self.offset() == 0 { hash_of(row) } else { data_sum(key, row) };
        self.sum = self.sum.wrapping_sub(hash_of(row));
        self.compared = self.compared.wrapping_sub(compared);
        self.bytes -= (key.len() + row.len()) as u64;
    }
}

/// Returns the hash for a row, from its key and the bytes of its value.
pub(super) fn data_sum(key: &[u8], row: &[u8]) -> u64 {
    // Ignore the error: reading such a row stops the replica.
    digest::of_row(xxh3_64(key), &row[HASH_BYTES..]).unwrap_or_default()
}

fn hash_of(row: &[u8]) -> u64 {
    row.first_chunk().copied().map_or(0, u64::from_le_bytes)
}
