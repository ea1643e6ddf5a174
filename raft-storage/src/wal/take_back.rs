//! Undoes repairs after a transient read error: restores (*takes back*) the quarantined entries and
//! snapshots that have become readable again. A log that was never compacted returns without its
//! snapshot.
//!
//! The *former* log is the log before the repair. Its missing part is appended by ordinary writes,
//! so the term and the vote stay, and a crash can interrupt it anywhere. That is safe under three
//! conditions:
//! - The present log is a prefix of the former one, or ends before its snapshot. So the replica keeps every
//!   entry that it has acknowledged since the repair, or a committed state that replaces it.
//! - The former log does not end after the repair target (the end of the log before the damage),
//!   which the replica claims in elections anyway.
//! - No leader has overwritten the former log, as after an earlier repair: it is committed, or it ends in the
//!   term of the target (Raft §5.3, Log Matching).

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{
    Entries, Entry, GroupChange, GroupId, GroupWrite, HardState, Index, LogPosition, LogReader,
    ReplicaId, Snapshot, SnapshotMark, Ticket, Write,
};
use parking_lot::Mutex;

use crate::error::{OpenError, SnapshotError, WalError};
use crate::format::state::State;
use crate::logs::single::reader;
use crate::repair::undo::{FormerEntries, FormerLog, UndoFile};
use crate::repair::{shared, single};
use crate::wal::recovered::Recovered;
use crate::wal::{Wal, Writer};

/// The size of the entries in one write.
const BATCH_BYTES: usize = 4 << 20;
const NO_CHANGE: Write = Write {
    ticket: Ticket(0),
    truncate: None,
    entries: Entries::EMPTY,
    hard_state: None,
    snapshot: None,
    knowledge: None,
};

/// Tells whether the state up to this snapshot of a former log exists outside of snapshot files.
type HasState<'a> = &'a dyn Fn(&FormerLog, LogPosition) -> bool;

/// Undoes the repair in which the root discarded its log because its state was lost. Call it when
/// the state machine has that state again, up to `applied`. Returns the new content of the log, if
/// it has changed.
///
/// # Errors
/// The disk has failed.
pub fn take_back_log(wal: &mut Wal, applied: Index) -> Result<Option<Recovered>, OpenError> {
    let repairs = wal.undo_repairs(&|log, snapshot| {
        log.replica.group == GroupId::ROOT && snapshot.index <= applied
    })?;
    Ok((!repairs.is_empty()).then(|| Recovered::of(wal, repairs)))
}

impl Wal {
    /// Undoes each repair whose former log is readable. Returns a description of each.
    pub(super) fn undo_repairs(
        &mut self,
        has_state: HasState<'_>,
    ) -> Result<Vec<String>, OpenError> {
        let disk = &*self.store.disk;
        let mut groups: BTreeMap<GroupId, Vec<FormerLog>> = BTreeMap::new();
        for file in UndoFile::list(disk, &self.store.dir)? {
            for log in file.read(disk, self.identity().incarnation).unwrap_or_default() {
                groups.entry(log.replica.group).or_default().push(log);
            }
        }
        let mut repairs = Vec::new();
        // The newest repair of a group is undone first, because it has shortened the result of the others.
        while !groups.is_empty() {
            let mut round: Vec<_> = groups.values_mut().filter_map(Vec::pop).collect();
            groups.retain(|_, earlier| !earlier.is_empty());
            round.retain(|log| self.repairing(log.replica).is_some());
            repairs.extend(self.undo_each(&round, has_state)?);
        }
        Ok(repairs)
    }

