//! A service whose commands, reads and queries take time.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kontiki::{App, Context, Queries, Query};
use kontiki_testkit::world::{block_until, compute};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The kind of its groups.
pub(in crate::commands::engine) const KIND: &str = "worker";

thread_local! {
    /// The number of scans that have begun on any replica.
    pub(super) static SCANS: Cell<usize> = const { Cell::new(0) };
}

#[derive(Default, Serialize, Deserialize)]
pub(in crate::commands::engine) struct Worker {
    commands: u64,
    /// The end of the last scan. In virtual time, it stands for the lock that a reader holds.
    #[serde(skip)]
    scanned_until: Arc<Mutex<Option<Instant>>>,
}

impl Worker {
    pub(super) const SCAN: Query<Self, Duration, ()> = Query::new("scan", Self::scan);
    pub(super) const COUNT: Query<Self, (), u64> =
        Query::new("count", |worker, ()| worker.commands);

    pub(super) fn scan(&self, time: Duration) {
        SCANS.set(SCANS.get() + 1);
        let mut end = self.scanned_until();
        *end = end.max(Some(compute(time)));
    }

    fn scanned_until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.scanned_until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl App for Worker {
    const QUERIES: Queries<Self> = &[&Self::SCAN, &Self::COUNT];
    /// The time that the command takes.
    type Command = Duration;
    type Response = ();

    fn apply(&mut self, _: &Context, time: Duration) {
        if let Some(end) = *self.scanned_until() {
            block_until(end);
        }
        compute(time);
        self.commands += 1;
    }
}
