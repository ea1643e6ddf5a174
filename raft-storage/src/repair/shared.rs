//! Crash recovery of a shared log, which holds all groups of a host: opens it, and repairs it if
//! necessary.
//!
//! Opening verifies the whole log before it changes anything. It then proceeds in this order:
//! 1. The last batch is rewritten, a torn tail is zeroed, and both are synced (see `tail.rs`).
//! 2. If the newest segment is damaged, a new one is added.
//! 3. The catalog (the file with the state of every group) is written, with the state of the
//!    repaired replicas. An undo file has their former state.
//! 4. The entries of damaged segments that are still in a log are copied, and these segments are
//!    quarantined.
//! 5. Snapshots that no replica names as its current one are removed.
//!
//! After an interruption, the next open finds the same damage and continues.

pub(crate) mod former;
pub(crate) mod replay;
mod replica;
mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use kontiki_core::{GroupId, LogPosition, ReplicaId};

use crate::disk::{Access, DiskError, DiskLock, remove_file, sync_dir};
use crate::error::{Damage, OpenError, WalError};
use crate::files::meta::Meta;
use crate::files::outage::OutageAwareDisk;
use crate::files::preallocate::Preallocator;
use crate::files::removal::remove_snapshots;
use crate::files::segment::{self, NEXT_NAME};
use crate::files::store::Store;
use crate::format::sector::SECTOR_BYTES;
use crate::format::state::State;
use crate::logs::shared::collect::BATCH_BYTES;
use crate::logs::shared::files::GroupFiles;
use crate::logs::shared::index::Usage;
use crate::logs::shared::slot::Slot;
use crate::logs::shared::writer::SharedLog;
use crate::logs::shared::{catalog_file, segments};
use crate::options::{OnDamage, Options, StateKept};
use crate::repair::tail::make_tail_durable;
use crate::repair::undo::{FormerEntries, FormerLog, UndoFile};
use crate::repair::{Opened, snapshot_damage};
use crate::snapshots::groups::{SnapshotDirs, dir_of};
use replay::SharedReplay;

/// Opens a locked directory with a shared log. `repairs` describes the faults of the meta files, and
/// gets a description of each repair.
pub(crate) fn open(
    disk: &OutageAwareDisk,
    dir: &Path,
    options: &Options,
    chosen: fn(GroupId) -> bool,
    mut meta: Meta,
    lock: Box<dyn DiskLock>,
    repairs: &mut Vec<String>,
) -> Result<Opened<SharedLog>, OpenError> {
    let identity = meta.first_identity();
    let files = GroupFiles::new(Arc::clone(&options.disk), dir, identity);
    let mut replay = SharedReplay::read(disk, dir, &meta, Access::ReadWrite)?;
    let lost_snapshots = match options.state_kept {
        StateKept::InSnapshot => replay.lost_snapshots(files.snapshot_dirs(), chosen)?,
        StateKept::Elsewhere => BTreeMap::new(),
    };
    if options.on_damage == OnDamage::Refuse
        && let Some(damage) = replay.first_damage(dir).or(lost_snapshots.values().next().cloned())
    {
        return Err(OpenError::Corrupt(damage));
    }
    repairs.extend(replay.faults.iter().map(|(name, state)| format!("{name} is {state}")));
    repairs.extend(replay.damage.values().map(|Damage { file, offset, reason, .. }| {
        let file = file.display();
        format!("{file} is damaged at byte {offset}: {reason}. It was renamed to *.damaged")
    }));
    let damaged =
        replay.repair(&lost_snapshots, files.snapshot_dirs(), &mut meta, disk, dir, repairs)?;

    let number = replay.checkpoint.segment;
    replay.remove_unused(dir, options)?;
    let newest = replay.found.last().filter(|found| found.segment.number == number);
    if let Some(newest) = newest {
        repairs.extend(make_tail_durable(newest, &replay.tail)?);
    }
    let preallocator = Preallocator::new(dir, options)?;
    let (segment, end) = match newest.filter(|_| !replay.damage.contains_key(&number)) {
        Some(newest) => (Arc::clone(&newest.segment), newest.end),
        None => {
            let space = preallocator.take(SECTOR_BYTES as u64, options.first_bytes())?;
            let segment = Arc::new(segments::publish(disk, dir, space, identity, number + 1)?);
            replay.index.space().add(Arc::clone(&segment));
            (segment, 1)
        }
    };
    let mut store = Store::new(dir, options, lock, preallocator, meta, segment, end);
    *files.index() = replay.index;
    files.serve_root();
    let mut log = SharedLog::new(files, replay.catalog, replay.checkpoint.generation);
    log.damaged = damaged;
    log.write_catalog(&store)?;
    store.mark_synced(log.catalog.batch)?;
    store.end_reached_repair(log.root_last())?;
    // The conversion may have been interrupted. It is durable now.
    let old = replay.names.iter().filter(|name| segment::number_in(name).is_some());
    store.preallocator.remove(old.map(|name| dir.join(name)));
    log.keep_former_logs(&store)?;
    log.quarantine(&mut store, &replay.damage.into_keys().collect())?;
    log.collect(&mut store)?;
    log.remove_unmarked_snapshots(&store)?;
    Ok(Opened { log, store, segments: replay.found.len() })
}

