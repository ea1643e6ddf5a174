//! Log replication to one peer: pipelined AppendEntries within the peer's flow-control window
//! (Raft §5.3), commit notices, and InstallSnapshot if the log was compacted too far (Raft §7).
//!
//! Until the logs are known to agree, the leader *probes*: it sends one small append at a time, and
//! each rejection moves it back to the last position at which they may agree. If a peer rejects a
//! probe at an index that it had acknowledged, it has lost entries, and receives them again.

use crate::node::Node;
use crate::progress::{Progress, ProgressState};
use crate::{Append, Effect, Entries, Index, LogPosition, Message, NodeId};

/// The largest size of the entries in a probe. A probe is repeated with each heartbeat, and may be
/// rejected, so larger entries wait until the logs are known to agree. They are then sent once.
const PROBE_BYTES_MAX: usize = 2 << 10;

/// Returns whether flow control allows another append to the peer.
pub(super) fn can_send_append(node: &Node, progress: &Progress) -> bool {
    let config = &node.config;
    match &progress.state {
        ProgressState::Probe { waiting } => !waiting,
        ProgressState::Snapshot => false,
        ProgressState::Replicate(window) => {
            !window.is_full(config.inflight_appends_max, config.inflight_bytes_max)
        }
    }
}

/// Sends the entries that the peer is missing, within the limits of its window.
#[inline]
pub(super) fn send_appends(node: &mut Node, peer: NodeId, progress: &mut Progress) {
    let is_probing = matches!(progress.state, ProgressState::Probe { .. });
    if is_probing || progress.next <= node.log.last_index() {
        fill_window(node, peer, progress);
    }
}

fn fill_window(node: &mut Node, peer: NodeId, progress: &mut Progress) {
    let last = node.log.last_index();
    while can_send_append(node, progress) && !progress.loading {
        let probing = matches!(progress.state, ProgressState::Probe { .. });
        let first = progress.next;
        let bytes_max =
            node.config.append_bytes_max.min(if probing { PROBE_BYTES_MAX } else { usize::MAX });
        if first <= node.base_for_peers() {
            return send_snapshot(node, peer, progress);
        }
        if first > last {
            if probing {
                send_append(node, peer, progress, Entries::EMPTY);
            }
            return;
        }
        let Some(entries) = node.log.recent(first, last, bytes_max) else {
            progress.loading = true;
            return node.effects.push(Effect::Load { peer, first, last, bytes_max });
        };
        send_append(node, peer, progress, entries);
    }
}

/// Requests a snapshot for the peer, because the log no longer has the next entry that the peer
/// needs (Raft §7, InstallSnapshot). Snapshots use a separate stream. No entries are sent until the
/// snapshot has arrived.
fn send_snapshot(node: &mut Node, peer: NodeId, progress: &mut Progress) {
    progress.state = ProgressState::Snapshot;
    let term = node.term;
    let at_least = node.log.position_at(node.base_for_peers()).unwrap_or(node.log.base());
    node.effects.push(Effect::SendSnapshot { peer, term, at_least });
}

/// Whether a peer knows the commit index, as far as it concerns entries that the peer holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CommitNotice {
    UpToDate,
    Delayed,
}

/// Sends the commit index to the peer if no append has carried it, unless the message may be
/// delayed.
#[inline(always)]
pub(super) fn send_or_delay_commit(
    node: &mut Node,
    peer: NodeId,
    progress: &mut Progress,
) -> CommitNotice {
    let commit = node.commit.min(progress.matched);
    let waits = progress.commit_sent < progress.forwarded.min(commit);
    if progress.commit_sent < commit && !waits && !node.config.commit_notice_delay.is_zero() {
        return CommitNotice::Delayed;
    }
    send_commit(node, peer, progress);
    CommitNotice::UpToDate
}

#[inline(always)]
pub(super) fn send_commit(node: &mut Node, peer: NodeId, progress: &mut Progress) {
    let commit = node.commit.min(progress.matched);
    if progress.commit_sent < commit {
        progress.commit_sent = commit;
        node.send(peer, Message::Commit { commit });
    }
}

/// Sends these entries, which begin at the peer's next index. Requests a snapshot instead if the
/// log was compacted past that index in the meantime.
#[inline(always)]
pub(super) fn send_append(
    node: &mut Node,
    peer: NodeId,
    progress: &mut Progress,
    entries: Entries,
) {
    let Some(previous) = node.log.position_at(progress.next.prev()) else {
        return send_snapshot(node, peer, progress);
    };
    let is_probe = matches!(progress.state, ProgressState::Probe { .. });
    let entries =
        if is_probe && entries.size_bytes() > PROBE_BYTES_MAX { Entries::EMPTY } else { entries };
    let commit = node.commit;
    let append = Append { previous, entries, commit };
    let covered = append.last_covered();
    if !append.entries.is_empty() {
        progress.pace.on_sent(covered, node.now.0);
    }
    match &mut progress.state {
        ProgressState::Probe { waiting } => *waiting = true,
        ProgressState::Replicate(window) if !append.entries.is_empty() => {
            window.push(covered, append.entries.size_bytes());
            progress.next = covered.next();
        }
        ProgressState::Replicate(_) => {}
        ProgressState::Snapshot => unreachable!("no entries are sent during a snapshot"),
    }
    // The follower commits only entries that this message proves to match (Raft §5.3).
    progress.commit_sent = commit.min(covered);
    node.send(peer, Message::Append(append));
}

/// Handles a rejected append: the peer's log differs at `rejected.previous` (Raft §5.3). Backtracks
/// to the last position at which the logs may agree. A peer that has lost entries receives them
/// again, although it had acknowledged them.
pub(super) fn on_reject(
    node: &mut Node,
    peer: NodeId,
    progress: &mut Progress,
    rejected: Rejected,
) {
    let Rejected { previous, hint, repairing } = rejected;
    let current = match &progress.state {
        ProgressState::Probe { .. } => previous == progress.next.prev(),
        ProgressState::Replicate(_) => previous >= progress.matched,
        ProgressState::Snapshot => false,
    };
    if !current || previous < progress.matched {
        return; // The reply belongs to an older append.
    }
    let probing = matches!(progress.state, ProgressState::Probe { .. });
    if probing && previous == progress.matched {
        if !repairing {
            // The peer has lost entries that it acknowledged as durable, and does not know it.
            let (acknowledged, holds) = (progress.matched, hint.index);
            node.effects.push(Effect::PeerRegressed { peer, acknowledged, holds });
        }
        progress.matched = Index::ZERO;
    }
    // While appends are pipelined, a rejection at `matched` may be older than the last
    // acknowledgement. A probe at that position finds out.
    let base = node.log.base().index;
    if probing && previous <= base {
        // The logs can only agree before the beginning of this log.
        progress.on_reject(Index::ZERO);
    } else {
        let agreed = node.log.latest_agreement(hint.index, hint.term);
        progress.on_reject(agreed.index);
    }
    send_appends(node, peer, progress);
}

/// The content of a rejected append.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rejected {
    pub(super) previous: Index,
    pub(super) hint: LogPosition,
    pub(super) repairing: bool,
}
