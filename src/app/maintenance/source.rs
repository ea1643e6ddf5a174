//! The sending side of a state transfer: serves a snapshot of this replica, chunk by chunk, to a
//! diverged replica that [fetches](super::repair) it.
//!
//! The snapshot is taken only once this replica has applied the index that the receiver names.
//! There is one transfer at a time: another member is refused as busy, and the same member replaces
//! its own transfer. A transfer expires when the receiver stops asking for chunks.
//!
//! ```text
//!   reply:     0 │ the contents
//!              1 │ the reason for a refusal
//!              2 │ that reason, and the `Evidence` of a replica that is not sound, in bincode
//! ```

use std::sync::Arc;

use bytes::{Buf, Bytes};
use kontiki_core::{Index, NodeId};
use kontiki_driver::codec::{CodecError, decode, encode};
use kontiki_driver::protocol::{Evidence, Supervisor};
use kontiki_driver::transfer::{PATIENCE, STALL_TIMEOUT, Stream, Window, checksum};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

use crate::app::service::Service;
use crate::engine::reads::Consistency;
use crate::error::ReadError;
use crate::peers::transfer::Sequence;
use crate::peers::wire::ReplicaRpc;

const GRANTED: u8 = 0;
const REFUSED: u8 = 1;
const REFUSED_WITH_EVIDENCE: u8 = 2;

/// The most bytes before a chunk that the other replica may still lack.
const IN_FLIGHT_BYTES: u64 = (Window::CHUNKS_MAX * Window::CHUNK_BYTES_MAX) as u64;

/// The one snapshot that this replica is sending.
#[derive(Default)]
pub(super) struct Source {
    transfer: Mutex<Option<Box<Transfer>>>,
    has_begun: Notify,
}

struct Transfer {
    to: NodeId,
    sequence: Sequence,
    /// `None` while it is being taken.
    stream: Option<Arc<Stream>>,
    expires_at: Instant,
}

