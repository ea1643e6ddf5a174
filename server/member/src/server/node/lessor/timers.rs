//! The expiry times of leases during one term of a leader.
//!
//! The timers read no clock and write nothing to the log. They return what has to be written.
//!
//! ```text
//!   begin ─▶ each lease gets the time left at its last checkpoint, plus an election timeout
//!   on_applied ─▶ the log has granted, checkpointed or revoked a lease
//!   renew ─▶ the lease gets its full time to live again
//!   expired ─▶ leases to revoke; from then on, they cannot be renewed
//!   checkpoints ─▶ leases to checkpoint, because they are long or have been renewed
//! ```
//! A new leader only knows the remaining time that the log contains. So a renewal is confirmed only
//! while the log contains the full time to live, and no other checkpoint may still commit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kontiki::Term;

use crate::proto::kontiki::{LeaseExpired, LeaseRemaining, LeaseRevoke};
use crate::store::{Lease, Leases};

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// The lease was renewed for this many seconds.
    Renewed(i64),
    /// The lease does not exist.
    NotFound,
    /// Not known yet. Retry later.
    Retry,
}

/// The leases during one term, on the leader. `expirations` contains every lease that is not being
/// revoked, and `checkpoints_due` contains the leases with a scheduled checkpoint.
pub(super) struct LeaseTimers {
    term: Term,
    /// The interval between checkpoints.
    interval: Duration,
    leases: BTreeMap<i64, LeaseTimer>,
    expirations: BTreeSet<(Instant, i64)>,
    checkpoints_due: BTreeSet<(Instant, i64)>,
}

struct LeaseTimer {
    /// The replicated state of the lease.
    lease: Lease,
    expires_at: Instant,
    is_revoking: bool,
    checkpoint: Checkpoint,
    /// True if the last checkpoint has failed. It may commit until a later one has.
    is_in_doubt: bool,
}

/// The next checkpoint of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Checkpoint {
    None,
    /// Write the remaining time at this time.
    Remaining(Instant),
    /// Write the full time to live, requested at this time. A renewal waits for this checkpoint.
    Full(Instant),
    InFlight,
}

impl Checkpoint {
    fn due_at(self) -> Option<Instant> {
        match self {
            Self::Remaining(at) | Self::Full(at) => Some(at),
            Self::None | Self::InFlight => None,
        }
    }
}

impl LeaseTimers {
    /// Starts a term with the leases left by earlier terms, whose entries must all be applied. Each
    /// lease is extended by `grace`, because clients could not renew it during the election.
    pub fn begin(
        term: Term,
        leases: &Leases,
        now: Instant,
        grace: Duration,
        interval: Duration,
    ) -> Self {
        let mut timers = Self {
            term,
            interval,
            leases: BTreeMap::new(),
            expirations: BTreeSet::new(),
            checkpoints_due: BTreeSet::new(),
        };
        for (id, lease) in leases {
            timers.insert_lease(*id, *lease, now, now + seconds(lease.remaining) + grace);
        }
        timers
    }

    pub fn term(&self) -> Term {
        self.term
    }

    /// Updates a lease after an entry that changed it was applied.
    pub fn on_applied(&mut self, id: i64, lease: Option<Lease>, now: Instant) {
        let timer = self.leases.get_mut(&id);
        match (lease, timer) {
            (Some(lease), Some(timer)) if lease.granted_at == timer.lease.granted_at => {
                timer.lease = lease;
            }
            (Some(lease), _) => {
                self.remove_lease(id);
                self.insert_lease(id, lease, now, now + seconds(lease.ttl));
            }
            (None, _) => self.remove_lease(id),
        }
    }

    /// Extends a lease to its full time to live. After receiving the request, the caller must have
    /// confirmed that this node is still the leader in this term.
    pub fn renew(&mut self, id: i64, now: Instant) -> Renewal {
        let Some(timer) = self.leases.get_mut(&id) else { return Renewal::NotFound };
        if timer.is_revoking || timer.expires_at <= now {
            return Renewal::Retry;
        }
        let may_be_reduced = timer.is_in_doubt || timer.lease.remaining < timer.lease.ttl;
        self.expirations.remove(&(timer.expires_at, id));
        timer.expires_at = now + seconds(timer.lease.ttl);
        self.expirations.insert((timer.expires_at, id));
        match timer.checkpoint {
            Checkpoint::InFlight | Checkpoint::Full(_) => Renewal::Retry,
            Checkpoint::None | Checkpoint::Remaining(_) if may_be_reduced => {
                self.set_checkpoint(id, Checkpoint::Full(now));
                Renewal::Retry
            }
            Checkpoint::None | Checkpoint::Remaining(_) => {
                let ttl = timer.lease.ttl;
                self.schedule_checkpoint(id, now);
                Renewal::Renewed(ttl)
            }
        }
    }

    /// Returns the remaining seconds of a lease.
    pub fn remaining(&self, id: i64, now: Instant) -> Option<i64> {
        let left = self.leases.get(&id)?.expires_at.saturating_duration_since(now);
        Some(i64::try_from(left.as_secs()).unwrap_or(i64::MAX))
    }

    /// Returns up to `count_max` expired leases to revoke.
    pub fn expired(&mut self, now: Instant, count_max: usize) -> Vec<LeaseRevoke> {
        let mut expired = Vec::new();
        while expired.len() < count_max
            && let Some((_, id)) = self.expirations.pop_first_if(now)
        {
            self.set_checkpoint(id, Checkpoint::None);
            if let Some(timer) = self.leases.get_mut(&id) {
                timer.is_revoking = true;
                let granted_at = timer.lease.granted_at.0;
                let expired_in = LeaseExpired { term: self.term.0, granted_at };
                expired.push(LeaseRevoke { id, expired: Some(expired_in) });
            }
        }
        expired
    }

