//! Conformance suites for implementations of the storage and transport traits. An implementation
//! needs only a small harness to run them:
//!
//! ```text
//!   trait of kontiki-core   suite                       provided by the harness
//!   LogStore                log_store::check            a medium; optionally power cuts and faults
//!   SnapshotStore           snapshot_store::check       the same; optionally damage
//!   Transport               transport::check_messages   starting, stopping and waiting
//!   Peers, of kontiki       peers::check                the same; the receiver's snapshots and notices
//! ```
//!
//! Each module contains or names an example. The suites themselves use no files, sockets or clocks; the
//! harness provides them. Checks that a harness does not support are skipped and listed in the
//! figures. A [`Nonconformance`] names the violated rule, the seed, and the difference between the
//! actual and the expected result.

use std::fmt;

use kontiki_core::{LogStore, Write};

/// Defines the rules of a suite. The text of a rule is its message and the start of its
/// documentation.
macro_rules! rules {
    ($(#[$about:meta])* pub enum Rule { $($(#[$more:meta])* $name:ident: $text:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rule {
            $(#[doc = concat!(" Requires that ", $text, ".")] $(#[$more])* $name,)*
        }

        impl fmt::Display for Rule {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$name => $text,)*
                })
            }
        }
    };
}

pub mod log_store;
mod model;
#[cfg(feature = "nodes")]
pub mod peers;
pub mod snapshot_store;
pub mod transport;
pub mod wal;
pub mod writes;

pub use model::Model;

/// The rule of a suite that an implementation violates, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nonconformance<Rule> {
    /// The rule.
    pub rule: Rule,
    /// The seed of the failed run, or `None` if the check uses no seed.
    pub seed: Option<u64>,
    /// The actual and the expected result.
    pub found: String,
}

impl<Rule: fmt::Display> fmt::Display for Nonconformance<Rule> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rule, seed, found } = self;
        write!(f, "violated rule: {rule}\n  ")?;
        if let Some(seed) = seed {
            write!(f, "seed {seed}: ")?;
        }
        f.write_str(found)
    }
}

impl<Rule: fmt::Display + fmt::Debug> std::error::Error for Nonconformance<Rule> {}

/// Writes to a store in the same order as a node: publishes each snapshot before the write that
/// refers to it, and deletes old snapshots afterwards.
///
/// # Errors
/// The store has failed.
pub fn persist<H: log_store::Harness>(
    harness: &H,
    store: &mut H::Store,
    writes: &[Write],
) -> Result<(), <H::Store as LogStore>::Error> {
    let marks = || writes.iter().filter_map(|write| write.snapshot.as_ref());
    marks().for_each(|mark| harness.publish(store, &mark.snapshot));
    store.persist(writes)?;
    if let Some(mark) = marks().next_back() {
        harness.retain(store, mark.snapshot.last);
    }
    Ok(())
}
