//! Quiescence of idle groups (*sleep*), and the memory and log limits of their host: the driver's
//! part.
//!
//! A replica may sleep, without Raft timers, only if no request, read or snapshot is pending, and
//! the core is quiet too. On request of its host, it frees its caches, or compacts all applied
//! entries.

use kontiki_core::{Instant, NodeId, Raft};

use super::{Driver, Work};

impl<W> Driver<W> {
    /// Returns whether the timers of Raft have nothing to do, until there is an input or `is_live`
    /// changes.
    pub(crate) fn is_quiet(&self, is_live: impl Fn(NodeId) -> bool) -> bool {
        self.is_idle()
            && self.confirmed.is_empty()
            && self.installs == 0
            && self.snapshot_calls.len() == 0
            && self.snapshots.is_quiet()
            && self.exchanges.as_ref().is_none_or(|it| it.is_quiet(&self.raft, &is_live))
            && self.raft.is_quiet(is_live)
    }

    /// Returns when [`Input::Timer`](super::Input::Timer) is due even during sleep.
    pub(crate) fn quiet_deadline(&self, now: Instant) -> Option<Instant> {
        // Before the usual deadline, a turn would pass no timer to the core.
        let raft = self.raft.quiet_deadline().and_then(|at| Some(at).max(self.deadline(now)));
        raft.into_iter().chain(self.snapshot_deadline(now)).min()
    }

    /// Returns the core, for calls that have no effects.
    pub(crate) fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    /// Frees the cache of entries and unused buffers.
    pub(crate) fn free_memory(&mut self) {
        self.raft.free_memory();
        self.effects = Vec::new();
        self.waiters.shrink();
        self.commands.shrink();
        self.committed.shrink_to_fit();
        self.confirmed.shrink_to_fit();
    }

    /// Removes all applied entries from the log, after a snapshot if one is needed.
    #[doc(alias = "compaction")]
    pub fn shed_log(&mut self, now: Instant, work: &mut Work<W>) {
        self.raft.release_log(self.raft.applied_index());
        self.compact_log(now, work);
    }

    /// Removes the applied entries that the log no longer retains, after a snapshot if one is needed.
    pub fn compact_log(&mut self, now: Instant, work: &mut Work<W>) {
        let applied = self.raft.applied_index();
        if self.snapshots.request(applied).is_err() {
            self.change_core(now, work, |raft, effects| raft.compact(now, effects));
        }
        self.follow_up(now, work);
    }
}
