//! Computes the digest of the state for a *check*, a log entry at which the replicas compare their
//! states.
//!
//! The digest is computed in the background if there is a *standby* (a second copy of the state in
//! this process) or a cheap clone. Otherwise it blocks commands. A replica skips a digest if too
//! many are waiting. It also skips an old check. If the standby turns out to differ from the serving
//! copy, the replica has diverged.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::Index;

use super::Replica;
use super::runner::View;
use crate::app::any::AnyApp;
use crate::app::contract::host::Host;
use crate::app::copies::savepoint::Savepoint;
use crate::app::copies::standby::{Finding, Owner, OwnerLock, Standby};
use crate::app::copies::{DIGESTS_MAX, digest_state};
use crate::app::supervisor::standing::{Divergence, Remedy};
use crate::app::supervisor::{OwnDigest, Supervisor};
use crate::timers::IDLE_TIMERS;
use crate::values::digest::{Digester, Rules};

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Returns whether the engine should call [`View::work_in_background`].
    pub fn has_background_work(&self) -> bool {
        let savepoint = &self.app.savepoint;
        !self.copies.is_empty()
            || savepoint.offered().is_some()
            || savepoint.standby().is_some_and(|standby| standby.has_work())
    }

    /// Returns the time for which captures of the state have blocked commands.
    pub fn capture_wait(&self) -> Duration {
        self.app.pauses.total()
    }

    /// Returns the shortest time of the last digests. A pause of the process makes a single one take longer.
    pub fn usual_digest_time(&self) -> Duration {
        self.digest_times.into_iter().min().unwrap_or_default()
    }

    /// Computes the digest of the state, or leaves that to a thread that has a copy.
    pub(super) fn take_digest(&mut self, check: Index, rules: Rules) -> OwnDigest {
        if !self.supervision().look(|supervisor| supervisor.needs_digest(check)) {
            return OwnDigest::Skipped;
        }
        self.app.savepoint.end_batch(Duration::ZERO);
        let dropped = if let Some(standby) = self.app.savepoint.standby() {
            standby.digest_later(check, rules)
        } else if let Some(copy) = self.host().and_then(|_| self.app.state.copy_cheaply()) {
            let is_full = self.copies.len() == DIGESTS_MAX;
            let dropped = self.copies.pop_back_if(|_| is_full);
            self.copies.push_back((check, rules, copy));
            dropped.map(|(check, ..)| check)
        } else {
            let (digester, time) = self
                .app
                .pauses
                .measure(|| digest_state(self.app.state.erased(), rules, self.stability()));
            return self.note_digest(check, digester, time);
        };
        if let Some(dropped) = dropped {
            self.tell(|supervisor| supervisor.on_digest(dropped, OwnDigest::Skipped));
        }
        OwnDigest::Pending
    }

    fn note_digest(&mut self, check: Index, digester: Digester, time: Duration) -> OwnDigest {
        self.app.savepoint.on_digest(check, &digester);
        self.digest_times.rotate_right(1);
        self.digest_times[0] = time;
        self.app.state_bytes = digester.bytes;
        if self.app.state.has_idle_timers(&digester)
            && !mem::replace(&mut self.has_warned_of_timers, true)
        {
            tracing::warn!("{IDLE_TIMERS}");
        }
        OwnDigest::Taken(digester)
    }

    fn on_digest(&mut self, check: Index, digest: Option<(Digester, Duration)>) {
        let own = digest
            .map_or(OwnDigest::Skipped, |(digester, time)| self.note_digest(check, digester, time));
        self.tell(|supervisor| supervisor.on_digest(check, own));
        self.is_news = true;
    }
}

impl Replica<dyn AnyApp> {
    /// Returns the function that keeps the lag of the standby within its limits, if there is one.
    /// Call it after each batch, without the lock. Without an engine, the standby replays the batch
    /// at once.
    pub(in crate::app) fn pacing(&self) -> Option<impl FnOnce(&View<dyn AnyApp>) + use<>> {
        let standby = Arc::clone(self.app.savepoint.standby()?);
        let host = self.host();
        let state_bytes = self.app.state_bytes;
        Some(move |view: &View<dyn AnyApp>| {
            let Some(host) = host else { return standby.work(view) };
            let start = host.now();
            if standby.hold_back(view, state_bytes) {
                let pause = host.now().saturating_sub(start);
                view.look(|replica| replica.app.pauses.add(pause));
            }
        })
    }

    fn on_difference(&mut self, finding: String) {
        self.tell(|supervisor| supervisor.on_difference(Divergence::new(finding, Remedy::Repair)));
        self.is_news = true;
        // The replica still executes commands, and `force_state` may keep its state.
        if let Ok(savepoint) =
            Savepoint::new(&self.app.state, self.app.state_bytes, None, self.stability())
        {
            self.app.savepoint = savepoint;
            self.tell(Supervisor::on_digests_lost); // The old standby had them in its queue.
        }
    }
}

impl Owner for Replica<dyn AnyApp> {
    fn state_beside(&mut self, standby: &Arc<Standby>) -> Option<&mut dyn AnyApp> {
        let is_own = self.app.savepoint.standby().is_some_and(|own| Arc::ptr_eq(own, standby));
        is_own.then_some(&mut self.app.state)
    }

    fn on_findings(&mut self, standby: &Arc<Standby>, findings: Vec<Finding>) {
        for finding in findings {
            if self.state_beside(standby).is_none() {
                return;
            }
            match finding {
                Finding::Digest(check, digest) => self.on_digest(check, digest),
                Finding::Difference(finding) => self.on_difference(finding),
            }
        }
    }
}

impl OwnerLock for View<dyn AnyApp> {
    type Owner = Replica<dyn AnyApp>;

    fn host(&self) -> Option<Arc<dyn Host>> {
        self.look(Replica::host)
    }

    fn with_owner<T>(&self, change: impl FnOnce(&mut Self::Owner) -> T) -> T {
        self.change(change)
    }
}

impl<A: AnyApp + ?Sized> View<A> {
    /// Computes the digest of the first copy that waits for one. The replica is not locked meanwhile.
    pub fn digest_copy(&self) {
        let taken = self.change(|it| it.copies.pop_front().zip(it.host()));
        let Some(((check, rules, copy), host)) = taken else { return };
        let stability = self.look(|replica| Arc::clone(replica.stability()));
        let start = host.now();
        let digester = digest_state(&*copy, rules, &stability);
        drop(copy);
        let time = host.now().saturating_sub(start);
        self.change(|replica| replica.on_digest(check, Some((digester, time))));
    }
}

impl View<dyn AnyApp> {
    /// Computes a digest, checks the next savepoint, and lets the standby catch up. The replica is
    /// locked only for moments.
    pub fn work_in_background(&self) {
        let (has_copy, offered, standby) = self.look(|replica| {
            let savepoint = &replica.app.savepoint;
            (!replica.copies.is_empty(), savepoint.offered(), savepoint.standby().cloned())
        });
        if has_copy {
            self.digest_copy();
        }
        if let Some(offered) = offered {
            drop(offered.check()); // The savepoint handles the result.
            self.change(|replica| {
                let savepoint = &mut replica.app.savepoint;
                if savepoint.offered().is_some_and(|own| Arc::ptr_eq(&own, &offered)) {
                    savepoint.take_offered();
                }
            });
        }
        if let Some(standby) = standby {
            standby.work(self);
        }
    }
}
