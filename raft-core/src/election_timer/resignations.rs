//! The consequences of a resignation for the node that [could not commit](crate::leader::Stall).
//! **None of them outlasts its cause for long**, so old faults do not lengthen a new outage.
//!
//! | consequence | grows with | ends |
//! |---|---|---|
//! | it *sits out*: it does not campaign, so that the others can | each resignation without a commit since the last one | after 3 to 48 election timeouts |
//! | it is on *probation*: it has no early elections, and fails a poll for a transfer | nothing | after ten stuck timeouts |
//! | as a leader, it allows its appends more time on the wire | each recent resignation | after ten times the stall for which it last resigned |

use core::time::Duration;

use crate::{Config, Index, Instant};

/// The number of election timeouts for which a leader that could not commit does not campaign: one
/// for the other voters to notice its loss, and two for their election.
const SIT_OUT_TIMEOUTS: u32 = 3;
/// The sit-out doubles if the others have not taken over, because they may have longer timeouts.
const SIT_OUT_DOUBLINGS_MAX: u32 = 4;
/// The length of the probation in [stuck timeouts](Config::disk_stuck_timeout), and of the memory in
/// stalls. If the node's fault lasts and its priority keeps bringing the leadership back, the group is
/// still available for nine tenths of the time.
const PROBATION_FACTOR: u32 = 10;

/// The resignation of a leader that could not commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resignation {
    /// The commit index, which has not advanced for `stalled_for`.
    pub(crate) commit: Index,
    pub(crate) stalled_for: Duration,
}

/// The resignations of a node since its start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Resignations {
    total: u32,
    /// The commit index at the last resignation, and the doublings of that sit-out.
    last: Option<(Index, u32)>,
    /// The number of resignations that are remembered until `recent_until`.
    recent: u32,
    recent_until: Instant,
    sits_out_until: Instant,
    on_probation_until: Instant,
}

impl Resignations {
    pub(super) fn record(&mut self, resignation: Resignation, now: Instant, config: &Config) {
        let Resignation { commit, stalled_for } = resignation;
        let same_fault = self.last.filter(|(earlier, _)| *earlier == commit);
        let doublings = same_fault.map_or(0, |(_, count)| SIT_OUT_DOUBLINGS_MAX.min(count + 1));
        *self = Self {
            total: self.total.saturating_add(1),
            last: Some((commit, doublings)),
            recent: self.recent(now).saturating_add(1),
            recent_until: now + stalled_for.saturating_mul(PROBATION_FACTOR),
            sits_out_until: now + config.election_timeout * (SIT_OUT_TIMEOUTS << doublings),
            on_probation_until: now + config.disk_stuck_timeout().saturating_mul(PROBATION_FACTOR),
        };
    }

    pub(crate) fn total(&self) -> u32 {
        self.total
    }

    /// Returns the number of resignations that may be due to a link that is still too slow.
    pub(crate) fn recent(&self, now: Instant) -> u32 {
        if now < self.recent_until { self.recent } else { 0 }
    }

    /// Returns whether this node has resigned so recently that another one should lead.
    pub(crate) fn is_on_probation(&self, now: Instant) -> bool {
        now < self.on_probation_until
    }

    pub(super) fn sits_out_until(&self) -> Instant {
        self.sits_out_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn resign(resignations: &mut Resignations, seconds: u64, commit: u64) {
        let config = Config::new(NodeId::new(1).expect("not zero"));
        let resignation =
            Resignation { commit: Index(commit), stalled_for: Duration::from_secs(40) };
        resignations.record(resignation, at(seconds), &config);
    }

    #[test]
    fn the_sit_out_doubles_only_while_nothing_is_committed() {
        let mut resignations = Resignations::default();
        for (commit, seconds) in [(1, 3), (1, 6), (1, 12), (1, 24), (1, 48), (1, 48), (2, 3)] {
            resign(&mut resignations, 0, commit);
            assert_eq!(resignations.sits_out_until(), at(seconds));
        }
    }

    #[test]
    fn resignations_are_recent_for_ten_times_the_last_stall() {
        let mut resignations = Resignations::default();
        resign(&mut resignations, 0, 1);
        resign(&mut resignations, 399, 2);
        assert_eq!([798, 799].map(|seconds| resignations.recent(at(seconds))), [2, 0]);
        resign(&mut resignations, 799, 3);
        assert_eq!((resignations.recent(at(800)), resignations.total()), (1, 3));
    }
}
