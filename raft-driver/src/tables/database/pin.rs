//! Snapshot isolation by copy-on-write: keeps the rows of a space at one moment readable during a
//! long transfer, repair or backup. A *space* is the numbered key range of one replica's state in
//! the store.
//!
//! A view of the store would do that, but the store reuses no page while an older view exists, so
//! its file would grow with every write. A *pin* holds no view. Instead, a checkpoint copies the
//! old version of each row that it changes into a second space, once, and only if the reader has
//! not passed that row.
//!
//! ```text
//!   old version:   1 │ row       or 0, for a row that did not exist
//! ```
//! No checkpoint record (*head*) names the second space, so it is deleted after the pin is dropped,
//! or after a crash.
//!
//! Checkpoints have priority over pins. So a pin is *abandoned* when the disk is about to be full:
//! it drops its old versions, and its reader gets an error.

use std::ops::Range;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::{Change, Database, Direction, Prepared, Space, SpaceView, StoreView};
use crate::tables::rows::{Blob, Source};
use crate::threshold::Threshold;
use crate::transfer::reserve_bytes;

/// The size of the old versions at which they get a transaction of their own.
const BATCH_BYTES: Threshold = Threshold { usual: 8 << 20, shrunk: 16 << 10 };
const ABSENT: u8 = 0;
const PRESENT: u8 = 1;

pub(crate) struct Pin {
    space: Arc<Space>,
    reserve_bytes: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The space of the old versions, once there are any.
    old: Option<Arc<Space>>,
    /// The last key that will not be read again.
    passed: Option<Blob>,
    is_abandoned: bool,
}

/// A short view of the stored rows of a state.
pub(crate) struct RowsView {
    newest: SpaceView,
    old: Option<SpaceView>,
}

/// Changes of old versions.
#[derive(Default)]
pub(super) struct OldVersions {
    added: Vec<(Arc<Space>, Blob, Vec<u8>)>,
    added_bytes: usize,
    /// The rows that were inserted and removed again after the pin began.
    removed: Vec<(Arc<Space>, Blob)>,
}

impl Pin {
    /// Pins the present rows. A checkpoint in progress may miss the pin, so the caller must either
    /// exclude checkpoints, or have the writes of that checkpoint in memory.
    pub(crate) fn new(space: Arc<Space>) -> Arc<Self> {
        let reserve_bytes = reserve_bytes(space.shared.store.free_bytes().unwrap_or(0));
        let pin = Arc::new(Self { space, reserve_bytes, state: Mutex::default() });
        pin.space
            .shared
            .pins
            .lock()
            .entry(pin.space.number)
            .or_default()
            .push(Arc::downgrade(&pin));
        pin
    }

    pub(crate) fn view(&self) -> Result<RowsView, String> {
        // The lock keeps a checkpoint from abandoning the pin before the view is taken.
        let state = self.state.lock();
        if state.is_abandoned {
            return Err(format!(
                "reading the tables was abandoned to keep {} bytes of the disk free; free some \
                 disk space, or write less meanwhile",
                self.reserve_bytes
            ));
        }
        let newest = self.space.view()?;
        let old = state.old.as_ref().map(|old| SpaceView { number: old.number, ..newest.clone() });
        Ok(RowsView { newest, old })
    }

    /// Notes that the rows up to this key will not be read again.
    pub(crate) fn pass(&self, key: Option<Blob>) {
        self.state.lock().passed = key;
        self.abandon_unless_space_for(0);
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.state.lock().is_abandoned
    }

    fn abandon_unless_space_for(&self, bytes: usize) {
        let free = self.space.shared.store.free_bytes();
        if free.is_some_and(|free| free < self.reserve_bytes + bytes as u64) {
            *self.state.lock() = State { is_abandoned: true, ..State::default() };
        }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut pins = self.space.shared.pins.lock();
        let others = pins.entry(self.space.number).or_default();
        others.retain(|pin| pin.strong_count() > 0);
        if others.is_empty() {
            pins.remove(&self.space.number);
        }
    }
}

