//! Renews leases and revokes expired ones. Only the leader does this.
//!
//! ```text
//!   leadership ─▶ read (own term applied) ─▶ LeaseTimers ─▶ revocations, checkpoints ─▶ log
//!   keep-alive on any node ─▶ the leader ─▶ read (leadership confirmed) ─▶ renew
//!   Machine ─▶ Lessor::on_applied: leases changed by the log
//! ```
//! A deposed leader cannot renew a lease, because its read fails. Its revocations and checkpoints
//! carry its term, and have no effect if they are appended in a later one.

mod timers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use kontiki::status::LeadershipWatch;
use kontiki::{Consistency, Term};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use super::backend::{Backend, RETRY_PAUSE};
use crate::proto::kontiki::command::Action;
use crate::proto::kontiki::{LeaseCheckpoint, LeaseRevoke};
use crate::store::{Caller, StoreReader, encode};
use timers::LeaseTimers;
pub(crate) use timers::Renewal;

/// The maximum number of concurrent revocations.
const REVOKES_MAX: usize = 64;
/// The pause before a failed revocation is retried.
const REVOKE_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of leases in a checkpoint.
const CHECKPOINT_LEASES_MAX: usize = 1000;

/// Tracks when leases expire while this node is the leader. Clones share the state.
#[derive(Clone)]
pub(crate) struct Lessor(Arc<Shared>);

struct Shared {
    reader: StoreReader,
    /// `None` unless this node is the leader and has applied all entries of earlier terms.
    timers: Mutex<Option<LeaseTimers>>,
    /// Held while the timers are created or updated from the store, so that they miss no entry.
    /// Unlike `timers`, it may be held for long.
    reading: Mutex<()>,
    /// The next expiry or checkpoint may be earlier than before.
    changed: Notify,
    /// The interval between checkpoints of a lease.
    interval: Duration,
}

/// The result of a write to the log.
enum WriteOutcome {
    Revoke(LeaseRevoke, bool),
    Checkpoint(Vec<i64>, bool),
}

impl Lessor {
    /// Creates a lessor for the store behind `reader`. The remaining time of a lease is written to
    /// the log every `interval`.
    pub fn new(reader: StoreReader, interval: Duration) -> Self {
        Self(Arc::new(Shared {
            reader,
            timers: Mutex::default(),
            reading: Mutex::default(),
            changed: Notify::new(),
            interval,
        }))
    }

    /// Updates the leases changed by applied entries. Must be called in log order.
    pub fn on_applied(&self, ids: &[i64]) {
        let _reading = self.0.reading.lock();
        let leases: Vec<_> = ids.iter().map(|id| (*id, self.0.reader.lease(*id))).collect();
        let mut timers = self.timers();
        let Some(timers) = &mut *timers else { return };
        for (id, lease) in leases {
            timers.on_applied(id, lease, Instant::now());
        }
        self.0.changed.notify_one();
    }

    /// Starts the timers of all leases. From then on, applied entries reach them through
    /// [`on_applied`](Self::on_applied). Blocks, because there may be many.
    fn begin(&self, term: Term, grace: Duration) {
        let _reading = self.0.reading.lock();
        let (leases, now) = (self.0.reader.leases(), Instant::now());
        let timers = LeaseTimers::begin(term, &leases, now, grace, self.0.interval);
        *self.timers() = Some(timers);
    }

    /// Returns the remaining seconds of leases, or `None` if this node is not the leader. The inner
    /// value is `None` if a lease does not exist.
    pub fn times(&self, ids: &[i64]) -> Option<Vec<Option<i64>>> {
        let now = Instant::now();
        let timers = self.timers();
        let timers = timers.as_ref()?;
        Some(ids.iter().map(|id| timers.remaining(*id, now)).collect())
    }

    /// Renews leases. Returns `None` if this node is not the leader.
    pub async fn renew(&self, backend: &Backend, ids: &[i64]) -> Option<Vec<Renewal>> {
        let term = self.timers().as_ref()?.term();
        // The read confirms leadership with a new round of messages, so any later leader is elected
        // after this point.
        backend.node.read(Consistency::Linearizable).await.ok()?;
        if !leads_in(backend, term) {
            return None;
        }
        let renewals = {
            let mut timers = self.timers();
            let timers = timers.as_mut().filter(|timers| timers.term() == term)?;
            let now = Instant::now();
            ids.iter().map(|id| timers.renew(*id, now)).collect::<Vec<_>>()
        };
        if renewals.contains(&Renewal::Retry) {
            self.0.changed.notify_one();
        }
        Some(renewals)
    }

    /// Runs the lessor until the node stops.
    pub async fn run(self, backend: Backend) {
        tokio::select! {
            () = self.lead(&backend) => {}
            _ = backend.node.stopped() => {}
        }
    }

    async fn lead(&self, backend: &Backend) {
        let mut leadership = backend.node.leadership();
        loop {
            let seen = leadership.current();
            let has_stopped = match seen.is_leader() {
                true => self.lead_in(backend, seen.term, &mut leadership).await.is_none(),
                false => leadership.changed().await.is_none(),
            };
            *self.timers() = None;
            if has_stopped {
                return;
            }
        }
    }