impl SharedLog {
    /// Copies the live entries of these segments, and renames them to `*.damaged`.
    fn quarantine(&mut self, store: &mut Store, numbers: &BTreeSet<u64>) -> Result<(), WalError> {
        let is_damaged = |usage: &Usage| numbers.contains(&usage.segment.number);
        while self.copy(BATCH_BYTES, |_| 0, is_damaged)? {
            self.write_pending(store)?;
        }
        let unused = self.files.index().space().take_unused();
        for segment in unused {
            if numbers.contains(&segment.number) {
                let target = segment.path.with_extension("seg.damaged");
                let renamed = store.disk.rename(&segment.path, &target);
                renamed.map_err(|error| segment.error("rename", 0, error))?;
                sync_dir(&*store.disk, &store.dir)?;
            } else {
                self.remove_segment(store, &segment);
            }
        }
        Ok(())
    }

    fn remove_unmarked_snapshots(&self, store: &Store) -> Result<(), DiskError> {
        let dirs = self.files.snapshot_dirs();
        for id in dirs.replicas()?.into_iter().chain([self.files.root()]) {
            match self.catalog.replica(id.group).filter(|it| it.member == id.member) {
                Some(replica) => {
                    if self.kept.targets.iter().any(|(repairing, _)| *repairing == id) {
                        dirs.of(id).quarantine_after(replica.state.snapshot)?;
                    }
                    dirs.of(id)
                        .keep_only(replica.state.snapshot, replica.state.log.base().index)?;
                }
                None => remove_snapshots(&*store.disk, &dir_of(&store.dir, id)),
            }
        }
        Ok(())
    }
}

impl SharedReplay {
    /// Returns the damage of each marked snapshot. Verifies headers and trailers, but no blocks.
    fn lost_snapshots(
        &self,
        dirs: &SnapshotDirs,
        chosen: fn(GroupId) -> bool,
    ) -> Result<BTreeMap<GroupId, Damage>, OpenError> {
        let mut lost = BTreeMap::new();
        for (id, _) in self.index.sizes().filter(|(id, _)| chosen(id.group)) {
            let replica = self.catalog.replica(id.group).expect("the index has only replicas");
            let damage = snapshot_damage(&dirs.of(id), &replica.state)?;
            lost.extend(damage.map(|damage| (id.group, damage)));
        }
        Ok(lost)
    }

    /// Repairs the replicas in memory. Returns their groups without the root, and adds a description
    /// of each repair to `repairs`.
    fn repair(
        &mut self,
        lost_snapshots: &BTreeMap<GroupId, Damage>,
        dirs: &SnapshotDirs,
        meta: &mut Meta,
        disk: &OutageAwareDisk,
        dir: &Path,
        repairs: &mut Vec<String>,
    ) -> Result<Vec<GroupId>, DiskError> {
        let is_damaged = |id: &ReplicaId| {
            lost_snapshots.contains_key(&id.group) || self.index.missing(id.group).next().is_some()
        };
        let damaged: Vec<_> = self.index.sizes().map(|(id, _)| id).filter(is_damaged).collect();
        let former = |id: &ReplicaId| {
            let content = FormerEntries::Shared(self.catalog.replica(id.group)?.state);
            let needs_snapshot = lost_snapshots.contains_key(&id.group);
            Some(FormerLog { replica: *id, needs_snapshot, content })
        };
        let logs: Vec<_> =
            damaged.iter().filter_map(former).filter(|log| log.may_be_transient(disk)).collect();
        if !logs.is_empty() {
            UndoFile::write(disk, dir, meta.identity.incarnation, self.checkpoint.segment, &logs)?;
        }
        for &id in &damaged {
            let mut group = self.catalog.slots[&id.group].group();
            let replica = group.replica.as_mut().expect("the index has only replicas");
            let last = replica.state.log.last();
            replica.lose_entries(self.index.missing(id.group));
            let lost_snapshot = lost_snapshots.get(&id.group);
            if lost_snapshot.is_some() {
                replica.replace_snapshot(id, dirs, &meta.founders)?;
            }
            repairs.push(describe(id.group, lost_snapshot, last, &replica.state));
            let log = &replica.state.log;
            self.index.keep(id.group, log.base().index, log.last_index());
            // The root has its target in the meta files. It must be durable before the catalog.
            if id.group == GroupId::ROOT {
                let targets = [meta.repair_target, replica.knowledge.repair_target.take()];
                meta.repair_target = targets.into_iter().flatten().max_by_key(|it| it.last);
                meta.generation += 1;
                meta.write(disk, dir)?;
            }
            self.catalog.slots.insert(id.group, Slot::new(&group, 0));
        }
        Ok(damaged.iter().map(|id| id.group).filter(|group| *group != GroupId::ROOT).collect())
    }

    /// Removes unfinished files, and a segment that never got a batch.
    fn remove_unused(&self, dir: &Path, options: &Options) -> Result<(), DiskError> {
        for name in &self.names {
            if [NEXT_NAME, catalog_file::TEMPORARY_NAME].contains(&name.as_str())
                || segments::number_in(name).is_some_and(|number| number > self.checkpoint.segment)
            {
                remove_file(&*options.disk, &dir.join(name))?;
            }
        }
        Ok(())
    }
}

/// Describes the repair of a group for operators.
fn describe(group: GroupId, snapshot: Option<&Damage>, last: LogPosition, now: &State) -> String {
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
