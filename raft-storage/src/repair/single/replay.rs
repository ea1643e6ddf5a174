//! Replays a whole log in the order in which it was written, and distinguishes a torn tail from
//! corruption.
//!
//! # Torn or corrupt
//!
//! A batch is synced before it is acknowledged and before the next one is written. So only the last
//! batch can be torn, and a torn batch was never acknowledged. After a power cut, each of its
//! sectors is either complete or all zeros (see `sector.rs`).
//!
//! The tail is *torn*, and is removed, if all of these conditions hold:
//! 1. It starts after the last complete batch, in the last segment.
//! 2. From there to the end of the file, each sector is either all zeros, or valid and stamped with
//!    the number of the next batch.
//! 3. A sector that the batch needs is all zeros.
//! 4. The *sync mark*, the last batch that the meta file records as durable, does not cover the
//!    batch.
//!
//! Everything else is *corruption*:
//! - a sector that is neither all zeros nor valid;
//! - a valid sector of a later batch after a hole, because the hole was synced before that batch
//!   was written;
//! - a segment that is missing, has the wrong length, or does not continue the previous one;
//! - a log that ends before its sync mark.
//!
//! One case is ambiguous: whole sectors of the very last batch turn into zeros after they were
//! synced, and the log was neither closed nor continued. This looks exactly like a write torn by a
//! power cut. It can happen on a disk that loses the last write after confirming the sync, but not
//! through bit rot.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{
    HardState, Index, LogPosition, Membership, MembershipDecodeError, NodeId, SnapshotMark,
};

use crate::disk::{Access, Disk, DiskError};
use crate::error::{Damage, OpenError};
use crate::files::meta::Meta;
use crate::files::segment::{Header, HeaderError, Segment, number_in};
use crate::files::stream::{Stop, Stream};
use crate::format::checksum::link;
use crate::format::frame::{
    COMMIT_BYTES, Commit, Frame, Kind, TermAndVote, VOTE_BYTES, decode_mark, u64_at,
};
use crate::format::preamble::FORMAT;
use crate::format::sector::{DATA_BYTES, SECTOR_BYTES, Salt, SectorState, stamp_of};
use crate::format::state::{LogChange, State};
use crate::logs::single::map::Map;
use crate::repair::tail::{ReplayedSegment, Tail};

/// Why replay failed.
#[derive(Debug)]
pub(crate) enum Failure {
    Corrupt(Damage),
    Newer { file: PathBuf, found: u32 },
    Disk(DiskError),
}

/// The replay of a log. If replay fails, the fields contain the intact part before the damage.
#[derive(Debug)]
pub(crate) struct Replay<'a> {
    disk: &'a dyn Disk,
    dir: &'a Path,
    meta: &'a Meta,
    access: Access,
    /// The number of the first segment to read.
    first: u64,
    /// The files of the segments that no longer have their own names.
    pub(crate) renamed: BTreeMap<String, String>,
    pub(crate) state: State,
    pub(crate) map: Map,
    pub(crate) found: Vec<ReplayedSegment>,
    steps: Vec<LogChange>,
}

impl<'a> Replay<'a> {
    pub(crate) fn new(disk: &'a dyn Disk, dir: &'a Path, meta: &'a Meta, access: Access) -> Self {
        Self {
            disk,
            dir,
            meta,
            access,
            first: meta.first_segment,
            renamed: BTreeMap::new(),
            state: State::initial(Arc::clone(&meta.founders)),
            map: Map::starting_after(Index::ZERO),
            found: Vec::new(),
            steps: Vec::new(),
        }
    }

    /// Starts with a later segment and ignores the earlier ones.
    pub(crate) fn starting_with(mut self, first: u64) -> Self {
        self.first = first;
        self
    }

