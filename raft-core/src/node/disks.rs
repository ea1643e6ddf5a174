//! Quorums that survive the loss of a disk: decides which voters count for a majority, in a group
//! whose configuration records the identity of each member's disk.
//!
//! **A disk counts only after it is recorded.** Any two majorities share a member, but that
//! protects a vote or an entry only if the member has the same disk in both. The transport rejects
//! a disk other than the recorded one, so every majority must contain a node that has the record:
//!
//! 1. Only the disks in the committed configuration count. So the record of a late disk is committed by a
//!    majority without that disk, and a stale candidate counts neither the disk nor its replacement.
//! 2. Until those disks form a majority, the disks in the newest configuration count. The first entry of
//!    the first leader is such a configuration, so every log with an entry names a majority of disks.
//! 3. Without such a configuration, every identified disk counts. This is the first election, which
//!    [founds](super::founding) the group.

use alloc::vec::Vec;

use super::Node;
use crate::{Change, Membership, NodeId};

impl Node {
    /// Returns whether the votes and acknowledgements of a member count.
    #[inline]
    pub(crate) fn counts(&self, id: NodeId) -> bool {
        !self.needs_records
            || is_recorded(self.settled_membership(), id)
            || self.counts_as_founder(id)
    }

    /// Returns whether `agrees` holds for a majority of voters that count.
    pub(crate) fn has_quorum(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        self.membership.has_quorum(|id| agrees(id) && self.counts(id))
    }

    /// Returns the configuration that the first leader of a group appends, to record the disks.
    pub(crate) fn first_record(&self) -> Option<Membership> {
        let is_first = self.needs_records
            && !self.has_recorded_quorum(&self.membership)
            && self.configurations.newest().0 <= self.commit;
        if is_first { self.with_new_disks() } else { None }
    }

    /// Returns a configuration with the disks that members have identified since the last change.
    pub(crate) fn with_new_disks(&self) -> Option<Membership> {
        let own = self.incarnation.map(|own| (self.id(), own));
        let known = self.identified.iter().map(|(&id, &incarnation)| (id, incarnation)).chain(own);
        let lacks_disk = |id| self.membership.member(id).is_some_and(|it| it.incarnation.is_none());
        let unrecorded = known.filter(|&(id, _)| lacks_disk(id));
        let changes: Vec<Change> =
            unrecorded.map(|(id, incarnation)| Change::SetIncarnation(id, incarnation)).collect();
        if changes.is_empty() {
            return None;
        }
        self.membership.changed(&changes, |_| false).ok()
    }

    /// Returns the newest configuration whose disks are known to be committed. The commit index may be
    /// stale, but no leader appends a configuration before the disks of the previous one are committed.
    fn settled_membership(&self) -> &Membership {
        let (index, newest) = self.configurations.newest();
        self.configurations.previous().filter(|_| index > self.commit).unwrap_or(newest)
    }

    /// Applies rules 2 and 3.
    #[cold]
    fn counts_as_founder(&self, id: NodeId) -> bool {
        if self.has_recorded_quorum(self.settled_membership()) {
            false
        } else if self.has_recorded_quorum(&self.membership) {
            is_recorded(&self.membership, id)
        } else {
            id == self.id() || self.identified.contains_key(&id)
        }
    }

    pub(super) fn has_recorded_quorum(&self, records: &Membership) -> bool {
        self.membership.has_quorum(|id| is_recorded(records, id))
    }
}

fn is_recorded(group: &Membership, id: NodeId) -> bool {
    group.member(id).is_some_and(|member| member.incarnation.is_some())
}
