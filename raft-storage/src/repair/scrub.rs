//! Scrubbing: verifies old segments and the newest snapshot in small steps, so that damage is found
//! while other members still have the data. It reads the device, because the page cache may hide
//! damage until the next reboot.
//!
//! The scrubber skips the segment that is being written. It only reports damage: the next opening
//! of the log repairs a segment, and a damaged snapshot needs a new one.

mod snapshots;

use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki_core::ReplicaId;
use parking_lot::Mutex;

use crate::disk::{OnDevice, read_stored};
use crate::error::{Damage, SnapshotError, WalError};
use crate::files::segment::{Header, HeaderError, Segment};
use crate::format::sector::{SECTOR_BYTES, SectorState, state_of};
use crate::logs::shared::files::GroupFiles;
use crate::logs::shared::segments;
use crate::logs::single::map::Map;
use crate::snapshots::{SnapshotFile, Snapshots};
use snapshots::SnapshotRound;

/// The size of one read in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// Repeatedly verifies all full segments and the newest snapshot. Runs concurrently with the
/// writer. Files being read stay open, so they may be removed at any time. In a log with groups,
/// it verifies the entries of all groups, and the newest snapshot of each.
#[doc(alias("scrubbing", "bit rot"))]
#[derive(Debug)]
pub struct Scrubber {
    map: Arc<Mutex<Map>>,
    files: GroupFiles,
    snapshots: Snapshots,
    work: Work,
    chunk: Vec<u8>,
    damaged: BTreeSet<ReplicaId>,
}

/// The position of a [`Scrubber`].
#[derive(Debug)]
enum Work {
    /// The next segment whose number is at least this one.
    Next(u64),
    Segment {
        segment: Arc<Segment>,
        sector: u64,
        is_past_end: bool,
    },
    /// The snapshots of the other groups.
    Groups(SnapshotRound),
    Snapshot {
        source: SnapshotFile,
        block: u64,
    },
}

/// The result of one step of a [`Scrubber`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// No damage so far; more remains to be read.
    Part,
    /// Everything has been read once. The next step starts over.
    All,
}

impl Scrubber {
    pub(crate) fn new(map: Arc<Mutex<Map>>, files: GroupFiles, snapshots: Snapshots) -> Self {
        Self {
            map,
            files,
            snapshots,
            work: Work::Next(0),
            chunk: Vec::new(),
            damaged: BTreeSet::new(),
        }
    }

    /// Verifies about `budget_bytes` of data. Blocks while reading from the disk.
    ///
    /// # Errors
    /// Returns an error if the disk fails or data is damaged. The next step continues after the
    /// damage. To repair a log, open it again. For a damaged snapshot, create a new one and [set
    /// the old one aside](Snapshots::set_aside).
    pub fn step(&mut self, budget_bytes: u64) -> Result<Scrubbed, WalError> {
        let mut left = budget_bytes;
        loop {
            let work = std::mem::replace(&mut self.work, Work::Next(0));
            let read = match work {
                Work::Next(number) => match self.next_work(number)? {
                    Some(work) => {
                        self.work = work;
                        0
                    }
                    None => return Ok(Scrubbed::All),
                },
                Work::Segment { segment, sector, is_past_end } => {
                    let scrubbed = self.segment(Arc::clone(&segment), sector, is_past_end);
                    // Evict the cached pages, so that the next start sees the damage too, and
                    // repairs it.
                    scrubbed.inspect_err(|_| segment.file.uncache(segment.bytes()))?
                }
                Work::Groups(mut round) => {
                    let read = round.step(&mut self.chunk, &mut self.damaged);
                    self.work =
                        if read.is_some() { Work::Groups(round) } else { self.root_work()? };
                    read.unwrap_or(0)
                }
                Work::Snapshot { source, block } => self.snapshot(source, block)?,
            };
            if left <= read {
                return Ok(Scrubbed::Part);
            }
            left -= read;
        }
    }