    /// Manages the leases while this node is the leader in `term`. Returns `None` when the node
    /// stops.
    async fn lead_in(
        &self,
        backend: &Backend,
        term: Term,
        leadership: &mut LeadershipWatch,
    ) -> Option<()> {
        let leads = || leads_in(backend, term);
        // Until an entry of this term is applied, the store may lack committed entries.
        while let Err(error) = backend.node.read(Consistency::Linearizable).await {
            if !leads() {
                return Some(());
            }
            tracing::debug!(%error, "waiting to apply earlier terms before managing leases");
            sleep(RETRY_PAUSE).await;
        }
        if leads() {
            let (lessor, grace) = (self.clone(), backend.config.election_timeout);
            tokio::task::spawn_blocking(move || lessor.begin(term, grace)).await.ok()?;
        }
        let (mut writing, mut revoking, mut is_checkpointing) = (JoinSet::new(), 0, false);
        while leads() {
            let (revokes, checkpoint, next_at) = self.due(REVOKES_MAX - revoking, is_checkpointing);
            revoking += revokes.len();
            for revoke in revokes {
                writing.spawn(write_revoke(backend.clone(), revoke));
            }
            if let Some(checkpoint) = checkpoint {
                is_checkpointing = true;
                writing.spawn(write_checkpoint(backend.clone(), checkpoint));
            }
            // Without a free slot for a revocation, do not wake up for the next expiry.
            let next_at = next_at.filter(|_| revoking < REVOKES_MAX);
            let timer = sleep_until(next_at.unwrap_or_else(Instant::now).into());
            tokio::select! {
                changed = leadership.changed() => drop(changed?),
                Some(written) = writing.join_next() => match written {
                    Ok(WriteOutcome::Revoke(revoke, is_done)) => {
                        revoking -= 1;
                        self.on_revoke_written(&revoke, is_done);
                    }
                    Ok(WriteOutcome::Checkpoint(ids, is_done)) => {
                        is_checkpointing = false;
                        self.on_checkpoint_written(ids, is_done);
                    }
                    Err(panic) => tracing::error!(%panic, "lease write panicked"),
                },
                () = self.0.changed.notified() => {}
                () = timer, if next_at.is_some() => {}
            }
        }
        Some(())
    }

    /// Returns the revocations and the checkpoint to write now, and the time of the next one.
    fn due(
        &self,
        revokes_max: usize,
        is_checkpointing: bool,
    ) -> (Vec<LeaseRevoke>, Option<LeaseCheckpoint>, Option<Instant>) {
        let mut timers = self.timers();
        let Some(timers) = &mut *timers else { return (Vec::new(), None, None) };
        let now = Instant::now();
        let revokes = timers.expired(now, revokes_max);
        // Write checkpoints one at a time, so that they reach the log in order.
        let leases = if is_checkpointing {
            Vec::new()
        } else {
            timers.checkpoints(now, CHECKPOINT_LEASES_MAX)
        };
        let checkpoint = LeaseCheckpoint { term: timers.term().0, leases };
        let is_checkpointing = is_checkpointing || !checkpoint.leases.is_empty();
        let next_at = if is_checkpointing { timers.next_expiry() } else { timers.next_at() };
        (revokes, Some(checkpoint).filter(|checkpoint| !checkpoint.leases.is_empty()), next_at)
    }

    fn on_revoke_written(&self, revoke: &LeaseRevoke, is_done: bool) {
        if let Some(timers) = &mut *self.timers()
            && !is_done
        {
            timers.retry_revoke(revoke, Instant::now() + REVOKE_PAUSE);
        }
    }

    fn on_checkpoint_written(&self, ids: Vec<i64>, is_done: bool) {
        let Some(timers) = &mut *self.timers() else { return };
        if is_done {
            timers.on_checkpoint_written(ids, Instant::now());
        } else {
            timers.on_checkpoint_failed(ids, Instant::now());
        }
    }

    fn timers(&self) -> MutexGuard<'_, Option<LeaseTimers>> {
        self.0.timers.lock()
    }
}

/// Returns true if this node believes that it is the leader in `term`. After a linearizable read,
/// this confirms that it was the leader when the read started.
fn leads_in(backend: &Backend, term: Term) -> bool {
    let seen = backend.node.leadership().current();
    seen.is_leader() && seen.term == term
}

async fn write_revoke(backend: Backend, revoke: LeaseRevoke) -> WriteOutcome {
    // An error response means that the lease no longer exists, which is fine. The term is checked
    // when the entry is applied.
    let applied = backend.node.propose(encode(&Caller::Node, Action::LeaseRevoke(revoke))).await;
    WriteOutcome::Revoke(revoke, applied.is_ok())
}

async fn write_checkpoint(backend: Backend, checkpoint: LeaseCheckpoint) -> WriteOutcome {
    let ids = checkpoint.leases.iter().map(|lease| lease.id).collect();
    let applied =
        backend.node.propose(encode(&Caller::Node, Action::LeaseCheckpoint(checkpoint))).await;
    if let Err(error) = &applied {
        tracing::debug!(%error, "lease checkpoint failed");
    }
    WriteOutcome::Checkpoint(ids, applied.is_ok())
}
