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

#[doc(hidden)]
pub type Violation = Nonconformance<Rule>;

/// The rules for log stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// A new store contains only the founding members.
    FirstStart,
    /// Entries are stored unchanged, whatever their kind and size.
    AsWritten,
    /// The writes of one call take effect in order.
    Order,
    /// Truncated entries never return.
    Truncation,
    /// The newest hard state is recovered, whether or not it was written with entries.
    HardState,
    /// The membership is recovered and matches the log.
    Members,
    /// A read returns exactly the requested entries.
    Reading,
    /// A read before the base returns no entries and no error.
    BeforeBase,
    /// A snapshot mark moves the base and replaces a conflicting log.
    Marks,
    /// Acknowledged writes survive a crash.
    Durable,
    /// A write is recovered completely or not at all, and nothing else appears.
    Atomic,
    /// A second recovery gives the same result as the first.
    RecoveredTwice,
    /// A closed store keeps its contents.
    Closed,
    /// After a failed write, all later writes fail.
    Poisoned,
    /// Only its owner can open a store.
    Identity,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FirstStart => "a new store contains only the founding members",
            Self::AsWritten => "entries are stored unchanged",
            Self::Order => "the writes of one call take effect in order",
            Self::Truncation => "truncated entries never return",
            Self::HardState => "the newest hard state is recovered",
            Self::Members => "the membership is recovered and matches the log",
            Self::Reading => "a read returns exactly the requested entries",
            Self::BeforeBase => "a read before the base returns no entries and no error",
            Self::Marks => "a snapshot mark moves the base of the log",
            Self::Durable => "acknowledged writes survive a crash",
            Self::Atomic => "a write is recovered completely or not at all",
            Self::RecoveredTwice => "a second recovery gives the same result as the first",
            Self::Closed => "a closed store keeps its contents",
            Self::Poisoned => "after a failed write, all later writes fail",
            Self::Identity => "only its owner can open a store",
        })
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
