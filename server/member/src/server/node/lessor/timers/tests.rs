//! Tests of lease expiry in virtual time.

use std::time::{Duration, Instant};

use kontiki::{Index, Term};
use proptest::collection::vec;
use proptest::prelude::*;

use super::{LeaseTimers, Renewal};
use crate::proto::kontiki::LeaseRemaining;
use crate::store::{Lease, Leases};

const GRACE: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(300);

fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn lease(ttl: i64) -> Lease {
    Lease { ttl, remaining: ttl, granted_at: Index(1) }
}

/// Starts a term with the given leases.
fn timers(leases: &[(i64, Lease)], now: Instant) -> LeaseTimers {
    let leases = leases.iter().copied().collect::<Leases>();
    LeaseTimers::begin(Term(3), &leases, now, GRACE, INTERVAL)
}

fn ids(timers: &mut LeaseTimers, now: Instant) -> Vec<i64> {
    timers.expired(now, 100).iter().map(|revoke| revoke.id).collect()
}

#[test]
fn a_lease_expires_exactly_after_its_time_to_live() {
    let begin = Instant::now();
    let mut timers = timers(&[], begin);
    assert_eq!(timers.next_at(), None);
    timers.on_applied(7, Some(lease(5)), begin);
    timers.on_applied(8, Some(lease(9)), begin);
    assert_eq!(timers.next_at(), Some(begin + secs(5)));
    assert_eq!(ids(&mut timers, begin + secs(5) - Duration::from_nanos(1)), [0; 0]);
    let revokes = timers.expired(begin + secs(5), 100);
    let [revoke] = &revokes[..] else { panic!("{revokes:?}") };
    let expired = revoke.expired.expect("revoked by a leader");
    assert_eq!((revoke.id, expired.term, expired.granted_at), (7, 3, 1));
    assert_eq!(ids(&mut timers, begin + secs(5)), [0; 0], "returned only once");
    assert_eq!(timers.next_at(), Some(begin + secs(9)));
    timers.on_applied(7, None, begin + secs(5));
    assert_eq!(timers.renew(7, begin + secs(5)), Renewal::NotFound);
    assert_eq!(timers.remaining(7, begin), None);
}

#[test]
fn renewing_restores_the_full_time_to_live() {
    let begin = Instant::now();
    let mut timers = timers(&[], begin);
    timers.on_applied(7, Some(lease(5)), begin);
    assert_eq!(timers.renew(7, begin + secs(4)), Renewal::Renewed(5));
    assert_eq!(timers.remaining(7, begin + secs(6)), Some(3));
    assert_eq!(ids(&mut timers, begin + secs(8)), [0; 0]);
    assert_eq!(ids(&mut timers, begin + secs(9)), [7]);
}

#[test]
fn an_expired_lease_cannot_be_renewed_before_its_revocation_is_applied() {
    let begin = Instant::now();
    let mut timers = timers(&[], begin);
    timers.on_applied(7, Some(lease(5)), begin);
    let over = begin + secs(5);
    assert_eq!(timers.renew(7, over), Renewal::Retry, "expired, but not revoked yet");
    let revoke = timers.expired(over, 100).remove(0);
    assert_eq!(timers.renew(7, over), Renewal::Retry);
    // The revocation failed, or its outcome is unknown. The lease must be revoked again, and never
    // renewed.
    timers.retry_revoke(&revoke, over + secs(1));
    assert_eq!(timers.renew(7, over), Renewal::Retry);
    assert_eq!(timers.next_at(), Some(over + secs(1)));
    assert_eq!(ids(&mut timers, over), [0; 0]);
    assert_eq!(ids(&mut timers, over + secs(1)), [7]);
    // A new lease with the same id is not affected.
    let other = Lease { granted_at: Index(2), ..lease(5) };
    timers.on_applied(7, Some(other), over + secs(1));
    timers.retry_revoke(&revoke, over + secs(2));
    assert_eq!(timers.renew(7, over + secs(1)), Renewal::Renewed(5));
    assert_eq!(timers.next_at(), Some(over + secs(6)));
}

#[test]
fn limits_the_number_of_concurrent_revocations() {
    let begin = Instant::now();
    let leases: Vec<_> = (1..=10).map(|id| (id, lease(5))).collect();
    let mut timers = timers(&leases, begin);
    let over = begin + secs(6);
    assert_eq!(timers.expired(over, 4).len(), 4);
    assert_eq!(timers.expired(over, 0).len(), 0);
    assert_eq!(timers.expired(over, 4).len(), 4);
    assert_eq!(timers.expired(over, 4).len(), 2);
}

#[test]
fn a_new_leader_extends_the_checkpointed_time_by_the_election_timeout() {
    let begin = Instant::now();
    let checkpointed = Lease { remaining: 100, ..lease(900) };
    let mut timers = timers(&[(7, checkpointed), (8, lease(50))], begin);
    assert_eq!(timers.remaining(7, begin), Some(101));
    assert_eq!(timers.remaining(8, begin), Some(51));
    assert_eq!(ids(&mut timers, begin + secs(51)), [8]);
    assert_eq!(ids(&mut timers, begin + secs(101)), [7]);
}

