//! Fetches the state of a sound replica for one that has diverged, in questions over the peer port.
//!
//! ```text
//!   answer:    0 │ the index of the snapshot, or the part; an empty part is the end
//!              1 │ the reason for a refusal
//! ```

use std::io::{self, Read};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use bytes::{Buf, Bytes};
use kontiki_core::{Index, NodeId};
use kontiki_driver::App;
use kontiki_driver::protocol::{Image, Remedy, Standing};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::app::service::{Facts, Service};
use crate::engine::reads::Consistency;
use crate::peers::QUESTION_BYTES_MAX;
use crate::peers::wire::ReplicaQuestion;

const GRANTED: u8 = 0;
const REFUSED: u8 = 1;

/// The pause after no member has sent its state.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The least time between two repairs. A replica that diverges again has a cause that persists, and
/// would give wrong answers after every repair.
const REPAIR_INTERVAL: Duration = Duration::from_secs(600);
/// The time after which a snapshot that is not fetched is dropped.
const IDLE_MAX: Duration = Duration::from_secs(10);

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
                let is_due = remedy == Remedy::Repair && Instant::now() >= earliest;
                if (is_due || remedy == Remedy::Adopt) && Box::pin(self.fetch_from_any()).await {
                    earliest = Instant::now() + REPAIR_INTERVAL;
                    break;
                }
                let changed = self.until(|facts| (remedy_of(facts) != Some(remedy)).then_some(()));
                let _ = timeout(RETRY_AFTER, changed).await;
            }
        }
    }

    /// Returns whether the state of a member was installed.
    async fn fetch_from_any(&self) -> bool {
        for peer in self.peers() {
            match self.fetch(peer).await {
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
        let ask = async |question: ReplicaQuestion| {
            let answer = self.link.questions.ask_replica(peer, &question).await;
            let mut answer = answer.map_err(|error| error.to_string())?;
            match answer.try_get_u8() {
                Ok(GRANTED) => Ok(answer),
                _ => Err(String::from_utf8_lossy(&answer).into_owned()),
            }
        };
        let at_least = self.blocking(|view| view.change(|replica| replica.begin_repair())).await?;
        let index = ask(ReplicaQuestion::BeginFetch(at_least))
            .await?
            .try_get_u64_le()
            .map_err(|it| it.to_string())?;
        let (sender, parts) = mpsc::sync_channel(2);
        let decode = move || Image::read(&mut Parts { parts, current: Bytes::new() });
        let decoder = kontiki_platform::spawn_pipe_thread("kontiki-decode", decode);
        let decoder = decoder.map_err(|it| it.to_string())?;
        let download = async move {
            let mut offset = 0;
            loop {
                let part = ask(ReplicaQuestion::FetchPart(offset)).await?;
                offset += part.len() as u64;
                if part.is_empty() {
                    return Ok::<_, String>(());
                }
                // Ignore the error: the decoder has ended, and its result says why.
                let sender = sender.clone();
                self.blocking(move |_| drop(sender.send(part))).await?;
            }
        };
        // A snapshot that is cut short cannot be decoded, so only the decoder decides.
        let downloaded = download.await;
        let install = self.blocking(move |view| {
            let image = decoder.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            view.change(|replica| replica.finish_repair(Index(index), image))
        });
        install.await?.map_err(|error| downloaded.err().unwrap_or_else(|| error.to_string()))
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

/// The one snapshot that this node is sending to a diverged replica.
#[derive(Default)]
pub(super) struct Source {
    transfer: Mutex<Option<Transfer>>,
    was_used: Notify,
}

struct Transfer {
    to: NodeId,
    offset: u64,
    /// `None` while it is being taken or read.
    snapshot: Option<Box<dyn Read + Send>>,
    used_at: Instant,
}

impl Source {
    pub(super) async fn answer<A: App>(
        &self,
        service: &Service<A>,
        from: NodeId,
        question: Option<ReplicaQuestion>,
    ) -> Bytes {
        let answer = match question {
            Some(ReplicaQuestion::BeginFetch(index)) => self.begin(service, from, index).await,
            Some(ReplicaQuestion::FetchPart(offset)) => self.next(service, from, offset).await,
            _ => Err("the question is unknown".into()),
        };
        match answer {
            Ok(answer) => [&[GRANTED], &answer[..]].concat().into(),
            Err(reason) => [&[REFUSED], reason.as_bytes()].concat().into(),
        }
    }

    async fn begin<A: App>(
        &self,
        service: &Service<A>,
        to: NodeId,
        at_least: Index,
    ) -> Result<Vec<u8>, String> {
        service.link.read(Consistency::Stale { at_least }).await.map_err(|it| it.to_string())?;
        if self.transfer().as_ref().is_some_and(|other| other.to != to) {
            return Err("another member is fetching the state".into());
        }
        self.keep(to, 0, None);
        let taken =
            service.blocking(|view| view.look(|it| Ok((it.applied(), it.snapshot()?)))).await?;
        let (index, snapshot) = taken.map_err(|error: kontiki_driver::codec::CodecError| {
            *self.transfer() = None;
            error.to_string()
        })?;
        self.keep(to, 0, Some(snapshot));
        Ok(index.0.to_le_bytes().into())
    }

    async fn next<A: App>(
        &self,
        service: &Service<A>,
        to: NodeId,
        offset: u64,
    ) -> Result<Vec<u8>, String> {
        let snapshot = self
            .transfer()
            .as_mut()
            .filter(|it| (it.to, it.offset) == (to, offset))
            .and_then(|it| it.snapshot.take());
        let mut snapshot = snapshot.ok_or("the transfer has ended")?;
        let read = service.blocking(|_| {
            let mut part = Vec::new();
            snapshot.by_ref().take(QUESTION_BYTES_MAX as u64 - 1).read_to_end(&mut part)?;
            Ok::<_, io::Error>((part, snapshot))
        });
        let (part, snapshot) = read.await?.map_err(|error| error.to_string())?;
        match part.len() as u64 {
            0 => *self.transfer() = None,
            len => self.keep(to, offset + len, Some(snapshot)),
        }
        Ok(part)
    }

    /// Drops a snapshot whose receiver has gone.
    pub(super) async fn expire(&self) {
        loop {
            self.was_used.notified().await;
            sleep(IDLE_MAX).await;
            self.transfer().take_if(|transfer| transfer.used_at.elapsed() >= IDLE_MAX);
        }
    }

    fn keep(&self, to: NodeId, offset: u64, snapshot: Option<Box<dyn Read + Send>>) {
        *self.transfer() = Some(Transfer { to, offset, snapshot, used_at: Instant::now() });
        self.was_used.notify_one();
    }

    fn transfer(&self) -> MutexGuard<'_, Option<Transfer>> {
        self.transfer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