/// The reason why this replica does not give its state. It travels as text.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the request is unknown; upgrade the node that was asked")]
    Unknown,
    #[error("another member is fetching the state")]
    Busy,
    #[error("the transfer has ended")]
    Ended,
    #[error(transparent)]
    Behind(#[from] ReadError),
    #[error(transparent)]
    State(#[from] CodecError),
    #[error("{0}")]
    Unreadable(String),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

/// The [`Refusal`] of another replica.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct Refused {
    text: String,
    /// `None` if that replica is sound.
    pub(super) evidence: Option<Box<Evidence>>,
}

/// Returns the contents of a reply, or the reason why there are none.
pub(super) fn granted(mut answer: Bytes) -> Result<Bytes, Refused> {
    let explained = match answer.try_get_u8() {
        Ok(GRANTED) => return Ok(answer),
        Ok(REFUSED_WITH_EVIDENCE) => decode(&answer).ok(),
        _ => None,
    };
    Err(match explained {
        Some((text, evidence)) => Refused { text, evidence: Some(evidence) },
        None => Refused { text: String::from_utf8_lossy(&answer).into_owned(), evidence: None },
    })
}

impl Source {
    /// Handles one RPC of a transfer, and returns the encoded reply.
    pub(super) async fn answer(
        &self,
        service: &Service,
        from: NodeId,
        request: Option<ReplicaRpc>,
    ) -> Bytes {
        let answer = match request {
            Some(ReplicaRpc::BeginFetch(index)) => self.begin(service, from, index).await,
            Some(ReplicaRpc::FetchChunk { bytes: 0, .. }) => {
                drop(self.transfer.lock().take_if(|transfer| transfer.to == from));
                Ok(Vec::new())
            }
            Some(ReplicaRpc::FetchChunk { offset, bytes }) => {
                let bytes = Window::CHUNK_BYTES_MAX.min(bytes as usize);
                self.read(service, from, offset, bytes).await.map(|mut chunk| {
                    chunk.extend(checksum(&chunk).to_le_bytes());
                    chunk
                })
            }
            _ => Err(Refusal::Unknown),
        };
        match answer {
            Ok(answer) => [&[GRANTED], &answer[..]].concat().into(),
            Err(reason) => {
                let text = reason.to_string();
                let evidence = service.supervision.look(Supervisor::evidence);
                match evidence.and_then(|evidence| encode(&(&text, evidence)).ok()) {
                    Some(explained) => [&[REFUSED_WITH_EVIDENCE], &explained[..]].concat().into(),
                    None => [&[REFUSED], text.as_bytes()].concat().into(),
                }
            }
        }
    }

    /// Drops a snapshot whose receiver has gone.
    pub(super) async fn expire(&self) {
        loop {
            self.has_begun.notified().await;
            while self.transfer.lock().is_some() {
                Box::pin(sleep(STALL_TIMEOUT)).await;
                self.transfer.lock().take_if(|it| it.expires_at <= Instant::now());
            }
        }
    }

    /// Takes a snapshot that includes `at_least`. Returns the reply to [`ReplicaRpc::BeginFetch`].
    async fn begin(
        &self,
        service: &Service,
        to: NodeId,
        at_least: Index,
    ) -> Result<Vec<u8>, Refusal> {
        service.link.read(Consistency::Stale { at_least }).await?;
        let expires_at = service.link.deadline();
        match &mut *self.transfer.lock() {
            Some(other) if other.to != to => {
                return Err(Refusal::Busy);
            }
            slot => {
                *slot = Some(Box::new(Transfer {
                    to,
                    sequence: Sequence::default(),
                    stream: None,
                    expires_at,
                }))
            }
        }
        self.has_begun.notify_one();
        let taken =
            service.blocking(|view| view.look(|it| Ok((it.applied(), it.snapshot()?)))).await?;
        let (index, snapshot) = taken.inspect_err(|_: &CodecError| *self.transfer.lock() = None)?;
        self.with(to, |transfer| {
            transfer.expires_at = Instant::now() + PATIENCE;
            // Another request of that member may have taken another snapshot meanwhile.
            transfer
                .stream
                .is_none()
                .then(|| transfer.stream = Some(Arc::new(Stream::new(snapshot))))
        })?;
        Ok(index.0.to_le_bytes().into())
    }

    /// Reads one chunk, after the chunks before it and within the rate limit of snapshots.
    async fn read(
        &self,
        service: &Service,
        to: NodeId,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, Refusal> {
        let find = |transfer: &mut Transfer| {
            Some((transfer.stream.clone()?, transfer.sequence.turn_of(offset)))
        };
        let (stream, turn) = self.with(to, find)?;
        let opened = Arc::downgrade(&stream);
        drop(stream);
        turn.await;
        let stream = opened.upgrade().ok_or(Refusal::Ended)?;
        let read = service.blocking(move |_| {
            let mut chunk = vec![0; bytes];
            let count = stream.read_at(offset, &mut chunk).map_err(Refusal::Unreadable)?;
            stream.release(offset.saturating_sub(IN_FLIGHT_BYTES));
            chunk.truncate(count);
            Ok::<_, Refusal>(chunk)
        });
        let chunk = read.await??;
        self.with(to, |transfer| {
            transfer.stream.as_ref().filter(|stream| Arc::as_ptr(stream) == opened.as_ptr())?;
            transfer.expires_at = Instant::now() + Window::patience_after(bytes).max(PATIENCE);
            let end = offset + chunk.len() as u64;
            transfer.sequence.advance_to(end.max(transfer.sequence.offset()));
            Some(())
        })?;
        service.link.rpcs.pace_snapshot(chunk.len()).await;
        Ok(chunk)
    }

    /// Calls `step` with the transfer to this member. Fails if there is none, or if `step` refuses.
    fn with<T>(
        &self,
        to: NodeId,
        step: impl FnOnce(&mut Transfer) -> Option<T>,
    ) -> Result<T, Refusal> {
        self.transfer
            .lock()
            .as_deref_mut()
            .filter(|it| it.to == to)
            .and_then(step)
            .ok_or(Refusal::Ended)
    }
}
