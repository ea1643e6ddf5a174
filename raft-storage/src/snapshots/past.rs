//! Snapshot history: keeps some replaced snapshots, from which a debugging tool can replay the log.
//! They are renamed to `*.past`, so that no start, repair or transfer uses them.
//!
//! The caller names the indexes from which a replay should be possible, and the oldest snapshot at
//! or after each of them is kept. A restart does not know that choice, so it keeps all snapshots
//! from the base of the log on.

use std::collections::BTreeSet;

use kontiki_core::{Index, LogPosition};

use super::format::Name;
use super::{SnapshotFile, Snapshots};
use crate::disk::DiskError;

impl Snapshots {
    /// Opens the snapshots before `last`, oldest first. Leaves out those that cannot be opened.
    pub(crate) fn before(&self, last: Index) -> Result<Vec<SnapshotFile>, DiskError> {
        // A running node may rename a file from `.snap` to `.past` meanwhile, so try the names in
        // that order.
        let open = |end| {
            let paths = [Name::Complete(end), Name::Past(end)]
                .map(|name| self.directory.dir.join(name.file()));
            paths.iter().find_map(|path| self.open(path, end).ok())
        };
        Ok(ends_before(&self.directory.names()?, last).into_iter().filter_map(open).collect())
    }

    /// Keeps the oldest snapshot between each index in `from` and `last`. Returns their last entries.
    pub(super) fn keep_past(
        &self,
        last: LogPosition,
        from: &[Index],
    ) -> Result<BTreeSet<LogPosition>, DiskError> {
        if from.is_empty() {
            return Ok(BTreeSet::new());
        }
        let names = self.directory.names()?;
        let ends = ends_before(&names, last.index);
        let oldest = |first: &Index| ends.iter().copied().find(|end| end.index >= *first);
        let kept = from.iter().filter_map(oldest).collect();
        self.rename_to_past(&names, &kept)?;
        Ok(kept)
    }

    /// Keeps all snapshots between `base` and the file at `last`, because the node may have stopped
    /// before [`keep_past`](Self::keep_past) chose among them. Returns their last entries.
    pub(super) fn resume_past(
        &self,
        last: LogPosition,
        base: Index,
    ) -> Result<BTreeSet<LogPosition>, DiskError> {
        let names = self.directory.names()?;
        let mut kept = ends_before(&names, last.index);
        kept.retain(|end| end.index >= base && names.contains(&Name::Complete(last)));
        self.rename_to_past(&names, &kept)?;
        Ok(kept)
    }

    fn rename_to_past(
        &self,
        names: &[Name],
        ends: &BTreeSet<LogPosition>,
    ) -> Result<(), DiskError> {
        let path = |name: Name| self.directory.dir.join(name.file());
        let mut current = ends.iter().filter(|end| names.contains(&Name::Complete(**end)));
        current
            .try_for_each(|end| self.rename(&path(Name::Complete(*end)), &path(Name::Past(*end))))
    }
}

fn ends_before(names: &[Name], last: Index) -> BTreeSet<LogPosition> {
    let ends = names.iter().filter_map(|name| match name {
        Name::Complete(end) | Name::Past(end) => Some(*end),
        Name::Building(_) | Name::Receiving(..) => None,
    });
    ends.filter(|end| end.index < last).collect()
}
