//! CheckQuorum for replication: detects a leader that is heard but cannot commit.
//!
//! Heartbeats use neither a disk nor the stream of entries. They can therefore keep a leader in
//! power whose appends are lost, or whose only quorum has a hung disk. So a leader
//! [wants to resign](super::resignation) when its entries have made no progress toward a majority
//! for a long time.
//!
//! A slow peer must not count as failed. Its timeout for acknowledging any further entry is the sum
//! of:
//!
//! - the time after which a disk counts as [stuck](crate::Config::disk_stuck_timeout);
//! - several of the usual writes of its disk, or of the leader's;
//! - the time that its oldest append takes on the slowest supported link, which all peers share.
//!   The core cannot see a part of a message arrive, so this time doubles with each recent
//!   resignation of the node. The groups of a host share their links, and get the longest time from
//!   the start.
//!
//! The timeout does not expire during a snapshot transfer: the transport sees those bytes arrive,
//! and fails a transfer that stalls. The checks run with the heartbeats, so they add no cost to a
//! write.

use core::time::Duration;

use super::Leader;
use super::disks::step_timeout_with;
use crate::node::Node;
use crate::progress::{Progress, ProgressState};
use crate::{Index, Instant, pace};

/// The number of times that the time for an append doubles, which suffices for 64 kbit/s.
const DOUBLINGS_MAX: u32 = pace::SHARED_LINK_FACTOR.ilog2();

/// A period in which a peer lacks uncommitted entries, and neither its log nor the commit index advances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    commit: Index,
    matched: Index,
    began: Instant,
    /// The last time at which the peer was not being sent a snapshot.
    judged: Instant,
    /// The size of the first append that the peer has not acknowledged. It is kept when the leader
    /// probes after a broken connection. A resent append also carries later entries, so under
    /// steady writes a timeout based on its size would grow faster than time passes.
    bytes: Option<usize>,
}

impl Leader {
    /// Begins, continues or ends the stall of each peer.
    pub(super) fn track_stalls(&mut self, node: &Node) {
        for (_, peer) in self.peers.iter_mut() {
            track(peer, node);
        }
    }

    /// Returns whether every majority contains a stalled member, and the other voters could form a
    /// quorum without this leader.
    pub(super) fn cannot_commit(&self, node: &Node) -> bool {
        let advances = |id| match self.peers.get(id) {
            Some(peer) => peer.stall.is_none_or(|stall| {
                stall.judged
                    < stall.began + self.stall_timeout(node, peer, stall.bytes.unwrap_or(0))
            }),
            None => !node.is_stuck(), // This node.
        };
        node.commit < node.log.last_index()
            && !node.has_quorum(advances)
            && node.has_quorum(|id| id != node.id())
    }

    /// Returns the age of the oldest stall.
    pub(super) fn stalled_for(&self, node: &Node) -> Duration {
        let began = self.peers.values().filter_map(|peer| peer.stall.map(|stall| stall.began));
        began.min().map_or(Duration::ZERO, |began| node.now.since(began))
    }

    fn stall_timeout(&self, node: &Node, peer: &Progress, bytes: usize) -> Duration {
        let resignations = node.election_timer.resignations.recent(node.now.0);
        let doublings =
            if node.shares_links { DOUBLINGS_MAX } else { resignations.min(DOUBLINGS_MAX) };
        let on_the_wire =
            pace::on_slow_link(bytes.saturating_mul(self.peers.values().count() << doublings));
        node.config.disk_stuck_timeout().saturating_add(step_timeout_with(node, peer) + on_the_wire)
    }
}

/// Ends the stall of a peer that has received a snapshot. After a failed transfer, the timeout of
/// the stall applies again.
pub(super) fn on_transfer_ended(peer: &mut Progress, node: &Node, received: Option<Index>) {
    match received {
        Some(_) => peer.stall.0 = None,
        None => track(peer, node),
    }
}

fn track(peer: &mut Progress, node: &Node) {
    let now = node.now.0;
    peer.stall.take_if(|stall| stall.commit != node.commit || stall.matched != peer.matched);
    if node.commit.max(peer.matched) < node.log.last_index() {
        let new = Stall {
            commit: node.commit,
            matched: peer.matched,
            began: now,
            judged: now,
            bytes: None,
        };
        let stall = peer.stall.get_or_insert(new);
        if let ProgressState::Replicate(window) = &peer.state {
            stall.bytes = stall.bytes.or(window.oldest_bytes());
        }
        if peer.state != ProgressState::Snapshot {
            stall.judged = now;
        }
    }
}
