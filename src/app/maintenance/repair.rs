//! Fetches the state of a sound replica for one that has diverged, from its [source](super::source).

use std::io::{self, Read};
use std::sync::mpsc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kontiki_core::{Index, NodeId};
use kontiki_driver::App;
use kontiki_driver::protocol::{Image, Incoming, Remedy, Standing};
use kontiki_driver::transfer::Window;
use tokio::time::{Instant, timeout};

use super::source::granted;
use crate::app::service::{Facts, Service};
use crate::peers::QUESTION_BYTES_MAX;
use crate::peers::transfer::{self, Asked, Chunks};
use crate::peers::wire::ReplicaQuestion;

/// The pause after no member has sent its state.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The least time between two repairs. A replica that diverges again has a cause that persists, and
/// would give wrong answers after every repair.
const REPAIR_INTERVAL: Duration = Duration::from_secs(600);

impl<A: App> Service<A> {
    /// Repairs this replica whenever it has diverged.
    pub(super) async fn repair(&self) {
        let mut earliest = Instant::now();
        loop {
            let reason = self.until(|facts| facts.serving()?.err()).await;
            tracing::error!(reason, "this node has diverged, and does not serve");
            if self.link.fencing_token().is_some() {
                // Ignore the error: a diverged leader still orders the commands of the others.
                let _ = self.link.transfer_leadership(None).await;
            }
            loop {
                let Some(remedy) = remedy_of(&self.facts.borrow()) else { break };
                let is_due = match remedy {
                    Remedy::Release => false,
                    Remedy::Repair => Instant::now() >= earliest,
                    Remedy::Adopt | Remedy::Rebuild => true,
                };
                if is_due && Box::pin(self.fetch_from_any()).await {
                    if remedy != Remedy::Rebuild {
                        earliest = Instant::now() + REPAIR_INTERVAL;
                    }
                    break;
                }
                let changed = self.until(|facts| (remedy_of(facts) != Some(remedy)).then_some(()));
                let _ = timeout(RETRY_AFTER, changed).await;
            }
        }
    }

    /// Returns whether the state of a member was installed.
    async fn fetch_from_any(&self) -> bool {
        let _place = self.link.fetching.acquire().await;
        for member in self.peers() {
            let peer = self.home.process_of(member);
            match self.fetch(member).await {
                Ok(()) => {
                    tracing::warn!(%peer, "replaced the state of this node by that of a peer");
                    self.publish().await;
                    return true;
                }
                Err(reason) => tracing::debug!(%peer, reason, "cannot fetch the state"),
            }
        }
        // Ignore the error: the runtime is shutting down.
        let _ = self.blocking(|view| view.change(|replica| replica.cancel_repair())).await;
        false
    }

    async fn fetch(&self, peer: NodeId) -> Result<(), String> {
        let at_least = self.blocking(|view| view.change(|replica| replica.begin_repair())).await?;
        let begin = ReplicaQuestion::BeginFetch(at_least);
        let mut begun = granted(self.link.questions.ask_replica(peer, &begin).await)?;
        let index = begun.try_get_u64_le().map_err(|it| it.to_string())?;
        let chunks_max = begun.try_get_u8().ok();
        let (sender, parts) = mpsc::sync_channel(2);
        let decode = move || Image::read(&mut Parts { parts, current: Bytes::new() });
        let decoder = kontiki_platform::spawn_pipe_thread("kontiki-decode", decode);
        let decoder = decoder.map_err(|it| it.to_string())?;
        let mut rows = Some(self.look(|replica| replica.incoming()).await);
        let fetch = Fetch {
            rows: &mut rows,
            service: self,
            peer,
            decoder: sender,
            knows_chunks: chunks_max.is_some(),
            received: 0,
        };
        let window = Window::new(chunks_max.map_or(1, usize::from));
        // A snapshot that is cut short cannot be decoded, so only the decoder decides.
        let downloaded = transfer::run(fetch, window, 0).await.flatten();
        let install = self.blocking(move |view| {
            let image = decoder.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            let image = image.with_rows(rows.map(Incoming::finish).unwrap_or_default())?;
            view.advance(|replica| Ok(replica.finish_repair(Index(index), image)))?
        });
        install.await?.map_err(|error| downloaded.err().unwrap_or_else(|| error.to_string()))
    }
}

/// Passes the chunks of a peer's state to the decoder.
struct Fetch<'a, A> {
    service: &'a Service<A>,
    peer: NodeId,
    decoder: mpsc::SyncSender<Bytes>,
    /// Takes the rows out of the chunks. `None` while it does so, and after an error.
    rows: &'a mut Option<Incoming>,
    /// False for a peer of an earlier release, which sends one part at a time, and chooses its size.
    knows_chunks: bool,
    received: u64,
}

impl<A: App> Chunks for Fetch<'_, A> {
    /// A chunk, and whether it is the last.
    type Answer = Result<(Bytes, bool), String>;
    type End = Result<(), String>;

    async fn ask(
        &mut self,
        offset: u64,
        bytes: usize,
    ) -> Result<Option<Asked<Self::Answer>>, String> {
        let (question, sizes) = match self.knows_chunks {
            true => (ReplicaQuestion::FetchChunk { offset, bytes: bytes as u32 }, bytes..=bytes),
            false => (ReplicaQuestion::FetchPart(self.received), 1..=QUESTION_BYTES_MAX),
        };
        let link = self.service.link.clone();
        let peer = self.peer;
        let bytes = *sizes.end();
        let answer = Box::pin(async move {
            let chunk = granted(link.questions.ask_replica_without_timeout(peer, &question).await)?;
            let is_last = !sizes.contains(&chunk.len());
            Ok((chunk, is_last))
        });
        Ok(Some(Asked { bytes, answer }))
    }

    async fn on_answer(&mut self, answer: Self::Answer) -> Option<Self::End> {
        let Ok((chunk, is_last)) = answer else { return Some(answer.map(drop)) };
        self.received += chunk.len() as u64;
        let decoder = self.decoder.clone();
        let mut rows = self.rows.take()?;
        let passed = self.service.blocking(move |_| {
            let mut image = rows.push(&chunk)?;
            if is_last {
                image.extend(rows.push(&[])?);
            }
            if !image.is_empty() {
                // Ignore the error: the decoder has ended, and its result says why.
                drop(decoder.send(image.into()));
            }
            Ok(rows)
        });
        let passed = passed.await.flatten().map(|rows| *self.rows = Some(rows));
        (is_last || passed.is_err()).then_some(passed)
    }
}

fn remedy_of(facts: &Facts) -> Option<Remedy> {
    match &facts.overview.standing {
        Standing::Diverged(reason) => Some(reason.remedy),
        Standing::Sound | Standing::Disputed(_) => None,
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
