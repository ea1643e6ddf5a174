//! The sending side of InstallSnapshot. Its times count from the beginning of the transfer.
//!
//! After a lost connection, the sender repeats its offer, and resumes at the offset that the
//! receiver reports. It gives up if the receiver refuses, fails three times without progress, or is
//! lost after a timeout without progress. A busy receiver restarts that timeout for a file, but not
//! for a *stream*: a snapshot that is encoded while it is sent.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::{format, vec};
use core::time::Duration;

use bytes::Bytes;

use super::{Extent, Receipt};
use crate::{LogPosition, NodeId, SnapshotOffer, SnapshotSource, Term};

/// The number of failures of the receiver, without progress between them, that ends a transfer.
const FAILURES_MAX: u32 = 3;

/// A transfer to one peer.
#[derive(Clone)]
pub struct Sender {
    offer: Arc<SnapshotOffer>,
    source: Arc<dyn SnapshotSource>,
    progress_timeout: Duration,
    /// The offset in the receiver's last receipt.
    received: u64,
    /// The highest offset in any receipt.
    furthest: u64,
    advanced_at: Duration,
    failures: u32,
}

/// The next step of a sender. The first one is the offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderTask {
    /// Send the offer.
    Offer,
    /// Send the offer after a pause.
    Wait,
    /// Send the chunks from this offset on.
    Continue(u64),
    /// The transfer has ended. Contains the last entry of the snapshot if the peer has it.
    End(Option<LogPosition>),
}

impl Sender {
    /// Begins a transfer. `transfer` is a random number that tells it from all others. The transfer
    /// is resumed after each lost connection, until it has made no progress for `progress_timeout`.
    pub fn new(
        from: NodeId,
        term: Term,
        transfer: u64,
        source: Arc<dyn SnapshotSource>,
        progress_timeout: Duration,
    ) -> Self {
        let offer = SnapshotOffer {
            from,
            term,
            transfer,
            snapshot: source.snapshot().clone(),
            len_bytes: source.len_bytes(),
            check: source.check(),
        };
        Self {
            offer: Arc::new(offer),
            source,
            progress_timeout,
            received: 0,
            furthest: 0,
            advanced_at: Duration::ZERO,
            failures: 0,
        }
    }

    /// Returns the offer.
    pub fn offer(&self) -> &Arc<SnapshotOffer> {
        &self.offer
    }

    /// Returns whether the snapshot is a file or a stream.
    pub fn extent(&self) -> Extent {
        if self.source.is_stream() { Extent::Stream } else { Extent::File }
    }

    /// Returns the time at which a loss ends the transfer, unless it advances before.
    pub fn deadline(&self) -> Duration {
        self.advanced_at.saturating_add(self.progress_timeout)
    }

    /// Gives the transfer another number, so that the receiver does not resume it.
    pub fn renumber(&mut self, transfer: u64) {
        Arc::make_mut(&mut self.offer).transfer = transfer;
    }

    /// Handles a reply of the receiver.
    pub fn on_receipt(&mut self, now: Duration, receipt: Receipt) -> SenderTask {
        match receipt {
            Receipt::Received(offset) => self.on_received(now, offset),
            Receipt::Delivered => SenderTask::End(Some(self.offer.snapshot.last)),
            // A stream holds a read view, which keeps its database from reusing pages. So its
            // deadline also runs while the receiver is busy.
            Receipt::Busy if self.extent() == Extent::Stream => match self.on_loss(now) {
                SenderTask::Offer => SenderTask::Wait,
                end => end,
            },
            Receipt::Busy => {
                self.advanced_at = now; // A long queue fails no file.
                SenderTask::Wait
            }
            Receipt::Failed => {
                self.failures += 1;
                if self.failures < FAILURES_MAX { SenderTask::Offer } else { SenderTask::End(None) }
            }
            Receipt::Refused => SenderTask::End(None),
        }
    }

    /// Handles the loss of everything that was in flight.
    pub fn on_loss(&self, now: Duration) -> SenderTask {
        if now < self.deadline() { SenderTask::Offer } else { SenderTask::End(None) }
    }

    /// Reads a chunk from the disk. It is empty only at the end of the snapshot.
    ///
    /// # Errors
    /// The snapshot is damaged.
    pub fn read(&self, offset: u64, bytes_max: usize) -> Result<Bytes, String> {
        let rest = self.len_bytes().map(|len| len - offset);
        let len = rest.map_or(bytes_max, |rest| rest.min(bytes_max as u64) as usize);
        let mut chunk = vec![0; len];
        let count = self.source.read_at(offset, &mut chunk).map_err(|error| error.to_string())?;
        if let (0, Some(rest @ 1..)) = (count, rest) {
            return Err(format!("it ends at byte {offset}, {rest} bytes too early"));
        }
        chunk.truncate(count);
        Ok(chunk.into())
    }

    /// Returns the length of a file.
    pub fn len_bytes(&self) -> Option<u64> {
        (self.extent() == Extent::File).then_some(self.offer.len_bytes)
    }

    fn on_received(&mut self, now: Duration, offset: u64) -> SenderTask {
        let offset = self.len_bytes().map_or(offset, |len| offset.min(len));
        if self.extent() == Extent::Stream && offset < self.furthest {
            return SenderTask::End(None); // The receiver has lost bytes that the source has released.
        }
        if offset > self.received {
            self.advanced_at = now;
        }
        if offset > self.furthest {
            self.furthest = offset;
            self.failures = 0;
            self.source.release(offset);
        }
        self.received = offset;
        SenderTask::Continue(offset)
    }
}
