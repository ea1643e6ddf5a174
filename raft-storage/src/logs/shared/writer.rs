//! Group commit across Raft groups: collects the writes of all replicas of a host in one batch,
//! with one sync.
//!
//! A batch has the new entries, and ends with *rows*: the new state (vote, log range, memberships)
//! of each group that has changed. **A batch takes effect only once it is durable.** Only then does
//! the writer update the *catalog*, which has the state of every group, and the *index*, which has
//! the location of every entry.
//!
//! The catalog is written to its files before the first batch of each new segment, so older
//! segments are needed only for their entries. A removed replica leaves a *tombstone*, and its late
//! writes are ignored. The *root* is the group of all hosts.

use std::sync::Arc;

use kontiki_core::{Entry, GroupChange, GroupId, GroupWrite, Index, LogPosition, ReplicaId, Write};

use crate::disk::DiskError;
use crate::error::WalError;
use crate::files::store::Store;
use crate::format::sector::{DATA_BYTES, SECTOR_BYTES, Sectors};
use crate::format::state::State;
use crate::logs::shared::catalog::{Catalog, Slots};
use crate::logs::shared::catalog_file::{self, Checkpoint};
use crate::logs::shared::collect::KeptForUndo;
use crate::logs::shared::files::GroupFiles;
use crate::logs::shared::index::Location;
use crate::logs::shared::record::Record;
use crate::logs::shared::segments;
use crate::logs::shared::slot::{Group, Replica, Slot};

/// The state of the writer.
#[derive(Debug)]
pub(crate) struct SharedLog {
    pub(crate) files: GroupFiles,
    pub(crate) catalog: Catalog,
    /// The generation of the catalog files.
    generation: u64,
    /// The size of one catalog file.
    catalog_bytes: u64,
    /// The groups that were repaired when the log was opened.
    pub(crate) damaged: Vec<GroupId>,
    pub(crate) kept: KeptForUndo,
    pub(super) pending: PendingBatch,
    /// The first segment that a purge in progress leaves.
    pub(super) purging_before: Option<u64>,
}

/// The next batch. Its changes take effect once it is durable.
#[derive(Debug, Default)]
pub(crate) struct PendingBatch {
    sectors: Sectors,
    changes: Slots,
    edits: Vec<Edit>,
    /// The locations of all entries, relative to the start of the batch.
    locations: Vec<Location>,
}

/// A change of the index.
#[derive(Clone, Copy, Debug)]
enum Edit {
    Create(ReplicaId),
    Remove(ReplicaId),
    Keep {
        group: GroupId,
        base: Index,
        last: Index,
    },
    /// Consecutive entries are at the next `count` locations.
    Put {
        group: GroupId,
        first: Index,
        count: usize,
    },
}

impl PendingBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.edits.is_empty()
    }

    /// Adds a new entry, or a copy of a live one.
    pub(crate) fn entry(&mut self, replica: ReplicaId, entry: &Entry) {
        let address = self.sectors.stream_offset();
        let payload_bytes = Record::put_entry(replica, entry, &mut self.sectors);
        self.locations.push(Location { address, payload_bytes });
        match self.edits.last_mut() {
            Some(Edit::Put { group, first, count })
                if *group == replica.group && first.0 + *count as u64 == entry.index.0 =>
            {
                *count += 1;
            }
            _ => self.edits.push(Edit::Put { group: replica.group, first: entry.index, count: 1 }),
        }
    }
}

impl SharedLog {
    /// Returns the writer of a log whose catalog files have this generation.
    pub(crate) fn new(files: GroupFiles, catalog: Catalog, generation: u64) -> Self {
        let pending = PendingBatch::default();
        Self {
            files,
            catalog,
            generation,
            catalog_bytes: 0,
            damaged: Vec::new(),
            kept: KeptForUndo::default(),
            pending,
            purging_before: None,
        }
    }

    pub(crate) fn root_state(&self) -> State {
        self.catalog.replica(GroupId::ROOT).expect("the catalog has the root").state
    }

