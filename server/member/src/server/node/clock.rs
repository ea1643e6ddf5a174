//! The time of day on which the members agree, although some of their clocks are wrong.
//!
//! ```text
//!   each member, every second ── its time of day ──▶ leader
//!                             ◀── the cluster's ───┘
//! ```
//! In between, the time follows the monotonic clock. The leader continues the time that it knows,
//! and corrects it only if the clocks of a majority of the voters are all ahead of it, or all behind
//! it. So neither a new leader nor a jump of a minority's clocks changes it. Nothing is written to the
//! log. A node that gets no answers uses its own clock.
//!
//! Times are microseconds since 1970.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, UNIX_EPOCH};

use kontiki::NodeId;
use parking_lot::{Mutex, MutexGuard};

/// The time for which the leader uses the report of a member.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// The time for which a node follows the last answer of a leader.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(60);

/// The time of the cluster, as this node knows it.
#[derive(Default)]
pub(crate) struct ClusterClock(Mutex<State>);

#[derive(Default)]
struct State {
    agreed: Option<Reading>,
    /// The clocks of the voters, if this node has been the leader.
    reports: BTreeMap<NodeId, Reading>,
}

/// The time of some clock at an instant of this process.
#[derive(Clone, Copy)]
struct Reading {
    time: i64,
    at: Instant,
}

impl ClusterClock {
    /// Returns the time of the cluster in seconds since 1970.
    pub(crate) fn seconds(&self) -> u64 {
        u64::try_from(self.state().time(Instant::now()) / 1_000_000).unwrap_or(0)
    }

    /// Takes over the time that the leader had at the instant `at`.
    pub(crate) fn set(&self, time: i64, at: Instant) {
        self.state().agreed = Some(Reading { time, at });
    }

    /// Records the clock of a member on the leader. Returns the time of the cluster, or `None` until
    /// a majority of the voters has reported.
    pub(crate) fn on_report(
        &self,
        from: NodeId,
        time: i64,
        voters: &[NodeId],
        now: Instant,
    ) -> Option<i64> {
        let mut state = self.state();
        state.reports.insert(from, Reading { time, at: now });
        state.reports.retain(|id, _| voters.contains(id));
        let fresh = state.reports.values().filter_map(|it| it.advanced(now, REPORT_AGE_MAX));
        let mut clocks: Vec<i64> = fresh.collect();
        clocks.sort_unstable();
        let majority = voters.len() / 2 + 1;
        let earliest = clocks[clocks.len().checked_sub(majority)?];
        let latest = clocks[majority - 1];
        Some(state.time(now).clamp(earliest, latest))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn time(&self, now: Instant) -> i64 {
        self.agreed.and_then(|it| it.advanced(now, ANSWER_AGE_MAX)).unwrap_or_else(own_time)
    }
}

impl Reading {
    /// Returns the time of the clock at `now`, unless the reading is too old.
    fn advanced(self, now: Instant, age_max: Duration) -> Option<i64> {
        let age = now.saturating_duration_since(self.at);
        (age <= age_max).then(|| self.time.saturating_add(micros(age)))
    }
}

/// Returns the time of day of this machine.
pub(crate) fn own_time() -> i64 {
    micros(UNIX_EPOCH.elapsed().unwrap_or_default())
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    /// Returns the answer of a leader whose time is 100, after the reports of the members 1, 2, ….
    fn answer(voters: u64, clocks: &[i64]) -> Option<i64> {
        let (clock, now) = (ClusterClock::default(), Instant::now());
        let voters: Vec<NodeId> = (1..=voters).map(id).collect();
        clock.set(100, now);
        let report = |(from, time): (u64, &i64)| clock.on_report(id(from), *time, &voters, now);
        (1..).zip(clocks).map(report).collect::<Vec<_>>().pop()?
    }

    #[test]
    fn only_a_majority_of_the_voters_moves_the_time() {
        assert_eq!(answer(1, &[500]), Some(500));
        assert_eq!(answer(3, &[500]), None);
        assert_eq!(answer(3, &[500, 99]), Some(100));
        assert_eq!(answer(3, &[500, 99, 101]), Some(101));
        assert_eq!(answer(3, &[500, 600]), Some(500));
        assert_eq!(answer(3, &[5, 6]), Some(6));
        assert_eq!(answer(4, &[1, 2, 500, 600]), Some(100));
        assert_eq!(answer(5, &[i64::MAX, i64::MIN, 100]), Some(100));
        // The last two are learners.
        assert_eq!(answer(3, &[500, 100, 100, 500, 500]), Some(100));
    }

    #[test]
    fn reports_and_answers_advance_until_they_are_too_old() {
        let (clock, began) = (ClusterClock::default(), Instant::now());
        let (voters, after) = ([1, 2, 3].map(id), |seconds| began + Duration::from_secs(seconds));
        clock.on_report(id(1), 0, &voters, began);
        assert_eq!(clock.on_report(id(2), 0, &voters, after(5)), Some(5_000_000));
        assert_eq!(clock.on_report(id(2), 0, &voters, after(6)), None);
        clock.set(0, began);
        assert_eq!(clock.state().time(after(60)), 60_000_000);
        let own = own_time();
        assert!(clock.state().time(after(61)) >= own);
    }
}
