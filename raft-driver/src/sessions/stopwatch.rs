//! Times the commands in a task of a state machine, so that each source is charged only for its own.
//! Only Kontiki's own crates need it.
//!
//! A user's state machine owns its session table, so the engine cannot hand that table a clock. It lends one to
//! the thread instead, for the length of a task. The times decide only when later commands are admitted, and
//! never reach the replicated state.

use std::cell::RefCell;
use std::time::Duration;

use kontiki_core::Index;

/// The least time of an entry that is listed. So a task of quick entries allocates nothing.
const SLOW: Duration = Duration::from_micros(100);

thread_local! {
    static RUNNING: RefCell<Option<Stopwatch>> = const { RefCell::new(None) };
}

/// The times of one task.
#[derive(Debug, Default, PartialEq)]
pub struct Laps {
    /// The time from the first entry to the end. It excludes the wait for a reader that holds the state.
    pub total: Duration,
    /// The entries that have taken long, in their order.
    pub slow: Vec<(Index, Duration)>,
    /// The commands that the session table has answered by itself, such as repetitions, in their order. They
    /// say nothing about the time of other commands.
    pub skipped: Vec<Index>,
}

struct Stopwatch {
    clock: fn() -> Duration,
    /// `None` until the first entry begins.
    first_began: Option<Duration>,
    lap_began: Duration,
    laps: Laps,
}

/// Runs a task, which must not panic, and times its entries by this monotonic clock.
pub fn measure<T>(clock: fn() -> Duration, task: impl FnOnce() -> T) -> (T, Laps) {
    let began = clock();
    RUNNING.set(Some(Stopwatch {
        clock,
        first_began: None,
        lap_began: began,
        laps: Laps::default(),
    }));
    let output = task();
    let Stopwatch { first_began, laps, .. } = RUNNING.take().expect("it was set above");
    (output, Laps { total: clock().saturating_sub(first_began.unwrap_or(began)), ..laps })
}

/// Notes that the state machine has its state, and begins with an entry.
pub(crate) fn begin_lap() {
    RUNNING.with_borrow_mut(|running| {
        let Some(stopwatch) = running else { return };
        stopwatch.lap_began = (stopwatch.clock)();
        stopwatch.first_began.get_or_insert(stopwatch.lap_began);
    });
}

/// Notes that the entry at this index is applied, and that the next one begins.
#[inline]
pub(crate) fn end_lap(index: Index) {
    RUNNING.with_borrow_mut(|running| {
        let Some(stopwatch) = running else { return };
        let now = (stopwatch.clock)();
        let time = now.saturating_sub(stopwatch.lap_began);
        stopwatch.lap_began = now;
        if time >= SLOW {
            stopwatch.laps.slow.push((index, time));
        }
    });
}

/// Notes that the command at this index is not executed.
pub(crate) fn skip(index: Index) {
    RUNNING.with_borrow_mut(|running| {
        let Some(stopwatch) = running else { return };
        stopwatch.laps.skipped.push(index);
    });
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    fn pass(micros: u64) {
        NOW.set(NOW.get() + Duration::from_micros(micros));
    }

    #[test]
    fn lists_the_slow_entries_and_leaves_out_the_wait_before_the_first() {
        let task = || {
            pass(500_000);
            begin_lap();
            for (index, micros) in [(1, 10), (2, 3000), (3, 10)] {
                pass(micros);
                end_lap(Index(index));
            }
            pass(200);
        };
        let ((), laps) = measure(|| NOW.get(), task);
        let slow = vec![(Index(2), Duration::from_micros(3000))];
        assert_eq!(laps, Laps { total: Duration::from_micros(3220), slow, skipped: Vec::new() });
    }
}