    /// Returns the replicas whose newest snapshot was found unusable since the last call. They need
    /// a new one. [`step`](Self::step) does not fail for them, because no other group is affected.
    pub fn take_damaged_snapshots(&mut self) -> Vec<ReplicaId> {
        std::mem::take(&mut self.damaged).into_iter().collect()
    }

    /// Returns the next full segment, then the snapshots, then `None`.
    fn next_work(&self, number: u64) -> Result<Option<Work>, WalError> {
        if number == u64::MAX {
            return Ok(None);
        }
        let unshared = self.map.lock().full_segment(number);
        if let Some(segment) = unshared.or_else(|| self.files.full_segment(number)) {
            return Ok(Some(Work::Segment { segment, sector: 0, is_past_end: false }));
        }
        Ok(Some(Work::Groups(SnapshotRound::new(&self.files)?)))
    }

    /// Returns the snapshot of the root, or the end of the round.
    fn root_work(&self) -> Result<Work, WalError> {
        match self.snapshots.newest_complete() {
            Ok(Some(source)) => Ok(Work::Snapshot { source, block: 0 }),
            Ok(None) | Err(SnapshotError::Missing { .. }) => Ok(Work::Next(u64::MAX)),
            Err(error) => Err(error.into()),
        }
    }

    fn segment(
        &mut self,
        segment: Arc<Segment>,
        sector: u64,
        mut is_past_end: bool,
    ) -> Result<u64, WalError> {
        // If an error is returned below, the next step continues with the next segment.
        self.work = Work::Next(segment.number + 1);
        if sector == 0 {
            self.header(&segment)?;
            let sector = segment.start;
            self.work = Work::Segment { segment, sector, is_past_end };
            return Ok(SECTOR_BYTES as u64);
        }
        let offset = sector * SECTOR_BYTES as u64;
        self.chunk.resize(CHUNK_BYTES.min((segment.bytes() - offset) as usize), 0);
        let read = read_stored(&OnDevice(&*segment.file), &mut self.chunk, offset)
            .map_err(|error| segment.error("read", offset, error))?;
        if read < self.chunk.len() {
            return Err(Damage::new(&segment.path, offset, "the segment is too short").into());
        }
        let mut at = sector;
        for bytes in self.chunk.chunks(SECTOR_BYTES) {
            match state_of(bytes, segment.salt, at) {
                SectorState::Written(_) if !is_past_end => {}
                SectorState::Zero => is_past_end = true,
                // Data after zeros means that the zeros were data once.
                SectorState::Written(_) | SectorState::Bad => {
                    let offset = at * SECTOR_BYTES as u64;
                    let reason = "the sector, or one before it, is corrupt";
                    return Err(Damage::new(&segment.path, offset, reason).into());
                }
            }
            at += 1;
        }
        if at < segment.sectors {
            self.work = Work::Segment { segment, sector: at, is_past_end };
        }
        Ok(read as u64)
    }

    fn header(&self, segment: &Segment) -> Result<(), WalError> {
        match Header::read(&OnDevice(&*segment.file)) {
            Ok((header, _)) if header.number == segment.number => Ok(()),
            Err(HeaderError::Disk(error)) => Err(segment.error("read", 0, error).into()),
            Err(HeaderError::Newer(_)) if segments::has_header(segment, self.files.identity())? => {
                Ok(())
            }
            Ok(_) | Err(HeaderError::Newer(_) | HeaderError::Bad) => {
                Err(Damage::new(&segment.path, 0, "the segment header is corrupt").into())
            }
        }
    }

    fn snapshot(&mut self, source: SnapshotFile, block: u64) -> Result<u64, WalError> {
        self.work = Work::Next(u64::MAX);
        if block >= source.blocks() {
            return Ok(0);
        }
        source.scrub_block(block, &mut self.chunk)?;
        self.work = Work::Snapshot { source, block: block + 1 };
        Ok(self.chunk.len() as u64)
    }
}
