//! Sends the snapshots of groups between hosts, as an offer and its chunks.
//!
//! The rules for how many run at once are in `kontiki_driver::host::transfers`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{
    Index, LogPosition, Membership, NodeId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    Term,
};
use kontiki_driver::host::transfers::{self, BUSY_PAUSE, STALL_TIMEOUT};
use kontiki_platform::spawn_blocking;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::question::{Address, Question, Reply};
use super::shared::{Running, Shared};
use crate::clock::Clock;
use crate::engine::completion::Completion;
use crate::peers::Notice;
use crate::sync::lock;

const CHUNK_BYTES: u64 = 512 << 10;

/// A [`SnapshotOffer`] on the wire.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Offer {
    transfer: u64,
    term: Term,
    last: LogPosition,
    membership: Vec<u8>,
    membership_index: Index,
    len_bytes: u64,
    check: u32,
}

/// The snapshots that a host is receiving.
pub(super) struct Receiving {
    clock: Clock,
    places: Mutex<transfers::Receiving<Arc<Incoming>>>,
}

impl Default for Receiving {
    fn default() -> Self {
        Self { clock: Clock::start(), places: Mutex::default() }
    }
}

struct Incoming {
    replica: Arc<Running>,
    offer: SnapshotOffer,
    /// Locked while the disk works. `None` before the offer is accepted, and after the end.
    sink: Mutex<Option<Box<dyn SnapshotSink>>>,
}

pub(super) async fn send_snapshot(
    shared: &Shared,
    address: Address,
    term: Term,
    source: &Arc<dyn SnapshotSource>,
    is_cancelled: impl Fn() -> bool,
) -> Result<(), String> {
    let Snapshot { last, ref membership, membership_index } = *source.snapshot();
    let (transfer, len_bytes) = (kontiki_platform::random(), source.len_bytes());
    let (membership, check) = (membership.encode(), source.check());
    let offer = Offer { transfer, term, last, membership, membership_index, len_bytes, check };
    let mut offset = None;
    while !is_cancelled() {
        let question = match offset {
            None => Question::Offer { address, offer: offer.clone() },
            Some(offset) => {
                let bytes = read_chunk(shared, source, offset).await?;
                Question::Chunk { transfer, offset, bytes }
            }
        };
        let reply = timeout(STALL_TIMEOUT, shared.ask(address.to.host(), question)).await;
        match reply.map_err(|_| "the receiver does not answer")?? {
            // Only the reply to a chunk follows a publication; the last one may be empty.
            Reply::Received(bytes) if bytes >= len_bytes && offset.is_some() => return Ok(()),
            Reply::Received(bytes) => offset = Some(bytes.min(len_bytes)),
            Reply::Busy => sleep(BUSY_PAUSE).await,
            Reply::Refused(reason) => return Err(reason),
            other => return Err(format!("the receiver replied {other:?}")),
        }
    }
    Err("it was cancelled".to_owned())
}

async fn read_chunk(
    shared: &Shared,
    source: &Arc<dyn SnapshotSource>,
    offset: u64,
) -> Result<Bytes, String> {
    let source = Arc::clone(source);
    // The transfers of a host take turns at the limit. A turn takes at most a second.
    let rate = shared.snapshot_bytes_per_second.map(|it| it.max(1));
    let len = CHUNK_BYTES.min(source.len_bytes() - offset).min(rate.unwrap_or(u64::MAX));
    if let Some(rate) = rate {
        let _turn = shared.pacing.lock().await;
        sleep(Duration::from_secs_f64(len as f64 / rate as f64)).await;
    }
    blocking(move || {
        let mut chunk = vec![0; len as usize];
        match source.read_at(offset, &mut chunk)? {
            0 if len > 0 => return Err("the end of the snapshot is missing".into()),
            count => chunk.truncate(count),
        }
        Ok(chunk.into())
    })
    .await
}

impl Receiving {
    pub(super) async fn on_offer(
        &self,
        replica: Arc<Running>,
        from: NodeId,
        offer: Offer,
    ) -> Result<Reply, String> {
        let Offer { transfer, term, last, membership, membership_index, len_bytes, check } = offer;
        let membership = Membership::decode(&membership).map_err(|error| error.to_string())?;
        if term < replica.link.leadership().current().term || membership.voters().len() == 0 {
            return Err("the offer is outdated or invalid".to_owned());
        }
        let snapshot = Snapshot { last, membership: Arc::new(membership), membership_index };
        let offer = SnapshotOffer { from, term, transfer, snapshot, len_bytes, check };
        let group = replica.id.group;
        let incoming = Arc::new(Incoming { replica, offer, sink: Mutex::default() });
        let admitted = lock(&self.places).admit(
            self.clock.now(),
            group,
            &incoming.offer,
            Arc::clone(&incoming),
        );
        let Some(replaced) = admitted else { return Ok(Reply::Busy) };
        let accepting = Arc::clone(&incoming);
        let accepted = blocking(move || {
            replaced.iter().for_each(|old| drop(lock(&old.sink).take()));
            let sink = accepting.replica.link.snapshots.receive(&accepting.offer)?;
            Ok(lock(&accepting.sink).insert(sink).offset())
        });
        accepted.await.map(Reply::Received).inspect_err(|_| self.end(&incoming))
    }

    pub(super) async fn on_chunk(
        &self,
        host: NodeId,
        transfer: u64,
        offset: u64,
        bytes: Bytes,
    ) -> Result<Reply, String> {
        let incoming = lock(&self.places).on_chunk(self.clock.now(), host, transfer).cloned();
        let incoming = incoming.ok_or("the transfer has ended")?;
        let writing = Arc::clone(&incoming);
        let received = blocking(move || writing.write(offset, &bytes)).await;
        if !received.as_ref().is_ok_and(|bytes| *bytes < incoming.offer.len_bytes) {
            self.end(&incoming);
        }
        received.map(Reply::Received)
    }

    fn end(&self, incoming: &Incoming) {
        lock(&self.places).release(incoming.offer.from.host(), incoming.offer.transfer);
    }
}

impl Incoming {
    /// Writes a chunk, and publishes the snapshot after the last one. Returns the bytes so far.
    fn write(&self, offset: u64, bytes: &[u8]) -> Result<u64, Failure> {
        let SnapshotOffer { from, term, ref snapshot, len_bytes, .. } = self.offer;
        let mut slot = lock(&self.sink);
        let mut sink = slot.take().ok_or("the transfer has ended")?;
        if offset != sink.offset() || bytes.len() as u64 > len_bytes.saturating_sub(offset) {
            return Err("the chunk does not continue the snapshot".into());
        }
        sink.write(bytes)?;
        let received = sink.offset();
        if received < len_bytes {
            *slot = Some(sink);
        } else {
            sink.publish()?;
            let notice = Notice::SnapshotReceived { from, term, snapshot: snapshot.clone() };
            self.replica.completions.send(Completion::Notice(notice));
        }
        Ok(received)
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(job).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
