//! **A leader must be able to commit.** Heartbeats pass neither a disk nor the stream of entries, so they
//! can keep a leader in place whose entries are lost, or whose only quorum has a hung disk. A leader
//! therefore resigns when its entries have made no progress toward a majority for a long time. It names
//! no successor, because the voter that has its entries may share its fault.
//!
//! Slow is not dead, so a peer has the sum of these times to acknowledge any further entry:
//!
//! - the time after which a disk counts as [stuck](crate::Config::disk_stuck_timeout);
//! - several of the usual writes of its disk, or of the leader's;
//! - the time of its oldest append on the slowest supported link, shared by all peers. The core cannot see
//!   a part of a message arrive, so this time doubles with each resignation of the node. The groups of a
//!   host share their links, and get the longest time from the start.
//!
//! The transport does see the bytes of a snapshot, and fails a transfer that stalls. So a peer is not
//! judged during a transfer. All of this runs with the heartbeats, and costs a write nothing.

use core::time::Duration;

use super::Leader;
use super::disks::patience_with;
use crate::node::Node;
use crate::progress::{Progress, ProgressState};
use crate::{Index, Instant, pace};

/// The number of times that the time for an append doubles, which suffices for 64 kbit/s.
const DOUBLINGS_MAX: u32 = 4;

/// A period in which a peer lacks uncommitted entries, and neither its log nor the commit index advances.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    commit: Index,
    matched: Index,
    began: Instant,
    /// The last time at which the peer was not being sent a snapshot.
    judged: Instant,
    /// The size of the first append for which the peer waits. It outlasts the probe after a broken
    /// connection. A repeated append carries later entries too, so steady writes would outrun the clock.
    bytes: Option<usize>,
}

impl Leader {
    /// Begins, continues or ends the stall of each peer.
    pub(super) fn track_stalls(&mut self, node: &Node) {
        for (_, peer) in self.peers.iter_mut() {
            track(peer, node);
        }
    }

    /// Returns whether every majority has a stalled member, although the other voters could do without
    /// this leader.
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

    fn stall_timeout(&self, node: &Node, peer: &Progress, bytes: usize) -> Duration {
        let resignations = node.election_timer.resignations();
        let doublings =
            if node.shares_links { DOUBLINGS_MAX } else { resignations.min(DOUBLINGS_MAX) };
        let on_the_wire =
            pace::on_slow_link(bytes.saturating_mul(self.peers.values().count() << doublings));
        node.config.disk_stuck_timeout().saturating_add(patience_with(node, peer) + on_the_wire)
    }
}

/// Ends the stall of a peer that has received a snapshot, or judges the peer after a failed transfer.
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
