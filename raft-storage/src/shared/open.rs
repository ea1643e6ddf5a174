//! Opens a shared log, and repairs it if necessary.
//!
//! Opening verifies the whole log before it changes anything. It then proceeds in this order:
//! 1. The last batch is rewritten, a torn tail is zeroed, and both are synced (see `../open.rs`).
//! 2. If the newest segment is damaged, a new one is added.
//! 3. The catalog is written, with the state of the repaired replicas.
//! 4. The live entries of damaged segments are copied, and these segments are quarantined.
//! 5. Snapshots that no replica has marked are removed.
//!
//! After an interruption, the next open finds the same damage and continues.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use kontiki_core::{GroupId, LogPosition, ReplicaId, SavedReplica};

use super::SharedLog;
use super::collect::BATCH_BYTES;
use super::files::GroupFiles;
use super::index::Usage;
use super::slot::{Replica, Slot};
use super::survey::Survey;
use super::{catalog_file, segments, snapshots};
use crate::disk::{Access, DiskLock};
use crate::error::{Damage, DiskError, OpenError, WalError};
use crate::meta::Meta;
use crate::open::{Recovered, StoreParts, make_tail_durable, preallocator, remove};
use crate::options::{OnDamage, Options, StateKept};
use crate::repair::snapshot_damage;
use crate::sector::SECTOR_BYTES;
use crate::segment::{self, NEXT_NAME};
use crate::state::State;
use crate::store::Store;
use crate::wal::{Format, Wal};

/// The groups of a log, without the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SavedGroups {
    /// The replicas, by ascending group.
    pub replicas: Vec<SavedReplica>,
    /// The removed replica of the highest generation of each group that has one.
    pub tombstones: Vec<ReplicaId>,
    /// The groups that had lost entries or their snapshot when the log was opened. They have a
    /// repair target, unless a snapshot replaces all lost entries.
    pub damaged: Vec<GroupId>,
}

impl Wal {
    /// Returns the durable state of the other groups. Takes time in proportion to their number.
    pub fn saved_groups(&self) -> SavedGroups {
        let Format::Shared(log) = &self.format else { return SavedGroups::default() };
        let mut saved = SavedGroups { damaged: log.damaged.clone(), ..Default::default() };
        for (&group, slot) in &log.catalog.slots {
            saved.tombstones.extend(slot.tombstone.map(|member| ReplicaId { group, member }));
            saved.replicas.extend(slot.group().replica.and_then(|it| it.into_saved(group)));
        }
        saved
    }

    /// Opens a locked directory with a shared log. `repairs` describes the faults of the meta files.
    pub(crate) fn open_shared(
        dir: &Path,
        options: &Options,
        chosen: fn(GroupId) -> bool,
        mut meta: Meta,
        lock: Box<dyn DiskLock>,
        mut repairs: Vec<String>,
    ) -> Result<(Self, Recovered), OpenError> {
        let disk = &*options.disk;
        let identity = meta.first_identity();
        let files = GroupFiles::new(Arc::clone(&options.disk), dir, identity);
        let mut survey = Survey::read(disk, dir, &meta, Access::ReadWrite)?;
        let lost_snapshots = match options.state_kept {
            StateKept::InSnapshot => survey.lost_snapshots(&files, chosen)?,
            StateKept::Elsewhere => BTreeMap::new(),
        };
        if options.on_damage == OnDamage::Refuse
            && let Some(damage) =
                survey.first_damage(dir).or(lost_snapshots.values().next().cloned())
        {
            return Err(OpenError::Corrupt(damage));
        }
        repairs.extend(survey.faults.iter().map(|(name, state)| format!("{name} is {state}")));
        repairs.extend(survey.damage.values().map(|Damage { file, offset, reason, .. }| {
            let file = file.display();
            format!("{file} is damaged at byte {offset}: {reason}. It was renamed to *.damaged")
        }));
        let damaged = survey.repair(&lost_snapshots, &files, &mut meta, dir, &mut repairs)?;

        let number = survey.bookmark.segment;
        survey.remove_unused(dir, options)?;
        let newest = survey.found.last().filter(|found| found.segment.number == number);
        if let Some(newest) = newest {
            repairs.extend(make_tail_durable(newest, &survey.tail)?);
        }
        let preallocator = preallocator(dir, options)?;
        let (segment, end) = match newest.filter(|_| !survey.damage.contains_key(&number)) {
            Some(newest) => (Arc::clone(&newest.segment), newest.end),
            None => {
                let space = preallocator.take(SECTOR_BYTES as u64, options.first_bytes())?;
                let segment = Arc::new(segments::publish(disk, dir, space, identity, number + 1)?);
                survey.index.space().add(Arc::clone(&segment));
                (segment, 1)
            }
        };
        let mut store = StoreParts { preallocator, meta, segment, end, lock }.store(dir, options);
        *store.files.index() = survey.index;
        store.files.serve_root();
        let generation = survey.bookmark.generation;
        let mut log =
            SharedLog { catalog: survey.catalog, generation, damaged, ..SharedLog::default() };
        log.write_catalog(&store)?;
        store.mark_synced(log.catalog.batch)?;
        store.end_reached_repair(log.root_last())?;
        // The conversion may have been interrupted. It is durable now.
        let old = survey.names.iter().filter(|name| segment::number_in(name).is_some());
        store.preallocator.remove(old.map(|name| dir.join(name)));
        log.quarantine(&mut store, &survey.damage.into_keys().collect())?;
        log.collect(&mut store)?;
        log.remove_unmarked_snapshots(&store)?;
        let wal = Self::new(store, Format::Shared(Box::new(log)));
        let recovered = wal.report_opened(repairs, survey.found.len());
        Ok((wal, recovered))
    }
}

