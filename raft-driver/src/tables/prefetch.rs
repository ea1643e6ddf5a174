//! Read-ahead: reads the rows that the next commands will need, in parallel. The calling thread
//! begins alone, and adds helper threads only after slow reads.
//!
//! Invariant: a prefetch only fills caches. It discards each row and each error, so it changes no result.
//! All of its reads end before it returns, so no helper keeps the store open.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::RwLock;

use super::rows::Rows;
use super::{AsKey, KEY_BYTES_MAX, Key, Table};
use crate::threshold::Threshold;

/// The number of rows at which no further command is asked. Their pages fit into the default cache.
const ENOUGH_ROWS: Threshold = Threshold { usual: 512, shrunk: 3 };
const ROWS_MAX: Threshold = Threshold { usual: 2048, shrunk: 20 };
/// The latency of a read from which helper threads are worth their wake-ups.
const SLOW_READ: Threshold<Duration> =
    Threshold { usual: Duration::from_micros(150), shrunk: Duration::ZERO };

/// The rows that commands will need; see [`App::PREFETCH`](crate::App::PREFETCH).
#[derive(Debug)]
#[doc(alias = "read-ahead")]
pub struct Prefetch {
    keys: Vec<Vec<u8>>,
}

/// The rows that several threads read.
struct Reads {
    rows: Arc<Rows>,
    keys: Vec<Vec<u8>>,
    taken: AtomicUsize,
}

impl Prefetch {
    /// Names a row that the command will probably read, write or remove. It need not exist. The node may
    /// ignore the rows of a command beyond the first 1,500.
    pub fn add<K: Key, V>(&mut self, table: Table<K, V>, key: impl AsKey<K>) {
        if self.keys.len() >= ROWS_MAX.get() {
            return;
        }
        let prefix = table.prefix();
        let bytes_max = prefix.len() + KEY_BYTES_MAX;
        self.keys.extend(Some(key.after(prefix)).filter(|key| key.len() <= bytes_max));
    }

    pub(crate) fn new() -> Self {
        Self { keys: Vec::new() }
    }

    pub(crate) fn is_enough(&self) -> bool {
        self.keys.len() >= ENOUGH_ROWS.get()
    }

    /// Reads the rows. `offer` hands a job to another thread, or returns false if none is free.
    pub(crate) fn read(
        mut self,
        rows: &Arc<Rows>,
        now: impl Fn() -> Duration,
        offer: impl Fn(Box<dyn FnOnce() + Send>) -> bool,
    ) {
        self.keys.sort_unstable();
        self.keys.dedup();
        if self.keys.len() < 2 {
            return;
        }
        let reads = Arc::new(Reads { rows: Arc::clone(rows), keys: self.keys, taken: 0.into() });
        let open = Arc::new(RwLock::new(Some(Arc::clone(&reads))));
        let helper = || {
            let open = Arc::clone(&open);
            Box::new(move || {
                let reads = open.read();
                while reads.as_ref().is_some_and(|reads| reads.read_next()) {}
            })
        };
        let mut helpers = 0;
        let mut start = now();
        while reads.read_next() {
            if now().saturating_sub(start) >= SLOW_READ.get() {
                // One slow read may be a pause of this thread, so the helpers grow in steps.
                let wanted = (1 + 3 * helpers).min(reads.left().saturating_sub(1));
                helpers += (0..wanted).take_while(|_| offer(helper())).count();
            }
            start = now();
        }
        // This waits for the helpers that have begun. The others find nothing to do.
        *open.write() = None;
    }
}

impl Reads {
    /// Reads a row that no thread has taken. Returns false if none is left.
    fn read_next(&self) -> bool {
        let Some(key) = self.keys.get(self.taken.fetch_add(1, Relaxed)) else { return false };
        // Ignore the error: a command that needs the row gets it too.
        drop(self.rows.try_get(key));
        true
    }

    fn left(&self) -> usize {
        self.keys.len().saturating_sub(self.taken.load(Relaxed))
    }
}
