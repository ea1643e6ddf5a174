//! The conformance suite for [`SnapshotStore`]. It checks that published snapshots are complete and
//! durable, that unfinished ones are never returned, that transfers can resume or be replaced, and
//! that damaged snapshots are detected.
//!
//! A complete example:
//!
//! ```
//! use std::sync::{Arc, Mutex, PoisonError};
//!
//! use kontiki_core::{
//!     LogPosition, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
//!     SnapshotStoreError,
//! };
//! use kontiki_testkit::conformance::snapshot_store::{self, crc32c};
//!
//! /// Keeps the newest snapshot in memory, and cannot resume transfers.
//! #[derive(Clone, Default)]
//! struct Memory(Arc<Mutex<State>>);
//!
//! #[derive(Default)]
//! struct State {
//!     newest: Option<Arc<Bytes>>,
//!     receiving: u64,
//! }
//!
//! struct Bytes(Snapshot, Vec<u8>);
//!
//! struct Sink {
//!     store: Memory,
//!     snapshot: Snapshot,
//!     bytes: Vec<u8>,
//!     offer: Option<(SnapshotOffer, u64)>,
//! }
//!
//! impl SnapshotStore for Memory {
//!     fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
//!         let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
//!         Ok(state.newest.clone().map(|it| it as Arc<dyn SnapshotSource>))
//!     }
//!
//!     fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
//!         let (store, snapshot) = (self.clone(), snapshot.clone());
//!         Ok(Box::new(Sink { store, snapshot, bytes: Vec::new(), offer: None }))
//!     }
//!
//!     fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
//!         let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
//!         state.receiving += 1;
//!         let (store, snapshot) = (self.clone(), offer.snapshot.clone());
//!         let offer = Some((offer.clone(), state.receiving));
//!         Ok(Box::new(Sink { store, snapshot, bytes: Vec::new(), offer }))
//!     }
//!
//!     fn retain(&self, _: LogPosition) -> Result<(), SnapshotStoreError> {
//!         Ok(()) // The store never holds more than one snapshot.
//!     }
//! }
//!
//! impl SnapshotSink for Sink {
//!     fn offset(&self) -> u64 {
//!         self.bytes.len() as u64
//!     }
//!
//!     fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotStoreError> {
//!         self.bytes.extend_from_slice(bytes);
//!         Ok(())
//!     }
//!
//!     fn publish(self: Box<Self>) -> Result<(), SnapshotStoreError> {
//!         let mut state = self.store.0.lock().unwrap_or_else(PoisonError::into_inner);
//!         if let Some((offer, turn)) = &self.offer {
//!             let found = (self.offset(), crc32c(&self.bytes));
//!             if found != (offer.len_bytes, offer.check) || state.receiving != *turn {
//!                 return Err("length or checksum mismatch".into());
//!             }
//!         }
//!         state.newest = Some(Arc::new(Bytes(self.snapshot.clone(), self.bytes.clone())));
//!         Ok(())
//!     }
//! }
//!
//! impl SnapshotSource for Bytes {
//!     fn snapshot(&self) -> &Snapshot {
//!         &self.0
//!     }
//!
//!     fn len_bytes(&self) -> u64 {
//!         self.1.len() as u64
//!     }
//!
//!     fn check(&self) -> u32 {
//!         crc32c(&self.1)
//!     }
//!
//!     fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError> {
//!         let rest = self.1.get(offset as usize..).unwrap_or_default();
//!         let count = rest.len().min(into.len());
//!         into[..count].copy_from_slice(&rest[..count]);
//!         Ok(count)
//!     }
//! }
//!
//! struct InMemory;
//!
//! impl snapshot_store::Harness for InMemory {
//!     type Handle = Memory;
//!     type Medium = Memory;
//!
//!     fn medium(&self) -> Memory {
//!         Memory::default()
//!     }
//!
//!     fn open(&self, medium: &Memory) -> Result<Memory, String> {
//!         Ok(medium.clone())
//!     }
//!
//!     fn snapshots(&self, handle: &Memory) -> Arc<dyn SnapshotStore> {
//!         Arc::new(handle.clone())
//!     }
//! }
//!
//! let figures = snapshot_store::check(&InMemory)?;
//! println!("{figures}");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use kontiki_core::{Snapshot, SnapshotStore};

use super::Nonconformance;

mod fixture;
mod rules;

pub use fixture::crc32c;

/// The interface between the suite and a snapshot store. Methods with a default are optional. The
/// suite skips rules that need a missing one and lists them in the [`Figures`].
pub trait Harness {
    /// An open store, together with anything that it needs.
    type Handle;
    /// The medium that holds the store.
    type Medium;

    /// Creates an empty medium.
    fn medium(&self) -> Self::Medium;

    /// Opens the store, and creates it if the medium is empty.
    ///
    /// # Errors
    /// Returns the reason if the store cannot be opened.
    fn open(&self, medium: &Self::Medium) -> Result<Self::Handle, String>;

    /// Returns the store.
    fn snapshots(&self, handle: &Self::Handle) -> Arc<dyn SnapshotStore>;

    /// Makes the log refer to a published snapshot, for stores that need this.
    fn mark(&self, handle: &mut Self::Handle, snapshot: &Snapshot) {
        let _ = (handle, snapshot);
    }

    /// Returns the number of points so far at which the power could have been cut.
    fn moments(&self, medium: &Self::Medium) -> usize {
        let _ = medium;
        0
    }

    /// Returns the medium after a power cut at the given point; the newest point is a cut now. The
    /// seed selects the outcome. `None` means that power cuts are not supported; the suite reopens
    /// the store instead.
    fn power_cut(&self, medium: &Self::Medium, moment: usize, seed: u64) -> Option<Self::Medium> {
        let _ = (medium, moment, seed);
        None
    }

    /// Damages the newest published snapshot. The seed selects how. Returns `false` if that is not
    /// supported.
    fn damage(&self, medium: &Self::Medium, seed: u64) -> bool {
        let _ = (medium, seed);
        false
    }
}

rules! {
    /// The rules for snapshot stores.
    pub enum Rule {
        Empty: "a new store has no snapshot",
        /// The snapshot can be read in pieces of any size.
        Whole: "a snapshot is stored unchanged",
        Newest: "the store returns the newest published snapshot",
        Unpublished: "the store never returns an unpublished snapshot",
        /// During publication, a crash leaves the old or the new one.
        Durable: "a published snapshot survives a crash",
        /// The transfer resumes at its last offset, or at an earlier one.
        Resumed: "a transfer resumes and ends with the offered snapshot",
        Replaced: "a new transfer replaces an unfinished one",
        /// The data can be sent again.
        Mismatch: "data that does not match its offer is not published",
        /// The deletion also removes outdated unfinished transfers.
        Retain: "deleting old snapshots keeps the newest one",
        Damaged: "the store never returns damaged data",
    }
}

/// Statistics of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of published snapshots.
    pub published: u64,
    /// The number of recoveries after a power cut.
    pub power_cuts: u64,
    /// The rules that the harness could not check completely.
    pub skipped: BTreeSet<Rule>,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} snapshots, {} power cuts", self.published, self.power_cuts)?;
        self.skipped.iter().try_for_each(|rule| write!(f, "\n  not fully checked: {rule}"))
    }
}

/// Checks every rule.
///
/// # Errors
/// Returns the first violation.
pub fn check<H: Harness>(harness: &H) -> Result<Figures, Nonconformance<Rule>> {
    let mut figures = Figures::default();
    rules::check(harness, &mut figures)?;
    Ok(figures)
}
