//! The relays that run on one replica, in the order of their starts, with their figures for the metrics.

use std::any::Any;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Relays(Mutex<Vec<Weak<RelayMeter>>>);

pub(crate) struct RelayMeter {
    pub(crate) consumer: String,
    /// Returns the address of the relay's outbox in a state.
    pub(crate) locate: fn(&dyn Any) -> Option<usize>,
    pub(crate) figures: Mutex<RelayFigures>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct RelayFigures {
    pub(crate) events: u64,
    pub(crate) remaining: u64,
    /// The time at which this process has first seen the oldest event.
    pub(crate) oldest_at: Option<Instant>,
    pub(crate) failures: u64,
    pub(crate) rebuilds: u64,
}

impl Relays {
    /// Adds a relay until its meter is dropped.
    pub(crate) fn add(&self, meter: &Arc<RelayMeter>) {
        let mut all = self.0.lock();
        all.retain(|relay| relay.strong_count() > 0);
        all.push(Arc::downgrade(meter));
    }

    pub(crate) fn running(&self) -> Vec<Arc<RelayMeter>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
