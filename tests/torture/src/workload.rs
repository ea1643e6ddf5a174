//! The clients of the torture test and of the process tests.
//!
//! | keys | operations | violations that they reveal |
//! |---|---|---|
//! | `NAME/EPOCH/value/…` | put, compare-and-swap, linearizable get | stale reads, lost or repeated writes |
//! | `NAME/EPOCH/list/…` | append by compare-and-swap, linearizable get | the same; each read shows all appends |
//! | `NAME/EPOCH/once/…` | put, each key once | lost or repeated writes |
//!
//! Every value is unique. A request without a response is not repeated with the same value, except
//! for the keys of `once`, which are then created if absent. The clients pause between two epochs,
//! while their record is checked.

mod client;
pub(crate) mod record;

use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use kontiki_client::{ClientError, ClientUrl};
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::torture::until;
use client::WorkloadClient;
use kontiki_server::cli::Failure;
pub use record::{Audit, Record, SingleWrite, by_key};

/// Number of keys of each kind in use at the same time.
const KEYS: usize = 6;

/// The keys that the clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    /// All rows of the table above. The clients pause briefly, and often change their node.
    All,
    /// The last row of the table. The clients do not pause.
    NewKeys {
        /// The least size of a value, which cannot be compressed.
        value_bytes: usize,
    },
}

/// The current task of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Work(u64),
    Idle,
    End,
}

/// The number of requests by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    pub(crate) unknown: u64,
    /// The requests that a node has refused.
    pub refused: u64,
    pub(crate) not_sent: u64,
}

/// The running clients.
pub struct Workload {
    tasks: JoinSet<()>,
    shared: Arc<Shared>,
    phase: watch::Sender<Phase>,
    clients: usize,
}

struct Shared {
    name: String,
    mix: Mix,
    endpoints: watch::Receiver<Vec<ClientUrl>>,
    idle: AtomicUsize,
    /// A logical clock that orders the beginnings and ends of calls.
    clock: AtomicU64,
    /// The next unique value.
    values: AtomicU64,
    /// The newest revision in any response.
    revision: AtomicI64,
    requests: [AtomicU64; 2 * KEYS],
    notes: Mutex<Notes>,
}

struct Notes {
    record: Record,
    counts: Counts,
    /// The times of the acknowledged writes of this epoch.
    writes: Vec<Instant>,
}

impl Workload {
    /// Starts the clients. They are idle until [`work`](Self::work) is called.
    pub fn start(
        name: &str,
        mix: Mix,
        clients: usize,
        seed: u64,
        endpoints: watch::Receiver<Vec<ClientUrl>>,
    ) -> Self {
        let phase = watch::Sender::new(Phase::Idle);
        let notes =
            Notes { record: Record::default(), counts: Counts::default(), writes: Vec::new() };
        let shared = Arc::new(Shared {
            name: name.to_owned(),
            mix,
            endpoints,
            idle: AtomicUsize::new(0),
            clock: AtomicU64::new(1),
            values: AtomicU64::new(1),
            revision: AtomicI64::new(0),
            requests: Default::default(),
            notes: Mutex::new(notes),
        });
        let mut tasks = JoinSet::new();
        for number in 0..clients {
            let random = Pcg64Mcg::seed_from_u64(seed ^ (number as u64 + 1) << 32);
            let shared = Arc::clone(&shared);
            tasks.spawn(WorkloadClient::new(number, random, shared).run(phase.subscribe()));
        }
        Self { tasks, shared, phase, clients }
    }

    /// Starts an epoch.
    pub fn work(&self, epoch: u64) {
        self.shared.lock().writes.clear();
        self.phase.send_replace(Phase::Work(epoch));
    }

    /// Pauses the clients, and returns the record of the epoch.
    ///
    /// # Errors
    /// A client does not end its request.
    pub async fn pause(&self) -> Result<Record, Failure> {
        self.phase.send_replace(Phase::Idle);
        until("all clients have finished their requests", async || {
            (self.shared.idle.load(Ordering::SeqCst) == self.clients).then_some(())
        })
        .await?;
        self.shared.requests.iter().for_each(|count| count.store(0, Ordering::SeqCst));
        Ok(std::mem::take(&mut self.shared.lock().record))
    }

    /// Waits until `count` more writes are acknowledged.
    ///
    /// # Errors
    /// Fails if the writes take minutes.
    pub async fn progress(&self, count: u64) -> Result<(), Failure> {
        let goal = self.counts().writes + count;
        until("writes are acknowledged again", async || {
            (self.counts().writes >= goal).then_some(())
        })
        .await
    }

    /// Returns the longest time without an acknowledged write since a moment of this epoch.
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let mut times = vec![since];
        times.extend(self.shared.lock().writes.iter().filter(|time| **time >= since));
        times.push(Instant::now());
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Returns the numbers of requests so far.
    pub fn counts(&self) -> Counts {
        self.shared.lock().counts
    }

    /// Returns the newest revision in any response.
    pub(crate) fn revision(&self) -> i64 {
        self.shared.revision.load(Ordering::SeqCst)
    }

    /// Returns a time later than all times in the record.
    pub(crate) fn now(&self) -> u64 {
        self.shared.tick()
    }

    /// Stops the clients.
    pub(crate) async fn end(mut self) {
        self.phase.send_replace(Phase::End);
        while self.tasks.join_next().await.is_some() {}
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().expect("no thread panics while it holds the lock")
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    fn value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::SeqCst)
    }
}

impl Notes {
    fn on_write(&mut self) {
        self.counts.writes += 1;
        self.writes.push(Instant::now());
    }

    fn on_error(&mut self, error: &ClientError) {
        match error {
            ClientError::Unreachable(_) => self.counts.not_sent += 1,
            ClientError::Refused(_) => self.counts.refused += 1,
            ClientError::Unknown { .. } => self.counts.unknown += 1,
        }
    }
}
