//! The randomized election timeout (Raft §5.2), with fast failover after the loss of a leader. Only
//! [`ElectionTimer`] decides when a node campaigns.
//!
//! A *random timeout* is between one and two election timeouts. An *early election* waits only for a
//! fraction of a heartbeat interval, and a node has a few of them after it has lost its leader.
//!
//! | [`Input`] | the timer expires |
//! |---|---|
//! | the leader is heard | after the [pause](crate::pauses) that the failure detector allows |
//! | a host [vouches](crate::Raft::vouch) for the leader of a quiescent group | no sooner than an election timeout later |
//! | the leader is lost | early |
//! | the node starts, changes its role, or grants a vote | after a random timeout |
//! | it starts as the only voter, or as the voter with the highest priority | at once |
//! | it learns of a newer term | unchanged, so that a candidate that cannot win delays no other |
//! | it learns of a newer term while it follows a leader | early, counted from the time at which that leader would be lost |
//! | as a pre-candidate, it rejects a pre-vote for a shorter log | early, because the sender would now vote for it |
//! | while it is behind, it rejects a pre-vote only because of a lease | after the sender's next attempt |
//! | a voter rejects its vote or pre-vote request | early |
//! | it grants a pre-vote, or withdraws for another pre-candidate | no sooner than early |
//!
//! | while | a campaign is postponed |
//! |---|---|
//! | it is the only founder, and has just started | for half an election timeout; see `node/founding.rs` |
//! | a leader's lease may rely on this node | until the lease has ended |
//! | the state machine is [behind](crate::backlog) | if it is early, so that the others try first |
//! | it has just resigned because it [could not commit](crate::leader::Stall) | until the others have had their election; see [`resignations`] |
//! | it is on *probation*, for some minutes after such a resignation | to the random timeout: it has no early elections |
//! | the votes of the last election are being synced | see [`ballot`] |
//! | several elections in a row have failed | by an exponential back-off; see [`ballot`] |

mod ballot;
mod resignations;

use core::time::Duration;

use rand::Rng;
use rand_pcg::Pcg32;

use self::ballot::Ballot;
pub(crate) use self::resignations::Resignation;
use self::resignations::Resignations;
use crate::backlog::{self, Backlog};
use crate::pauses::Pauses;
use crate::{Config, Instant, NodeId, Ticket};

/// The maximum number of early elections after the loss of a leader, if all fail.
const EARLY_ELECTIONS_MAX: u8 = 4;

/// The time of a node's next campaign. A leader does not use it.
#[derive(Clone, Debug)]
pub(crate) struct ElectionTimer {
    /// With a leader, this is the time at which the leader counts as lost.
    election_at: Instant,
    /// The number of elections that may still start early.
    early_elections: u8,
    /// The failure detector for the leader.
    pauses: Pauses,
    /// The back-off after this node's last vote.
    ballot: Ballot,
    pub(crate) resignations: Resignations,
    rng: Pcg32,
}

/// An event that concerns the timer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Input {
    /// A message of any term has arrived from this node.
    Message(NodeId),
    /// The leader is heard, after this pause since its previous message.
    LeaderHeard(Option<Duration>),
    /// The host of the leader was heard at this time.
    Vouched(Instant),
    /// The leader has been silent for too long since this time.
    LeaderSilent(NodeId, Instant),
    /// The leader has timed out, or its process has ended.
    LeaderLost,
    /// The node starts, changes its role, or grants a vote.
    Reset,
    OnlyVoter,
    /// The only founder waits for a call of an existing group until this time.
    Listening(Instant),
    /// The group expects an election, and this voter has the highest priority.
    PreferredVoter,
    NewerTerm(PreviousRole),
    /// A voter has refused this node its vote or its pre-vote.
    Refused,
    /// This pre-candidate has refused another one, whose log is less up to date.
    RivalBehind,
    /// This node has lost its leader, and has refused a pre-candidate only because of a lease.
    RivalEarly,
    /// This follower has granted a pre-vote.
    PreVoteGranted,
    /// This pre-candidate abandons its PreVote round in favour of another pre-candidate.
    Withdrawn,
    /// This write stores a new vote.
    VoteCast(Ticket),
    /// The writes up to this one are durable, on a disk whose writes usually take this long.
    Persisted(Ticket, Duration),
    Elected,
    /// This leader steps down because it cannot commit.
    Resigned(Resignation),
    /// The timer has expired, and the node would campaign unless the timer is set again.
    Expired,
}

