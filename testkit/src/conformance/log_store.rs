//! The conformance suite for [`LogStore`]. It covers durability after power cuts, atomic writes,
//! truncation, hard state, reads, snapshots, failures, recovery and store identity.
//!
//! A complete example:
//!
//! ```
//! use std::sync::{Arc, Mutex, PoisonError};
//!
//! use kontiki_core::{Entry, Index, LogReader, LogStore, Saved, Write};
//! use kontiki_testkit::conformance::{Model, log_store};
//!
//! /// Keeps a log in memory.
//! #[derive(Clone, Default)]
//! struct Memory(Arc<Mutex<Model>>);
//!
//! impl LogStore for Memory {
//!     type Error = String;
//!     type Reader = Self;
//!
//!     fn persist(&mut self, writes: &[Write]) -> Result<(), String> {
//!         let mut log = self.0.lock().map_err(|error| error.to_string())?;
//!         writes.iter().for_each(|write| log.apply(write));
//!         Ok(())
//!     }
//!
//!     fn reader(&self) -> Self {
//!         self.clone()
//!     }
//! }
//!
//! impl LogReader for Memory {
//!     type Error = String;
//!
//!     fn read(
//!         &self,
//!         first: Index,
//!         last: Index,
//!         bytes_max: usize,
//!         entries: &mut Vec<Entry>,
//!     ) -> Result<(), String> {
//!         let log = self.0.lock().map_err(|error| error.to_string())?;
//!         entries.extend_from_slice(log.between(first, last, bytes_max));
//!         Ok(())
//!     }
//! }
//!
//! struct InMemory;
//!
//! impl log_store::Harness for InMemory {
//!     type Store = Memory;
//!     type Medium = Memory;
//!
//!     fn medium(&self) -> Memory {
//!         Memory::default()
//!     }
//!
//!     fn open(&self, medium: &Memory) -> Result<(Memory, Saved), String> {
//!         let saved = medium.0.lock().unwrap_or_else(PoisonError::into_inner).saved();
//!         Ok((medium.clone(), saved))
//!     }
//!
//!     // Every write is durable on this medium as soon as the call returns.
//!     fn power_cut(&self, medium: &Memory, _moment: usize, _seed: u64) -> Option<Memory> {
//!         let left = medium.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
//!         Some(Memory(Arc::new(Mutex::new(left))))
//!     }
//! }
//!
//! let figures = log_store::check(&InMemory, 0..20)?;
//! println!("{figures}");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`WalOnSimDisk`](crate::conformance::wal::WalOnSimDisk) is a harness that can cut the power at
//! any point.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

#[cfg(doc)]
use kontiki_core::LogStore;

use super::Nonconformance;

mod fixture;
mod harness;
mod random;
mod rules;

pub use harness::{Failure, Harness, WrongOwner};

rules! {
    /// The rules for log stores.
    pub enum Rule {
        FirstStart: "a new store contains only the founding members",
        /// This holds for entries of any kind and size.
        AsWritten: "entries are stored unchanged",
        Order: "the writes of one call take effect in order",
        Truncation: "truncated entries never return",
        /// This holds whether or not it was written with entries.
        HardState: "the newest hard state is recovered",
        Members: "the membership is recovered and matches the log",
        Reading: "a read returns exactly the requested entries",
        BeforeBase: "a read before the base returns no entries and no error",
        /// The mark also replaces a conflicting log.
        Marks: "a snapshot mark moves the base of the log",
        Durable: "acknowledged writes survive a crash",
        /// The recovered log contains no other data.
        Atomic: "a write is recovered completely or not at all",
        RecoveredTwice: "a second recovery gives the same result as the first",
        Closed: "a closed store keeps its contents",
        Poisoned: "after a failed write, all later writes fail",
        Identity: "only its owner can open a store",
    }
}

/// Statistics of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of calls to `persist`.
    pub calls: u64,
    /// The number of recoveries after a power cut.
    pub power_cuts: u64,
    /// The number of recoveries after a restart.
    pub restarts: u64,
    /// The rules that the harness could not check completely.
    pub skipped: BTreeSet<Rule>,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { calls, power_cuts, restarts, skipped } = self;
        write!(f, "{calls} calls, {power_cuts} power cuts, {restarts} restarts")?;
        skipped.iter().try_for_each(|rule| write!(f, "\n  not fully checked: {rule}"))
    }
}

/// Checks every rule, then one random run for each seed.
///
/// # Errors
/// Returns the first violation.
pub fn check<H: Harness>(harness: &H, seeds: Range<u64>) -> Result<Figures, Nonconformance<Rule>> {
    let mut figures = Figures::default();
    rules::check(harness, &mut figures)?;
    for seed in seeds {
        random::check(harness, seed, &mut figures)?;
    }
    Ok(figures)
}
