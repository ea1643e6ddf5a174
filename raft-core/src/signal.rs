//! Names the messages that travel in the shape of another one: polls, refusals of the leadership,
//! and lease promises. Only this file knows their encoding.
//!
//! [`Message`] cannot get a new variant or field, because programs match on it, and carry it in
//! their own transports. Each encoding is harmless to a release that does not know it.
//!
//! | [`Signal`] | travels as | a release that does not know it |
//! |---|---|---|
//! | `Poll` for a transfer, `RollCall` | `PreVote` for an empty log | refuses the pre-vote, which is a `PollReply` |
//! | `Poll` for a succession | `PreVote` for a log that ends in term 0 | does the same |
//! | `PollReply` | `PreVoteReply` that is not granted | asks for none |
//! | `Decline` | `TimeoutNow` from a follower to its leader | ignores it |
//! | `Promise` | `HeartbeatReply` with an earlier `sent_at` | sees a slightly older heartbeat, and promises nothing itself |
//!
//! A leader with leases rounds the `sent_at` of a heartbeat down to a millisecond. The reply
//! subtracts one nanosecond for each millisecond that it promises.

use core::time::Duration;

use crate::follower::Follower;
use crate::node::Node;
use crate::raft::Role;
use crate::straw_poll::Poll;
use crate::{Config, Envelope, Index, Instant, LogPosition, Message, NodeId, Round, Term};

/// The end of a log that no candidate has, because the first term is 1.
const IMPOSSIBLE_END: LogPosition = LogPosition { term: Term::ZERO, index: Index(1) };

const NANOS_PER_MILLI: u32 = 1_000_000;
/// The longest promise that a reply can state: almost 17 minutes.
pub(crate) const PROMISE_MS_MAX: u32 = NANOS_PER_MILLI - 1;

/// The meaning of a message that [`Message`] has no variant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The leader asks a voter whether it could win an election; see [`crate::straw_poll`].
    Poll(Poll),
    /// A polled voter asks another voter for a sign of life. A pre-candidate with an empty log
    /// sends the same bytes.
    RollCall,
    /// Says yes to a poll or a roll call of this term. There is no reply that says no.
    PollReply { asked: Term },
    /// A follower declines leadership transfers, because its state machine is behind.
    Decline,
    /// A follower answers a heartbeat, and promises to elect no other leader for `promise_ms`,
    /// which may be zero; see [`crate::lease`].
    Promise { round: Round, sent_at: Instant, promise_ms: u32 },
}

impl Signal {
    /// Returns the meaning of a message for a node in this role, or `None` if the message means
    /// what its variant says.
    #[inline(always)]
    pub(crate) fn decode(envelope: &Envelope, node: &Node, role: &Role) -> Option<Self> {
        let is_own_follower = matches!(role, Role::Leader(_)) && envelope.term == node.term;
        match envelope.message {
            Message::PreVote { last: LogPosition::ZERO } => {
                if envelope.term == node.term && may_lead(envelope.from, node, role) {
                    return Some(Self::Poll(Poll::Transfer));
                }
                // In the first election all logs are empty, and this is an ordinary pre-vote.
                (node.log.last() > LogPosition::ZERO).then_some(Self::RollCall)
            }
            Message::PreVote { last: IMPOSSIBLE_END } => Some(Self::Poll(Poll::Succession)),
            Message::PreVoteReply { asked, .. } if asked == node.term => {
                let is_polled = matches!(role, Role::Follower(Follower { poll: Some(_), .. }));
                (is_own_follower || is_polled).then_some(Self::PollReply { asked })
            }
            Message::TimeoutNow if is_own_follower => Some(Self::Decline),
            Message::HeartbeatReply { round, sent_at } if is_own_follower => {
                let (sent_at, promise_ms) = decode_promise(sent_at, &node.config);
                Some(Self::Promise { round, sent_at, promise_ms })
            }
            _ => None,
        }
    }

