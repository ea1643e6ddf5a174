//! The driver's calls for streaming InstallSnapshot: an engine sends a state that is durable by
//! itself directly to a peer, without a snapshot file.
//!
//! A peer that takes no streams gets a file instead. A failed stream is retried after a pause. The
//! log keeps its entries for a receiver, so the engine can end all transfers to compact the log.
//! The engine can also hold committed entries back in the log while it replaces the state.

use kontiki_core::{Index, Instant, NodeId, Term};

use super::snapshots::SnapshotRequest;
use super::{Driver, Input, Work};

/// The calls that only the engine needs.
impl<W> Driver<W> {
    /// Lets [`SnapshotJob::Send`](super::SnapshotJob::Send) ask for a stream where no file is needed.
    #[must_use]
    pub fn with_streams(mut self) -> Self {
        self.snapshots.allow_streams();
        self
    }

    /// Returns whether the last job for this peer is to capture the state and send it as a stream.
    pub fn is_stream(&self, peer: NodeId) -> bool {
        self.snapshots.is_stream(peer)
    }

    /// Sends a file instead of a stream, to a peer that does not accept streams.
    pub fn send_file(&mut self, now: Instant, peer: NodeId, term: Term, work: &mut Work<W>) {
        let base = self.raft.base();
        let wanted = SnapshotRequest { peer, term, at_least: base };
        self.snapshots.on_file_wanted(wanted, base, &mut work.snapshots);
        self.follow_up(now, work);
    }

    /// Handles a state that could not be captured or read. The next attempt follows a pause.
    pub fn on_stream_failed(&mut self, now: Instant) {
        // The next attempt would keep all of the log again, so compact it first, if there is anything to compact.
        let _ = self.snapshots.request(self.raft.applied_index());
        self.snapshots.pause(now);
    }

    /// Ends all transfers, and drops the entries that the log has kept for their peers.
    #[doc(alias = "load shedding")]
    pub fn give_way(&mut self, now: Instant, work: &mut Work<W>) {
        let peers: Vec<_> = self.raft.peers().map(|peer| peer.id).collect();
        for peer in peers {
            self.handle(now, Input::SnapshotSent { peer, last: None }, work);
        }
        self.change_core(now, work, |raft, effects| raft.compact(now, effects));
        self.follow_up(now, work);
    }

    /// Passes no further entries to the state machine, so that they wait in the log. Returns the last one
    /// that was passed.
    pub fn hold_entries(&mut self) -> Index {
        self.holds_entries = true;
        self.applying
    }

    /// Ends [`hold_entries`](Self::hold_entries).
    pub fn release_entries(&mut self, work: &mut Work<W>) {
        self.holds_entries = false;
        self.dispatch(work);
    }
}
