//! Searches for power cuts that corrupt the write-ahead log.
//!
//! A trace is a random run of a log on the simulated disk, with writes, snapshots and restarts. The
//! power is cut before every disk operation, and the log is recovered from the remaining data:
//!
//! ```text
//!   calls       persist 1 ──────────────── ok   persist 2 ─────────────── ok   ...
//!   operations     write   sync   rename   │       write   sync           │
//!   cuts         ^       ^      ^        ^         ^     ^      ^
//!   found        0,1     0,1    0,1      1         1,2   1,2    2              completed calls
//! ```
//!
//! The recovered log must contain all acknowledged calls, and either all or nothing of the call in
//! progress. A second recovery must give the same result, also after a power cut during the first
//! one.
//!
//! In long traces, each cut is tried with a few seeded outcomes. In short traces, all outcomes are
//! tried if there are at most [`OUTCOMES_MAX`]: every subset of the unsynced sectors with each of
//! their contents, every file length and every file name.

use std::fmt;

mod run;

use super::hunt::catch;
use run::Search;

/// The largest number of outcomes that are all tried. If there are more, a sample is used.
pub const OUTCOMES_MAX: u64 = 1 << 12;

/// Statistics of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of traces: one long and one short trace per seed.
    pub traces: u64,
    /// The number of writes to the logs, without snapshots and restarts.
    pub calls: u64,
    /// The number of points at which the power was cut.
    pub moments: u64,
    /// The number of power cuts, including those of the next two fields.
    pub cuts: u64,
    /// The number of cuts at points where all outcomes were tried.
    pub exhaustive_cuts: u64,
    /// The number of cuts during a recovery.
    pub recovery_cuts: u64,
    /// The number of points where all outcomes were tried.
    pub exhaustive_moments: u64,
    /// The number of points in short traces that had too many outcomes to try all.
    pub sampled_moments: u64,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { traces, calls, moments, cuts, .. } = self;
        writeln!(f, "{cuts} power cuts at {moments} points of {traces} traces, {calls} calls")?;
        let Self { exhaustive_cuts, exhaustive_moments, sampled_moments, .. } = self;
        writeln!(
            f,
            "  {exhaustive_cuts} of them cover all outcomes of {exhaustive_moments} points \
             ({sampled_moments} points of short traces had more than {OUTCOMES_MAX} outcomes)"
        )?;
        write!(f, "  {} of them interrupted a recovery", self.recovery_cuts)
    }
}

/// A power cut that corrupted the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptingCut {
    /// The seed of the trace.
    pub seed: u64,
    /// The point of the power cut and its outcome.
    pub place: String,
    /// The difference between the recovered and the expected log.
    pub found: String,
}

impl fmt::Display for CorruptingCut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, place, found } = self;
        writeln!(f, "{place}: {found}")?;
        write!(
            f,
            "reproduce with: cargo run --release -p kontiki-searches -- cuts --seed {seed} --traces 1"
        )
    }
}

impl std::error::Error for CorruptingCut {}

/// Searches the power cuts of `traces` seeds, starting at `seed`.
///
/// # Errors
/// Returns the first power cut that corrupted the log.
pub fn hunt(seed: u64, traces: u64) -> Result<Figures, CorruptingCut> {
    let mut figures = Figures::default();
    for seed in seed..seed.saturating_add(traces) {
        let mut search = Search::new(seed, &mut figures);
        let searched = catch(|| search.all());
        let outcome = searched.unwrap_or_else(|words| Err(format!("the log panicked: {words}")));
        outcome.map_err(|found| CorruptingCut { seed, place: search.place(), found })?;
    }
    Ok(figures)
}
