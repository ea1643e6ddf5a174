//! State transfer for a diverged replica: it fetches a snapshot from a healthy (*sound*) member,
//! and replaces its own state.
//!
//! The replica stops applying entries, and asks one member after the other for a state that
//! includes all entries which it has applied. The chunks arrive in the replies to RPCs, and a
//! thread decodes them meanwhile. [`source`](super::source) is the sending side.

use std::io::{self, Read};
use std::sync::mpsc;
use std::time::Duration;

use bytes::{Buf, Bytes, TryGetError};
use kontiki_core::{Index, NodeId};
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::{EffectResult, Incoming, Supervisor};
use kontiki_driver::transfer::{PATIENCE, Window, checksum};
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

use super::source::{Refused, granted};
use crate::app::service::Service;
use crate::engine::link::Request;
use crate::peers::AskError;
use crate::peers::transfer::{self, Asked, Chunks, Stalled};
use crate::peers::wire::ReplicaRpc;

/// The pause before a transfer is resumed.
const RESUME_AFTER: Duration = Duration::from_millis(250);

/// The reason why the state of a peer was not installed.
#[derive(Debug, thiserror::Error)]
enum NotFetched {
    #[error(transparent)]
    Connection(#[from] AskError),
    #[error(transparent)]
    Stalled(#[from] Stalled),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("the peer's answer is too short")]
    Short(#[from] TryGetError),
    #[error("a chunk has a wrong checksum")]
    Checksum,
    #[error("the leader's snapshot has repaired this replica meanwhile")]
    Needless,
    #[error("{0}")]
    Rows(String),
    #[error(transparent)]
    State(#[from] CodecError),
    #[error(transparent)]
    Thread(#[from] io::Error),
    #[error(transparent)]
    Panicked(#[from] JoinError),
}

impl Service {
    /// Asks one member after the other for its state, until one is installed.
    pub(super) async fn fetch_from_any(&self) -> EffectResult {
        let _permit = self.link.fetching.acquire().await;
        let mut refusals = Vec::new();
        for member in self.peers() {
            if !self.needs_state() {
                break;
            }
            let peer = self.deployment.process_of(member);
            // The fetched state must have all entries that this replica applies, so it applies no more.
            let Some(at_least) = self.link.hold_entries().await else { break };
            let fetched = self.fetch(member, at_least).await;
            self.link.send(Request::ReleaseEntries).await;
            match fetched {
                Ok(()) => {
                    tracing::warn!(peer = %peer.display(), "replaced the state of this node by that of a peer");
                    self.publish().await;
                    return EffectResult::Done;
                }
                Err(reason) => {
                    tracing::debug!(peer = %peer.display(), %reason, "cannot fetch the state");
                    if let NotFetched::Refused(Refused { evidence: Some(evidence), .. }) = reason {
                        refusals.push((member.get(), *evidence));
                    }
                }
            }
        }
        EffectResult::NotFetched(refusals)
    }

    fn needs_state(&self) -> bool {
        self.supervision.look(Supervisor::cause).is_some()
    }

    /// Downloads and installs a snapshot of `peer` that includes the entry `at_least`.
    async fn fetch(&self, peer: NodeId, at_least: Index) -> Result<(), NotFetched> {
        let begin = ReplicaRpc::BeginFetch(at_least);
        let begun = self.link.rpcs.ask_replica(peer, &begin).await;
        let mut begun = granted(begun?)?;
        let index = begun.try_get_u64_le()?;
        let (sender, parts) = mpsc::sync_channel(2);
        let app = self.app.constants();
        let decode = move || app.read_image(&mut Parts { parts, current: Bytes::new() });
        let decoder = kontiki_platform::spawn_pipe_thread("kontiki-decode", decode);
        let decoder = decoder?;
        let mut rows = Some(self.look(|replica| replica.incoming()).await);
        let fetch = Fetch {
            rows: &mut rows,
            service: self,
            peer,
            decoder: sender,
            received: 0,
            advanced_at: Instant::now(),
        };
        // A truncated snapshot cannot be decoded, so the result of the decoder decides, and not
        // that of the download.
        let downloaded = tokio::select! {
            biased;
            downloaded = fetch.download() => downloaded,
            () = self.until(|_| (!self.needs_state()).then_some(())) => {
                return Err(NotFetched::Needless);
            }
        };
        let install = self.blocking(move |view| {
            let image = decoder.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            let image = image.with_rows(rows.map(Incoming::finish).unwrap_or_default())?;
            view.advance(|replica| Ok(replica.repair(Index(index), image)))?
        });
        install.await?.map_err(|error| downloaded.err().unwrap_or(error.into()))
    }
}

/// Passes the chunks of a peer's state to the decoder.
struct Fetch<'a> {
    service: &'a Service,
    peer: NodeId,
    decoder: mpsc::SyncSender<Bytes>,
    /// Takes the rows out of the chunks. `None` while it does so, and after an error.
    rows: &'a mut Option<Incoming>,
    received: u64,
    advanced_at: Instant,
}

/// The outcome of one attempt at a transfer.
enum End {
    Ended(Result<(), NotFetched>),
    /// The chunks in flight are lost.
    Interrupted(NotFetched),
}

impl Fetch<'_> {
    /// Fetches all chunks. Resumes after an interruption.
    async fn download(mut self) -> Result<(), NotFetched> {
        let result = loop {
            let offset = self.received;
            match transfer::run(&mut self, Window::new(Window::CHUNKS_MAX), offset).await {
                End::Interrupted(_) if self.advanced_at.elapsed() < PATIENCE => {
                    sleep(RESUME_AFTER).await;
                }
                End::Interrupted(reason) => return Err(reason),
                End::Ended(result) => break result,
            }
        };
        let end = ReplicaRpc::FetchChunk { offset: self.received, bytes: 0 };
        let link = self.service.link.clone();
        let peer = self.peer;
        // Ignore the reply: the peer also drops its state after a while.
        kontiki_platform::spawn(async move { drop(link.rpcs.ask_replica(peer, &end).await) });
        result
    }
}

impl Chunks for Fetch<'_> {
    /// A chunk and whether it is the last, or the peer's refusal.
    type Answer = Result<(Bytes, bool), Refused>;
    type Error = NotFetched;
    type End = End;

    async fn ask(&mut self, offset: u64, len: usize) -> Result<Option<Asked<Self>>, End> {
        let peer = self.peer;
        let request = ReplicaRpc::FetchChunk { offset, bytes: len as u32 };
        let link = self.service.link.clone();
        let answer = Box::pin(async move {
            let answer = link.rpcs.ask_replica_without_timeout(peer, &request).await;
            let chunk = match granted(answer?) {
                Ok(chunk) => verified(chunk)?,
                Err(refusal) => return Ok(Err(refusal)),
            };
            let is_last = chunk.len() != len;
            Ok(Ok((chunk, is_last)))
        });
        Ok(Some(Asked { bytes: len, answer }))
    }

    async fn on_answer(&mut self, answer: Result<Self::Answer, NotFetched>) -> Option<End> {
        let (chunk, is_last) = match answer {
            Ok(Ok(chunk)) => chunk,
            Ok(Err(refusal)) => return Some(End::Ended(Err(refusal.into()))),
            Err(reason) => return Some(End::Interrupted(reason)),
        };
        self.received += chunk.len() as u64;
        let decoder = self.decoder.clone();
        let mut rows = self.rows.take()?;
        let passed = self.service.blocking(move |_| {
            let mut image = rows.push(&chunk).map_err(NotFetched::Rows)?;
            if is_last {
                image.extend(rows.push(&[]).map_err(NotFetched::Rows)?);
            }
            if !image.is_empty() {
                // Ignore the error: the decoder has ended, and its result says why.
                drop(decoder.send(image.into()));
            }
            Ok(rows)
        });
        let passed =
            passed.await.map_err(NotFetched::from).flatten().map(|rows| *self.rows = Some(rows));
        self.advanced_at = Instant::now();
        (is_last || passed.is_err()).then_some(End::Ended(passed))
    }
}

/// Returns a chunk without the checksum at its end.
fn verified(answer: Bytes) -> Result<Bytes, NotFetched> {
    match answer.split_last_chunk() {
        Some((chunk, check)) if checksum(chunk) == u32::from_le_bytes(*check) => {
            Ok(answer.slice(..chunk.len()))
        }
        _ => Err(NotFetched::Checksum),
    }
}

/// Reads the parts of a snapshot as they arrive.
struct Parts {
    parts: mpsc::Receiver<Bytes>,
    current: Bytes,
}

impl Read for Parts {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty() {
            self.current = self.parts.recv().unwrap_or_default();
        }
        (&mut self.current).reader().read(into)
    }
}
