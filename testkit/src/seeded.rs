//! The simplest simulated machine: a seed and a time of day, without faults or a network.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kontiki_platform::Simulated;
use kontiki_storage::{Options, Preparation};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Dice;
use crate::clock::BEGINNING;
use crate::disk::SimDisk;

/// The size of a file of the log. It is small, because the simulated disk keeps it in memory.
const SEGMENT_BYTES: u64 = 64 << 10;

#[derive(Debug)]
pub(crate) struct Seeded {
    dice: Mutex<Dice>,
    /// A time since 1970, and the instant at which the clock has shown it.
    origin: Mutex<(Duration, Instant)>,
}

impl Seeded {
    pub(crate) fn new(seed: u64) -> Self {
        Self { dice: Mutex::new(Dice::new(seed)), origin: Mutex::new((BEGINNING, Instant::now())) }
    }

    pub(crate) fn time_of_day(&self) -> SystemTime {
        UNIX_EPOCH + self.unix_time()
    }

    pub(crate) fn set_time_of_day(&self, time: SystemTime) {
        *self.origin.lock() = (time.duration_since(UNIX_EPOCH).unwrap_or_default(), Instant::now());
    }
}

impl Simulated for Seeded {
    fn random(&self) -> u64 {
        self.dice.lock().any()
    }

    fn unix_time(&self) -> Duration {
        let (shown, at) = *self.origin.lock();
        shown + at.elapsed()
    }

    /// Returns the real disk, which receives the backups of nodes in memory.
    fn log_options(&self) -> Options {
        Options::default()
    }
}

/// Returns the settings of a log on a simulated disk.
pub(crate) fn log_options(disk: &SimDisk) -> Options {
    Options {
        segment_bytes: SEGMENT_BYTES,
        preparation: Preparation::Inline,
        ..Options::on(Arc::new(disk.clone()))
    }
}
