//! The interface between the suite and a log store.

use kontiki_core::{LogPosition, LogStore, Saved, Snapshot};

/// Opens stores and injects faults. Methods with a default are optional. The suite skips rules that
/// need a missing one and [lists](super::Figures) them.
pub trait Harness {
    /// The store under test.
    type Store: LogStore;
    /// The medium that holds the store, such as a directory or a simulated disk.
    type Medium;

    /// Creates an empty medium.
    fn medium(&self) -> Self::Medium;

    /// Opens the store of node 1. Creates it for the [founding
    /// members](crate::conformance::writes::founders) if the medium is empty, and recovers it
    /// otherwise. [`Saved::applied`] is zero.
    ///
    /// # Errors
    /// Returns the reason if the store cannot be opened.
    fn open(&self, medium: &Self::Medium) -> Result<(Self::Store, Saved), String>;

    /// Drops the store as if its process had died.
    fn kill(&self, store: Self::Store) {
        drop(store);
    }

    /// Returns the number of points so far at which the power could have been cut; on a simulated
    /// disk, one before each operation. Zero means that the power can be cut only between calls.
    fn moments(&self, medium: &Self::Medium) -> usize {
        let _ = medium;
        0
    }

    /// Returns the medium after a power cut at the given point; the newest point is a cut now. The
    /// seed selects the outcome. `None` means that power cuts are not supported; the suite kills
    /// the process instead.
    fn power_cut(&self, medium: &Self::Medium, moment: usize, seed: u64) -> Option<Self::Medium> {
        let _ = (medium, moment, seed);
        None
    }

    /// Makes the next operation of this kind fail. Returns `false` if that is not supported.
    fn fail_next(&self, medium: &Self::Medium, failure: Failure) -> bool {
        let _ = (medium, failure);
        false
    }

    /// Tries to open the store with a wrong identity and returns the result. `None` means that the
    /// store has no identity.
    fn open_as(&self, medium: &Self::Medium, wrong: WrongOwner) -> Option<Result<(), String>> {
        let _ = (medium, wrong);
        None
    }

    /// Publishes a snapshot, as a node does before the log refers to it.
    fn publish(&self, store: &Self::Store, snapshot: &Snapshot) {
        let _ = (store, snapshot);
    }

    /// Deletes the snapshots before `last`, as a node does after the log refers to `last`.
    fn retain(&self, store: &Self::Store, last: LogPosition) {
        let _ = (store, last);
    }
}

/// An operation that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A write to the medium.
    Write,
    /// A sync of the medium.
    Sync,
}

/// A wrong identity for opening a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrongOwner {
    /// The same node ID in another cluster.
    OtherCluster,
    /// Another node of the same cluster.
    OtherNode,
    /// The same node with another disk incarnation.
    OtherDisk,
}