impl SharedLog {
    /// Copies the live entries of these segments, and renames them to `*.damaged`.
    fn quarantine(&mut self, store: &mut Store, numbers: &BTreeSet<u64>) -> Result<(), WalError> {
        let is_damaged = |usage: &Usage| numbers.contains(&usage.segment.number);
        while self.copy(store, BATCH_BYTES, |_| 0, is_damaged)? {
            self.write_draft(store)?;
        }
        let unused = store.files.index().space().take_unused();
        for segment in unused {
            if numbers.contains(&segment.number) {
                let target = segment.path.with_extension("seg.damaged");
                let renamed = store.disk.rename(&segment.path, &target);
                renamed.map_err(|error| segment.error("rename", 0, error))?;
                let synced = store.disk.sync_dir(&store.dir);
                synced.map_err(|error| DiskError::new("sync", &store.dir, 0, error))?;
            } else {
                store.preallocator.remove([segment.path.clone()]);
            }
        }
        Ok(())
    }

    fn remove_unmarked_snapshots(&self, store: &Store) -> Result<(), DiskError> {
        for id in store.files.with_snapshots()?.into_iter().chain([store.files.root()]) {
            match self.catalog.replica(id.group).filter(|it| it.member == id.member) {
                Some(replica) => store.files.snapshots_of(id).keep_only(replica.state.snapshot)?,
                None => {
                    snapshots::remove_snapshots(&*store.disk, &snapshots::dir_of(&store.dir, id))
                }
            }
        }
        Ok(())
    }
}

impl Survey {
    /// Returns the damage of each marked snapshot. Verifies headers and trailers, but no blocks.
    fn lost_snapshots(
        &self,
        files: &GroupFiles,
        chosen: fn(GroupId) -> bool,
    ) -> Result<BTreeMap<GroupId, Damage>, OpenError> {
        let mut lost = BTreeMap::new();
        for (id, _) in self.index.sizes().filter(|(id, _)| chosen(id.group)) {
            let replica = self.catalog.replica(id.group).expect("the index has only replicas");
            let damage = snapshot_damage(&files.snapshots_of(id), &replica.state)?;
            lost.extend(damage.map(|damage| (id.group, damage)));
        }
        Ok(lost)
    }

    /// Repairs the replicas in memory. Returns their groups without the root, and adds a description
    /// of each repair to `repairs`.
    fn repair(
        &mut self,
        lost_snapshots: &BTreeMap<GroupId, Damage>,
        files: &GroupFiles,
        meta: &mut Meta,
        dir: &Path,
        repairs: &mut Vec<String>,
    ) -> Result<Vec<GroupId>, DiskError> {
        let is_damaged = |id: &ReplicaId| {
            lost_snapshots.contains_key(&id.group) || self.index.missing(id.group).next().is_some()
        };
        let damaged: Vec<_> = self.index.sizes().map(|(id, _)| id).filter(is_damaged).collect();
        for &id in &damaged {
            let mut group = self.catalog.slots[&id.group].group();
            let replica = group.replica.as_mut().expect("the index has only replicas");
            let last = replica.state.log.last();
            replica.lose_entries(self.index.missing(id.group));
            let lost_snapshot = lost_snapshots.get(&id.group);
            if lost_snapshot.is_some() {
                replica.replace_snapshot(id, files, &meta.founders)?;
            }
            repairs.push(words(id.group, lost_snapshot, last, &replica.state));
            let log = &replica.state.log;
            self.index.keep(id.group, log.base().index, log.last_index());
            // The root has its target in the meta files. It must be durable before the catalog.
            if id.group == GroupId::ROOT {
                let targets = [meta.repair_target, replica.knowledge.repair_target.take()];
                meta.repair_target = targets.into_iter().flatten().max_by_key(|it| it.last);
                meta.generation += 1;
                meta.write(&**files.0.disk, dir)?;
            }
            self.catalog.slots.insert(id.group, Slot::new(&group, 0));
        }
        Ok(damaged.iter().map(|id| id.group).filter(|group| *group != GroupId::ROOT).collect())
    }

    /// Removes unfinished files, and a segment that never got a batch.
    fn remove_unused(&self, dir: &Path, options: &Options) -> Result<(), DiskError> {
        for name in &self.names {
            if [NEXT_NAME, catalog_file::TEMPORARY_NAME].contains(&name.as_str())
                || segments::number_in(name).is_some_and(|number| number > self.bookmark.segment)
            {
                remove(&*options.disk, dir.join(name))?;
            }
        }
        Ok(())
    }
}

impl Replica {
    /// Returns `None` for the root.
    pub(super) fn into_saved(self, group: GroupId) -> Option<SavedReplica> {
        let Self { member, founding, state, knowledge } = self;
        let mut replica = SavedReplica::new(ReplicaId { group, member }, founding?);
        replica.saved.hard_state = state.hard_state;
        replica.saved.log = state.log;
        replica.saved.memberships = state.memberships;
        replica.saved.snapshot = state.snapshot;
        replica.saved.repair_target = knowledge.repair_target;
        replica.knowledge = knowledge;
        Some(replica)
    }
}

/// Describes the repair of a group for operators.
fn words(group: GroupId, snapshot: Option<&Damage>, last: LogPosition, now: &State) -> String {
    let loss = snapshot.map_or("entries".to_owned(), |Damage { file, reason, .. }| {
        format!("its snapshot {} ({reason})", file.display())
    });
    let (kept, snapshot) = (now.log.last(), now.snapshot);
    if kept >= last {
        return format!("group {group} has lost {loss}, which the snapshot {snapshot:?} replaces");
    }
    format!(
        "group {group} has lost {loss}; its log held entries up to {last:?} and continues from \
         {kept:?}; until it has all of them again, this replica does not campaign and votes only \
         for candidates that have them"
    )
}
