//! Finds the end of a damaged log, by reading what follows the damage. A repair needs the newest
//! term, vote and entry from there; see [`crate::repair`].
//!
//! The end comes from the later segments if they are intact, or else from the last complete batch
//! after the damage in the newest segment. If the end itself is damaged, the newest vote is
//! unknown, and no end is returned.

use std::path::Path;
use std::sync::Arc;

use kontiki_core::{HardState, Index, LogPosition, TermRuns};

use crate::disk::{Access, Disk, DiskError};
use crate::files::meta::Meta;
use crate::files::segment::{Header, HeaderError, Segment, number_in};
use crate::files::stream::{Stop, Stream};
use crate::format::frame::{COMMIT_BYTES, Commit, Kind, TermAndVote};
use crate::format::sector::{DATA_BYTES, SECTOR_BYTES, Salt, SectorState, stamp_of};
use crate::format::state::{LogChange, State};
use crate::repair::single::replay::{Failure, Replay, read_steps};
use crate::repair::tail::ReplayedSegment;

/// The end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogEnd {
    /// The newest term and vote.
    pub(crate) term_and_vote: TermAndVote,
    /// The last entry.
    pub(crate) last: LogPosition,
    /// The last entry of the newest snapshot known to be marked.
    pub(crate) snapshot: LogPosition,
    /// The last entry before the damage that is still valid, and not replaced by a later one.
    pub(crate) keep: Index,
}

impl LogEnd {
    /// Returns the end of an undamaged log.
    pub(crate) fn of(state: &State) -> Self {
        Self {
            term_and_vote: TermAndVote::of(&state.hard_state),
            last: state.log.last(),
            snapshot: state.snapshot,
            keep: state.log.last_index(),
        }
    }

    /// Returns whether a log in this state can have this end. An end that lowers the term or changes
    /// the vote does not hold the newest vote.
    pub(crate) fn may_follow(&self, state: &State) -> bool {
        let TermAndVote { term, vote } = self.term_and_vote;
        state
            .clone()
            .apply(&LogChange::HardState(HardState { term, vote, ..state.hard_state }))
            .is_ok()
    }
}

/// Finds the end of a log. `state` is the state before the damage. Returns `None` if the end itself
/// is damaged, because the newest vote is then unknown.
pub(crate) fn find(
    disk: &dyn Disk,
    dir: &Path,
    meta: &Meta,
    names: &[String],
    state: &State,
    found: &[ReplayedSegment],
) -> Result<Option<LogEnd>, DiskError> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_in(name)).collect();
    numbers.sort_unstable();
    let damaged = found.last().map_or(meta.first_segment, |found| found.segment.number);
    // The header of a later segment contains the state of the log before it. If that segment and
    // all after it are intact, they contain the end of the log.
    for &first in numbers.iter().filter(|number| **number > damaged) {
        let mut replay = Replay::new(disk, dir, meta, Access::Read).starting_with(first);
        match replay.run(names) {
            Ok(_) => {
                let keep = last_common_index(&state.log, &replay.state.log);
                return Ok(Some(LogEnd { keep, ..LogEnd::of(&replay.state) }));
            }
            Err(Failure::Disk(error)) => return Err(error),
            Err(_) => {}
        }
    }
    let Some(&newest) = numbers.last() else { return Ok(None) };
    if newest < meta.synced.segment {
        return Ok(None);
    }
    scan_newest_segment(disk, dir, meta, names, newest, state, found)
}

/// Returns the last index at which two versions of a log agree. Entries with the same index and
/// term are identical (Raft §5.3, Log Matching).
fn last_common_index(old: &TermRuns, new: &TermRuns) -> Index {
    let mut last = old.last_index().min(new.last_index());
    while last > old.base().index && old.term_at(last) != new.term_at(last) {
        last = last.prev();
    }
    last
}

/// Searches for complete batches after the damage in the newest segment.
fn scan_newest_segment(
    disk: &dyn Disk,
    dir: &Path,
    meta: &Meta,
    names: &[String],
    number: u64,
    state: &State,
    found: &[ReplayedSegment],
) -> Result<Option<LogEnd>, DiskError> {
    let Some(name) = names.iter().find(|name| number_in(name) == Some(number)) else {
        return Ok(None);
    };
    let path = dir.join(name);
    let failed = |error| DiskError::new("read", &path, 0, error);
    let file = disk.open(&path, Access::Read).map_err(failed)?;
    let length = file.len().map_err(failed)?;
    let (start, before) = match Header::read(&*file) {
        Ok((header, _)) if header.bytes != length => return Ok(None),
        Ok((header, start)) => (start, header.before.batch),
        Err(HeaderError::Disk(error)) => return Err(failed(error)),
        Err(HeaderError::Bad | HeaderError::Newer(_)) => (1, state.batch),
    };
    let salt = Salt::new(meta.identity.incarnation, number);
    let sectors = length / SECTOR_BYTES as u64;
    let segment = Arc::new(Segment { file, path: path.clone(), number, salt, start, sectors });
    let damaged = found.last().filter(|found| found.segment.number == number);
    let scan = match damaged {
        // The damaged batch starts here.
        Some(found) => Scan::starting(found.end, state.batch + 1, Gap::Allowed),
        None => Scan::starting(start, before, Gap::Used),
    };
    let scan = scan.run(&segment)?;
    if scan.is_unused && damaged.is_some() && state.batch >= meta.synced.batch {
        // There is no data where the next batch would start, and no sector of a later batch. The
        // damaged sectors were never used.
        return Ok(Some(LogEnd::of(state)));
    }
    let Some(newest) = scan.newest.filter(|newest| {
        scan.is_clean
            && newest.commit.batch >= meta.synced.batch
            && newest.commit.batch > state.batch
    }) else {
        return Ok(None);
    };
    let kept = match state.log.last() {
        // All entries of a term come from one leader, which never replaces its own entries. They
        // are truncated only in favour of entries from a later term.
        last if last.term == newest.last.term => last.index,
        _ => state.hard_state.commit.max(state.snapshot.index).min(state.log.last_index()),
    };
    Ok(Some(LogEnd {
        term_and_vote: newest.commit.term_and_vote,
        last: newest.last,
        snapshot: scan.snapshot,
        keep: kept,
    }))
}

