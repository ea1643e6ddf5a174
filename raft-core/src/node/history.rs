//! Log compaction and snapshot installation (Raft §7), and the configuration changes that follow
//! from appending or truncating entries (Raft §6).
//!
//! Compaction removes the entries that a durable snapshot covers, except for those that
//! `retention.rs` keeps or that a peer needs to catch up. A snapshot from the leader replaces the
//! whole log. A configuration takes effect when it is appended, and loses its effect if it is
//! truncated.

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::Node;
use crate::log::LogChange;
use crate::retention::Retention;
use crate::{Effect, Index, Membership, Payload, Snapshot, SnapshotMark};

impl Node {
    /// Records a change of the log, which is written at the end of this event. New configurations
    /// take effect immediately, and truncated ones lose their effect (Raft §6).
    #[inline(always)]
    pub(crate) fn change(&mut self, change: LogChange) {
        if change.truncate.is_none() && change.entries.is_empty() {
            return;
        }
        if let Some(last) = change.truncate {
            self.configurations.truncate(last);
        }
        for entry in change.entries.iter() {
            if let Payload::Membership(membership) = &entry.payload {
                self.configurations.push(entry.index, Arc::clone(membership));
            }
        }
        self.reconfigure();
        assert!(self.change.is_none(), "the log changes at most once per event");
        self.change = Some(change);
    }

    /// Switches to the newest configuration (Raft §6).
    #[inline(always)]
    fn reconfigure(&mut self) {
        let (index, newest) = self.configurations.newest();
        if !Arc::ptr_eq(&self.membership, newest) {
            self.membership = Arc::clone(newest);
            self.is_commit_reported = false;
            let membership = Arc::clone(newest);
            self.effects.push(Effect::MembershipChanged { index, membership });
        }
    }

    /// Reports the configuration in force if it is committed, unless this node has not joined yet.
    #[cold]
    pub(super) fn report_committed_membership(&mut self) {
        let (index, membership) = self.configurations.newest();
        if index <= self.commit && membership.voters().len() > 0 {
            self.is_commit_reported = true;
            let membership = Arc::clone(membership);
            self.effects.push(Effect::MembershipCommitted { index, membership });
        }
    }

    /// Returns the description of a snapshot taken at `index`. `None` if the log does not contain
    /// `index`, or if this node does not know the configuration there.
    pub(crate) fn snapshot_at(&self, index: Index) -> Option<Snapshot> {
        let last = self.log.position_at(index)?;
        let known = |(_, membership): &(_, &Arc<Membership>)| membership.voters().len() > 0;
        let (membership_index, membership) = self.configurations.at(index).filter(known)?;
        Some(Snapshot { last, membership: Arc::clone(membership), membership_index })
    }

    /// Returns the last entry that peers can get only as a part of a snapshot.
    pub(crate) fn base_for_peers(&self) -> Index {
        let base = self.log.base().index;
        if self.withheld.0 <= self.snapshot.index { base.max(self.withheld.0) } else { base }
    }

    pub(crate) fn oldest_entry_at(&self) -> Option<crate::Instant> {
        self.retention.oldest()
    }

    /// Handles a durable snapshot of this node's state: compacts the log before it (Raft §7),
    /// except for retained entries and those after `keep_after`.
    pub(crate) fn on_snapshot_taken(&mut self, snapshot: Snapshot, keep_after: Option<Index>) {
        let last = snapshot.last;
        if last.index <= self.snapshot.index || self.log.term_at(last.index) != Some(last.term) {
            return; // A newer snapshot has replaced it.
        }
        assert!(last.index <= self.applying, "a snapshot covers only applied entries");
        self.compact(snapshot, keep_after);
    }

    /// Removes the entries before the newest snapshot that are no longer retained.
    pub(crate) fn compact_again(&mut self, keep_after: Option<Index>) {
        let is_due = !self.failed && self.log.base().index < self.snapshot.index;
        if let Some(snapshot) = self.snapshot_at(self.snapshot.index).filter(|_| is_due) {
            self.compact(snapshot, keep_after);
        }
    }

    fn compact(&mut self, snapshot: Snapshot, keep_after: Option<Index>) {
        let (begin, last) = (self.log.base().index, snapshot.last);
        let mut limits = crate::Config::clone(&self.config);
        if self.history_after.0.is_some() {
            limits.log_retention = core::time::Duration::MAX;
        }
        let expired = self.retention.expired(begin, self.now.0, &limits);
        let expired = self.history_after.0.map_or(expired, |after| after.min(expired));
        let expired = expired.max(self.released.0).min(last.index);
        let base = keep_after.map_or(expired, |after| after.min(expired));
        let base = base.max(begin).min(self.log.durable());
        let base = self.log.position_at(base).expect("the log contains its new base");
        self.log.compact(base);
        self.retention.compact(base.index);
        self.configurations.compact(last.index);
        self.snapshot = last;
        self.mark = Some(Box::new(SnapshotMark { snapshot, base }));
    }

    /// Replaces the log by a snapshot from the leader, because the log ends before the snapshot or
    /// conflicts with it (Raft §7). The state machine is restored once the snapshot is durable.
    pub(crate) fn install(&mut self, snapshot: Snapshot) {
        let last = snapshot.last;
        assert!(last.index > self.commit, "committed entries are never replaced");
        self.log.reset(last);
        *self.retention = Retention::default();
        self.proposals.on_commit(last.index, &self.log, &mut self.effects);
        let members = Arc::clone(&snapshot.membership);
        self.configurations.reset(snapshot.membership_index, members);
        self.reconfigure();
        (self.snapshot, self.commit) = (last, last.index);
        self.mark = Some(Box::new(SnapshotMark { snapshot, base: last }));
        self.apply_ticket = self.newest_ticket.next();
    }
}