    /// Replays all segments among `names`.
    pub(crate) fn run(&mut self, names: &[String]) -> Result<Tail, Failure> {
        let mut segments: Vec<(u64, &str)> = Vec::new();
        for name in names.iter().filter(|name| name.ends_with(".wal")) {
            let number = number_in(name).ok_or_else(|| {
                self.damage(self.dir.join(name), 0, "the file name is not a valid segment name")
            })?;
            segments.push((number, name));
        }
        segments.sort_unstable();
        segments.retain(|(number, _)| *number >= self.first);

        let mut tail = Tail::Clean;
        let mut next = self.first;
        let last = segments.last().map_or(0, |&(number, _)| number).max(self.meta.synced.segment);
        for (number, name) in segments {
            if number != next {
                let reason = format!("segment {next:016x} is missing");
                return Err(self.damage(self.dir.join(name), 0, reason));
            }
            self.open(number, name)?;
            tail = self.segment(number == last)?;
            next += 1;
        }
        if next <= last || self.found.is_empty() {
            let reason = format!("segment {next:016x} is missing");
            return Err(self.damage(self.dir.to_owned(), 0, reason));
        }
        self.check_sync_mark()?;
        self.check_first_entry()?;
        Ok(tail)
    }

    /// Opens a segment and verifies that its header matches the log before it.
    fn open(&mut self, number: u64, name: &str) -> Result<(), Failure> {
        let path = self.dir.join(self.renamed.get(name).map_or(name, String::as_str));
        let failed = |error| Failure::Disk(DiskError::new("read", &path, 0, error));
        let file = self.disk.open(&path, self.access).map_err(failed)?;
        let (header, start) = match Header::read(&*file) {
            Ok(read) => read,
            Err(HeaderError::Newer(found)) => return Err(Failure::Newer { file: path, found }),
            Err(HeaderError::Disk(error)) => return Err(failed(error)),
            Err(HeaderError::Bad) => {
                return Err(self.damage(path, 0, "the segment header is corrupt"));
            }
        };
        let length = file.len().map_err(failed)?;
        if self.found.is_empty() {
            // The header of the first segment contains the state of the log before it.
            self.state = header.before.clone();
            self.map = Map::starting_after(self.state.log.last_index());
        }
        let (identity, before) = (self.meta.first_identity(), self.state.clone());
        let expected = Header { identity, number, bytes: length, before };
        if header != expected || header.file_name() != name {
            let reason = mismatch(&header, &expected, name);
            return Err(self.damage(path, 0, reason));
        }
        let salt = Salt::new(header.identity.incarnation, number);
        let sectors = length / SECTOR_BYTES as u64;
        let segment = Arc::new(Segment { file, path, number, salt, start, sectors });
        self.map.add_segment(Arc::clone(&segment));
        self.found.push(ReplayedSegment::empty(segment));
        Ok(())
    }

    /// Reads the batches of the segment opened last.
    fn segment(&mut self, is_last: bool) -> Result<Tail, Failure> {
        let segment = Arc::clone(&self.newest().segment);
        let mut stream = Stream::new(&segment, segment.start * DATA_BYTES as u64);
        let mut complete = true;
        while complete && stream.sector() < segment.sectors {
            let start = stream.sector();
            complete = match self.batch(&mut stream) {
                Ok(()) => true,
                Err(Stop::Hole { .. }) => false,
                Err(stop) => return Err(self.failure(&segment, stop)),
            };
            if complete {
                let found = self.newest();
                found.batches += 1;
                (found.last_batch, found.end) = (start, stream.sector());
            }
        }
        self.tail(&segment, &mut stream, is_last)
    }

