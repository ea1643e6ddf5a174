//! Sends snapshots: one transfer to each peer, retried until it succeeds or fails for good.

use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use kontiki_core::{LogPosition, NodeId, SnapshotOffer, SnapshotSource, Term};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Uri;
use tonic::{Request, Status, Streaming};

use super::{CHUNKS_IN_FLIGHT, Progress, blocking, check, encode_offer};
use crate::hello::StreamKind;
use crate::link::{Backoff, Failure, call};
use crate::peer::Peer;
use crate::proto::{self, snapshot_part::Part, snapshot_receipt::State};
use crate::refusal::Refused;
use crate::shared::Shared;
use crate::stats::TransferStats;

/// How often a snapshot is sent before a failure to publish it is final.
const PUBLISH_ATTEMPTS_MAX: u32 = 3;

/// The reason why a snapshot was not delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotSendError {
    /// The node is not a peer.
    #[error("node {0} is not a peer; add it with set_peer first")]
    NotAPeer(NodeId),
    /// A newer transfer to the same peer has begun.
    #[error("replaced by a newer snapshot to the same peer")]
    Replaced,
    /// The transfer was cancelled, the peer was removed, or the transport was dropped.
    #[error("the transfer was cancelled")]
    Cancelled,
    /// A leader of a newer term sends snapshots to the peer. This node is no longer the leader.
    #[error("a leader of the newer term {0} sends snapshots to the peer")]
    Outdated(Term),
    /// The peer rejects this node permanently.
    #[error("{message}")]
    Refused {
        /// The reason, for programs.
        reason: Refused,
        /// The error message of the peer.
        message: String,
    },
    /// The local snapshot cannot be read. Take a new one.
    #[error("cannot read the snapshot: {0}")]
    Source(String),
    /// The peer received the snapshot several times, but could not publish it.
    #[error("the peer cannot publish the snapshot: {0}")]
    PublishFailed(String),
    /// The transfer made no progress for
    /// [`snapshot_stall_timeout`](crate::Config::snapshot_stall_timeout). The caller may retry.
    #[error("the snapshot transfer is stuck at byte {bytes} ({last_error}); retry later")]
    NoProgress {
        /// The number of bytes that the peer has received.
        bytes: u64,
        /// The last error.
        last_error: String,
    },
}

/// A snapshot transfer. Resolves at its end, with the last position of the delivered snapshot.
#[derive(Debug)]
pub struct SnapshotSending(oneshot::Receiver<Result<LogPosition, SnapshotSendError>>);

impl Future for SnapshotSending {
    type Output = Result<LogPosition, SnapshotSendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = Pin::new(&mut self.0).poll(context);
        ended.map(|it| it.unwrap_or(Err(SnapshotSendError::Cancelled)))
    }
}

/// The current transfer to one peer.
#[derive(Debug, Default)]
pub(crate) struct OutgoingTransfer(Mutex<Option<Current>>);

#[derive(Debug)]
struct Current {
    /// Ends the transfer with this error.
    stop: oneshot::Sender<SnapshotSendError>,
    progress: Arc<Progress>,
}

impl OutgoingTransfer {
    /// Replaces the current transfer. The receiver resolves when the new one must end.
    fn begin(&self, progress: Arc<Progress>) -> oneshot::Receiver<SnapshotSendError> {
        let (stop, stopped) = oneshot::channel();
        self.replace(Some(Current { stop, progress }), SnapshotSendError::Replaced);
        stopped
    }

    pub(crate) fn cancel(&self) {
        self.replace(None, SnapshotSendError::Cancelled);
    }

    fn replace(&self, next: Option<Current>, reason: SnapshotSendError) {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(before) = std::mem::replace(&mut *current, next) {
            let _ = before.stop.send(reason); // Ignore the error: the transfer has ended.
        }
    }

    pub(crate) fn stats(&self) -> Option<TransferStats> {
        let current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let current = current.as_ref().filter(|it| !it.stop.is_closed());
        current.map(|it| it.progress.stats())
    }
}

