//! Snapshot transfers. Each uses its own stream and connection, so it does not delay messages.
//!
//! ```text
//!  sender                                         receiver
//!    ── offer: term, transfer, last entry, length, checksum ──►  store.receive
//!    ◄────────── received: 0, or the offset to resume at ──────  sink.offset
//!    ── chunk at that offset, with its checksum ──────────────►  sink.write
//!    ◄────────── received: offset of the next chunk ───────────
//!      … a window of chunks in flight …
//!    ◄────────── delivered ────────────────────────────────────  sink.publish: checked, durable
//! ```
//! After a broken connection, the sender repeats its offer and the receiver replies with the offset
//! to resume at. If the snapshot cannot be published, for example because its checksum is wrong,
//! the sender starts a new transfer. The receiver handles one transfer at a time and rejects offers
//! of an older term than it has seen, so the snapshots of an old and a new leader never mix. All
//! disk access runs on blocking threads.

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
            bytes_total: self.bytes_total,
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