    /// Schedules another attempt to revoke a lease, after a revocation that failed or whose outcome
    /// is unknown.
    pub fn retry_revoke(&mut self, revoke: &LeaseRevoke, at: Instant) {
        let granted_at = revoke.expired.map_or(0, |expired| expired.granted_at);
        if let Some(timer) = self.leases.get_mut(&revoke.id)
            && timer.is_revoking
            && timer.lease.granted_at.0 == granted_at
        {
            timer.expires_at = at;
            self.expirations.insert((at, revoke.id));
        }
    }

    /// Returns the checkpoints to write now, for up to `count_max` leases. Call
    /// [`on_checkpoint_written`](Self::on_checkpoint_written) or
    /// [`on_checkpoint_failed`](Self::on_checkpoint_failed) when the write has ended.
    pub fn checkpoints(&mut self, now: Instant, count_max: usize) -> Vec<LeaseRemaining> {
        let mut checkpoints = Vec::new();
        while checkpoints.len() < count_max
            && let Some((_, id)) = self.checkpoints_due.pop_first_if(now)
        {
            let Some(timer) = self.leases.get_mut(&id) else { continue };
            let Lease { ttl, granted_at, .. } = timer.lease;
            let left = timer.expires_at.saturating_duration_since(now);
            // Round up, so that leases never expire early.
            let left = left.as_secs() + u64::from(left.subsec_nanos() > 0);
            let left = i64::try_from(left).unwrap_or(i64::MAX).min(ttl);
            let remaining =
                if matches!(timer.checkpoint, Checkpoint::Full(_)) { ttl } else { left };
            timer.checkpoint = Checkpoint::InFlight;
            checkpoints.push(LeaseRemaining { id, granted_at: granted_at.0, remaining });
        }
        checkpoints
    }

    /// Handles a write of checkpoints that was applied.
    pub fn on_checkpoint_written(&mut self, ids: impl IntoIterator<Item = i64>, now: Instant) {
        self.end_checkpoint(ids, now, false);
    }

    /// Handles a write of checkpoints that has failed, or whose outcome is unknown.
    pub fn on_checkpoint_failed(&mut self, ids: impl IntoIterator<Item = i64>, now: Instant) {
        self.end_checkpoint(ids, now, true);
    }

    fn end_checkpoint(
        &mut self,
        ids: impl IntoIterator<Item = i64>,
        now: Instant,
        is_in_doubt: bool,
    ) {
        for id in ids {
            if let Some(timer) = self.leases.get_mut(&id)
                && timer.checkpoint == Checkpoint::InFlight
            {
                timer.is_in_doubt = is_in_doubt;
                self.schedule_checkpoint(id, now);
            }
        }
    }

    /// Returns the time of the next expiry or checkpoint.
    pub fn next_at(&self) -> Option<Instant> {
        let (expirations, checkpoints_due) =
            (self.expirations.first(), self.checkpoints_due.first());
        expirations.into_iter().chain(checkpoints_due).map(|(at, _)| *at).min()
    }

    /// Returns the time of the next expiry.
    pub fn next_expiry(&self) -> Option<Instant> {
        self.expirations.first().map(|(at, _)| *at)
    }

    fn insert_lease(&mut self, id: i64, lease: Lease, now: Instant, expires_at: Instant) {
        self.leases.insert(
            id,
            LeaseTimer {
                lease,
                expires_at,
                is_revoking: false,
                checkpoint: Checkpoint::None,
                is_in_doubt: false,
            },
        );
        self.expirations.insert((expires_at, id));
        self.schedule_checkpoint(id, now);
    }

    fn remove_lease(&mut self, id: i64) {
        self.set_checkpoint(id, Checkpoint::None);
        if let Some(timer) = self.leases.remove(&id) {
            self.expirations.remove(&(timer.expires_at, id));
        }
    }

    /// Schedules the next periodic checkpoint, if the lease lasts longer than the interval.
    fn schedule_checkpoint(&mut self, id: i64, now: Instant) {
        let at = now + self.interval;
        let outlasts_interval =
            self.leases.get(&id).is_some_and(|timer| !timer.is_revoking && timer.expires_at > at);
        self.set_checkpoint(
            id,
            if outlasts_interval { Checkpoint::Remaining(at) } else { Checkpoint::None },
        );
    }

    fn set_checkpoint(&mut self, id: i64, checkpoint: Checkpoint) {
        let Some(timer) = self.leases.get_mut(&id) else { return };
        if let Some(at) = timer.checkpoint.due_at() {
            self.checkpoints_due.remove(&(at, id));
        }
        timer.checkpoint = checkpoint;
        if let Some(at) = checkpoint.due_at() {
            self.checkpoints_due.insert((at, id));
        }
    }
}

/// A set of lease ids ordered by time.
trait TimeQueue {
    /// Removes the first entry if its time has come.
    fn pop_first_if(&mut self, now: Instant) -> Option<(Instant, i64)>;
}

impl TimeQueue for BTreeSet<(Instant, i64)> {
    fn pop_first_if(&mut self, now: Instant) -> Option<(Instant, i64)> {
        self.first().filter(|(at, _)| *at <= now)?;
        self.pop_first()
    }
}

fn seconds(count: i64) -> Duration {
    Duration::from_secs(count.unsigned_abs())
}

#[cfg(test)]
mod tests;
