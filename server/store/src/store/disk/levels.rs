//! The files of a table, arranged in levels. Of two rows with one key, the higher one is newer.
//!
//! ```text
//! level 0    one sorted run for each write, newest first
//! level 1-5  at most one sorted run each, a tenth of the size of the next
//! level 6    one sorted run, with most of the rows and without deletions
//! ```

use lsm_tree::Table as File;

use super::runs::Runs;

/// The number of the last level.
pub(super) const LAST: usize = 6;

/// Files in the order of their keys. Their ranges do not overlap.
pub(super) type Run = Vec<File>;

/// The files of a table.
#[derive(Clone, Default)]
pub(super) struct Levels {
    /// The runs of level 0.
    pub fresh: Vec<Run>,
    merged: [Run; LAST],
}

/// An atomic change of the files of a table.
#[derive(Default)]
pub(super) struct Edit {
    pub removed: Vec<File>,
    /// New or moved files, with their level.
    pub added: Vec<(usize, Run)>,
    /// An upper estimate of the bytes that became garbage: replaced rows and deletions.
    pub garbage_added: u64,
    /// The bytes of the keys and values that were left out.
    pub garbage_dropped: u64,
}

impl Levels {
    /// Arranges the runs that a manifest lists for each level.
    pub fn new(listed: Vec<Vec<Run>>) -> Self {
        let is_regular = listed.len() == LAST + 1 && listed[1..].iter().all(|runs| runs.len() <= 1);
        let mut levels = Self::default();
        if is_regular {
            let mut listed = listed.into_iter();
            levels.fresh = listed.next().unwrap_or_default();
            levels.merged.fill_with(|| listed.next().unwrap_or_default().concat());
        } else {
            // A store of 0.1.0 can have several runs in a level.
            levels.fresh = listed.concat();
            levels.merged[LAST - 1] = levels.fresh.pop().unwrap_or_default();
        }
        levels
    }

    /// Returns the runs of each level, as a manifest lists them.
    pub fn listed(&self) -> impl Iterator<Item = &[Run]> {
        let merged = self.merged.iter().map(|run| match run.is_empty() {
            true => &[][..],
            false => std::slice::from_ref(run),
        });
        std::iter::once(&self.fresh[..]).chain(merged)
    }

    /// Returns the files of a level after 0.
    pub fn level(&self, number: usize) -> &[File] {
        &self.merged[number - 1]
    }

    /// Returns all runs, for reading.
    pub fn runs(&self) -> Runs {
        Runs(self.listed().flatten().cloned().collect())
    }

    pub fn files(&self) -> impl Iterator<Item = &File> {
        self.listed().flatten().flatten()
    }

    pub fn bytes(&self) -> u64 {
        bytes_of(self.files())
    }

    pub fn apply(&mut self, edit: &Edit) {
        let removed: std::collections::BTreeSet<_> = edit.removed.iter().map(File::id).collect();
        for run in self.fresh.iter_mut().chain(&mut self.merged) {
            run.retain(|file| !removed.contains(&file.id()));
        }
        for (level, files) in &edit.added {
            if *level == 0 {
                self.fresh.insert(0, files.clone());
            } else {
                let run = &mut self.merged[level - 1];
                run.extend_from_slice(files);
                run.sort_by(|a, b| first_key(a).cmp(first_key(b)));
                let is_apart = |a: &File, b: &File| last_key(a) < first_key(b);
                assert!(run.is_sorted_by(is_apart), "the files of a level do not overlap");
            }
        }
        self.fresh.retain(|run| !run.is_empty());
    }
}

pub(super) fn first_key(file: &File) -> &[u8] {
    file.metadata.key_range.min()
}

pub(super) fn last_key(file: &File) -> &[u8] {
    file.metadata.key_range.max()
}

pub(super) fn bytes_of<'a>(files: impl IntoIterator<Item = &'a File>) -> u64 {
    files.into_iter().map(|file| file.metadata.file_size).sum()
}

/// Returns the places of the files in `run` that overlap the keys `from..=to`.
pub(super) fn overlap(run: &[File], from: &[u8], to: &[u8]) -> std::ops::Range<usize> {
    let start = run.partition_point(|file| last_key(file) < from);
    start..run.partition_point(|file| first_key(file) <= to)
}