    /// Returns the size of a full-grown segment. It is at least that of the catalog, which is written
    /// once for each segment.
    pub(super) fn full_segment_bytes(&self, store: &Store) -> u64 {
        store.segment_bytes.max(self.catalog_bytes.next_multiple_of(SECTOR_BYTES as u64))
    }

    pub(crate) fn root_last(&self) -> LogPosition {
        self.catalog.slots[&GroupId::ROOT].last
    }

    /// Returns the state of a group after the changes of the pending batch.
    fn slot(&self, group: GroupId) -> Option<&Slot> {
        self.pending.changes.get(&group).or_else(|| self.catalog.slots.get(&group))
    }

    /// Changes the state of a group, and encodes it again.
    fn update<T>(&mut self, id: GroupId, change: impl FnOnce(&mut Group) -> T) -> T {
        let mut group = self.slot(id).map(Slot::group).unwrap_or_default();
        let result = change(&mut group);
        self.pending.changes.insert(id, Slot::new(&group, self.catalog.batch + 1));
        result
    }

    /// Changes a replica, and removes the entries that its log no longer has.
    pub(crate) fn update_replica(&mut self, id: GroupId, change: impl FnOnce(&mut Replica)) {
        let edit = self.update(id, |group| {
            let replica = group.replica.as_mut().expect("the replica exists");
            change(replica);
            let log = &replica.state.log;
            Edit::Keep { group: id, base: log.base().index, last: log.last_index() }
        });
        self.pending.edits.push(edit);
    }

    pub(crate) fn add(&mut self, write: &GroupWrite) {
        let id = write.replica;
        assert_ne!(id.group, GroupId::ROOT, "the writes of the root are passed separately");
        let slot = self.slot(id.group);
        let member = slot.and_then(|slot| slot.member);
        let is_removed = slot.is_some_and(|slot| slot.is_removed(id.member));
        match &write.change {
            GroupChange::Create(founding) => {
                assert!(!is_removed, "{id:?} was removed, and cannot be created");
                assert_eq!(member, None, "{id:?} cannot be created beside another replica");
                self.update(id.group, |group| group.replica = Some(Replica::new(id, founding)));
                self.pending.edits.push(Edit::Create(id));
            }
            // A late write of a removed replica must not reach a later replica of its group, or
            // lower the tombstone.
            _ if is_removed => {}
            GroupChange::Remove => {
                self.update(id.group, |group| {
                    group.tombstone = Some(id.member);
                    group.replica.take_if(|it| it.member.generation() <= id.member.generation());
                });
                self.pending.edits.push(Edit::Remove(id));
            }
            _ if member != Some(id.member) => panic!("{id:?} is written before it is created"),
            GroupChange::Write(write) => self.write(id, write),
            GroupChange::Remember(knowledge) => {
                self.update_replica(id.group, |replica| replica.remember(knowledge));
            }
            other => panic!("this version of the log cannot store {other:?}"),
        }
    }

    pub(crate) fn write(&mut self, id: ReplicaId, write: &Write) {
        let group = id.group;
        let slot = self.slot(group).expect("the replica exists");
        match slot.progress(write) {
            Some(progress) if progress == (slot.last.index, slot.commit) => {}
            Some((last, commit)) => {
                let mut slot = slot.clone();
                slot.last.index = last;
                slot.commit = commit;
                self.pending.changes.insert(group, slot);
                write.entries.iter().for_each(|entry| self.pending.entry(id, entry));
            }
            None => {
                // New entries replace the locations of truncated ones. The rest is removed afterwards.
                write.entries.iter().for_each(|entry| self.pending.entry(id, entry));
                self.update_replica(group, |replica| replica.write(write));
            }
        }
    }