/// The role of a node before it learned of a newer term. `Waiting` is any node without a leader.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PreviousRole {
    Leading,
    Following,
    Waiting,
}

/// The parts of the node's state that the timer reads when it handles an input.
#[derive(Clone, Copy)]
pub(crate) struct TimerContext<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) backlog: &'a Backlog,
    /// The time until which a leader's lease may rely on this node.
    pub(crate) promised_until: Instant,
}

impl ElectionTimer {
    pub(crate) fn new(config: &Config, rng: Pcg32) -> Self {
        Self {
            election_at: Instant(0),
            early_elections: 0,
            pauses: Pauses::new(config),
            ballot: Ballot::default(),
            resignations: Resignations::default(),
            rng,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.election_at
    }

    pub(crate) fn has_early_elections(&self) -> bool {
        self.early_elections > 0
    }

    /// Returns whether this node's vote is still being synced.
    pub(crate) fn is_syncing_vote(&self) -> bool {
        self.ballot.is_syncing()
    }

    #[inline(always)] // Each caller passes one kind of input, so one branch remains.
    pub(crate) fn handle(&mut self, input: Input, context: TimerContext) {
        let TimerContext { now, config, .. } = context;
        match input {
            Input::Message(from) => self.pauses.on_message(from, now, config),
            Input::LeaderHeard(pause) => {
                if let Some(pause) = pause {
                    self.pauses.record(pause, now, config);
                }
                self.election_at = now + self.pauses.allowed;
                self.early_elections = 0;
                self.ballot = Ballot::default();
            }
            Input::Vouched(at) => self.delay_until(at + config.election_timeout),
            Input::LeaderSilent(leader, since) => self.pauses.on_silent(leader, since),
            Input::LeaderLost | Input::RivalBehind if self.resignations.is_on_probation(now) => {}
            Input::NewerTerm(PreviousRole::Following) | Input::PreferredVoter
                if self.resignations.is_on_probation(now) =>
            {
                self.reset(context)
            }
            Input::LeaderLost | Input::RivalBehind => {
                self.early_elections = EARLY_ELECTIONS_MAX;
                self.start_early_election(context);
            }
            Input::Reset => self.reset(context),
            Input::OnlyVoter => self.election_at = now,
            Input::Listening(until) => self.delay_until(until),
            Input::PreferredVoter => {
                // A voter that has started a moment later still rejects the request, because of its
                // lease promise. The early elections are the retries.
                self.early_elections = EARLY_ELECTIONS_MAX;
                self.election_at = context.promised_until.max(now);
            }
            Input::NewerTerm(previous_role) => self.on_newer_term(previous_role, context),
            // The other pre-candidate does not know of the lease, and may have used up its early
            // elections. Wait for its random timeout.
            Input::RivalEarly if context.backlog.is_behind(now, config) => {
                self.delay_until(now + config.election_timeout * 2 + config.heartbeat_interval);
            }
            Input::RivalEarly => {}
            Input::Refused => self.start_early_election(context),
            Input::PreVoteGranted => {
                if let Some(at) = self.take_early_election(context) {
                    self.delay_until(at);
                }
            }
            Input::Withdrawn => {
                self.election_at = self.take_early_election(context).unwrap_or(self.election_at);
            }
            Input::VoteCast(write) => self.ballot.on_vote(write),
            Input::Persisted(ticket, usual) => self.ballot.on_persisted(ticket, usual, now, config),
            Input::Elected => self.ballot = Ballot::default(),
            Input::Resigned(resignation) => {
                self.resignations.record(resignation, now, config);
                self.early_elections = 0;
            }
            Input::Expired => self.postpone(context),
        }
    }

    fn reset(&mut self, context: TimerContext) {
        self.election_at = context.random_timeout(self.jitter());
    }

    fn delay_until(&mut self, at: Instant) {
        self.election_at = self.election_at.max(at);
    }

    fn on_newer_term(&mut self, previous_role: PreviousRole, context: TimerContext) {
        let jitter = self.jitter();
        match previous_role {
            PreviousRole::Leading => self.election_at = context.random_timeout(jitter),
            // The timers of all followers count from the same heartbeat.
            PreviousRole::Following => {
                self.early_elections = EARLY_ELECTIONS_MAX;
                self.election_at = context.soon_after(self.election_at, jitter);
            }
            // Raft §5.2: only a message from the leader or a granted vote resets the timer.
            PreviousRole::Waiting => {}
        }
    }

    /// Starts an early election, unless the timer is about to expire anyway.
    fn start_early_election(&mut self, context: TimerContext) {
        if self.election_at > context.now + context.config.heartbeat_interval
            && let Some(at) = self.take_early_election(context)
        {
            self.election_at = at;
        }
    }

    fn take_early_election(&mut self, context: TimerContext) -> Option<Instant> {
        self.early_elections = self.early_elections.checked_sub(1)?;
        Some(context.soon_after(context.now, self.jitter()))
    }

    /// Sets the expired timer again, if a lease or another election needs more time.
    fn postpone(&mut self, context: TimerContext) {
        let TimerContext { now, config, promised_until, .. } = context;
        let until = self.ballot.ends_at(config).max(self.resignations.sits_out_until());
        if now < promised_until || self.ballot.is_syncing() {
            self.reset(context);
        } else if now < until {
            let spread = until.since(now).min(config.election_timeout);
            self.election_at = until + self.jitter().up_to(spread);
        }
    }

    fn jitter(&mut self) -> Jitter {
        Jitter(self.rng.next_u64())
    }
}

impl TimerContext<'_> {
    /// Returns the time of an early election after a leader was lost at `loss`.
    ///
    /// The other nodes notice the loss at nearly the same time, so one of them should win before the
    /// next one starts: elections take much less than a heartbeat interval.
    fn soon_after(&self, loss: Instant, jitter: Jitter) -> Instant {
        let Self { now, config, backlog, promised_until } = *self;
        let delay = if backlog.is_behind(now, config) {
            backlog::lag_limit(config)
        } else {
            Duration::ZERO
        };
        let shortest = config.heartbeat_interval / 10;
        promised_until.max(loss) + delay + shortest + jitter.up_to(shortest * 2)
    }

