//! Timer slack: lets the timers of replicas fire late while their multi-Raft host is busy.
//!
//! A leader delays its commit index, so that the next append carries it. On a busy host, its
//! callers take longer than that delay to call again, because they wait for the host to run other
//! replicas. A message for each follower would then make the host busier still.
//!
//! The slack is a moving average of 250 µs for each other replica that runs between two sends of
//! the host. It is at most 5 ms, and at most an eighth of the heartbeat interval.

use std::time::Duration;

use kontiki_core::Config;

/// The slack for each other replica that takes its turn between the same two sends.
const PER_TURN: Duration = Duration::from_micros(250);
/// The largest slack, unless the interval of heartbeats is short.
const SLACK_MAX: Duration = Duration::from_millis(5);

/// The moving mean of the slack that the turns between two sends call for.
#[derive(Debug, Default)]
pub(super) struct Slack(Duration);

impl Slack {
    /// Counts the turns since the last send.
    pub(super) fn on_sent(&mut self, turns: usize) {
        self.0 = (7 * self.0 + PER_TURN * turns.saturating_sub(1) as u32) / 8;
    }

    /// Returns the time by which timers are late.
    pub(super) fn of_timers(&self, config: &Config) -> Duration {
        self.0.min(SLACK_MAX).min(config.heartbeat_interval / 8)
    }
}

#[cfg(test)]
mod tests {
    use kontiki_core::{GroupId, Instant, Membership, NodeId, ReplicaId, Saved};

    use super::*;
    use crate::driver::{Driver, DurableState, Settings, SnapshotPolicy, Work};
    use crate::host::{Host, HostLimits};

    #[test]
    fn a_turn_on_a_busy_host_delays_the_timer_of_the_core() {
        let ids = [1, 2].map(|id| NodeId::new(id).expect("not zero"));
        let (config, now) = (Config::new(ids[0]), Instant(0));
        let saved = Saved::first_start(Membership::new(ids).expect("not empty"));
        let raft =
            kontiki_core::internal::restore_hosted(config.clone(), saved, 7, now).expect("sound");
        let settings = Settings {
            election_timeout: config.election_timeout,
            policy: SnapshotPolicy { entries: 1000, bytes: 1 << 20 },
            durable_state: DurableState::default(),
        };
        let mut driver = Driver::<()>::new(raft, settings);
        let punctual = driver.deadline(now).expect("it will campaign");

        let mut host = Host::new(config, HostLimits::default(), 1, now);
        host.turns = 256;
        host.take_sends(now);
        let replica = ReplicaId { group: GroupId(1), member: ids[0] };
        host.begin_turn(now, replica, &mut driver, &mut Work::default());
        assert_eq!(driver.deadline(now), Some(punctual + SLACK_MAX));
    }

    #[test]
    fn only_a_busy_host_has_slack_and_heartbeats_limit_it() {
        let mut config = Config::new(NodeId::new(1).expect("not zero"));
        let mut slack = Slack::default();
        let mut after = |turns, config: &Config| {
            (0..200).for_each(|_| slack.on_sent(turns));
            slack.of_timers(config)
        };
        assert_eq!(after(1, &config), Duration::ZERO);
        assert_eq!(after(256, &config), SLACK_MAX);
        config.heartbeat_interval = Duration::from_millis(8);
        assert_eq!(after(256, &config), Duration::from_millis(1));
        assert_eq!(after(0, &config), Duration::ZERO);
    }
}