fn checkpoints(timers: &mut LeaseTimers, now: Instant) -> Vec<(i64, i64)> {
    timers
        .checkpoints(now, 100)
        .iter()
        .map(|checkpoint| (checkpoint.id, checkpoint.remaining))
        .collect()
}

#[test]
fn checkpoints_only_leases_longer_than_the_interval() {
    let begin = Instant::now();
    let mut timers = timers(&[], begin);
    timers.on_applied(7, Some(lease(700)), begin);
    timers.on_applied(8, Some(lease(300)), begin);
    let at = begin + INTERVAL;
    assert_eq!(checkpoints(&mut timers, at - Duration::from_nanos(1)), []);
    assert_eq!(checkpoints(&mut timers, at + Duration::from_millis(1)), [(7, 400)], "rounded up");
    assert_eq!(checkpoints(&mut timers, at + INTERVAL), [], "a checkpoint is in flight");
    timers.on_applied(7, Some(Lease { remaining: 400, ..lease(700) }), at);
    timers.on_checkpoint_written([7], at);
    assert_eq!(checkpoints(&mut timers, at + INTERVAL), [(7, 100)]);
    // The outcome is unknown. The schedule continues, but too little time is left for another
    // checkpoint.
    timers.on_checkpoint_failed([7], at + INTERVAL);
    assert_eq!(checkpoints(&mut timers, at + 3 * INTERVAL), []);
}

#[test]
fn a_renewal_waits_for_a_checkpoint_of_the_full_time_to_live() {
    let begin = Instant::now();
    let mut timers = timers(&[], begin);
    timers.on_applied(7, Some(lease(700)), begin);
    // Each renewal postpones the checkpoint.
    assert_eq!(timers.renew(7, begin + secs(200)), Renewal::Renewed(700));
    assert_eq!(checkpoints(&mut timers, begin + secs(499)), []);
    let at = begin + secs(500);
    assert_eq!(checkpoints(&mut timers, at), [(7, 400)]);
    // This checkpoint may be appended after the renewal, and would mislead a later leader.
    assert_eq!(timers.renew(7, at + secs(1)), Renewal::Retry);
    timers.on_applied(7, Some(Lease { remaining: 400, ..lease(700) }), at + secs(2));
    timers.on_checkpoint_written([7], at + secs(2));
    assert_eq!(timers.renew(7, at + secs(3)), Renewal::Retry);
    assert_eq!(timers.renew(7, at + secs(4)), Renewal::Retry);
    assert_eq!(timers.next_at(), Some(at + secs(3)), "immediately");
    assert_eq!(
        checkpoints(&mut timers, at + secs(9)),
        [(7, 700)],
        "the full time to live, despite the delay"
    );
    assert_eq!(timers.renew(7, at + secs(10)), Renewal::Retry);
    timers.on_applied(7, Some(lease(700)), at + secs(11));
    timers.on_checkpoint_written([7], at + secs(11));
    assert_eq!(timers.renew(7, at + secs(12)), Renewal::Renewed(700));
    assert_eq!(timers.remaining(7, at + secs(12)), Some(700));
}

#[test]
fn a_renewal_waits_while_a_failed_checkpoint_may_still_commit() {
    let begin = Instant::now();
    let mut timers = timers(&[], begin);
    timers.on_applied(7, Some(lease(360)), begin);
    let mut now = begin + INTERVAL;
    for remaining in [60, 360] {
        assert_eq!(checkpoints(&mut timers, now), [(7, remaining)]);
        now += secs(7);
        timers.on_checkpoint_failed([7], now);
        assert_eq!(timers.renew(7, now), Renewal::Retry);
    }
    assert_eq!(checkpoints(&mut timers, now), [(7, 360)]);
    timers.on_applied(7, Some(Lease { remaining: 60, ..lease(360) }), now);
    timers.on_applied(7, Some(lease(360)), now);
    timers.on_checkpoint_written([7], now);
    assert_eq!(timers.renew(7, now), Renewal::Renewed(360));
}

#[test]
fn removed_leases_leave_no_state() {
    let begin = Instant::now();
    let mut timers = timers(&[(7, lease(700)), (8, lease(5))], begin);
    assert_eq!(checkpoints(&mut timers, begin + INTERVAL), [(7, 401)]);
    timers.on_applied(7, None, begin);
    timers.on_applied(8, None, begin);
    timers.on_checkpoint_written([7], begin);
    assert_eq!(timers.next_at(), None);
    assert!(
        timers.leases.is_empty()
            && timers.expirations.is_empty()
            && timers.checkpoints_due.is_empty()
    );
}

