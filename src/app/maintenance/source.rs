//! Gives the state of this replica to one that has diverged, which [fetches](super::repair) it.
//!
//! ```text
//!   answer:    0 │ the contents
//!              1 │ the reason for a refusal
//! ```

use std::io::{self, Read};
use std::sync::Mutex;

use bytes::{Buf, Bytes};
use kontiki_core::{Index, NodeId};
use kontiki_driver::App;
use kontiki_driver::codec::CodecError;
use kontiki_driver::transfer::{STALL_TIMEOUT, Window};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::app::service::Service;
use crate::engine::reads::Consistency;
use crate::peers::AskError;
use crate::peers::transfer::Sequence;
use crate::peers::wire::ReplicaQuestion;
use crate::sync::lock;

const GRANTED: u8 = 0;
const REFUSED: u8 = 1;
const ENDED: &str = "the transfer has ended";

/// The size of a part for a replica of an earlier release, which must get it within its call timeout.
const PART_BYTES: usize = 256 << 10;

/// The one snapshot that this replica is sending.
#[derive(Default)]
pub(super) struct Source {
    transfer: Mutex<Option<Box<Transfer>>>,
    has_begun: Notify,
}

struct Transfer {
    to: NodeId,
    sequence: Sequence,
    /// `None` while it is being taken or read.
    snapshot: Option<Box<dyn Read + Send>>,
    expires_at: Instant,
}

/// Returns the contents of an answer, or the reason why there are none.
pub(super) fn granted(answer: Result<Bytes, AskError>) -> Result<Bytes, String> {
    let mut answer = answer.map_err(|error| error.to_string())?;
    match answer.try_get_u8() {
        Ok(GRANTED) => Ok(answer),
        _ => Err(String::from_utf8_lossy(&answer).into_owned()),
    }
}

impl Source {
    pub(super) async fn answer<A: App>(
        &self,
        service: &Service<A>,
        from: NodeId,
        question: Option<ReplicaQuestion>,
    ) -> Bytes {
        let end_below = |bytes, chunk: &Vec<u8>| {
            drop(lock(&self.transfer).take_if(|it| it.to == from && chunk.len() < bytes));
        };
        let answer = match question {
            Some(ReplicaQuestion::BeginFetch(index)) => self.begin(service, from, index).await,
            Some(ReplicaQuestion::FetchChunk { offset, bytes }) => {
                let bytes = Window::CHUNK_BYTES_MAX.min(bytes as usize);
                self.read(service, from, offset, bytes).await.inspect(|it| end_below(bytes, it))
            }
            Some(ReplicaQuestion::FetchPart(offset)) => {
                self.read(service, from, offset, PART_BYTES).await.inspect(|it| end_below(1, it))
            }
            _ => Err("the question is unknown".into()),
        };
        match answer {
            Ok(answer) => [&[GRANTED], &answer[..]].concat().into(),
            Err(reason) => [&[REFUSED], reason.as_bytes()].concat().into(),
        }
    }

    /// Drops a snapshot whose receiver has gone.
    pub(super) async fn expire(&self) {
        loop {
            self.has_begun.notified().await;
            while lock(&self.transfer).is_some() {
                sleep(STALL_TIMEOUT).await;
                lock(&self.transfer).take_if(|it| it.expires_at <= Instant::now());
            }
        }
    }

    async fn begin<A: App>(
        &self,
        service: &Service<A>,
        to: NodeId,
        at_least: Index,
    ) -> Result<Vec<u8>, String> {
        service.link.read(Consistency::Stale { at_least }).await.map_err(|it| it.to_string())?;
        let expires_at = service.link.deadline();
        match &mut *lock(&self.transfer) {
            Some(other) if other.to != to => {
                return Err("another member is fetching the state".into());
            }
            place => {
                *place = Some(Box::new(Transfer {
                    to,
                    sequence: Sequence::default(),
                    snapshot: None,
                    expires_at,
                }))
            }
        }
        self.has_begun.notify_one();
        let taken =
            service.blocking(|view| view.look(|it| Ok((it.applied(), it.snapshot()?)))).await?;
        let (index, snapshot) = taken.map_err(|error: CodecError| {
            *lock(&self.transfer) = None;
            error.to_string()
        })?;
        self.put_back(to, 0, 0, snapshot)?;
        Ok([&index.0.to_le_bytes()[..], &[Window::CHUNKS_MAX as u8]].concat())
    }

    async fn read<A: App>(
        &self,
        service: &Service<A>,
        to: NodeId,
        offset: u64,
        bytes: usize,
    ) -> Result<Vec<u8>, String> {
        self.with(to, |it| Some(it.sequence.turn_of(offset)))?.await;
        let mut snapshot =
            self.with(to, |it| it.snapshot.take_if(|_| it.sequence.offset() == offset))?;
        let read = service.blocking(move |_| {
            let mut chunk = Vec::new();
            snapshot.by_ref().take(bytes as u64).read_to_end(&mut chunk)?;
            Ok::<_, io::Error>((chunk, snapshot))
        });
        let (chunk, snapshot) = read.await?.map_err(|error| error.to_string())?;
        self.put_back(to, offset, chunk.len(), snapshot).map(|()| chunk)
    }

    /// Keeps the snapshot after `bytes` were read at `offset`, unless another transfer has begun.
    fn put_back(
        &self,
        to: NodeId,
        offset: u64,
        bytes: usize,
        snapshot: Box<dyn Read + Send>,
    ) -> Result<(), String> {
        self.with(to, |it| {
            (it.snapshot.is_none() && it.sequence.offset() == offset).then(|| {
                it.snapshot = Some(snapshot);
                it.expires_at = Instant::now() + Window::patience_after(bytes);
                it.sequence.advance_to(offset + bytes as u64);
            })
        })
    }

    /// Calls `step` with the transfer to this member. Fails if there is none, or if `step` refuses.
    fn with<T>(
        &self,
        to: NodeId,
        step: impl FnOnce(&mut Transfer) -> Option<T>,
    ) -> Result<T, String> {
        Ok(lock(&self.transfer)
            .as_deref_mut()
            .filter(|it| it.to == to)
            .and_then(step)
            .ok_or(ENDED)?)
    }
}
