//! Converts the log of one group (the *root*) to a shared log, which holds all groups of a host,
//! when another group is first written.
//!
//! The entries of the root are copied to new segments, and the catalog (the file with the state of
//! every group) is written. Format 1, that of a single log, ignores these files. Then the meta
//! files get the new format, which completes the conversion, and the old segments are removed.

use std::path::Path;

use kontiki_core::{GroupId, Index, Knowledge};

use crate::disk::{Disk, DiskError, remove_file};
use crate::error::WalError;
use crate::files::meta::Records;
use crate::files::removal::remove_snapshots;
use crate::files::store::Store;
use crate::logs::shared::catalog::Catalog;
use crate::logs::shared::collect::BATCH_BYTES;
use crate::logs::shared::files::GroupFiles;
use crate::logs::shared::slot::{Group, Replica, Slot};
use crate::logs::shared::writer::SharedLog;
use crate::logs::shared::{catalog_file, segments};
use crate::logs::single::map::Map;
use crate::logs::single::{SingleLog, reader};
use crate::snapshots::groups::{self, dir_of};

impl SharedLog {
    pub(crate) fn convert(
        store: &mut Store,
        single: &SingleLog,
        files: &GroupFiles,
    ) -> Result<Self, WalError> {
        let mut log = Self::new(files.clone(), Catalog::default(), 0);
        let root = files.root();
        let (base, last) = (single.state.log.base().index, single.state.log.last_index());
        let replica = Replica {
            member: root.member,
            founding: None,
            state: single.state.clone(),
            knowledge: Knowledge::default(),
        };
        let group = Group { tombstone: None, replica: Some(replica) };
        log.catalog.slots.insert(GroupId::ROOT, Slot::new(&group, 0));
        log.catalog.batch = single.state.batch;
        files.index().create(root, base, base);
        // The new segment is no larger than the one that it replaces.
        store.next_bytes = store.next_bytes.min(store.segment.bytes());
        log.add_segment(store, 0)?;

        let mut next = base.next();
        while next <= last {
            let mut entries = Vec::new();
            reader::read(&single.map, next, last, BATCH_BYTES as usize, &mut entries)?;
            entries.iter().for_each(|entry| log.pending.entry(root, entry));
            log.write_pending(store)?;
            next = Index(next.0 + entries.len() as u64);
        }
        log.write_catalog(store)?;
        store.meta.records = Records::Groups;
        store.mark_synced(log.catalog.batch)?;

        files.serve_root();
        let old = std::mem::replace(&mut *single.map.lock(), Map::starting_after(Index::ZERO));
        store.preallocator.remove(old.into_segments().map(|segment| segment.path.clone()));
        tracing::info!(dir = %store.dir.display(), "converted the log for several groups");
        Ok(log)
    }
}

/// Returns true if one of these files is a catalog, which may contain votes.
pub(crate) fn holds_catalog(names: &[String]) -> bool {
    names.iter().any(|name| catalog_file::NAMES.contains(&name.as_str()))
}

/// Removes the files of an interrupted conversion from a directory that has no shared log. The
/// caller syncs the directory.
pub(crate) fn remove_leftovers(
    disk: &dyn Disk,
    dir: &Path,
    names: &[String],
) -> Result<(), DiskError> {
    for name in names {
        if segments::number_in(name).is_some()
            || catalog_file::NAMES.contains(&name.as_str())
            || name == catalog_file::TEMPORARY_NAME
        {
            remove_file(disk, &dir.join(name))?;
        }
    }
    if names.iter().any(|name| name == groups::PARENT_NAME) {
        for replica in groups::list(disk, dir)? {
            remove_snapshots(disk, &dir_of(dir, replica));
        }
    }
    Ok(())
}
