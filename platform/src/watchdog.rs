//! A watchdog thread, which notices a call that blocks a thread of the runtime. No task or timer can do that,
//! because the blocked thread may be the only one that runs them.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use crate::Platform;

/// The time between two looks at the watched calls.
const INTERVAL: Duration = Duration::from_secs(1);

/// Watches calls, one at a time. Its thread ends when it is dropped.
#[derive(Debug)]
pub struct Watchdog {
    /// Counts the beginnings and the ends of calls, so it is odd during a call.
    edges: Arc<AtomicU64>,
    _alive: mpsc::Sender<Infallible>,
}

impl Watchdog {
    /// Starts the thread. Once a second, it passes the least time for which a call has been running to `report`.
    /// A simulation needs no thread, because its calls only declare their time.
    ///
    /// # Errors
    /// The operating system cannot create a thread.
    pub fn start(report: impl Fn(Duration) + Send + 'static) -> io::Result<Self> {
        let (alive, dropped) = mpsc::channel();
        let watchdog = Self { edges: Arc::default(), _alive: alive };
        if Platform::current().simulated().is_none() {
            let edges = Arc::clone(&watchdog.edges);
            let thread = thread::Builder::new().name("kontiki-watchdog".into());
            thread.spawn(move || patrol(&edges, &dropped, report))?;
        }
        Ok(watchdog)
    }

    /// Runs a call, which must not panic.
    pub fn watch<T>(&self, call: impl FnOnce() -> T) -> T {
        self.edges.fetch_add(1, Relaxed);
        let result = call();
        self.edges.fetch_add(1, Relaxed);
        result
    }
}

fn patrol(edges: &AtomicU64, dropped: &mpsc::Receiver<Infallible>, report: impl Fn(Duration)) {
    let mut seen = 0;
    let mut seen_at = Instant::now();
    while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let current = edges.load(Relaxed);
        if current != seen {
            seen = current;
            seen_at = Instant::now();
        } else if current % 2 == 1 {
            report(seen_at.elapsed());
        }
    }
}
