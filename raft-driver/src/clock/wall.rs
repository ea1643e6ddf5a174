//! The wall clocks of the voters, from which a leader corrects the [time of day](crate::sessions::Clocks).
//!
//! Invariant: **the time of day moves only if the clocks of a majority of the voters are all ahead of it, or all
//! behind it.** So neither a minority of wrong clocks nor a new leader changes it.
//!
//! The leader reads the clocks by RPC once per second. A reply was made between the start and the end of its
//! RPC, so each clock is known as a [`Range`], and a slow network only widens that range.
//!
//! The leader appends a [`Correction`] before the first proposal of its term, and before any later one if the range
//! has moved. So an idle group writes nothing for it. The leader of a hosted group uses the time of its root.

use std::time::Duration;

use kontiki_core::Instant;

use super::{Reading, ReplicatedClock, Role, Source, State};
use crate::sessions::{Clocks, Correction, TOLERANCE_MS, signed};

/// The time for which a range follows the local clock, which drifts.
const AGE_MAX: Duration = Duration::from_secs(10);

/// The least and the greatest distance from another clock to a time of day, in milliseconds. That other clock is the
/// local one, unless a name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    earliest_ms: i64,
    latest_ms: i64,
}

/// The reply to an RPC for the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TimeReply {
    /// The replicated clock, if the peer knows it.
    pub reading: Option<Reading>,
    /// The wall clock of the peer, in milliseconds since 1970.
    wall_ms: i64,
    /// The range of a majority, if the peer knows it.
    agreed_ms: Option<(i64, i64)>,
}

/// A replica's knowledge of the time of day.
#[derive(Debug, Default)]
pub(super) struct WallClocks {
    /// The range of a majority, and the time at which it was learned.
    agreed: Option<(Range, Instant)>,
    /// The range in the last correction of this term, relative to the replicated clock.
    pub(super) logged: Option<Range>,
    /// The clocks in the state of a root.
    applied: Clocks,
}

impl Range {
    /// Returns the range of a wall clock that was read at `now`.
    pub fn of_own(now: Instant, unix_time: Duration) -> Self {
        Self::at(unix_ms(unix_time)).shifted(-local_ms(now))
    }

    /// Returns the range beyond which no majority of so many voters lies. `None` without a majority.
    pub fn of_majority(clocks: &[Self], voters: usize) -> Option<Self> {
        let mut earliest = Vec::from_iter(clocks.iter().map(|clock| clock.earliest_ms));
        let mut latest = Vec::from_iter(clocks.iter().map(|clock| clock.latest_ms));
        earliest.sort_unstable_by(|a, b| b.cmp(a));
        latest.sort_unstable();
        Some(Self { earliest_ms: *earliest.get(voters / 2)?, latest_ms: *latest.get(voters / 2)? })
    }

    fn at(time_ms: i64) -> Self {
        Self { earliest_ms: time_ms, latest_ms: time_ms }
    }

    /// Returns the range of times that a peer has read during an RPC.
    fn of_rpc((earliest_ms, latest_ms): (i64, i64), asked_at: Instant, now: Instant) -> Self {
        let bounded = |time_ms: i64| signed(time_ms.max(0) as u64);
        Self {
            earliest_ms: bounded(earliest_ms) - local_ms(now),
            latest_ms: bounded(latest_ms.max(earliest_ms)) - local_ms(asked_at),
        }
    }

    fn shifted(self, by_ms: i64) -> Self {
        Self { earliest_ms: self.earliest_ms + by_ms, latest_ms: self.latest_ms + by_ms }
    }

    fn widened(self, by_ms: i64) -> Self {
        Self { earliest_ms: self.earliest_ms - by_ms, latest_ms: self.latest_ms + by_ms }
    }

    fn contains(self, other: Self) -> bool {
        self.earliest_ms <= other.earliest_ms && other.latest_ms <= self.latest_ms
    }
}

impl TimeReply {
    /// Returns the wall clock of the peer, after an RPC that has lasted from `asked_at` to `now`.
    pub fn wall_clock(&self, asked_at: Instant, now: Instant) -> Range {
        Range::of_rpc((self.wall_ms, self.wall_ms), asked_at, now)
    }

    /// Returns the range of a majority, likewise.
    pub fn agreed(&self, asked_at: Instant, now: Instant) -> Option<Range> {
        Some(Range::of_rpc(self.agreed_ms?, asked_at, now))
    }
}