/// A complete batch.
#[derive(Clone, Copy, Debug)]
struct CompleteBatch {
    commit: Commit,
    last: LogPosition,
}

/// Tells whether one unreadable sector may still be attributed to the preceding batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gap {
    Allowed,
    Used,
}

/// Scans sectors for complete batches. A batch is only read where the stamps prove that one starts,
/// because the data of an entry may look like a batch.
struct Scan {
    sector: u64,
    /// The stamp of the batch that the preceding sector belongs to, if known.
    previous: Option<u16>,
    gap: Gap,
    /// The newest complete batch found.
    newest: Option<CompleteBatch>,
    /// The last entry of the newest snapshot marked in these batches.
    snapshot: LogPosition,
    /// Set if the newest complete batch is followed by nothing, or by a torn batch.
    is_clean: bool,
    /// Set if the first sector is all zeros and no later sector belongs to a batch.
    is_unused: bool,
}

impl Scan {
    /// Starts at `sector`. The sector before it belongs to the batch `previous`.
    fn starting(sector: u64, previous: u64, gap: Gap) -> Self {
        Self {
            sector,
            previous: Some(stamp_of(previous)),
            gap,
            newest: None,
            snapshot: LogPosition::ZERO,
            is_clean: true,
            is_unused: true,
        }
    }

    fn run(mut self, segment: &Segment) -> Result<Self, DiskError> {
        let mut stream = Stream::new(segment, 0);
        let first = self.sector;
        while self.sector < segment.sectors {
            let state = stream.state(self.sector)?;
            if self.sector == first && state != SectorState::Zero {
                self.is_unused = false;
            }
            match state {
                SectorState::Written(stamp) => self.on_written(segment, stamp)?,
                SectorState::Zero => self.on_gap(),
                SectorState::Bad => {
                    self.on_gap();
                    self.is_clean = false;
                }
            }
        }
        Ok(self)
    }

    fn on_gap(&mut self) {
        match self.gap {
            Gap::Allowed => self.gap = Gap::Used,
            Gap::Used => self.previous = None,
        }
        self.sector += 1;
    }

    fn on_written(&mut self, segment: &Segment, stamp: u16) -> Result<(), DiskError> {
        self.is_unused = false;
        if self.previous.is_some_and(|previous| previous != stamp) {
            if let Some((batch, snapshot, end)) = batch_at(segment, self.sector, stamp)? {
                self.snapshot = self.snapshot.max(snapshot);
                (self.newest, self.is_clean) = (Some(batch), true);
                (self.sector, self.previous, self.gap) = (end, Some(stamp), Gap::Used);
                return Ok(());
            }
            self.gap = Gap::Allowed;
        }
        // The batch after a complete one may be torn.
        self.is_clean &= self.newest.is_some_and(|batch| stamp == stamp_of(batch.commit.batch + 1));
        self.previous = Some(stamp);
        self.sector += 1;
        Ok(())
    }
}

/// Reads the batch that starts at `sector`. Returns it with the newest snapshot that it marks and
/// the sector after it, or `None` if it is incomplete.
fn batch_at(
    segment: &Segment,
    sector: u64,
    stamp: u16,
) -> Result<Option<(CompleteBatch, LogPosition, u64)>, DiskError> {
    let mut stream = Stream::new(segment, sector * DATA_BYTES as u64);
    stream.require_stamp(stamp);
    match read_batch(&mut stream) {
        Ok((batch, snapshot)) if stamp_of(batch.commit.batch) == stamp => {
            Ok(Some((batch, snapshot, stream.sector())))
        }
        Err(Stop::Disk(error)) => Err(error),
        Ok(_) | Err(_) => Ok(None),
    }
}

fn read_batch(stream: &mut Stream<'_>) -> Result<(CompleteBatch, LogPosition), Stop> {
    let (mut frames, mut steps, mut snapshot) = (0, Vec::new(), LogPosition::ZERO);
    loop {
        let (stream_offset, offset) = (stream.stream_offset(), stream.offset());
        let (frame, _) = stream.frame()?;
        if frame.kind == Kind::Commit {
            let commit = Commit::decode(&stream.fixed::<COMMIT_BYTES>(&frame)?);
            if commit.frames != frames || !commit.is_within_limit() {
                return Err(Stop::Bad { offset, reason: "the batch is incomplete or malformed" });
            }
            stream.align();
            return Ok((CompleteBatch { commit, last: frame.position }, snapshot));
        }
        frames += 1;
        steps.clear();
        read_steps(stream, &frame, stream_offset, &mut steps)?;
        for step in &steps {
            if let LogChange::Mark(mark) = step {
                snapshot = snapshot.max(mark.snapshot.last);
            }
        }
    }
}
