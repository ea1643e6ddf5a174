//! Records the events of a run, and its fingerprint.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::subscriber::DefaultGuard;

/// The most lines that are kept. Older ones are dropped.
const LINES_MAX: usize = 100_000;

#[derive(Debug)]
pub(super) struct Timeline {
    origin: Instant,
    lines: Mutex<VecDeque<String>>,
    hasher: Mutex<DefaultHasher>,
    /// The machine whose task is running, or zero.
    machine: AtomicU64,
}

impl Timeline {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            origin: Instant::now(),
            lines: Mutex::default(),
            hasher: Mutex::default(),
            machine: AtomicU64::new(0),
        })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.origin.elapsed()
    }

    pub(super) fn note(&self, text: impl fmt::Display) {
        let text = text.to_string();
        self.hash(&text);
        self.push("*", &text);
    }

    /// Adds an event and its time to the fingerprint.
    pub(super) fn hash(&self, event: impl Hash) {
        (self.elapsed(), event).hash(&mut *self.hasher.lock());
    }

    pub(super) fn fingerprint(&self) -> u64 {
        self.hasher.lock().finish()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.lines.lock().iter().cloned().collect()
    }

    /// Attributes the following log messages to a machine.
    pub(super) fn set_machine(&self, id: u64) {
        self.machine.store(id, Relaxed);
    }

    pub(super) fn machine(&self) -> u64 {
        self.machine.load(Relaxed)
    }

    /// Records the log messages of this thread until the guard is dropped.
    pub(super) fn capture_logs(self: &Arc<Self>) -> DefaultGuard {
        let format = tracing_subscriber::fmt().without_time().with_ansi(false).with_target(false);
        tracing::subscriber::set_default(format.with_writer(Arc::clone(self)).finish())
    }

    fn push(&self, source: &str, text: &str) {
        let mut lines = self.lines.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(format!("{:9.3} {source:>2} {text}", self.elapsed().as_secs_f64()));
    }
}

/// Takes one log message with each write.
impl io::Write for &Timeline {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        self.push(&self.machine.load(Relaxed).to_string(), String::from_utf8_lossy(message).trim());
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
