//! Alternating measurement rounds and their evaluation.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::{Allocations, Pump};

/// The duration of a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// The number of rounds for each candidate.
    pub rounds: usize,
    /// The duration of one round.
    pub round: Duration,
    /// Runs the candidates before the measurement until they reach a steady state.
    pub warm_up: bool,
}

/// The result of one round.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// The number of units of work: entries or batches.
    pub units: u64,
    /// The elapsed time: wall-clock time for work that waits for a disk, CPU time otherwise.
    pub elapsed: Duration,
    /// The allocations of this thread.
    pub allocations: Allocations,
    /// The number of payload bytes copied.
    pub copied_bytes: u64,
}

/// The combined result of all rounds of one candidate, per unit of work.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// The time in the median round, in nanoseconds.
    pub median_ns: f64,
    /// The time in the fastest round, in nanoseconds.
    pub min_ns: f64,
    /// The number of allocations.
    pub allocations: f64,
    /// The number of allocated bytes.
    pub allocated_bytes: f64,
    /// The number of payload bytes copied.
    pub copied_bytes: f64,
}

impl Effort {
    /// Returns the default duration, or a very short one if `--smoke` is given, or in a debug build,
    /// whose speed says nothing. Ignores other arguments, because cargo passes some of its own.
    pub fn from_args() -> Self {
        if cfg!(debug_assertions) || std::env::args().any(|arg| arg == "--smoke") {
            Self { rounds: 3, round: Duration::from_millis(2), warm_up: false }
        } else {
            Self { rounds: 81, round: Duration::from_millis(5), warm_up: true }
        }
    }

    /// Adapts the duration to work that waits for a disk: fewer and longer rounds.
    #[must_use]
    pub fn on_disk(self) -> Self {
        Self { rounds: self.rounds.div_ceil(4), round: self.round * 12, ..self }
    }
}

impl Round {
    /// Runs `pump` `count` times and counts the entries that all three nodes applied. Measures the
    /// CPU time of this thread, because a pump never waits.
    pub fn of(pump: &mut dyn Pump, count: u64) -> Self {
        let (before, allocations) = (pump.applied(), Allocations::now());
        let start = cpu_time();
        for _ in 0..count {
            pump.pump();
        }
        let elapsed = cpu_time() - start;
        let allocations = Allocations::now() - allocations;
        let after = pump.applied();
        let units = (after.entries - before.entries) / 3;
        Self { units, elapsed, allocations, copied_bytes: after.copied_bytes - before.copied_bytes }
    }
}

impl Figures {
    /// Combines the results of `rounds`.
    pub fn of(rounds: &[Round]) -> Self {
        let mut ns: Vec<f64> = rounds
            .iter()
            .map(|round| round.elapsed.as_nanos() as f64 / round.units as f64)
            .collect();
        ns.sort_by(f64::total_cmp);
        let units: u64 = rounds.iter().map(|round| round.units).sum();
        let per_unit =
            |value: fn(&Round) -> u64| rounds.iter().map(value).sum::<u64>() as f64 / units as f64;
        Self {
            median_ns: ns[ns.len() / 2],
            min_ns: ns[0],
            allocations: per_unit(|round| round.allocations.count),
            allocated_bytes: per_unit(|round| round.allocations.bytes),
            copied_bytes: per_unit(|round| round.copied_bytes),
        }
    }
}

/// Measures the candidates in alternating rounds, with the order reversed every other time. First
/// runs each candidate `warm_up` times. A candidate runs `count` repetitions when called with
/// `count`.
pub fn interleave<const N: usize>(
    effort: Effort,
    warm_up: u64,
    mut candidates: [&mut dyn FnMut(u64) -> Round; N],
) -> [Figures; N] {
    let warm_up = if effort.warm_up { warm_up } else { 1 };
    let counts = candidates.each_mut().map(|candidate| {
        candidate(warm_up);
        let trial = candidate(warm_up.div_ceil(4));
        let once = trial.elapsed.as_secs_f64() / warm_up.div_ceil(4) as f64;
        ((effort.round.as_secs_f64() / once) as u64).max(1)
    });
    let mut rounds: [Vec<Round>; N] = std::array::from_fn(|_| Vec::new());
    for turn in 0..effort.rounds {
        for at in 0..N {
            let at = if turn % 2 == 0 { at } else { N - 1 - at };
            rounds[at].push(candidates[at](counts[at]));
        }
    }
    rounds.map(|rounds| Figures::of(&rounds))
}

/// Returns the CPU time of this thread.
fn cpu_time() -> Duration {
    let spent = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(spent.tv_sec.unsigned_abs(), u32::try_from(spent.tv_nsec).unwrap_or(0))
}

/// Returns the CPU time of all threads of this process.
pub fn process_cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().expect("it is not negative")
}
