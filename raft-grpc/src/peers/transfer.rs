//! The progress and the cancellation of the outgoing snapshot transfer to one peer.
//!
//! A peer has at most one transfer: a new one ends the previous one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kontiki_core::LogPosition;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::stats::TransferStats;

/// The current transfer to one peer.
#[derive(Debug, Default)]
pub(crate) struct OutgoingTransfer(Mutex<Option<Current>>);

#[derive(Debug)]
struct Current {
    /// Cancels the transfer when it is dropped.
    stop: oneshot::Sender<Replaced>,
    progress: Arc<Progress>,
}

/// Tells a transfer that a newer one to the same peer has begun.
#[derive(Debug)]
pub(crate) struct Replaced;

impl OutgoingTransfer {
    /// Replaces the current transfer. The receiver resolves when the new one must end.
    pub(crate) fn begin(&self, progress: Arc<Progress>) -> oneshot::Receiver<Replaced> {
        let (stop, stopped) = oneshot::channel();
        if let Some(before) = self.lock().replace(Current { stop, progress }) {
            let _ = before.stop.send(Replaced); // Ignore the error: the transfer has ended.
        }
        stopped
    }

    pub(crate) fn cancel(&self) {
        *self.lock() = None;
    }

    pub(crate) fn stats(&self) -> Option<TransferStats> {
        let current = self.lock();
        let running = current.as_ref().filter(|current| !current.stop.is_closed())?;
        Some(running.progress.stats())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Current>> {
        self.0.lock()
    }
}

/// The progress of a transfer.
#[derive(Debug)]
pub(crate) struct Progress {
    last: LogPosition,
    pub(crate) bytes: AtomicU64,
    bytes_total: u64,
    /// The start of the transfer, or of its continuation after a broken connection.
    since: Instant,
    /// The number of bytes transferred before `since`.
    resumed_at: AtomicU64,
}

impl Progress {
    pub(crate) fn new(last: LogPosition, bytes_total: u64) -> Arc<Self> {
        let (bytes, resumed_at) = (AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(Self { last, bytes, bytes_total, since: Instant::now(), resumed_at })
    }

    /// Records that the transfer continues at this offset.
    pub(crate) fn resume(&self, bytes: u64) {
        self.resumed_at.store(bytes, Relaxed);
        self.bytes.store(bytes, Relaxed);
    }

    pub(crate) fn stats(&self) -> TransferStats {
        let bytes = self.bytes.load(Relaxed);
        let here = bytes.saturating_sub(self.resumed_at.load(Relaxed));
        let seconds = self.since.elapsed().as_secs_f64().max(1e-3);
        TransferStats {
            last: self.last,
            bytes,
            bytes_total: self.bytes_total.max(bytes),
            bytes_per_second: (here as f64 / seconds) as u64,
        }
    }
}
