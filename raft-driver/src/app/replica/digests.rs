//! Computes the digest of the state for a *check*, a log entry at which the replicas compare their
//! states.
//!
//! The digest is computed in the background if there is a *standby* (a second copy of the state in
//! this process) or a cheap clone. Otherwise commands wait while the state is encoded, and for a small state or a
//! doubted order also for the digest. A replica skips a digest if too
//! many are waiting. It also skips an old check. If the standby turns out to differ from the serving
//! copy, the replica has diverged.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::Index;

use super::runner::View;
use super::{Executor, Replica};
use crate::app::any::AnyApp;
use crate::app::contract::host::Host;
use crate::app::copies::savepoint::Savepoint;
use crate::app::copies::standby::{Finding, Owner, OwnerLock, Standby};
use crate::app::copies::surveys::{DIGESTS_MAX, Surveyed, Transcribed};
use crate::app::supervisor::standing::{Divergence, Remedy};
use crate::app::supervisor::{Inquiry, OwnDigest, Supervisor};
use crate::threshold::Threshold;
use crate::timers::IDLE_TIMERS;

/// The size of a state from which its digest is worth a change of threads.
const LARGE_BYTES: Threshold<u64> = Threshold { usual: 1 << 20, shrunk: 256 };

/// The work on a digest that needs no lock.
pub(super) enum Unfinished {
    /// A cheap copy of the state waits for its pass.
    Copy(Box<dyn AnyApp>, Inquiry),
    /// The bytes of the state wait for their pass.
    Transcribed(Transcribed),
    /// The order of the state waits for its test.
    Untested(Box<Surveyed>),
}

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

    /// Returns the size of the capture that another thread still digests or verifies, if there is one.
    pub fn unfinished_capture_bytes(&self) -> Option<u64> {
        let Executor { savepoint, pauses, state_bytes, .. } = &self.app;
        let offered = savepoint.offered().map(|offered| offered.len_bytes() as u64);
        offered.or(pauses.scratch.is_in_use().then_some(*state_bytes))
    }

    /// Returns the time that a digest of the state takes at the best rate of the last ones. A pause of the process makes
    /// a single one take longer.
    pub fn usual_digest_time(&self) -> Duration {
        let (_, present_bytes) = self.digest_times[0];
        let at_present_size = |(time, bytes): (Duration, u64)| {
            time.mul_f64((present_bytes + 1) as f64 / (bytes + 1) as f64)
        };
        self.digest_times.into_iter().map(at_present_size).min().unwrap_or_default()
    }

    /// Computes the digest of the state, or leaves that to a thread that has a copy.
    pub(super) fn take_digest(&mut self, check: Index) -> OwnDigest {
        let Some(inquiry) = self.tell(|supervisor| supervisor.begin_digest(check)) else {
            return OwnDigest::Skipped;
        };
        self.app.savepoint.end_batch(Duration::ZERO);
        let dropped = if let Some(standby) = self.app.savepoint.standby() {
            standby.digest_later(check, inquiry)
        } else if let Some(copy) = self.host().and_then(|_| self.app.state.copy_cheaply()) {
            self.finish_later(check, Unfinished::Copy(copy, inquiry))
        } else if let Some(transcribed) = self.transcribe(&inquiry) {
            self.finish_later(check, Unfinished::Transcribed(transcribed))
        } else {
            let pass = || Surveyed::of(self.app.state.erased(), self.findings(), inquiry);
            let (mut surveyed, time) = self.app.pauses.measure(pass);
            surveyed.time = time;
            if !surveyed.needs_test() || self.host().is_none() {
                return self.note_digest(check, surveyed.tested(self.findings()));
            }
            self.finish_later(check, Unfinished::Untested(Box::new(surveyed)))
        };
        if let Some(dropped) = dropped {
            self.tell(|supervisor| supervisor.on_digest(dropped, OwnDigest::Skipped));
        }
        OwnDigest::Pending
    }

    /// Encodes a large state for another thread, unless a test of its order may need the state itself. Only one
    /// such copy waits at a time, because it is as large as the state.
    fn transcribe(&self, inquiry: &Inquiry) -> Option<Transcribed> {
        let is_plain = inquiry.doubts.is_empty() && inquiry.known.is_empty();
        let is_large = self.app.state_bytes >= LARGE_BYTES.get();
        self.host().filter(|_| is_plain && is_large && self.copies.is_empty())?;
        let Executor { pauses, state, .. } = &self.app;
        let (transcribed, time) =
            pauses.measure(|| Transcribed::of(state.erased(), pauses.scratch.take()));
        let mut transcribed = transcribed?;
        transcribed.time = time;
        Some(transcribed)
    }

    /// Asks for another check if the order of the state is in doubt at the last one.
    pub(super) fn check_again_if_doubted(&mut self) {
        if self.supervision().look(Supervisor::unsettled_check) == Some(self.checked) {
            self.checked = Index::ZERO;
        }
    }

    /// Queues a digest. Returns the check whose digest was dropped to keep the queue bounded, if any.
    fn finish_later(&mut self, check: Index, work: Unfinished) -> Option<Index> {
        let is_full = self.copies.len() == DIGESTS_MAX;
        let dropped = self.copies.pop_back_if(|_| is_full);
        self.copies.push_back((check, work));
        dropped.map(|(check, _)| check)
    }

    fn note_digest(&mut self, check: Index, surveyed: Surveyed) -> OwnDigest {
        let Surveyed { survey, timers, time, .. } = surveyed;
        self.app.savepoint.on_digest(check, &survey.digest);
        self.digest_times.rotate_right(1);
        self.digest_times[0] = (time, survey.bytes);
        self.app.state_bytes = survey.bytes;
        if self.app.state.has_idle_timers(timers)
            && !mem::replace(&mut self.has_warned_of_timers, true)
        {
            tracing::warn!("{IDLE_TIMERS}");
        }
        OwnDigest::Taken(survey)
    }

    fn on_digest(&mut self, check: Index, surveyed: Option<Surveyed>) {
        let own = surveyed.map_or(OwnDigest::Skipped, |surveyed| self.note_digest(check, surveyed));
        self.tell(|supervisor| supervisor.on_digest(check, own));
        self.check_again_if_doubted();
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
            Savepoint::new(&self.app.state, self.app.state_bytes, None, self.findings())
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
                Finding::Digest(check, digest) => self.on_digest(check, digest.map(|boxed| *boxed)),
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
        let Some(((check, work), host)) = taken else { return };
        let findings = self.look(|replica| Arc::clone(replica.findings()));
        let start = host.now();
        let timed = |mut surveyed: Surveyed| {
            surveyed.time += host.now().saturating_sub(start);
            surveyed
        };
        let surveyed = match work {
            Unfinished::Copy(copy, inquiry) => timed(Surveyed::of(&*copy, &findings, inquiry)),
            Unfinished::Transcribed(transcribed) => timed(transcribed.surveyed(&findings)),
            Unfinished::Untested(surveyed) => *surveyed,
        };
        let surveyed = surveyed.tested(&findings);
        self.change(|replica| replica.on_digest(check, Some(surveyed)));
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
