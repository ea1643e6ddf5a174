//! The sending side of InstallSnapshot: connects the [`Sender`] of a snapshot to its peer, and
//! resumes with backoff after each failure. There is one transfer to each peer.
//!
//! The transfer ends if it makes no progress for the stall timeout, if the snapshot cannot be read
//! or published, or if the peer rejects it for good, for example because of a newer leader. A new
//! transfer to the same peer replaces it.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use http::Uri;
use kontiki_core::transfer::{Extent, Receipt, Sender, SenderTask};
use kontiki_core::{LogPosition, NodeId, SnapshotSource, Term};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::Snapshots;
use super::chunks::Chunks;
use crate::config::TIMEOUT_FACTOR_MAX;
use crate::handshake::connect::{Backoff, client};
use crate::net::failure::Failure;
use crate::peers::peer::Peer;
use crate::peers::transfer::{Progress, Replaced};
use crate::protocol::hello::StreamKind;
use crate::protocol::offer::encode_offer;
use crate::protocol::proto::{self, snapshot_part::Part, snapshot_receipt::State};
use crate::protocol::refusal::Refused;

/// The reason why a snapshot was not delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotSendError {
    /// The node is not a peer.
    #[error("node {0:#} is not a peer; add it with set_peer first")]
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
    /// The peer received a stream, or a file several times, but could not publish it.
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
    /// The peer takes no [stream](SnapshotSource::is_stream). Send it a file.
    #[error("the peer takes only snapshot files")]
    NeedsFile,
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

impl Snapshots {
    /// Starts to send `source` to the node `to`.
    pub(crate) fn send(
        self: &Arc<Self>,
        to: NodeId,
        term: Term,
        source: Arc<dyn SnapshotSource>,
    ) -> SnapshotSending {
        let (done, result) = oneshot::channel();
        let Some(peer) = self.handshaker.peers.get(to) else {
            let _ = done.send(Err(SnapshotSendError::NotAPeer(to))); // Cannot fail: `result` is open.
            return SnapshotSending(result);
        };
        let max_wait = self.handshaker.config().snapshot_stall_timeout;
        let sender = Sender::new(
            self.handshaker.identity.node,
            term,
            kontiki_platform::random(),
            source,
            max_wait,
        );
        let last = sender.offer().snapshot.last;
        let progress = Progress::new(last, sender.offer().len_bytes);
        let mut stopped = peer.outgoing_transfer.begin(Arc::clone(&progress));
        let snapshots = Arc::clone(self);
        let mut transfer = Transfer { snapshots, peer, sender, progress, began: Instant::now() };
        self.handshaker.dialer.runtime.spawn(async move {
            let ended = tokio::select! {
                biased;
                stop = &mut stopped => match stop {
                    Ok(Replaced) => Err(SnapshotSendError::Replaced),
                    Err(_) => Err(SnapshotSendError::Cancelled),
                },
                ended = transfer.run() => ended.map(|()| last),
            };
            match &ended {
                Ok(last) => tracing::info!(peer = %to.display(), ?last, "snapshot delivered"),
                Err(error) => {
                    tracing::warn!(peer = %to.display(), ?last, %error, "snapshot not delivered")
                }
            }
            drop(stopped);
            let _ = done.send(ended); // Ignore the error: the caller dropped the future.
        });
        SnapshotSending(result)
    }
}

