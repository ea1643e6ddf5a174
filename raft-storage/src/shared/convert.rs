//! Converts a log of format 1 to a shared log, when its first group is written.
//!
//! The entries of the root are copied to new segments, and the catalog is written. Format 1 ignores
//! these files. Then the meta files get the new format, which completes the conversion, and the old
//! segments are removed.

use std::path::Path;

use kontiki_core::{GroupId, Index, Knowledge, LogReader, LogStore};

use super::collect::BATCH_BYTES;
use super::slot::{Group, Replica, Slot};
use super::{catalog_file, segments, snapshots};
use crate::disk::Disk;
use crate::error::{DiskError, WalError};
use crate::map::Map;
use crate::open::remove;
use crate::reader::lock;
use crate::wal::Wal;

impl Wal {
    pub(super) fn convert(&mut self) -> Result<(), WalError> {
        let root = self.files.root();
        let (base, last) = (self.state.log.base().index, self.state.log.last_index());
        let replica = Replica {
            member: root.member,
            founding: None,
            state: self.state.clone(),
            knowledge: Knowledge::default(),
        };
        let group = Group { tombstone: None, replica: Some(replica) };
        self.shared.catalog.slots.insert(GroupId::ROOT, Slot::new(&group, 0));
        self.shared.catalog.batch = self.state.batch;
        self.files.index().create(root, base, base);
        // The new segment is no larger than the one that it replaces.
        self.next_bytes = self.next_bytes.min(self.segment.bytes());
        self.add_segment(0)?;

        let reader = self.reader();
        let mut next = base.next();
        while next <= last {
            let mut entries = Vec::new();
            reader.read(next, last, BATCH_BYTES as usize, &mut entries)?;
            entries.iter().for_each(|entry| self.shared.draft.entry(root, entry));
            self.write_draft()?;
            next = Index(next.0 + entries.len() as u64);
        }
        self.write_catalog()?;
        self.meta.has_groups = true;
        self.mark_synced()?;

        self.files.serve_root();
        let old = std::mem::replace(&mut *lock(&self.map), Map::starting_after(Index::ZERO));
        self.preallocator.remove(old.into_segments().map(|segment| segment.path.clone()));
        tracing::info!(dir = %self.dir.display(), "converted the log for several groups");
        Ok(())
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
            remove(disk, dir.join(name))?;
        }
    }
    if names.iter().any(|name| name == snapshots::PARENT_NAME) {
        for replica in snapshots::list(disk, dir)? {
            snapshots::remove_snapshots(disk, &snapshots::dir_of(dir, replica));
        }
    }
    Ok(())
}
