//! A service whose commands, reads and queries take time, and whose state a machine may fail to encode.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kontiki::{App, Context, Queries, Query};
use kontiki_testkit::world::{block_until, compute};
use serde::{Deserialize, Serialize, Serializer, ser};
use tokio::time::Instant;

/// The kind of its groups.
pub(crate) const KIND: &str = "worker";

thread_local! {
    /// The number of scans that have begun on any replica.
    pub(crate) static SCANS: Cell<usize> = const { Cell::new(0) };
    /// The machine that cannot encode its workers.
    pub(crate) static BROKEN: Cell<Option<u64>> = const { Cell::new(None) };
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Worker {
    commands: u64,
    #[serde(serialize_with = "zero_unless_broken")]
    machine: u64,
    /// The end of the last scan. In virtual time, it stands for the lock that a reader holds.
    #[serde(skip)]
    scanned_until: Arc<Mutex<Option<Instant>>>,
}

impl Worker {
    pub(crate) const SCAN: Query<Self, Duration, ()> = Query::new("scan", Self::scan);
    pub(crate) const COUNT: Query<Self, (), u64> =
        Query::new("count", |worker, ()| worker.commands);

    pub(crate) fn on(machine: u64) -> Self {
        Self { machine, ..Self::default() }
    }

    pub(crate) fn scan(&self, time: Duration) {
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

fn zero_unless_broken<S: Serializer>(machine: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    if BROKEN.get() == Some(*machine) {
        return Err(ser::Error::custom("it is broken"));
    }
    serializer.serialize_u64(0)
}