    /// Reads one batch. Applies it only if it is complete and valid.
    fn batch(&mut self, stream: &mut Stream<'_>) -> Result<(), Stop> {
        let (first_offset, number) = (stream.offset(), self.state.batch + 1);
        stream.require_stamp(stamp_of(number));
        self.steps.clear();
        let (mut chain, mut frames) = (self.state.chain, 0);
        loop {
            let (stream_offset, offset) = (stream.stream_offset(), stream.offset());
            let (frame, check) = stream.frame()?;
            if frame.kind == Kind::Commit {
                let commit = Commit::decode(&stream.fixed::<COMMIT_BYTES>(&frame)?);
                if commit != Commit::linked(number, commit.term_and_vote, frames, chain) {
                    let reason = "the commit record does not match the preceding records";
                    return Err(Stop::Bad { offset, reason });
                }
                stream.align();
                return self.apply_batch(&frame, commit, first_offset);
            }
            chain = link(chain, check);
            frames += 1;
            read_steps(stream, &frame, stream_offset, &mut self.steps)?;
        }
    }

    /// Applies a complete batch to the state.
    fn apply_batch(&mut self, frame: &Frame, commit: Commit, offset: u64) -> Result<(), Stop> {
        let Some(found) = self.found.last_mut() else { return Ok(()) };
        // All checksums are valid, so an invalid batch means a bug in the writer.
        let reason = "the records of the batch conflict with the log before them";
        for step in &self.steps {
            self.state.apply(step).map_err(|_| Stop::Bad { offset, reason })?;
            self.map.apply(step, found.segment.number, 0, &self.state.log);
            if let LogChange::Entries { first, last, .. } = *step {
                found.entries += last.0 - first.index.0 + 1;
                let oldest = found.span.map_or(first, |(oldest, _)| oldest);
                found.span = Some((oldest, LogPosition { index: last, ..first }));
            }
        }
        if self.state.log.last() != frame.position
            || TermAndVote::of(&self.state.hard_state) != commit.term_and_vote
        {
            return Err(Stop::Bad { offset, reason });
        }
        (self.state.batch, self.state.chain) = (commit.batch, commit.chain);
        Ok(())
    }

    /// Examines everything after the last complete batch of a segment.
    fn tail(
        &mut self,
        segment: &Segment,
        stream: &mut Stream<'_>,
        is_last: bool,
    ) -> Result<Tail, Failure> {
        let (start, stamp) = (self.newest().end, stamp_of(self.state.batch + 1));
        let mut torn: Option<(u64, u64)> = None;
        for sector in start..segment.sectors {
            let reason = match stream.state(sector).map_err(Failure::Disk)? {
                SectorState::Zero => continue,
                SectorState::Written(found) if found == stamp && is_last => {
                    let first_sector = torn.map_or(sector, |(first, _)| first);
                    torn = Some((first_sector, sector + 1));
                    continue;
                }
                SectorState::Written(found) if found == stamp => {
                    "a batch is incomplete, but a later segment exists"
                }
                SectorState::Written(_) => "a later batch follows an incomplete one",
                SectorState::Bad => "the sector is corrupt",
            };
            return Err(self.damage(segment.path.clone(), sector * SECTOR_BYTES as u64, reason));
        }
        Ok(torn.map_or(Tail::Clean, |(first_sector, end_sector)| Tail::Torn {
            first_sector,
            end_sector,
        }))
    }

