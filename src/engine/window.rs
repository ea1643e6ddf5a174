//! Limits the commands of sessions that one replica has proposed, and has not applied yet.
//!
//! Invariant: a command keeps its place until it is applied or lost, even if its caller has gone. So the
//! commands of one member take at most a sixteenth of the call timeout, at the measured rate of `apply`.
//!
//! A new load may be slower than the last one. So the window begins small, and grows only while it is used.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kontiki_core::Instant;
use kontiki_driver::threshold::Threshold;
use tokio::sync::Notify;

use crate::sync::lock;

/// The size of the window for a new load, and its largest size.
const FIRST_COMMANDS: Threshold = Threshold { usual: 1024, shrunk: 64 };
const COMMANDS_MAX: Threshold = Threshold { usual: 65_536, shrunk: 256 };
/// The number of windows whose commands are applied within a call timeout.
const WINDOWS_PER_TIMEOUT: u32 = 16;

/// The places for the commands of one replica.
pub(crate) struct Window {
    sizing: Mutex<Sizing>,
    /// Held by the one caller that takes places, so that callers keep their order.
    pub(super) turn: tokio::sync::Mutex<()>,
    pub(super) has_room: Notify,
}

/// The places of consecutive commands.
pub(super) struct Places {
    window: Arc<Window>,
    pub(super) len: usize,
}

struct Sizing {
    call_timeout: Duration,
    taken: usize,
    /// The size to which the load has let the window grow, and the last time that it was needed.
    grown: usize,
    needed_at: Instant,
    /// The duration and the length of recent batches. Each counts half as much as the next one.
    seconds: f64,
    entries: f64,
    /// The seconds for each entry in the last two batches.
    last_paces: [f64; 2],
    /// The entries of all members that the state machine had before it after its last batch.
    backlog: u64,
}

impl Window {
    pub(super) fn new(call_timeout: Duration) -> Arc<Self> {
        let sizing = Sizing {
            call_timeout,
            taken: 0,
            grown: FIRST_COMMANDS.get(),
            needed_at: Instant(0),
            seconds: 0.0,
            entries: 1.0,
            last_paces: [0.0; 2],
            backlog: 0,
        };
        Arc::new(Self { sizing: sizing.into(), turn: Default::default(), has_room: Notify::new() })
    }

    /// Takes up to `wanted` places, unless the window is full.
    pub(super) fn take(self: &Arc<Self>, now: Instant, wanted: usize) -> Option<Places> {
        let mut sizing = lock(&self.sizing);
        if sizing.taken == 0 && now.since(sizing.needed_at) > sizing.call_timeout / 4 {
            sizing.grown = FIRST_COMMANDS.get();
        }
        let len = sizing.size().saturating_sub(sizing.taken).min(wanted);
        sizing.taken += len;
        (len > 0).then(|| Places { window: Arc::clone(self), len })
    }

    /// Returns the time that a command needs if it enters a full window. A new call always has more.
    pub(super) fn time_needed(&self) -> Duration {
        let sizing = lock(&self.sizing);
        let entries = sizing.backlog as f64 + sizing.size() as f64;
        // One slow batch says nothing about the commands after it.
        let pace = sizing.last_paces.into_iter().fold(sizing.seconds_per_entry(), f64::min);
        let needed = Duration::try_from_secs_f64(1.25 * entries * pace);
        needed.unwrap_or(Duration::MAX).min(sizing.call_timeout / 4 * 3)
    }

    /// Notes that the state machine has applied a batch, and still has `backlog` entries before it.
    pub(super) fn on_applied(&self, now: Instant, entries: u64, time: Duration, backlog: u64) {
        let mut sizing = lock(&self.sizing);
        sizing.seconds = sizing.seconds / 2.0 + time.as_secs_f64();
        sizing.entries = sizing.entries / 2.0 + entries.max(1) as f64;
        sizing.last_paces = [sizing.last_paces[1], time.as_secs_f64() / entries.max(1) as f64];
        sizing.backlog = backlog;
        if 2 * sizing.taken > sizing.grown {
            sizing.grown = (sizing.grown + entries as usize).min(2 * sizing.taken);
        }
        if 4 * sizing.taken > sizing.grown {
            sizing.needed_at = now;
        }
        drop(sizing);
        self.has_room.notify_one();
    }
}

impl Sizing {
    fn size(&self) -> usize {
        let time = self.call_timeout / WINDOWS_PER_TIMEOUT;
        let in_time = (time.as_secs_f64() / self.seconds_per_entry()) as usize;
        in_time.min(self.grown).clamp(1, COMMANDS_MAX.get())
    }

    fn seconds_per_entry(&self) -> f64 {
        self.seconds / self.entries
    }
}

impl Drop for Places {
    fn drop(&mut self) {
        lock(&self.window.sizing).taken -= self.len;
        self.window.has_room.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(8);

    /// Fills the window, applies its commands, and returns their number.
    fn round(window: &Arc<Window>, now: Instant, each: Duration) -> usize {
        let places = window.take(now, usize::MAX).expect("it is empty");
        assert!(window.take(now, 1).is_none());
        window.on_applied(now, places.len as u64, each * places.len as u32, 0);
        places.len
    }

    #[test]
    fn grows_while_it_is_used_and_begins_again_after_a_pause() {
        let window = Window::new(TIMEOUT);
        let quick = Duration::from_micros(1);
        let sizes = [(); 8].map(|()| round(&window, Instant(0), quick));
        assert_eq!(sizes, [1024, 2048, 4096, 8192, 16_384, 32_768, 65_536, 65_536]);
        assert_eq!(round(&window, Instant(0) + TIMEOUT, quick), 1024);
    }

    #[test]
    fn holds_the_work_of_a_sixteenth_of_the_call_timeout() {
        let window = Window::new(TIMEOUT);
        let sizes = [(); 3].map(|()| round(&window, Instant(0), Duration::from_micros(1999)));
        assert_eq!(sizes, [1024, 250, 250]);
        assert_eq!(window.time_needed().as_millis(), 624);
    }

    #[test]
    fn forgets_one_long_command_within_a_few_rounds() {
        let window = Window::new(TIMEOUT);
        window.on_applied(Instant(0), 1, 4 * TIMEOUT, 0);
        assert_eq!(window.time_needed(), Duration::ZERO);
        let sizes = [(); 12].map(|()| round(&window, Instant(0), Duration::ZERO));
        assert!(sizes[0] == 1 && sizes[11] >= 1024, "{sizes:?}");
    }
}
