//! Merges the rows in a range of keys into a deeper level, and drops the garbage among them.

use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::{CompressionType, InternalValue, Table as File};

use super::folder::{Folder, Pace};
use super::levels::{Edit, LAST, Run, first_key, last_key};
use super::runs::Runs;
use crate::store::error::{At, StoreError};

/// The files of one merge.
pub(super) struct Merge {
    /// Runs above `level`, each with its own level. Their rows with other keys stay there.
    pub sources: Vec<(usize, Run)>,
    /// The first key of the range.
    pub from: Vec<u8>,
    /// The last key of the range.
    pub to: Vec<u8>,
    pub level: usize,
    /// The files of `level` that are replaced. They include all that overlap the range.
    pub target: Run,
    pub compression: CompressionType,
}

impl Merge {
    /// Writes the new files, and returns the change that puts them in place of the old ones.
    pub fn write(&self, folder: &Folder, pace: Pace) -> Result<Edit, StoreError> {
        let sources = self.sources.iter().flat_map(|(_, run)| run);
        let removed = sources.chain(&self.target).cloned().collect();
        let mut edit = Edit { removed, ..Edit::default() };
        let rows = self.surviving_rows(folder, &mut edit.garbage_dropped);
        let merged = folder.write(rows, self.compression, pace)?;
        edit.added.push((self.level, merged));
        let (from, to) = (&self.from[..], &self.to[..]);
        for (level, run) in &self.sources {
            let mut keep = |file: &File, is_kept: &dyn Fn(&[u8]) -> bool| {
                let rows = scan(vec![file.clone()], is_kept).map(|row| row.at(&folder.path));
                let kept = folder.write(rows, file.metadata.data_block_compression, pace)?;
                edit.added.push((*level, kept));
                Ok::<_, StoreError>(())
            };
            if let Some(file) = run.first().filter(|file| first_key(file) < from) {
                keep(file, &|key| key < from)?;
            }
            if let Some(file) = run.last().filter(|file| last_key(file) > to) {
                keep(file, &|key| key > to)?;
            }
        }
        Ok(edit)
    }

    /// Returns the newest row of each key, and counts the bytes of the others in `dropped`.
    fn surviving_rows(
        &self,
        folder: &Folder,
        dropped: &mut u64,
    ) -> impl Iterator<Item = Result<InternalValue, StoreError>> {
        let sources = self.sources.iter().map(|(_, run)| (run, true));
        let runs = sources.chain([(&self.target, false)]).map(|(run, is_source)| {
            scan(run.clone(), move |key| !is_source || (*self.from <= *key && *key <= *self.to))
        });
        let mut last = None;
        Merger::new(runs.collect()).filter_map(move |row| {
            let Ok(row) = row else { return Some(row.at(&folder.path)) };
            let is_replaced = last.as_ref() == Some(&row.key.user_key);
            last = Some(row.key.user_key.clone());
            // Above the last level, a deletion may still hide a row.
            if is_replaced || (row.is_tombstone() && self.level == LAST) {
                *dropped += (row.key.user_key.len() + row.value.len()) as u64;
                return None;
            }
            Some(Ok(row))
        })
    }
}

/// Returns the rows of a run that have a wanted key, including deletions.
fn scan(
    run: Run,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> impl Iterator<Item = lsm_tree::Result<InternalValue>> {
    let rows = Arc::new(Runs(vec![run])).scan_of(0);
    rows.filter(move |row| row.as_ref().map_or(true, |row| is_wanted(&row.key.user_key)))
}
