//! Writes the batches of a shared log.

use std::sync::Arc;

use kontiki_core::{Entry, GroupChange, GroupId, GroupWrite, Index, LogPosition, ReplicaId, Write};

use super::catalog::{Catalog, Slots};
use super::catalog_file::{self, Bookmark};
use super::index::Place;
use super::record::{HEADER_BYTES, Record};
use super::slot::{Group, Replica, Slot};
use super::{segments, snapshots};
use crate::error::{DiskError, WalError};
use crate::sector::{DATA_BYTES, SECTOR_BYTES, Sectors};
use crate::wal::Wal;

/// The state of the writer. It is empty until the log has groups.
#[derive(Debug, Default)]
pub(crate) struct SharedLog {
    pub(super) catalog: Catalog,
    /// The generation of the catalog files.
    pub(super) generation: u64,
    /// The size of one catalog file.
    pub(crate) catalog_bytes: u64,
    /// The groups that were repaired when the log was opened.
    pub(super) damaged: Vec<GroupId>,
    pub(super) draft: Draft,
}

/// The next batch. Its changes take effect once it is durable.
#[derive(Debug, Default)]
pub(super) struct Draft {
    sectors: Sectors,
    changes: Slots,
    edits: Vec<Edit>,
    /// The places of all entries, relative to the start of the batch.
    places: Vec<Place>,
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
    /// Consecutive entries are at the next `count` places.
    Put {
        group: GroupId,
        first: Index,
        count: usize,
    },
}

impl Draft {
    /// Adds a new entry, or a copy of a live one.
    pub(super) fn entry(&mut self, replica: ReplicaId, entry: &Entry) {
        let address = self.sectors.stream_offset();
        let payload_bytes = Record::put_entry(replica, entry, &mut self.sectors);
        self.places.push(Place { address, payload_bytes });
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
    pub(crate) fn last_batch(&self) -> u64 {
        self.catalog.batch
    }

    pub(crate) fn root_last(&self) -> LogPosition {
        self.catalog.slots[&GroupId::ROOT].last
    }

    /// Returns the state of a group after the changes of the draft.
    fn slot(&self, group: GroupId) -> Option<&Slot> {
        self.draft.changes.get(&group).or_else(|| self.catalog.slots.get(&group))
    }

    /// Changes the image of a group.
    fn update<T>(&mut self, id: GroupId, change: impl FnOnce(&mut Group) -> T) -> T {
        let mut group = self.slot(id).map(Slot::group).unwrap_or_default();
        let result = change(&mut group);
        self.draft.changes.insert(id, Slot::new(&group, self.catalog.batch + 1));
        result
    }

    /// Changes a replica, and removes the entries that its log no longer has.
    pub(super) fn update_replica(&mut self, id: GroupId, change: impl FnOnce(&mut Replica)) {
        let edit = self.update(id, |group| {
            let replica = group.replica.as_mut().expect("the replica exists");
            change(replica);
            let log = &replica.state.log;
            Edit::Keep { group: id, base: log.base().index, last: log.last_index() }
        });
        self.draft.edits.push(edit);
    }

    fn add(&mut self, write: &GroupWrite) {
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
                self.draft.edits.push(Edit::Create(id));
            }
            // Late work of a removed replica must not reach its successor, or lower the tombstone.
            _ if is_removed => {}
            GroupChange::Remove => {
                self.update(id.group, |group| {
                    group.tombstone = Some(id.member);
                    group.replica.take_if(|it| it.member.generation() <= id.member.generation());
                });
                self.draft.edits.push(Edit::Remove(id));
            }
            _ if member != Some(id.member) => panic!("{id:?} is written before it is created"),
            GroupChange::Write(write) => self.write(id, write),
            GroupChange::Remember(knowledge) => {
                self.update_replica(id.group, |replica| replica.remember(knowledge));
            }
            other => panic!("this version of the log cannot store {other:?}"),
        }
    }

    fn write(&mut self, id: ReplicaId, write: &Write) {
        let group = id.group;
        let slot = self.slot(group).expect("the replica exists");
        match slot.progress(write) {
            Some(progress) if progress == (slot.last.index, slot.commit) => {}
            Some((last, commit)) => {
                let mut slot = slot.clone();
                slot.last.index = last;
                slot.commit = commit;
                self.draft.changes.insert(group, slot);
                write.entries.iter().for_each(|entry| self.draft.entry(id, entry));
            }
            None => {
                // New entries replace the places of truncated ones. The rest is removed afterwards.
                write.entries.iter().for_each(|entry| self.draft.entry(id, entry));
                self.update_replica(group, |replica| replica.write(write));
            }
        }
    }
}

impl Wal {
    /// Writes one batch to the shared log, and collects garbage.
    pub(crate) fn persist_shared(
        &mut self,
        root: &[Write],
        groups: &[GroupWrite],
    ) -> Result<(), WalError> {
        if !self.meta.has_groups {
            self.convert()?;
        }
        // The copies come first, because the writes may replace or remove their entries.
        if !root.is_empty() || !groups.is_empty() {
            self.add_copies(entry_bytes(root, groups))?;
        }
        self.is_encoding = true;
        root.iter().for_each(|write| self.shared.write(self.files.root(), write));
        groups.iter().for_each(|write| self.shared.add(write));
        self.is_encoding = false;
        if self.shared.draft.changes.is_empty() && self.shared.draft.edits.is_empty() {
            return Ok(());
        }
        self.write_draft()?;
        self.end_reached_repair()?;
        self.collect()
    }

