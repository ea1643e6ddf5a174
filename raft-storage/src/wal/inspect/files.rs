//! The part of a log's offline check (like `fsck`) that covers the files besides the segments: the
//! meta files, the *catalogs* (the state of all groups of a host) and the snapshots.
//!
//! The check changes nothing, and reports the first fault in that order. One damaged copy of a
//! redundant file is a fault, although the next start replaces it. All data of each complete
//! snapshot is verified, and a snapshot of this cluster must reach the index that the log needs.

use std::path::{Path, PathBuf};

use kontiki_core::{LogPosition, SnapshotSource};

use crate::disk::{Disk, DiskError, list_dir_or_empty};
use crate::error::{Damage, SnapshotError};
use crate::files::meta::{Copies, Copy, Meta, NAMES};
use crate::snapshots::SnapshotFile;
use crate::snapshots::format::{Name, end_of};
use crate::wal::inspect::report::Verdict;

/// The files of a log besides its segments.
pub(super) struct OtherFiles {
    /// The name and the state of each unusable copy of the catalog.
    pub(super) catalogs: Vec<(&'static str, &'static str)>,
    /// Each directory of snapshots, with the snapshot that the log needs from it, or zero.
    pub(super) snapshots: Vec<(PathBuf, LogPosition)>,
}

impl OtherFiles {
    /// Returns the verdict for the first damaged file, if there is one.
    pub(super) fn first_fault(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        copies: &Copies,
        meta: &Meta,
    ) -> Result<Option<Verdict>, DiskError> {
        let metas = copies.0.iter().zip(NAMES).filter_map(|(copy, name)| match copy {
            Copy::Damaged => Some((name, "damaged")),
            // The first release wrote fewer copies.
            Copy::Missing if meta.has_groups() => Some((name, "missing")),
            Copy::Missing | Copy::Valid(_) | Copy::Newer(_) => None,
        });
        if let Some((name, state)) = metas.chain(self.catalogs.iter().copied()).next() {
            let reason = format!("this copy is {state}; the next start replaces it");
            return Ok(Some(Verdict::Corrupt { file: name.to_owned(), offset: 0, reason }));
        }
        for (snapshots, needed) in &self.snapshots {
            if let Some(damage) = snapshot_fault(disk, snapshots, *needed, meta)? {
                let Damage { file, offset, reason, .. } = damage;
                let file = file.strip_prefix(dir).unwrap_or(&file).display().to_string();
                return Ok(Some(Verdict::Corrupt { file, offset, reason }));
            }
        }
        Ok(None)
    }
}

/// Verifies all data of the snapshots in a directory. One of them must have reached `needed`.
fn snapshot_fault(
    disk: &dyn Disk,
    dir: &Path,
    needed: LogPosition,
    meta: &Meta,
) -> Result<Option<Damage>, DiskError> {
    let names = list_dir_or_empty(disk, dir)?;
    let mut is_found = needed == LogPosition::ZERO;
    for name in names.iter().filter(|name| end_of(name).is_some()) {
        match SnapshotFile::open_on(disk, &dir.join(name)).and_then(|it| it.verify().map(|()| it)) {
            Ok(file) if file.first_cluster_id() == meta.first_cluster_id => {
                is_found |= file.snapshot().last.index >= needed.index;
            }
            Err(SnapshotError::Damaged(damage)) => return Ok(Some(damage)),
            Err(SnapshotError::Disk(error)) => return Err(error),
            Ok(_) | Err(_) => {} // The node does not use this file.
        }
    }
    let file = dir.join(Name::Complete(needed).file());
    Ok((!is_found).then(|| Damage::new(file, 0, "the snapshot is missing")))
}