/// Starts to send `source` to the node `to`.
pub(crate) fn send(
    shared: &Arc<Shared>,
    to: NodeId,
    term: Term,
    source: Arc<dyn SnapshotSource>,
) -> SnapshotSending {
    let (done, result) = oneshot::channel();
    let Some(peer) = shared.peer(to) else {
        let _ = done.send(Err(SnapshotSendError::NotAPeer(to))); // Cannot fail: `result` is open.
        return SnapshotSending(result);
    };
    let offer = SnapshotOffer {
        from: shared.identity.node,
        term,
        transfer: kontiki_platform::random(),
        snapshot: source.snapshot().clone(),
        len_bytes: source.len_bytes(),
        check: source.check(),
    };
    let last = offer.snapshot.last;
    let progress = Progress::new(last, offer.len_bytes);
    let mut stopped = peer.outgoing_transfer.begin(Arc::clone(&progress));
    let (shared, last_progress) = (Arc::clone(shared), Instant::now());
    let runtime = shared.runtime.clone();
    let mut transfer = Transfer { shared, peer, source, offer, progress, last_progress };
    runtime.spawn(async move {
        let ended = tokio::select! {
            biased;
            reason = &mut stopped => Err(reason.unwrap_or(SnapshotSendError::Cancelled)),
            ended = transfer.run() => ended.map(|()| last),
        };
        match &ended {
            Ok(last) => tracing::info!(peer = %to, ?last, "snapshot delivered"),
            Err(error) => tracing::warn!(peer = %to, ?last, %error, "snapshot not delivered"),
        }
        drop(stopped);
        let _ = done.send(ended); // Ignore the error: the caller dropped the future.
    });
    SnapshotSending(result)
}

struct Transfer {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    source: Arc<dyn SnapshotSource>,
    offer: SnapshotOffer,
    progress: Arc<Progress>,
    /// The time of the last progress.
    last_progress: Instant,
}

/// The reason why one attempt has ended.
enum AttemptError {
    /// A permanent error.
    Permanent(SnapshotSendError),
    /// The connection failed.
    Connection(Failure),
    /// The receiver could not publish the snapshot.
    PublishFailed(String),
}

impl<T: Into<Failure>> From<T> for AttemptError {
    fn from(failure: T) -> Self {
        Self::Connection(failure.into())
    }
}

impl Transfer {
    async fn run(&mut self) -> Result<(), SnapshotSendError> {
        let mut backoff = Backoff::new(&self.shared.config);
        let mut publish_failures = 0;
        loop {
            let (mut last_error, progress_before) = (String::new(), self.last_progress);
            for address in self.peer.addresses() {
                match self.attempt(&address).await {
                    Ok(()) => return Ok(()),
                    Err(AttemptError::Permanent(error)) => return Err(error),
                    Err(AttemptError::Connection(failure)) => {
                        last_error = check_retryable(failure)?
                    }
                    Err(AttemptError::PublishFailed(reason)) => {
                        publish_failures += 1;
                        if publish_failures == PUBLISH_ATTEMPTS_MAX {
                            return Err(SnapshotSendError::PublishFailed(reason));
                        }
                        // With the same id, the receiver would resume the failed transfer.
                        self.offer.transfer = kontiki_platform::random();
                        last_error = reason;
                    }
                }
            }
            if Instant::now() >= self.deadline() {
                let bytes = self.progress.bytes.load(Relaxed);
                return Err(SnapshotSendError::NoProgress { bytes, last_error });
            }
            tracing::debug!(peer = %self.peer.id, last_error, "snapshot transfer interrupted");
            if self.last_progress > progress_before {
                backoff.reset();
            }
            sleep(backoff.pause()).await;
        }
    }

    fn deadline(&self) -> Instant {
        self.last_progress + self.shared.config.snapshot_stall_timeout
    }

    /// Connects and sends the bytes that the receiver does not have yet.
    async fn attempt(&mut self, address: &Uri) -> Result<(), AttemptError> {
        let mut client = call(&self.shared, self.peer.id, address).await?;
        let (parts, outgoing) = mpsc::channel(CHUNKS_IN_FLIGHT as usize);
        let mut request = Request::new(ReceiverStream::new(outgoing));
        self.shared.hello(&self.peer, StreamKind::Snapshot).write(request.metadata_mut());
        let handshake = timeout(self.shared.config.handshake_timeout, client.ship(request));
        let response =
            handshake.await.map_err(|_| "connected, but the handshake timed out".to_owned())??;
        self.shared.check_hello_reply(&self.peer, response.metadata())?;

        let part = Part::Offer(encode_offer(&self.offer));
        let offer = proto::SnapshotPart { part: Some(part) };
        let _ = parts.send(offer).await; // Ignore the error: the receipts contain the reason.
        self.send_chunks(&parts, response.into_inner()).await
    }

