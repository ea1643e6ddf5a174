//! Faults that tests inject into disk operations.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The kinds of disk operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Open, list, read, or query the length.
    Read,
    /// Create a file.
    Create,
    /// Write to a file.
    Write,
    /// Sync a file.
    Sync,
    /// Change the length of a file.
    SetLen,
    /// Rename a file.
    Rename,
    /// Remove a file.
    Remove,
    /// Create a directory.
    CreateDir,
    /// Sync a directory.
    SyncDir,
}

/// A fault of a disk operation.
#[derive(Clone)]
pub enum Fault {
    /// The operation fails with this error code of the operating system. A failed sync loses the
    /// unsynced writes for ever.
    Error(i32),
    /// The operation transfers at most this many bytes.
    Short(usize),
    /// The function runs before the operation and may block.
    Stall(Arc<dyn Fn() + Send + Sync>),
}

impl Fault {
    /// `EIO`.
    pub const IO: i32 = 5;
    /// `ENOSPC`.
    pub const NO_SPACE: i32 = 28;

    pub(super) fn shortened(&self, bytes: usize) -> usize {
        match self {
            Self::Short(most) => bytes.min(*most),
            Self::Error(_) | Self::Stall(_) => bytes,
        }
    }
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error(code) => write!(f, "Error({code})"),
            Self::Short(bytes) => write!(f, "Short({bytes})"),
            Self::Stall(_) => f.write_str("Stall"),
        }
    }
}

/// The scheduled faults.
#[derive(Debug, Default)]
pub(super) struct Faults {
    counts: BTreeMap<Operation, u64>,
    planned: BTreeMap<(Operation, u64), Fault>,
}

impl Faults {
    pub(super) fn add(&mut self, operation: Operation, nth: u64, fault: Fault) {
        self.planned.insert((operation, self.count(operation) + nth), fault);
    }

    pub(super) fn count(&self, operation: Operation) -> u64 {
        self.counts.get(&operation).copied().unwrap_or(0)
    }

    pub(super) fn forget(&mut self) {
        self.planned.clear();
    }

    pub(super) fn next(&mut self, operation: Operation) -> Option<Fault> {
        let count = self.counts.entry(operation).or_default();
        *count += 1;
        self.planned.remove(&(operation, *count))
    }
}
