//! Decides which files of a table are merged next.
//!
//! Two things call for a merge. A level that has outgrown its size sends rows to the next one, which
//! keeps reads short. That alone frees no space: a deletion is tiny, so it never fills its level, and
//! never meets the row that it hides. Each table therefore counts its garbage, and starts a [`Pass`]
//! when that is a quarter of its files. A pass writes at most three bytes for each that it frees.
//!
//! Below level 0, a merge takes one *slice*: a range of keys with a few files. The time and the
//! additional space of a merge therefore do not grow with the table.

use lsm_tree::{CompressionType, Table as File};

use super::levels::{Edit, LAST, Levels, bytes_of, first_key, last_key, overlap};
use super::merge::Merge;

/// Level 0 is merged when it has this many runs. No level is smaller than this many files.
const FRESH_RUNS: u64 = 4;
/// The ratio between the sizes of two levels.
const FAN_OUT: u64 = 10;
/// The size of a slice, in files.
const SLICE_FILES: u64 = 8;
/// A file is small if this many are less than a whole one.
const SMALL_FILES: u64 = 8;
/// A pass begins when one part in this many is garbage, and one file more.
const GARBAGE_PARTS: u64 = 4;

/// The choices for the files of a table at one moment.
#[derive(Clone, Copy)]
pub(super) struct Schedule<'a> {
    pub levels: &'a Levels,
    /// The size of a whole file.
    pub file_bytes: u64,
}

/// For each level, the key at which its next slice begins, so that all keys take turns.
#[derive(Default)]
pub(super) struct Cursors([Vec<u8>; LAST]);

/// A walk over all keys that merges each slice into the last level. It drops all garbage that the
/// table had when it began.
pub(super) struct Pass {
    /// The deepest level whose files call for a slice.
    deepest: usize,
    /// The key at which the next slice begins, or `None` before level 0 is merged.
    from: Option<Vec<u8>>,
    /// Later keys were written after the pass began.
    until: Vec<u8>,
}

impl Pass {
    /// Skips the keys that are only in the last level, because they have no garbage.
    pub fn over_garbage(levels: &Levels) -> Self {
        Self { deepest: LAST - 1, ..Self::over_all_files(levels) }
    }

    pub fn over_all_files(levels: &Levels) -> Self {
        let until = levels.files().map(last_key).max().unwrap_or_default().to_vec();
        Self { deepest: LAST, from: None, until }
    }

    /// Returns the next merge, or `None` at the end. The previous one must have succeeded.
    pub fn next(&mut self, schedule: Schedule<'_>) -> Option<Merge> {
        if self.from.is_none() && !schedule.levels.fresh.is_empty() {
            self.from = Some(Vec::new());
            return schedule.fresh_merge();
        }
        let from = self.from.get_or_insert_default();
        let merge = schedule.slice(1..=self.deepest, LAST, from)?;
        *from = after(&merge.to);
        (merge.from <= self.until).then_some(merge)
    }
}