    fn check_sync_mark(&self) -> Result<(), Failure> {
        let (batch, synced) = (self.state.batch, self.meta.synced.batch);
        match self.found.last() {
            Some(found) if batch < synced => {
                let offset = found.end * SECTOR_BYTES as u64;
                let reason =
                    format!("the log ends with batch {batch}, but was synced up to {synced}");
                Err(self.damage(found.segment.path.clone(), offset, reason))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that all entries after the base are present.
    fn check_first_entry(&self) -> Result<(), Failure> {
        let (base, first) = (self.state.log.base().index, self.map.range().0);
        // A pending repair moves the base when it completes.
        let is_all = self.first == self.meta.first_segment && self.meta.repair.is_none();
        match self.found.first() {
            Some(found) if is_all && first != base.next() => {
                let reason = format!("the log starts after {base}, but its first entry is {first}");
                Err(self.damage(found.segment.path.clone(), 0, reason))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn newest(&mut self) -> &mut ReplayedSegment {
        self.found.last_mut().expect("a segment was opened")
    }

    fn failure(&self, segment: &Segment, stop: Stop) -> Failure {
        match stop {
            Stop::Hole { offset } => self.damage(segment.path.clone(), offset, "data is missing"),
            Stop::Bad { offset, reason } => self.damage(segment.path.clone(), offset, reason),
            Stop::Newer => Failure::Newer { file: segment.path.clone(), found: FORMAT + 1 },
            Stop::Disk(error) => Failure::Disk(error),
        }
    }

    fn damage(&self, file: PathBuf, offset: u64, reason: impl Into<String>) -> Failure {
        let (reason, intact) = (reason.into(), self.state.log.last());
        Failure::Corrupt(Damage { file, offset, reason, intact })
    }
}

/// Reads the payload of a frame and appends its steps to `steps`.
pub(crate) fn read_steps(
    stream: &mut Stream<'_>,
    frame: &Frame,
    stream_offset: u64,
    steps: &mut Vec<LogChange>,
) -> Result<(), Stop> {
    let offset = stream.offset();
    let malformed = Stop::Bad { offset, reason: "the snapshot mark is malformed" };
    let position = frame.position;
    match frame.kind {
        Kind::EmptyEntry | Kind::CommandEntry => {
            stream.payload(frame, |_| {})?;
            steps.push(LogChange::entry(position, stream_offset));
        }
        Kind::Run => {
            let (_, lengths) = stream.run(frame)?;
            let last = Index(position.index.0 + lengths.len() as u64 - 1);
            steps.push(LogChange::Entries { first: position, last, stream_offset });
        }
        Kind::MembershipEntry => {
            let membership =
                Membership::decode(&stream.bytes(frame)?).map_err(membership_error(offset))?;
            steps.push(LogChange::entry(position, stream_offset));
            steps.push(LogChange::Members(Arc::new(membership)));
        }
        Kind::HardState => {
            let vote = NodeId::new(u64_at(&stream.fixed::<VOTE_BYTES>(frame)?, 0));
            let LogPosition { term, index: commit } = position;
            steps.push(LogChange::HardState(HardState { term, vote, commit }));
        }
        Kind::Mark => {
            let snapshot = decode_mark(&stream.bytes(frame)?).ok_or(malformed)?;
            let snapshot = snapshot.map_err(membership_error(offset))?;
            steps.push(LogChange::Mark(SnapshotMark { snapshot, base: position }));
        }
        Kind::Truncate | Kind::Commit => {
            stream.payload(frame, |_| {})?;
            steps.push(LogChange::Truncate(position));
        }
    }
    Ok(())
}

/// The checksums are valid, so the membership was written like this.
fn membership_error(offset: u64) -> impl FnOnce(MembershipDecodeError) -> Stop {
    move |error| match error {
        MembershipDecodeError::Newer { .. } => Stop::Newer,
        MembershipDecodeError::Malformed => {
            Stop::Bad { offset, reason: "the membership in a record is malformed" }
        }
    }
}

fn mismatch(header: &Header, expected: &Header, name: &str) -> String {
    if header.identity != expected.identity {
        return format!("the segment belongs to a different log: {}", header.identity);
    }
    if header.bytes != expected.bytes {
        let (found, right) = (expected.bytes, header.bytes);
        return format!("the segment has {found} bytes, but its header says {right}");
    }
    if header.number != expected.number || header.file_name() != name {
        return format!("the original name of the segment is {}", header.file_name());
    }
    let (found, right) = (&header.before, &expected.before);
    format!("the segment continues {found:?}, but the log before it is {right:?}")
}

impl From<Failure> for OpenError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Corrupt(damage) => Self::Corrupt(damage),
            Failure::Newer { file, found } => Self::NewerFormat { file, found, known: FORMAT },
            Failure::Disk(error) => Self::Disk(error),
        }
    }
}