impl RowsView {
    pub(crate) fn newest(space: &Space) -> Result<Self, String> {
        Ok(Self { newest: space.view()?, old: None })
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Blob>, String> {
        match self.old.as_ref().map(|old| old.get(key)).transpose()?.flatten() {
            Some(version) => Ok(row_in(&version)),
            None => self.newest.get(key),
        }
    }

    /// Adds the sources of a range. An earlier source overrides a later one.
    pub(in crate::tables) fn add_sources(
        &self,
        keys: &Range<Vec<u8>>,
        direction: Direction,
        sources: &mut Vec<Source>,
    ) -> Result<(), String> {
        if let Some(old) = &self.old {
            let versions = old.range(keys, direction)?;
            sources.push(Box::new(versions.map(|next| next.map(|(key, old)| (key, row_in(&old))))));
        }
        let rows = self.newest.range(keys, direction)?;
        sources.push(Box::new(rows.map(|next| next.map(|(key, row)| (key, Some(row))))));
        Ok(())
    }
}

impl Database {
    /// Returns the changes that must be written together with these states. Hold the writer.
    pub(super) fn old_versions(&self, states: &[Prepared]) -> Result<OldVersions, String> {
        let mut versions = OldVersions::default();
        for state in states {
            let pins = self.shared.pins.lock().get(&state.rows.space.number).cloned();
            for pin in pins.iter().flatten().filter_map(Weak::upgrade) {
                self.keep_for(&pin, state, &mut versions)?;
            }
        }
        Ok(versions)
    }

    fn keep_for(
        &self,
        pin: &Pin,
        saved: &Prepared,
        versions: &mut OldVersions,
    ) -> Result<(), String> {
        let mut state = pin.state.lock();
        if state.is_abandoned {
            return Ok(());
        }
        let old = Arc::clone(state.old.get_or_insert_with(|| self.new_space()));
        let passed = state.passed.clone();
        drop(state);

        let store = &self.shared.store;
        let mut writes = saved.rows.writes.iter().peekable();
        while writes.peek().is_some() {
            let view = store.view()?;
            let earlier = (versions.added.len(), versions.added_bytes);
            while versions.added_bytes < BATCH_BYTES.get()
                && let Some((key, row)) = writes.next()
            {
                match view.get(old.number, key)? {
                    Some(version) if row.is_none() && version[..] == [ABSENT] => {
                        versions.removed.push((Arc::clone(&old), Arc::clone(key)));
                    }
                    None if Some(key) > passed.as_ref() => {
                        versions.add(&*view, &pin.space, &old, key, row.as_ref())?;
                    }
                    Some(_) | None => {}
                }
            }
            pin.abandon_unless_space_for(versions.added_bytes);
            if pin.is_abandoned() {
                versions.added.truncate(earlier.0);
                versions.added_bytes = earlier.1;
                break;
            }
            // An old version may be written early, because it equals its row until that changes.
            if versions.added_bytes >= BATCH_BYTES.get() {
                store.write(&mut versions.additions())?;
                versions.added.clear();
                versions.added_bytes = 0;
            }
        }
        Ok(())
    }
}

impl OldVersions {
    pub(super) fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        self.additions().chain(self.removed.iter().map(|(old, key)| (old.number, &key[..], None)))
    }

    fn additions(&self) -> impl Iterator<Item = Change<'_>> {
        self.added.iter().map(|(old, key, version)| (old.number, &key[..], Some(&version[..])))
    }

    /// Adds the stored row of a key in `space` to the space `old`, unless it equals the `new` row.
    fn add(
        &mut self,
        view: &dyn StoreView,
        space: &Space,
        old: &Arc<Space>,
        key: &Blob,
        new: Option<&Blob>,
    ) -> Result<(), String> {
        let stored = view.get(space.number, key)?;
        if stored.as_ref() != new {
            let version = stored.map_or(vec![ABSENT], |row| [&[PRESENT], &row[..]].concat());
            self.added_bytes += key.len() + version.len();
            self.added.push((Arc::clone(old), Arc::clone(key), version));
        }
        Ok(())
    }
}

fn row_in(version: &[u8]) -> Option<Blob> {
    version.strip_prefix(&[PRESENT]).map(Blob::from)
}
