//! Carries the snapshot transfers of [`kontiki_core::transfer`], which has their rules. Each uses its own
//! stream and connection, so it does not delay messages.
//!
//! Every chunk travels with its checksum, and several are in flight. After a broken connection, the sender
//! connects again and repeats its offer. All disk access runs on blocking threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kontiki_core::{LogPosition, Membership, NodeId, Snapshot, SnapshotOffer};
use kontiki_platform::spawn_blocking;
use tokio::time::Instant;
use tonic::Status;

use crate::decode::{DecodeError, index, number, position, term};
use crate::proto;
use crate::stats::TransferStats;

mod chunks;
mod incoming;
mod outgoing;
mod rate_limit;
#[cfg(test)]
mod tests;

pub(crate) use incoming::{Incoming, receive};
pub(crate) use outgoing::{OutgoingTransfer, send};
pub use outgoing::{SnapshotSendError, SnapshotSending};
pub(crate) use rate_limit::RateLimit;

/// The most chunks in flight, including the one that the receiver writes. By default they fill the
/// window of HTTP/2, so that a long round trip does not leave the link idle.
const CHUNKS_IN_FLIGHT: u64 = 16;

/// The progress of a transfer.
#[derive(Debug)]
struct Progress {
    last: LogPosition,
    bytes: AtomicU64,
    bytes_total: u64,
    /// The start of the transfer, or of its continuation after a broken connection.
    since: Instant,
    /// The number of bytes transferred before `since`.
    resumed_at: AtomicU64,
}

impl Progress {
    fn new(last: LogPosition, bytes_total: u64) -> Arc<Self> {
        let (bytes, resumed_at) = (AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(Self { last, bytes, bytes_total, since: Instant::now(), resumed_at })
    }

    /// Records that the transfer continues at this offset.
    fn resume(&self, bytes: u64) {
        self.resumed_at.store(bytes, Relaxed);
        self.bytes.store(bytes, Relaxed);
    }

    fn stats(&self) -> TransferStats {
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

fn check(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Runs disk access on a blocking thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let ended = spawn_blocking(work).await;
    ended.map_err(|error| Status::internal(format!("the snapshot store failed: {error}")))
}

pub(crate) fn encode_offer(offer: &SnapshotOffer) -> proto::SnapshotOffer {
    let Snapshot { last, membership, membership_index } = &offer.snapshot;
    proto::SnapshotOffer {
        term: offer.term.0,
        transfer: offer.transfer,
        last_term: last.term.0,
        last_index: last.index.0,
        membership: membership.encode().into(),
        membership_index: membership_index.0,
        len_bytes: offer.len_bytes,
        check: offer.check,
    }
}

pub(crate) fn decode_offer(
    wire: &proto::SnapshotOffer,
    from: NodeId,
) -> Result<SnapshotOffer, DecodeError> {
    let snapshot = Snapshot {
        last: position("offer.last", wire.last_term, wire.last_index)?,
        membership: Arc::new(Membership::decode(&wire.membership)?),
        membership_index: index("offer.membership_index", wire.membership_index)?,
    };
    Ok(SnapshotOffer {
        from,
        term: term("offer.term", wire.term)?,
        transfer: wire.transfer,
        snapshot,
        len_bytes: number("offer.len_bytes", wire.len_bytes)?,
        check: wire.check,
    })
}