    /// Undoes one repair for each of several groups, with one pass through the shared segments.
    fn undo_each(
        &mut self,
        logs: &[FormerLog],
        has_state: HasState<'_>,
    ) -> Result<Vec<String>, OpenError> {
        let mut repairs = Vec::new();
        let mut in_shared = Vec::new();
        for log in logs {
            match &log.content {
                FormerEntries::Shared(state) => in_shared.push((log, state)),
                FormerEntries::Single(repair) => match single::former::read(&self.store, *repair) {
                    Ok((state, map)) => {
                        let base = map.range().0.prev();
                        let map = Mutex::new(map);
                        let last = state.log.last_index();
                        let read = |first, into: &mut _| {
                            reader::read(&map, first, last, BATCH_BYTES, into)
                        };
                        repairs.extend(self.append_former(log, &state, base, read, has_state)?);
                    }
                    Err(error @ OpenError::Disk(_)) => return Err(error),
                    Err(_) => tracing::info!(repair, "the quarantined log is still damaged"),
                },
            }
        }
        if in_shared.is_empty() {
            return Ok(repairs);
        }
        let wanted = in_shared
            .iter()
            .map(|(log, state)| (log.replica.group, (log.replica.member, state.log.clone())));
        let files = shared::former::read(&self.store, &wanted.collect())?;
        for (log, state) in in_shared {
            let base =
                files.index().missing(log.replica.group).last().unwrap_or(state.log.base().index);
            let reader = files.reader(log.replica);
            let read =
                |first, into: &mut _| reader.read(first, state.log.last_index(), BATCH_BYTES, into);
            repairs.extend(self.append_former(log, state, base, read, has_state)?);
        }
        Ok(repairs)
    }

    /// Appends the missing part of a former log, whose entries after `base` are readable.
    fn append_former(
        &mut self,
        log: &FormerLog,
        former: &State,
        base: Index,
        read: impl Fn(Index, &mut Vec<Entry>) -> Result<(), WalError>,
        has_state: HasState<'_>,
    ) -> Result<Option<String>, WalError> {
        let id = log.replica;
        let Some((present, target)) = self.repairing(id) else { return Ok(None) };
        let last = former.log.last();
        let mut end = present.log.last();
        let is_current = last.term == target.term || last.index <= former.hard_state.commit;
        if end >= last || last > target || !is_current {
            return Ok(None);
        }
        if end.index < base || former.log.term_at(end.index) != Some(end.term) {
            let fills_gap = end.index < former.snapshot.index && base <= former.snapshot.index;
            if !fills_gap || !self.mark_former_snapshot(log, former, has_state)? {
                return Ok(None);
            }
            end = former.snapshot;
        }
        while end != last {
            let mut entries = Vec::new();
            read(end.index.next(), &mut entries)?;
            end = entries.last().expect("the entries after the base exist").position();
            let commit = former.hard_state.commit.min(end.index).max(present.hard_state.commit);
            let hard_state = Some(HardState { commit, ..present.hard_state });
            self.write_to(id, Write { entries: entries.into(), hard_state, ..NO_CHANGE })?;
        }
        Ok(Some(format!(
            "group {} has recovered its log up to {last:?}, which a repair had set aside",
            id.group
        )))
    }

    /// Lets the log begin after the snapshot of a former log. Returns false if that state is still lost.
    fn mark_former_snapshot(
        &mut self,
        log: &FormerLog,
        former: &State,
        has_state: HasState<'_>,
    ) -> Result<bool, WalError> {
        let last = former.snapshot;
        let snapshots = self.files.snapshot_dirs().of(log.replica);
        match snapshots.unquarantine(last) {
            Ok(()) => {}
            Err(SnapshotError::Missing { .. }) if has_state(log, last) => {}
            Err(SnapshotError::Disk(error)) => return Err(error.into()),
            Err(_) => return Ok(false),
        }
        let (index, membership) = &former.memberships[0];
        let snapshot =
            Snapshot { last, membership: Arc::clone(membership), membership_index: *index };
        let snapshot = Some(Box::new(SnapshotMark { snapshot, base: last }));
        self.write_to(log.replica, Write { snapshot, ..NO_CHANGE })?;
        Ok(true)
    }

    /// Returns the state and the repair target of a replica, if it has both.
    fn repairing(&self, id: ReplicaId) -> Option<(State, LogPosition)> {
        if id == self.files.root() {
            return Some((self.root_state(), self.repair_target()?.last));
        }
        let Writer::Shared(log) = &self.writer else { return None };
        let replica =
            log.catalog.replica(id.group).filter(|replica| replica.member == id.member)?;
        Some((replica.state, replica.knowledge.repair_target?.last))
    }

    fn write_to(&mut self, replica: ReplicaId, write: Write) -> Result<(), WalError> {
        match replica.group {
            GroupId::ROOT => self.persist_groups(&[write], &[]),
            _ => self
                .persist_groups(&[], &[GroupWrite { replica, change: GroupChange::Write(write) }]),
        }
    }
}
