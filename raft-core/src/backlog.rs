//! Apply lag: detects that the state machine is *behind*, which means that committed entries wait
//! long until they are applied.
//!
//! Such a node has the whole log, but would reply late as a leader. So it declines leadership
//! transfers, and lets other voters campaign first.
//!
//! The lag is measured in rounds, like the catch-up of a learner (thesis §4.2.1). A round ends when
//! the state machine has applied the entries that were waiting at its start. A node is behind once
//! a round exceeds [`lag_limit`], and during the round after that one, unless no entry is left to
//! apply.

use core::time::Duration;

use crate::{Config, Index, Instant};

/// Returns the duration from which a round counts as long. A node that is behind also declines the
/// leadership at this interval, and delays its early elections by this time.
pub(crate) fn lag_limit(config: &Config) -> Duration {
    config.election_timeout / 4
}

/// The current round. There is none while all entries are applied.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog(Option<ApplyRound>);

#[derive(Clone, Copy, Debug)]
struct ApplyRound {
    target: Index,
    began: Instant,
    follows_long_one: bool,
}

impl Backlog {
    /// Notes that the state machine was given the entries up to `last`.
    pub(crate) fn on_requested(&mut self, last: Index, now: Instant) {
        self.0.get_or_insert(ApplyRound { target: last, began: now, follows_long_one: false });
    }

    /// Notes that the state machine has applied the entries up to `applied`. It was given those up
    /// to `requested`.
    pub(crate) fn on_applied(
        &mut self,
        applied: Index,
        requested: Index,
        now: Instant,
        config: &Config,
    ) {
        let Some(ended) = self.0.take_if(|round| round.target <= applied) else { return };
        if applied < requested {
            let follows_long_one = now.since(ended.began) >= lag_limit(config);
            self.0 = Some(ApplyRound { target: requested, began: now, follows_long_one });
        }
    }

    pub(crate) fn is_behind(&self, now: Instant, config: &Config) -> bool {
        self.behind_from(config).is_some_and(|at| at <= now)
    }

    /// Returns the time from which the node is behind, unless it applies further entries.
    pub(crate) fn behind_from(&self, config: &Config) -> Option<Instant> {
        let ApplyRound { began, follows_long_one, .. } = self.0?;
        Some(if follows_long_one { began } else { began + lag_limit(config) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    fn at(ms: u64) -> Instant {
        Instant(0) + Duration::from_millis(ms)
    }

    #[test]
    fn a_node_is_behind_until_a_round_is_short_or_all_is_applied() {
        let config = &Config::new(NodeId::new(1).expect("not zero"));
        let mut backlog = Backlog::default();
        backlog.on_requested(Index(10), at(0));
        backlog.on_requested(Index(20), at(100));
        backlog.on_applied(Index(9), Index(20), at(200), config);
        assert_eq!(backlog.behind_from(config), Some(at(250)));
        backlog.on_applied(Index(10), Index(20), at(300), config);
        assert_eq!(backlog.behind_from(config), Some(at(300)), "after a long round");
        backlog.on_applied(Index(20), Index(30), at(400), config);
        assert_eq!(backlog.behind_from(config), Some(at(650)), "after a short round");
        backlog.on_applied(Index(30), Index(30), at(900), config);
        assert_eq!(backlog.behind_from(config), None);
    }
}