    /// Ends the draft with its rows, writes and syncs it, and applies it.
    pub(super) fn write_draft(&mut self) -> Result<(), WalError> {
        let mut draft = std::mem::take(&mut self.shared.draft);
        let batch = self.shared.catalog.batch + 1;
        let before_rows = draft.sectors.stream_offset() / DATA_BYTES as u64;
        let mut rows = Vec::new();
        let first = self.shared.catalog.put_rows(&draft.changes, self.end + before_rows, &mut rows);
        Record::put_rows(batch, first, &rows, &mut draft.sectors);
        if self.end + draft.sectors.count() > self.segment.sectors {
            self.add_segment(draft.sectors.count())?;
        }
        let start = self.end;
        draft.sectors.seal(self.segment.salt, start, batch);
        self.write_batch(draft.sectors.bytes())?;
        self.end += draft.sectors.count();
        self.preallocator.report_used(self.end, self.segment.sectors);

        let changes = std::mem::take(&mut draft.changes);
        self.shared.catalog.on_durable(changes, start + before_rows, self.end);
        self.edit_index(&draft, start * DATA_BYTES as u64);
        draft.sectors.clear();
        self.shared.draft.sectors = draft.sectors;
        Ok(())
    }

    fn edit_index(&self, draft: &Draft, start: u64) {
        let mut places = &draft.places[..];
        let mut removed = Vec::new();
        let mut index = self.files.index();
        for edit in &draft.edits {
            match *edit {
                Edit::Create(replica) => index.create(replica, Index::ZERO, Index::ZERO),
                Edit::Remove(replica) => {
                    removed.extend(index.remove(replica).filter(|found| *found != replica));
                    removed.push(replica);
                }
                Edit::Keep { group, base, last } => index.keep(group, base, last),
                Edit::Put { group, first, count } => {
                    let (now, later) = places.split_at(count);
                    index.put(group, first, now, start);
                    places = later;
                }
            }
        }
        drop(index);
        for replica in removed {
            self.files.open_snapshots().remove(&replica);
            self.preallocator.remove_snapshots(snapshots::dir_of(&self.dir, replica));
        }
    }

    /// Starts a segment with room for this many sectors. The earlier segments hold no state from
    /// then on, because the catalog files are written before the next batch.
    pub(super) fn add_segment(&mut self, sectors: u64) -> Result<(), DiskError> {
        let space = self.preallocator.take((1 + sectors) * SECTOR_BYTES as u64, self.next_bytes)?;
        let (identity, number) = (self.files.identity(), self.segment.number + 1);
        self.segment =
            Arc::new(segments::publish(&*self.disk, &self.dir, space, identity, number)?);
        self.end = self.segment.start;
        let (path, bytes) = (self.segment.path.display(), self.segment.bytes());
        tracing::info!(segment = %path, bytes, "started a new segment");
        self.files.index().space().add(Arc::clone(&self.segment));
        // During the conversion, the log in format 1 must remain valid.
        if self.meta.has_groups {
            self.write_catalog()?;
            self.mark_synced()?;
        }
        self.preallocate_next(self.next_bytes);
        Ok(())
    }

    pub(super) fn write_catalog(&mut self) -> Result<(), DiskError> {
        self.write_bookmark(self.next_bookmark())
    }

    /// Writes the catalog files for the last time. No damage of a segment can lose a vote then.
    pub(crate) fn close_catalog(&mut self) -> Result<(), DiskError> {
        self.write_bookmark(Bookmark { is_closed: true, ..self.next_bookmark() })
    }

    fn next_bookmark(&self) -> Bookmark {
        Bookmark {
            generation: self.shared.generation + 1,
            segment: self.segment.number,
            sectors: self.segment.sectors,
            end: self.end,
            is_closed: false,
        }
    }

    fn write_bookmark(&mut self, bookmark: Bookmark) -> Result<(), DiskError> {
        let (incarnation, catalog) = (self.meta.identity.incarnation, &mut self.shared.catalog);
        self.shared.catalog_bytes =
            catalog_file::write(&*self.disk, &self.dir, incarnation, bookmark, catalog)?;
        self.shared.generation = bookmark.generation;
        Ok(())
    }
}

/// Returns about the size of the records for the entries of a batch.
fn entry_bytes(root: &[Write], groups: &[GroupWrite]) -> u64 {
    let others = groups.iter().filter_map(|write| match &write.change {
        GroupChange::Write(write) => Some(write),
        _ => None,
    });
    let entries = root.iter().chain(others).flat_map(|write| write.entries.iter());
    entries.map(|entry| (HEADER_BYTES + entry.size_bytes() - Entry::OVERHEAD_BYTES) as u64).sum()
}
