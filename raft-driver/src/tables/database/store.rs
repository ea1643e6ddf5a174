//! The storage engine interface for rows, and the numbered key spaces within a store. A *space*
//! holds the rows (key-value pairs) of one state.
//!
//! Each write is atomic and durable, and a view is a snapshot that later writes do not change.
//! Spaces are reference-counted: dropping the last reference queues the rows for deletion.

use std::ops::Range;
use std::sync::Arc;

use super::SharedStore;
use crate::tables::rows::Blob;

/// Contains every key of a space, because each begins with the length of a short name.
pub(crate) const ALL_KEYS: Range<&[u8]> = (&[] as &[u8])..&[0xff];

/// Ordered rows in numbered spaces. Each change is atomic, and durable when it returns. An error is
/// final, and its message names the file.
#[allow(missing_docs)]
#[doc(alias("storage engine", "backend"))]
pub trait Store: Send + Sync {
    /// Returns the rows after the last change. Later changes do not affect the result. Drop it soon,
    /// because the store reuses no space that is freed while it exists.
    fn view(&self) -> Result<Arc<dyn StoreView>, String>;

    /// Fails if the store can take no more changes, as far as that is known without one.
    fn check(&self) -> Result<(), String> {
        self.view().map(drop)
    }

    /// Returns the free space of the disk in bytes, if it is known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    fn write(&self, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), String>;

    /// Adds rows whose keys ascend, after all rows of their space.
    fn append(&self, space: u64, rows: &[(&[u8], &[u8])]) -> Result<(), String>;

    /// Removes rows of about this size from a space. Returns whether none is left.
    fn clear(&self, space: u64, bytes: usize) -> Result<bool, String>;
}

/// The rows of a store at one moment.
#[allow(missing_docs)]
pub trait StoreView: Send + Sync {
    fn get(&self, space: u64, key: &[u8]) -> Result<Option<Blob>, String>;

    fn range(
        &self,
        space: u64,
        keys: Range<&[u8]>,
        direction: Direction,
    ) -> Result<StoredRows, String>;

    /// Returns the first space from `first` on that has rows.
    fn space_from(&self, first: u64) -> Result<Option<u64>, String>;
}

/// A space, a key, and the new row, if there is one.
pub type Change<'a> = (u64, &'a [u8], Option<&'a [u8]>);

/// Keys with their rows.
pub type StoredRows = Box<dyn Iterator<Item = Result<(Blob, Blob), String>> + Send>;

/// The order in which keys are read.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub enum Direction {
    Ascending,
    Descending,
}

/// The space of one state. Its rows are deleted once no head, replica or transfer holds it.
pub(crate) struct Space {
    pub(super) number: u64,
    pub(super) shared: Arc<SharedStore>,
}

#[derive(Clone)]
pub(crate) struct SpaceView {
    pub(super) number: u64,
    pub(super) view: Arc<dyn StoreView>,
}

impl Space {
    pub(crate) fn view(&self) -> Result<SpaceView, String> {
        Ok(SpaceView { number: self.number, view: self.shared.store.view()? })
    }

    pub(crate) fn append(&self, rows: &[(&[u8], &[u8])]) -> Result<(), String> {
        self.shared.store.append(self.number, rows)
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        self.shared.garbage.lock().push(self.number);
        (self.shared.wake)();
    }
}

impl SpaceView {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Blob>, String> {
        self.view.get(self.number, key)
    }

    pub(crate) fn range(
        &self,
        keys: &Range<Vec<u8>>,
        direction: Direction,
    ) -> Result<StoredRows, String> {
        self.view.range(self.number, &keys.start[..]..&keys.end[..], direction)
    }
}
