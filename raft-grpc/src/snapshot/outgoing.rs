//! Sends snapshots: one transfer to each peer, retried until it succeeds or fails for good.

use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use http::Uri;
use kontiki_core::{LogPosition, NodeId, SnapshotOffer, SnapshotSource, Term};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Streaming};

use super::chunks::Chunks;
use super::{Progress, encode_offer};
use crate::channel::Expected;
use crate::config::PATIENCE_MAX;
use crate::failure::Failure;
use crate::hello::StreamKind;
use crate::link::{Backoff, client};
use crate::liveness::Watchdog;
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
        let config = &self.shared.config;
        let watchdog = Watchdog::beside_control(config, &self.peer);
        let channel = self
            .shared
            .dialer(PATIENCE_MAX)
            .keep(Expected::Node(self.peer.id), address, watchdog)
            .await?;
        let mut client = client(config, channel);
        let (parts, outgoing) = mpsc::channel(1);
        let mut request = Request::new(ReceiverStream::new(outgoing));
        self.shared.hello(&self.peer, StreamKind::Snapshot).write(request.metadata_mut());
        let handshake = timeout(config.handshake_timeout * PATIENCE_MAX, client.ship(request));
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
        let Some(mut received) = self.receipt(&mut receipts, len).await? else { return Ok(()) };
        self.progress.resume(received);
        let has_advanced = Notify::new();
        let chunks = Chunks {
            shared: Arc::clone(&self.shared),
            source: Arc::clone(&self.source),
            progress: Arc::clone(&self.progress),
        };
        let mut sending = pin!(chunks.send(parts, &has_advanced));
        loop {
            let receipt = tokio::select! {
                biased;
                receipt = self.receipt(&mut receipts, len) => receipt?,
                Err(reason) = &mut sending => {
                    return Err(AttemptError::Permanent(SnapshotSendError::Source(reason)));
                }
            };
            let Some(now) = receipt else { return Ok(()) };
            if now > received {
                received = now;
                self.last_progress = Instant::now();
                self.progress.bytes.store(received, Relaxed);
                has_advanced.notify_one();
            }
        }
    }

    /// Reads the next receipt. Returns the number of bytes that the receiver has, at most `len`,
    /// or `None` once the whole snapshot is durable.
    async fn receipt(
        &mut self,
        receipts: &mut Streaming<proto::SnapshotReceipt>,
        len: u64,
    ) -> Result<Option<u64>, AttemptError> {
        let Ok(receipt) = timeout_at(self.deadline(), receipts.message()).await else {
            return Err("the receiver does not respond".to_owned().into());
        };
        match receipt?.map(|receipt| receipt.state) {
            Some(Some(State::Received(bytes))) if bytes <= len => Ok(Some(bytes)),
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
}

/// Returns the error message if the transfer can be retried, or the permanent error.
fn check_retryable(failure: Failure) -> Result<String, SnapshotSendError> {
    let refused = failure.refused();
    let message = failure.message;
    match refused {
        Some(
            reason @ (Refused::Removed | Refused::Incarnation { .. } | Refused::Cluster { .. }),
        ) => Err(SnapshotSendError::Refused { reason, message }),
        Some(_) | None => Ok(message),
    }
}
