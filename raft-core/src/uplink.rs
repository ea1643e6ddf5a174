//! A follower's estimate of its *uplink*, the bulk lane to its leader. Acknowledgements wait there
//! behind the commands that the follower has forwarded.
//!
//! The leader sees no part of a message arrive, so it cannot tell such a follower from one that gets
//! no entries. Another leader would have the same link. **A follower therefore takes no part in a
//! [poll](crate::straw_poll) while its acknowledgement may still be on a supported link.**
//!
//! The wait is bounded by the commands that were unanswered when the entries became durable. Later
//! commands are behind the acknowledgement, so a steady load cannot keep a faulty leader in power.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::node::Node;
use crate::{Index, Instant, RequestId, pace};

/// The number of proposals that are told apart. Further ones count as a part of the newest.
const PROPOSALS_MAX: usize = 64;
/// The margin on the time of the commands, for the overhead of the transport and other traffic.
const MARGIN_FACTOR: u32 = 2;

/// Positions on the uplink count the forwarded bytes. Invariant: `answered <= sent`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uplink {
    sent: u64,
    /// The end of the newest proposal that the leader has answered.
    answered: u64,
    /// The first request and the end of each later proposal.
    unanswered: VecDeque<(RequestId, u64)>,
    /// The time by which a supported link has carried all proposals.
    clear_at: Instant,
    acknowledgement: Option<Acknowledgement>,
}

/// The acknowledgement of the entries after a commit index.
#[derive(Clone, Copy, Debug)]
struct Acknowledgement {
    commit: Index,
    position: u64,
    sent_at: Instant,
    arrives_by: Instant,
}

impl Uplink {
    pub(crate) fn on_forwarded(&mut self, node: &Node, first: RequestId, bytes: usize) {
        self.sent += bytes as u64;
        self.clear_at = self.clear_at.max(node.now.0) + time_of(bytes as u64, node);
        self.unanswered.truncate(PROPOSALS_MAX - 1);
        self.unanswered.push_back((first, self.sent));
    }

    /// Handles the reply to a proposal. Earlier proposals have arrived too, or are lost.
    pub(crate) fn on_answered(&mut self, node: &Node, first: RequestId) {
        let Some(at) = self.unanswered.iter().position(|(id, _)| *id == first) else { return };
        self.answered = self.unanswered[at].1;
        self.unanswered.drain(..=at);
        self.clear_at = self.clear_at.min(node.now.0 + time_of(self.sent - self.answered, node));
    }

    /// Notes whether this node has acknowledged entries that the leader has not committed. This runs
    /// with the heartbeats, so it adds no cost to an append.
    pub(crate) fn on_heartbeat(&mut self, node: &Node) {
        self.acknowledgement.take_if(|earlier| earlier.commit != node.commit);
        let durable = node.log.durable();
        if durable > node.commit && node.log.term_at(durable) == Some(node.term) {
            self.acknowledgement.get_or_insert(Acknowledgement {
                commit: node.commit,
                position: self.sent,
                sent_at: node.now.0,
                arrives_by: self.clear_at,
            });
        }
    }

    /// Returns whether an acknowledgement is late, and may still be behind forwarded commands.
    pub(crate) fn delays_acknowledgement(&self, node: &Node) -> bool {
        self.acknowledgement.is_some_and(
            |Acknowledgement { position, sent_at, arrives_by, .. }| {
                // Under load, some acknowledgement is always behind a command for a moment.
                let is_late = node.now.since(sent_at) >= node.config.election_timeout;
                is_late && self.answered < position && node.now.0 < arrives_by
            },
        )
    }
}

fn time_of(bytes: u64, node: &Node) -> Duration {
    let factor = if node.shares_links { pace::SHARED_LINK_FACTOR } else { MARGIN_FACTOR };
    pace::exactly_on_slow_link(bytes).saturating_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Membership, NodeId, Saved};

    #[test]
    fn unanswered_proposals_are_limited_and_the_newest_reply_covers_them_all() {
        let id = NodeId::new(1).expect("not zero");
        let saved = Saved::first_start(Membership::new([id]).expect("not empty"));
        let node = &crate::internal::restore_hosted(Config::new(id), saved, 1, Instant(0))
            .expect("valid")
            .node;
        let mut uplink = Uplink::default();
        for request in 1..=1000 {
            uplink.on_forwarded(node, RequestId(request), 125);
        }
        assert_eq!(uplink.unanswered.len(), PROPOSALS_MAX);
        assert_eq!(uplink.clear_at, Instant(0) + Duration::from_secs(2));
        uplink.on_answered(node, RequestId(10));
        assert_eq!(uplink.clear_at, Instant(0) + Duration::from_millis(1980));
        uplink.on_answered(node, RequestId(1000));
        assert_eq!((uplink.unanswered.len(), uplink.clear_at), (0, Instant(0)));
    }
}
