//! An adaptive failure detector: decides when a silent leader counts as lost.
//!
//! A leader sends heartbeats at a fixed interval, so each follower learns how long the pauses
//! between its messages are on this link. A pause that is several times longer means that the
//! leader or the connection has failed. Waiting for a whole election timeout would only cost time.
//! The allowed pause is between a half and a whole election timeout. Without PreVote it is a whole
//! one, because a false alarm would depose the leader.
//!
//! If a lost leader is heard again soon, the alarm was false. Its pause then counts like any other,
//! so that the next one of that length causes no election.

use core::time::Duration;

use crate::{Config, Instant, NodeId};

/// A leader is lost after a pause this many times as long as the longest recent one.
const FACTOR: u32 = 4;
/// The number of election timeouts for which a long pause is remembered, at least.
const MEMORY: u32 = 60;

/// The longest pauses between the messages of a leader, in the current and the previous period.
#[doc(alias = "failure detector")]
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    longest: Duration,
    longest_before: Duration,
    /// The end of the current period.
    until: Instant,
    /// The leader that has fallen silent, and the time of its last message.
    silent: Option<(NodeId, Instant)>,
    /// The pause after which the leader is lost: between a half and a whole election timeout.
    pub allowed: Duration,
}

impl Pauses {
    /// Returns the state before the first message.
    pub fn new(config: &Config) -> Self {
        let (none, until) = (Duration::ZERO, Instant::default());
        let allowed = allowed(none, config);
        Self { longest: none, longest_before: none, until, silent: None, allowed }
    }

    /// Notes that `leader` has been silent for longer than allowed.
    pub(crate) fn on_silent(&mut self, leader: NodeId, since: Instant) {
        self.silent = Some((leader, since));
    }

    /// Records the pause of a silent leader when its next message arrives, in any term. A pause of
    /// more than an election timeout was a real failure.
    pub(crate) fn on_message(&mut self, from: NodeId, now: Instant, config: &Config) {
        if let Some((_, since)) = self.silent.take_if(|(leader, _)| *leader == from)
            && now.since(since) <= config.election_timeout
        {
            self.record(now.since(since), now, config);
        }
    }

    /// Records a pause that has ended now.
    #[inline]
    pub fn record(&mut self, pause: Duration, now: Instant, config: &Config) {
        if pause > self.longest || now > self.until {
            self.update(pause, now, config);
        }
    }

    #[cold]
    fn update(&mut self, pause: Duration, now: Instant, config: &Config) {
        if now > self.until {
            (self.longest_before, self.longest) = (self.longest, Duration::ZERO);
            self.until = now + config.election_timeout * MEMORY;
        }
        self.longest = self.longest.max(pause);
        self.allowed = allowed(self.longest.max(self.longest_before), config);
    }
}

fn allowed(longest: Duration, config: &Config) -> Duration {
    if !config.pre_vote {
        return config.election_timeout; // A false alarm would depose the leader.
    }
    let usual = longest.max(config.heartbeat_interval);
    (usual * FACTOR).clamp(config.election_timeout / 2, config.election_timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_pauses_are_allowed_while_they_are_usual() {
        let mut config = Config::new(NodeId::new(1).expect("not zero"));
        let millis = Duration::from_millis;
        let mut pauses = Pauses::new(&config);
        let mut now = Instant::default();
        for (pause, allowed) in [(100, 500), (130, 520), (90, 520), (400, 1000), (100, 1000)] {
            now = now + millis(pause);
            pauses.record(millis(pause), now, &config);
            assert_eq!(pauses.allowed, millis(allowed), "after {pause} ms");
        }
        for (later, allowed) in [(61, 1000), (61, 500)] {
            now = now + Duration::from_secs(later);
            pauses.record(millis(100), now, &config);
            assert_eq!(pauses.allowed, millis(allowed), "{later} s later");
        }
        config.pre_vote = false;
        assert_eq!(Pauses::new(&config).allowed, config.election_timeout);
    }

    #[test]
    fn only_a_false_alarm_lengthens_the_allowed_pause() {
        let [leader, other] = [1, 2].map(|id| NodeId::new(id).expect("not zero"));
        let (config, millis) = (Config::new(other), Duration::from_millis);
        for (from, after, allowed) in [(leader, 700, 1000), (other, 700, 500), (leader, 1001, 500)]
        {
            let mut pauses = Pauses::new(&config);
            pauses.on_silent(leader, Instant(0));
            pauses.on_message(from, Instant(0) + millis(after), &config);
            assert_eq!(pauses.allowed, millis(allowed), "{from} after {after} ms");
        }
    }
}