struct Transfer {
    snapshots: Arc<Snapshots>,
    peer: Arc<Peer>,
    sender: Sender,
    progress: Arc<Progress>,
    began: Instant,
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
        let mut backoff = Backoff::new(self.snapshots.handshaker.config());
        loop {
            let mut last_error = String::new();
            let deadline_before = self.sender.deadline();
            for address in self.peer.addresses() {
                match self.attempt(&address).await {
                    Ok(()) => return Ok(()),
                    Err(AttemptError::Permanent(error)) => return Err(error),
                    Err(AttemptError::Connection(failure)) => {
                        last_error = check_retryable(failure)?
                    }
                    Err(AttemptError::PublishFailed(reason)) => {
                        let is_stream = self.sender.extent() == Extent::Stream;
                        if is_stream || self.on_receipt(Receipt::Failed) != SenderTask::Offer {
                            return Err(SnapshotSendError::PublishFailed(reason));
                        }
                        self.sender.renumber(kontiki_platform::random());
                        last_error = reason;
                    }
                }
            }
            if self.sender.on_loss(self.began.elapsed()) != SenderTask::Offer {
                return Err(self.no_progress(last_error));
            }
            tracing::debug!(peer = %self.peer.id.display(), last_error, "snapshot transfer interrupted");
            if self.sender.deadline() > deadline_before {
                backoff.reset();
            }
            sleep(backoff.pause()).await;
        }
    }

    fn on_receipt(&mut self, receipt: Receipt) -> SenderTask {
        self.sender.on_receipt(self.began.elapsed(), receipt)
    }

    fn no_progress(&self, last_error: String) -> SnapshotSendError {
        SnapshotSendError::NoProgress { bytes: self.progress.bytes.load(Relaxed), last_error }
    }

    /// Connects and sends the bytes that the receiver does not have yet.
    async fn attempt(&mut self, address: &Uri) -> Result<(), AttemptError> {
        let handshaker = &self.snapshots.handshaker;
        let config = handshaker.config();
        let mut client = client(config, handshaker.dial(&self.peer, address).await?);
        let (parts, outgoing) = mpsc::channel(1);
        let request =
            handshaker.request(&self.peer, StreamKind::Snapshot, ReceiverStream::new(outgoing));
        let handshake =
            timeout(config.handshake_timeout * TIMEOUT_FACTOR_MAX, client.ship(request));
        let response =
            handshake.await.map_err(|_| "connected, but the handshake timed out".to_owned())??;
        handshaker.check_response(&self.peer, &response)?;

        let offer = encode_offer(self.sender.offer());
        let part = match self.sender.extent() {
            Extent::File => Part::Offer(offer),
            Extent::Stream => Part::StreamOffer(offer),
        };
        let offer = proto::SnapshotPart { part: Some(part) };
        let _ = parts.send(offer).await; // Ignore the error: the receipts contain the reason.
        self.send_chunks(&parts, response.into_inner()).await
    }

    async fn send_chunks(
        &mut self,
        parts: &mpsc::Sender<proto::SnapshotPart>,
        mut receipts: Streaming<proto::SnapshotReceipt>,
    ) -> Result<(), AttemptError> {
        let Some(mut received) = self.receipt(&mut receipts).await? else { return Ok(()) };
        self.progress.resume(received);
        let has_advanced = Notify::new();
        let chunks = Chunks {
            snapshots: Arc::clone(&self.snapshots),
            sender: self.sender.clone(),
            progress: Arc::clone(&self.progress),
        };
        let mut sending = pin!(chunks.send(parts, &has_advanced));
        loop {
            let receipt = tokio::select! {
                biased;
                receipt = self.receipt(&mut receipts) => receipt?,
                Err(reason) = &mut sending => {
                    return Err(AttemptError::Permanent(SnapshotSendError::Source(reason)));
                }
            };
            let Some(now) = receipt else { return Ok(()) };
            if now > received {
                received = now;
                self.progress.bytes.store(received, Relaxed);
                has_advanced.notify_one();
            }
        }
    }

    /// Reads the next receipt. Returns the number of bytes that the receiver has, or `None` once the whole
    /// snapshot is durable.
    async fn receipt(
        &mut self,
        receipts: &mut Streaming<proto::SnapshotReceipt>,
    ) -> Result<Option<u64>, AttemptError> {
        let max_wait = self.sender.deadline().saturating_sub(self.began.elapsed());
        let Ok(receipt) = timeout(max_wait, receipts.message()).await else {
            return Err("the receiver does not respond".to_owned().into());
        };
        match receipt?.map(|receipt| receipt.state) {
            Some(Some(State::Received(bytes))) => match self.on_receipt(Receipt::Received(bytes)) {
                SenderTask::Continue(offset) => Ok(Some(offset)),
                _ => {
                    let reason = "the receiver has lost the beginning of the state".to_owned();
                    Err(AttemptError::Permanent(self.no_progress(reason)))
                }
            },
            Some(Some(State::Delivered(proto::Delivered {}))) => Ok(None),
            Some(Some(State::NeedsFile(proto::NeedsFile {}))) => {
                Err(AttemptError::Permanent(SnapshotSendError::NeedsFile))
            }
            Some(Some(State::Outdated(term))) => {
                Err(AttemptError::Permanent(SnapshotSendError::Outdated(Term(term))))
            }
            Some(Some(State::PublishFailed(reason))) => Err(AttemptError::PublishFailed(reason)),
            Some(None) => Err("the receiver sent an invalid receipt".to_owned().into()),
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