impl Schedule<'_> {
    pub fn is_pass_due(self, garbage_bytes: u64) -> bool {
        garbage_bytes > self.levels.bytes() / GARBAGE_PARTS + self.file_bytes
    }

    /// Moves the runs of level 0 that need no merge to the last level. Those are most new revisions.
    pub fn moves(self) -> Option<Edit> {
        let mut edit = Edit::default();
        for (at, run) in self.levels.fresh.iter().enumerate() {
            let (from, to) = (first_key(run.first()?), last_key(run.last()?));
            let mut others = self.levels.listed().flatten().skip(at + 1);
            if !self.is_small(bytes_of(run))
                && run.iter().all(|file| file.tombstone_count() == 0)
                && others.all(|older| overlap(older, from, to).is_empty())
            {
                edit.removed.extend_from_slice(run);
                edit.added.push((LAST, run.clone()));
            }
        }
        (!edit.added.is_empty()).then_some(edit)
    }

    /// Returns a merge for the level that exceeds its size the most, if any does.
    pub fn overflow(self, cursors: &mut Cursors) -> Option<Merge> {
        let percent = |level: usize| match level {
            0 => 100 * self.levels.fresh.len() as u64 / FRESH_RUNS,
            _ => 100 * bytes_of(self.levels.level(level)) / self.capacity(level),
        };
        match (0..LAST)
            .max_by_key(|level| percent(*level))
            .filter(|level| percent(*level) >= 100)?
        {
            0 => self.fresh_merge(),
            level => {
                let slice = |from| self.slice(level..=level, level + 1, from);
                let merge = slice(&cursors.0[level]).or_else(|| slice(&[]))?;
                cursors.0[level] = after(&merge.to);
                Some(merge)
            }
        }
    }

    /// Returns the size of a level, which follows that of the last one.
    fn capacity(self, level: usize) -> u64 {
        let last = bytes_of(self.levels.level(LAST));
        (level..LAST).fold(last, |bytes, _| bytes / FAN_OUT).max(FRESH_RUNS * self.file_bytes)
    }

    /// Merges all of level 0 into the deepest level that is small and hides no other.
    fn fresh_merge(self) -> Option<Merge> {
        let is_target = |level: &usize| {
            let is_next_large = self.capacity(level + 1) > FRESH_RUNS * self.file_bytes;
            is_next_large || !self.levels.level(*level).is_empty()
        };
        let level = (1..LAST).find(is_target).unwrap_or(LAST);
        let files = || self.levels.fresh.iter().flatten();
        let (from, to) = (files().map(first_key).min()?, files().map(last_key).max()?);
        let sources = self.levels.fresh.iter().map(|run| (0, run.clone())).collect();
        // These rows will soon be merged again, or the table is small.
        Some(Merge { sources, compression: CompressionType::None, ..self.merge(level, from, to) })
    }

    /// Merges a slice into `level`. It begins at the first key from `from` on that the levels in
    /// `upper` may have.
    fn slice(
        self,
        upper: std::ops::RangeInclusive<usize>,
        level: usize,
        from: &[u8],
    ) -> Option<Merge> {
        let rest = |level, from: &[u8]| {
            let run = self.levels.level(level);
            &run[run.partition_point(|file| last_key(file) < from)..]
        };
        let upper_files: Vec<_> = upper.clone().flat_map(|level| rest(level, from)).collect();
        let from = upper_files.iter().copied().map(first_key).min()?.max(from);
        let all = (*upper.start()..=level).flat_map(|level| rest(level, from));
        let limit = self.end_of_slice(all.collect())?;
        let reached = upper_files.into_iter().filter(|file| first_key(file) <= limit);
        let to = reached.map(last_key).max()?.min(limit);
        let sources = (*upper.start()..level).map(|level| {
            let run = self.levels.level(level);
            (level, run[overlap(run, from, to)].to_vec())
        });
        Some(Merge { sources: sources.collect(), ..self.merge(level, from, to) })
    }

    /// Returns the key up to which these files fill a slice.
    fn end_of_slice(self, mut files: Vec<&File>) -> Option<&[u8]> {
        files.sort_by_key(|file| last_key(file));
        let mut bytes = 0;
        let last = files.iter().find(|file| {
            bytes += match file.metadata.data_block_compression {
                CompressionType::None => file.metadata.file_size,
                // Its rows take the time, however well they were compressed.
                _ => file.metadata.file_size.max(self.file_bytes),
            };
            bytes >= SLICE_FILES * self.file_bytes
        });
        last.or(files.last()).copied().map(last_key)
    }

    /// Returns a merge of the files in `level` with the keys `from..=to`, still without sources.
    fn merge(self, level: usize, from: &[u8], to: &[u8]) -> Merge {
        let run = self.levels.level(level);
        let mut places = overlap(run, from, to);
        // Without their small neighbours, the number of files could grow without a limit.
        let is_small = |file: &File| self.is_small(file.metadata.file_size);
        places.start -= usize::from(run[..places.start].last().is_some_and(is_small));
        places.end += usize::from(run.get(places.end).is_some_and(is_small));
        Merge {
            sources: Vec::new(),
            from: from.to_vec(),
            to: to.to_vec(),
            level,
            target: run[places].to_vec(),
            compression: CompressionType::Lz4,
        }
    }

    fn is_small(self, bytes: u64) -> bool {
        bytes < self.file_bytes / SMALL_FILES
    }
}

/// Returns the first possible key after `key`.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