/// The next event for a lease.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Time passes, in milliseconds. The flag tells if writes to the log succeed.
    Pass(u64, bool),
    Renew,
    /// There is no leader for some milliseconds, then a new one. The flag tells if a checkpoint in
    /// flight still reached the log.
    Failover(u64, bool),
}

fn step(renews: bool) -> impl Strategy<Value = Step> {
    let renew = if renews { 3 } else { 0 };
    prop_oneof![
        6 => (1u64..9000, proptest::bool::weighted(0.9)).prop_map(|(ms, is)| Step::Pass(ms, is)),
        renew => Just(Step::Renew),
        2 => (0u64..2000, any::<bool>()).prop_map(|(ms, is)| Step::Failover(ms, is)),
    ]
}

/// A lease, its replicated state, and the current leader.
struct Simulation {
    now: Instant,
    log: Option<Lease>,
    timers: LeaseTimers,
    /// A checkpoint that is not in the log yet.
    in_flight: Option<LeaseRemaining>,
}

impl Simulation {
    const INTERVAL: Duration = Duration::from_secs(7);

    fn new(ttl: i64) -> Self {
        let (now, log) = (Instant::now(), Some(lease(ttl)));
        let mut timers = LeaseTimers::begin(Term(1), &Leases::new(), now, GRACE, Self::INTERVAL);
        timers.on_applied(7, log, now);
        Self { now, log, timers, in_flight: None }
    }

    /// Advances time to `until`, and handles everything that becomes due.
    fn pass(&mut self, until: Instant, succeeds: bool) {
        while let Some(at) = self.timers.next_at().filter(|at| *at <= until) {
            self.now = self.now.max(at);
            for revoke in self.timers.expired(self.now, 10) {
                match succeeds {
                    true => self.log = None,
                    false => self.timers.retry_revoke(&revoke, self.now + secs(1)),
                }
            }
            self.apply_in_flight();
            self.in_flight = self.timers.checkpoints(self.now, 10).pop();
            if succeeds {
                self.apply_in_flight();
            }
            self.timers.on_applied(7, self.log, self.now);
        }
        self.now = until;
        self.apply_in_flight();
        self.timers.on_applied(7, self.log, self.now);
    }

    /// Applies the checkpoint in flight.
    fn apply_in_flight(&mut self) {
        if let Some(checkpoint) = self.in_flight.take() {
            if let Some(lease) = &mut self.log {
                lease.remaining = checkpoint.remaining;
            }
            self.timers.on_applied(7, self.log, self.now);
            self.timers.on_checkpoint_written([7], self.now);
        }
    }

    fn fail_over(&mut self, gap: Duration, succeeds: bool) {
        if succeeds {
            self.apply_in_flight();
        }
        self.in_flight = None;
        self.now += gap;
        let leases = self.log.iter().map(|lease| (7, *lease)).collect();
        let interval = Self::INTERVAL;
        self.timers = LeaseTimers::begin(Term(2), &leases, self.now, GRACE, interval);
    }
}

proptest! {
    #[test]
    fn a_renewed_lease_never_expires_early(
        ttl in 2i64..60,
        steps in vec(step(true), 1..120),
    ) {
        let mut simulation = Simulation::new(ttl);
        let full_ttl = secs(ttl.unsigned_abs());
        let mut expires_after = simulation.now + full_ttl;
        for step in steps {
            let before = simulation.now;
            match step {
                Step::Pass(ms, succeeds) => {
                    simulation.pass(before + Duration::from_millis(ms), succeeds);
                }
                Step::Renew => {
                    if simulation.timers.renew(7, simulation.now) == Renewal::Renewed(ttl) {
                        expires_after = simulation.now + full_ttl;
                    }
                }
                Step::Failover(ms, succeeds) => {
                    simulation.fail_over(Duration::from_millis(ms), succeeds);
                }
            }
            if simulation.log.is_none() {
                let early = expires_after.saturating_duration_since(simulation.now);
                prop_assert!(early.is_zero(), "{early:?} early");
                break;
            }
        }
    }

    #[test]
    fn an_abandoned_lease_expires_despite_leader_changes(
        ttl in 2i64..60,
        steps in vec(step(false), 1..120),
    ) {
        let mut simulation = Simulation::new(ttl);
        let begin = simulation.now;
        // Each failover can extend the lease by the time since the last checkpoint, by the grace
        // period of the new leader, and by the time without a leader.
        let mut latest = begin + secs(ttl.unsigned_abs());
        for step in steps {
            match step {
                Step::Pass(ms, _) => {
                    simulation.pass(simulation.now + Duration::from_millis(ms), true);
                }
                Step::Renew => {}
                Step::Failover(ms, _) => {
                    let gap = Duration::from_millis(ms);
                    simulation.fail_over(gap, true);
                    latest += gap + GRACE + Simulation::INTERVAL + secs(1);
                }
            }
            if simulation.log.is_none() {
                return Ok(());
            }
            prop_assert!(simulation.now < latest, "{:?} late", simulation.now - latest);
        }
    }
}