impl ReplicatedClock {
    /// Returns the reply to a peer's request for the time.
    pub fn reply(&self, now: Instant, unix_time: Duration) -> TimeReply {
        let agreed = self.state().time_of_day(now);
        TimeReply {
            reading: self.reading(now),
            wall_ms: unix_ms(unix_time),
            agreed_ms: agreed.map(|range| (range.earliest_ms, range.latest_ms)),
        }
    }

    /// Handles the range of a majority of the voters.
    pub fn on_agreed(&self, now: Instant, range: Range) {
        self.state().wall.agreed = Some((range, now));
    }

    /// Notes the clocks in the state of this replica, which the groups of a host follow.
    pub fn on_clocks_applied(&self, applied: Clocks) {
        self.state().wall.applied = applied;
    }

    /// Returns the clocks that a command would get now, on a replica whose state has these.
    pub fn estimate(&self, now: Instant, applied: Clocks) -> Clocks {
        let clocks = applied.advanced_to(self.now_ms(now));
        // Only a time beyond both tolerances is certain to be corrected.
        match self.state().time_of_day(now).map(|range| range.widened(2 * TOLERANCE_MS)) {
            Some(range) => {
                clocks.with_unix_ms(clocks.unix_ms().max(range.earliest_ms).min(range.latest_ms))
            }
            None => clocks,
        }
    }

    /// Returns the correction that this replica must append before a proposal, if it leads.
    pub(crate) fn due_correction(&self, now: Instant) -> Option<Correction> {
        let mut state = self.state();
        let clock_ms = state.leader_ms(now)?;
        let range = state.time_of_day(now)?;
        let accepted = range.shifted(-signed(clock_ms)).widened(TOLERANCE_MS);
        if state.wall.logged.is_some_and(|logged| accepted.contains(logged)) {
            return None;
        }
        let [earliest_ms, latest_ms] =
            [range.earliest_ms, range.latest_ms].map(|ms| ms.max(0) as u64);
        Some(Correction { clock_ms, earliest_ms, latest_ms })
    }

    pub(crate) fn on_correction_appended(&self, correction: Correction) {
        let mut state = self.state();
        if let Role::Leading(_) = state.role {
            let [earliest_ms, latest_ms] =
                [correction.earliest_ms, correction.latest_ms].map(signed);
            let range = Range { earliest_ms, latest_ms };
            state.wall.logged = Some(range.shifted(-signed(correction.clock_ms)));
        }
    }
}

impl State {
    /// Returns the range of the time of day at `now`, since 1970.
    pub(super) fn time_of_day(&self, now: Instant) -> Option<Range> {
        let Source::Root(root) = &self.source else {
            let (range, _) = self.wall.agreed.filter(|(_, at)| now.since(*at) <= AGE_MAX)?;
            return Some(range.shifted(local_ms(now)));
        };
        let root_ms = root.now_ms(now);
        let root = root.state();
        let range = root.time_of_day(now)?;
        let clocks = root.wall.applied.advanced_to(root_ms);
        Some(Range::at(clocks.corrected(range.earliest_ms, range.latest_ms).unix_ms()))
    }
}

fn local_ms(now: Instant) -> i64 {
    now.since(Instant(0)).as_millis() as i64
}

fn unix_ms(unix_time: Duration) -> i64 {
    signed(u64::try_from(unix_time.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a time of day of 100 s after a correction by these clocks, in seconds.
    fn corrected(voters: usize, clocks_s: &[i64]) -> Option<i64> {
        let clocks = Vec::from_iter(clocks_s.iter().map(|seconds| Range::at(1000 * seconds)));
        let range = Range::of_majority(&clocks, voters)?;
        let before = Clocks::default().with_unix_ms(100_000);
        Some(before.corrected(range.earliest_ms, range.latest_ms).unix_ms() / 1000)
    }

    #[test]
    fn only_a_majority_of_the_voters_moves_the_time() {
        assert_eq!(corrected(1, &[500]), Some(500));
        assert_eq!(corrected(3, &[500]), None);
        assert_eq!(corrected(3, &[500, 99]), Some(100));
        assert_eq!(corrected(3, &[500, 99, 101]), Some(101));
        assert_eq!(corrected(3, &[500, 600]), Some(500));
        assert_eq!(corrected(3, &[5, 6]), Some(6));
        assert_eq!(corrected(4, &[1, 2, 500, 600]), Some(100));
        assert_eq!(corrected(5, &[1 << 40, 0, 100]), Some(100));
    }

    #[test]
    fn a_slow_rpc_only_widens_the_range() {
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let reply = TimeReply { reading: None, wall_ms: 100_000, agreed_ms: None };
        let range = reply.wall_clock(at(1), at(4));
        assert_eq!(range, Range { earliest_ms: 96_000, latest_ms: 99_000 });
    }
}