    /// Ends the pending batch with its rows, writes and syncs it, and applies it.
    pub(crate) fn write_pending(&mut self, store: &mut Store) -> Result<(), WalError> {
        let mut pending = std::mem::take(&mut self.pending);
        let batch = self.catalog.batch + 1;
        let before_rows = pending.sectors.stream_offset() / DATA_BYTES as u64;
        let mut rows = Vec::new();
        let first = self.catalog.put_rows(&pending.changes, store.end + before_rows, &mut rows);
        Record::put_rows(batch, first, &rows, &mut pending.sectors);
        if store.end + pending.sectors.count() > store.segment.sectors {
            store.check_presence()?; // A new segment would hide the removal of the others.
            self.add_segment(store, pending.sectors.count())?;
        }
        let start = store.end;
        pending.sectors.seal(store.segment.salt, start, batch);
        store.write_batch(pending.sectors.bytes())?;
        store.end += pending.sectors.count();
        store.preallocator.report_used(store.end, store.segment.sectors);

        let changes = std::mem::take(&mut pending.changes);
        self.catalog.on_durable(changes, start + before_rows, store.end);
        self.edit_index(store, &pending, start * DATA_BYTES as u64);
        pending.sectors.clear();
        self.pending.sectors = pending.sectors;
        Ok(())
    }

    fn edit_index(&self, store: &Store, pending: &PendingBatch, start: u64) {
        let mut locations = &pending.locations[..];
        let mut removed = Vec::new();
        let mut index = self.files.index();
        for edit in &pending.edits {
            match *edit {
                Edit::Create(replica) => index.create(replica, Index::ZERO, Index::ZERO),
                Edit::Remove(replica) => {
                    removed.extend(index.remove(replica).filter(|found| *found != replica));
                    removed.push(replica);
                }
                Edit::Keep { group, base, last } => index.keep(group, base, last),
                Edit::Put { group, first, count } => {
                    let (now, later) = locations.split_at(count);
                    index.put(group, first, now, start);
                    locations = later;
                }
            }
        }
        drop(index);
        for replica in removed {
            store.preallocator.remove_snapshots(self.files.snapshot_dirs().close(replica));
        }
    }

    /// Starts a segment with space for this many sectors. The earlier segments hold no state from
    /// then on, because the catalog files are written before the next batch.
    pub(super) fn add_segment(&mut self, store: &mut Store, sectors: u64) -> Result<(), DiskError> {
        let space =
            store.preallocator.take((1 + sectors) * SECTOR_BYTES as u64, store.next_bytes)?;
        let (identity, number) = (self.files.identity(), store.segment.number + 1);
        store.segment =
            Arc::new(segments::publish(&*store.disk, &store.dir, space, identity, number)?);
        store.end = store.segment.start;
        let (path, bytes) = (store.segment.path.display(), store.segment.bytes());
        tracing::info!(segment = %path, bytes, "started a new segment");
        self.files.index().space().add(Arc::clone(&store.segment));
        // During the conversion, the log in format 1 must remain valid.
        if store.meta.has_groups() {
            self.write_catalog(store)?;
            store.mark_synced(self.catalog.batch)?;
        }
        store.preallocate_next(store.next_bytes, self.full_segment_bytes(store));
        Ok(())
    }

    pub(crate) fn write_catalog(&mut self, store: &Store) -> Result<(), DiskError> {
        self.write_checkpoint(store, self.next_checkpoint(store))
    }

    /// Writes the catalog files for the last time. No damage of a segment can lose a vote then.
    pub(crate) fn close(&mut self, store: &mut Store) -> Result<(), DiskError> {
        self.write_checkpoint(
            store,
            Checkpoint { is_closed: true, ..self.next_checkpoint(store) },
        )?;
        store.mark_synced(self.catalog.batch)
    }

    fn next_checkpoint(&self, store: &Store) -> Checkpoint {
        Checkpoint {
            generation: self.generation + 1,
            segment: store.segment.number,
            sectors: store.segment.sectors,
            end: store.end,
            is_closed: false,
        }
    }

    fn write_checkpoint(&mut self, store: &Store, checkpoint: Checkpoint) -> Result<(), DiskError> {
        let (incarnation, catalog) = (store.meta.identity.incarnation, &mut self.catalog);
        self.catalog_bytes =
            catalog_file::write(&*store.disk, &store.dir, incarnation, checkpoint, catalog)?;
        self.generation = checkpoint.generation;
        Ok(())
    }
}