    async fn send_chunks(
        &mut self,
        parts: &mpsc::Sender<proto::SnapshotPart>,
        mut receipts: Streaming<proto::SnapshotReceipt>,
    ) -> Result<(), AttemptError> {
        let len = self.offer.len_bytes;
        let chunk_bytes =
            self.shared.rate_limit.chunk_bytes(self.shared.config.snapshot_chunk_bytes);
        let Some(mut received) = self.receipt(&mut receipts, len).await? else { return Ok(()) };
        self.progress.resume(received);
        let mut sent = received;
        loop {
            while sent < len && sent - received < CHUNKS_IN_FLIGHT * chunk_bytes as u64 {
                let bytes = self.read(sent, chunk_bytes).await?;
                self.shared.rate_limit.acquire(bytes.len() as u64).await;
                let next = sent + bytes.len() as u64;
                let chunk = proto::SnapshotChunk {
                    offset: sent,
                    check: check(&bytes),
                    bytes: bytes.into(),
                };
                let part = proto::SnapshotPart { part: Some(Part::Chunk(chunk)) };
                match timeout_at(self.deadline(), parts.send(part)).await {
                    Ok(Ok(())) => sent = next,
                    // Read the receipts, which contain the reason.
                    Ok(Err(_)) | Err(_) => break,
                }
            }
            let Some(now) = self.receipt(&mut receipts, sent).await? else { return Ok(()) };
            if now > received {
                self.last_progress = Instant::now();
            }
            received = received.max(now);
            self.progress.bytes.store(received, Relaxed);
        }
    }

    /// Reads the next receipt. Returns the number of bytes that the receiver has, at most `sent`,
    /// or `None` once the whole snapshot is durable.
    async fn receipt(
        &mut self,
        receipts: &mut Streaming<proto::SnapshotReceipt>,
        sent: u64,
    ) -> Result<Option<u64>, AttemptError> {
        let Ok(receipt) = timeout_at(self.deadline(), receipts.message()).await else {
            return Err("the receiver does not respond".to_owned().into());
        };
        match receipt?.map(|receipt| receipt.state) {
            Some(Some(State::Received(bytes))) if bytes <= sent => Ok(Some(bytes)),
            Some(Some(State::Delivered(proto::Delivered {}))) => {
                self.progress.bytes.store(self.offer.len_bytes, Relaxed);
                Ok(None)
            }
            Some(Some(State::Outdated(term))) => {
                Err(AttemptError::Permanent(SnapshotSendError::Outdated(Term(term))))
            }
            Some(Some(State::PublishFailed(reason))) => Err(AttemptError::PublishFailed(reason)),
            Some(Some(State::Received(_)) | None) => {
                Err("the receiver sent an invalid receipt".to_owned().into())
            }
            None => Err("the receiver closed the stream".to_owned().into()),
        }
    }

    /// Reads a chunk of at least one byte.
    async fn read(&self, offset: u64, bytes_max: usize) -> Result<Vec<u8>, AttemptError> {
        let failed = |reason| AttemptError::Permanent(SnapshotSendError::Source(reason));
        let rest = self.offer.len_bytes - offset;
        let size = usize::try_from(rest).map_or(bytes_max, |rest| rest.min(bytes_max));
        let source = Arc::clone(&self.source);
        let read = move || {
            let mut bytes = vec![0; size];
            let count = source.read_at(offset, &mut bytes).map_err(|error| error.to_string())?;
            bytes.truncate(count);
            Ok(bytes)
        };
        match blocking(read).await.map_err(|status: Status| status.message().to_owned()) {
            Ok(Ok(bytes)) if !bytes.is_empty() => Ok(bytes),
            Ok(Ok(_)) => Err(failed(format!("it ends at byte {offset}, {rest} bytes too early"))),
            Ok(Err(reason)) | Err(reason) => Err(failed(reason)),
        }
    }
}

/// Returns the error message if the transfer can be retried, or the permanent error.
fn check_retryable(failure: Failure) -> Result<String, SnapshotSendError> {
    let Failure { message, refused, .. } = failure;
    match refused {
        Some(
            reason @ (Refused::Removed | Refused::Incarnation { .. } | Refused::Cluster { .. }),
        ) => Err(SnapshotSendError::Refused { reason, message }),
        Some(Refused::Twin | Refused::Other) | None => Ok(message),
    }
}