    fn random_timeout(&self, jitter: Jitter) -> Instant {
        let timeout = self.config.election_timeout;
        self.now + timeout + jitter.up_to(timeout)
    }
}

/// A random number that keeps the timers of different nodes apart.
struct Jitter(u64);

impl Jitter {
    fn up_to(self, max: Duration) -> Duration {
        let nanos = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX).max(1);
        // The bias of the remainder is less than a nanosecond.
        Duration::from_nanos(self.0 % nanos)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Index;

    #[test]
    fn a_node_that_is_behind_waits_for_the_rival_that_its_lease_has_delayed() {
        let config = &Config::new(NodeId::new(1).expect("not zero"));
        let now = Instant(0) + config.election_timeout;
        let wait = |backlog| {
            let context = TimerContext {
                now,
                config,
                backlog,
                promised_until: now + config.election_timeout,
            };
            let mut timer = ElectionTimer::new(config, Pcg32::new(1, 1));
            timer.handle(Input::LeaderLost, context);
            timer.handle(Input::RivalEarly, context);
            timer.deadline().since(now)
        };
        let idle = Backlog::default();
        let mut behind = idle;
        behind.on_requested(Index(1), Instant(0));
        assert!(wait(&idle) < config.election_timeout + config.heartbeat_interval);
        assert!(wait(&behind) > config.election_timeout * 2, "the rival's longest timeout");
    }
}