    fn encode(self) -> Message {
        match self {
            Self::Poll(Poll::Transfer) | Self::RollCall => {
                Message::PreVote { last: LogPosition::ZERO }
            }
            Self::Poll(Poll::Succession) => Message::PreVote { last: IMPOSSIBLE_END },
            Self::PollReply { asked } => Message::PreVoteReply { asked, granted: false },
            Self::Decline => Message::TimeoutNow,
            Self::Promise { round, sent_at, promise_ms } => {
                Message::HeartbeatReply { round, sent_at: encode_promise(sent_at, promise_ms) }
            }
        }
    }
}

impl Node {
    /// Sends a signal. Like any message of [`Node::send`], it waits for no write.
    pub(crate) fn signal(&mut self, to: NodeId, signal: Signal) {
        self.send(to, signal.encode());
    }
}

/// Returns the `sent_at` of a heartbeat that is sent now.
pub(crate) fn heartbeat_time(now: Instant, config: &Config) -> Instant {
    match config.lease {
        Some(_) => Instant(now.0 - now.0 % u64::from(NANOS_PER_MILLI)),
        None => now,
    }
}

/// Returns whether `sender` may be the leader of this node's term. Its poll must not be taken for a
/// roll call, because the leader would take the reply for a yes.
fn may_lead(sender: NodeId, node: &Node, role: &Role) -> bool {
    match (role, node.lost_leader.0) {
        (Role::Follower(Follower { leader: Some(leader), .. }), _) => *leader == sender,
        (_, Some((lost, term))) if term == node.term => lost == sender,
        // A restart has erased the leader, which polls a silent voter for an election timeout.
        (Role::Follower(_), _) => {
            let has_just_started = node.now.since(node.started_at.0) < node.config.election_timeout;
            has_just_started && node.log.last() > LogPosition::ZERO
        }
        (Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_), _) => false,
    }
}

/// Returns the `sent_at` of a reply that makes a promise.
fn encode_promise(heartbeat: Instant, promise_ms: u32) -> Instant {
    heartbeat - Duration::from_nanos(promise_ms.into())
}

/// Returns the time of the heartbeat that a reply answers, and its promise in milliseconds.
fn decode_promise(reply: Instant, config: &Config) -> (Instant, u32) {
    match config.lease.and(reply.0.checked_next_multiple_of(NANOS_PER_MILLI.into())) {
        Some(heartbeat) => (Instant(heartbeat), (heartbeat - reply.0) as u32),
        None => (reply, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Lease;

    #[test]
    fn signals_keep_the_encodings_of_earlier_releases() {
        let asked = Term(3);
        let round = Round(4);
        for (signal, message) in [
            (Signal::Poll(Poll::Transfer), Message::PreVote { last: LogPosition::ZERO }),
            (Signal::RollCall, Message::PreVote { last: LogPosition::ZERO }),
            (Signal::PollReply { asked }, Message::PreVoteReply { asked, granted: false }),
            (Signal::Decline, Message::TimeoutNow),
            (
                Signal::Promise { round, sent_at: Instant(7_000_000), promise_ms: 1500 },
                Message::HeartbeatReply { round, sent_at: Instant(6_998_500) },
            ),
        ] {
            assert_eq!(signal.encode(), message, "{signal:?}");
        }
    }

    #[test]
    fn a_reply_states_its_promise_and_an_echo_promises_nothing() {
        let config = &Config {
            lease: Some(Lease { clock_error_ppm: 0, margin: Duration::ZERO }),
            ..Config::new(NodeId::new(1).expect("not zero"))
        };
        let sent_at = heartbeat_time(Instant(7_654_321), config);
        assert_eq!(decode_promise(sent_at, config), (Instant(7_000_000), 0));
        for promise_ms in [1, 1500, PROMISE_MS_MAX] {
            let reply = encode_promise(sent_at, promise_ms);
            assert_eq!(decode_promise(reply, config), (Instant(7_000_000), promise_ms));
        }
        assert_eq!(decode_promise(encode_promise(Instant(0), 1500), config), (Instant(0), 0));
        assert_eq!(decode_promise(Instant(u64::MAX), config).1, 0);
    }
}
