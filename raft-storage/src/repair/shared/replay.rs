//! Replays a whole *shared log*, which holds all groups of a host, without changing it: first the
//! state of the groups (votes, log ranges and terms), then their entries.
//!
//! The *catalog* file has the state of every group at one position in the log. Each later batch
//! ends with *rows*, each of which replaces the state of one group. Rows also repeat (*cover*) the
//! changes of some earlier batches. An entry counts only if the resulting state has its term at its
//! index.
//!
//! An incomplete batch is one of two things:
//! - *Torn*, if a sector that it needs is all zeros, and each sector up to the end of the segment
//!   is zeros or belongs to this batch. It was never acknowledged, and is dropped.
//!   `single/replay.rs` explains why.
//! - *Damaged* otherwise. Later rows must cover it, unless the damaged sectors were never used.
//!   Without such rows the newest votes are unknown, and the replay fails.
//!
//! The replay also fails if the log ends before the batch that the meta file records as synced.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{GroupId, LogPosition, NodeId, ReplicaId, TermRuns};

use crate::disk::{Access, Disk, DiskError, list_dir};
use crate::error::{Damage, OpenError};
use crate::files::meta::Meta;
use crate::files::segment::Segment;
use crate::files::stream::{Stop, Stream};
use crate::format::sector::{DATA_BYTES, SECTOR_BYTES, SectorState, stamp_of};
use crate::format::state::State;
use crate::logs::shared::catalog::Catalog;
use crate::logs::shared::catalog_file::{self, Checkpoint};
use crate::logs::shared::index::{EntryIndex, Location};
use crate::logs::shared::record::{HEADER_BYTES, Subject};
use crate::logs::shared::segments;
use crate::repair::shared::scan::{IntactRecord, Scan};
use crate::repair::tail::{ReplayedSegment, Tail};
use crate::snapshots::groups::dir_of;

/// The number of entries by which the logs may exceed the capacity of the segments, and still be
/// repaired. Each entry takes memory in the index, so a corrupt state must not claim arbitrarily
/// many.
const LOST_ENTRIES_MAX: u64 = 1 << 24;

/// The content of a shared log.
#[derive(Debug)]
pub(crate) struct SharedReplay {
    pub(super) checkpoint: Checkpoint,
    pub(crate) catalog: Catalog,
    pub(crate) index: EntryIndex,
    /// The names of all files.
    pub(super) names: Vec<String>,
    /// The name and the state of each unusable copy of the catalog.
    pub(crate) faults: Vec<(&'static str, &'static str)>,
    /// The first damage of each damaged segment, by its number.
    pub(super) damage: BTreeMap<u64, Damage>,
    pub(crate) found: Vec<ReplayedSegment>,
    pub(crate) tail: Tail,
}

/// The logs whose entries are looked for.
pub(crate) type Logs = BTreeMap<GroupId, (NodeId, TermRuns)>;

impl SharedReplay {
    /// Reads the log in `dir`. Fails with [`OpenError::VoteLost`] if its state is unknown.
    pub(crate) fn read(
        disk: &dyn Disk,
        dir: &Path,
        meta: &Meta,
        access: Access,
    ) -> Result<Self, OpenError> {
        let identity = meta.first_identity();
        let mut faults = Vec::new();
        let (checkpoint, catalog) =
            catalog_file::read(disk, dir, identity.incarnation, &mut faults)?;
        let mut replay = Self {
            checkpoint,
            catalog,
            index: EntryIndex::default(),
            names: list_dir(disk, dir)?,
            faults,
            damage: BTreeMap::new(),
            found: Vec::new(),
            tail: Tail::Clean,
        };
        // A later segment has no batches yet.
        let numbers = replay.names.iter().filter_map(|name| segments::number_in(name));
        let mut numbers: Vec<u64> = numbers.filter(|number| *number < checkpoint.segment).collect();
        numbers.sort_unstable();

        let newest = segments::open(disk, dir, identity, checkpoint.segment, access)?;
        // A file that was shortened has lost sectors, which may have been used.
        let newest = newest.map(|segment| Segment { sectors: checkpoint.sectors, ..segment });
        let path = dir.join(segments::name(checkpoint.segment));
        let (last_batch, end) = match &newest {
            Some(segment) => replay.read_state(segment)?,
            None if checkpoint.is_closed => (checkpoint.end, checkpoint.end),
            None => {
                return Err(OpenError::VoteLost(Damage::new(path, 0, "the segment is missing")));
            }
        };
        let (batch, synced) = (replay.catalog.batch, meta.synced.batch);
        if batch < synced || checkpoint.segment < meta.synced.segment {
            let reason = format!("the log ends with batch {batch}, but was synced further");
            return Err(OpenError::VoteLost(Damage::new(path, end * SECTOR_BYTES as u64, reason)));
        }

        let mut older = Vec::new();
        for number in numbers {
            older.extend(segments::open(disk, dir, identity, number, access)?);
        }
        let capacity = older.iter().chain(&newest).map(|it| it.bytes() / HEADER_BYTES as u64).sum();
        let logs = replay.create_logs(capacity).ok_or_else(|| {
            let reason = "the logs of the groups have far more entries than the segments can hold";
            OpenError::VoteLost(Damage::new(dir.join(catalog_file::NAMES[0]), 0, reason))
        })?;
        for segment in older {
            replay.read_entries(segment.sectors, segment, &logs, meta)?;
        }
        if let Some(segment) = newest {
            let found = replay.read_entries(end, segment, &logs, meta)?;
            found.last_batch = last_batch;
            found.end = end;
        }
        Ok(replay)
    }

    /// Returns the state of the root, with the number of the last batch.
    pub(crate) fn root(&self) -> State {
        let root = self.catalog.replica(GroupId::ROOT).expect("a catalog has the root");
        State { batch: self.catalog.batch, ..root.state }
    }

    /// Returns the snapshot directory of each replica, with the snapshot that it has marked, or zero.
    pub(crate) fn marked_snapshots(&self, dir: &Path) -> Vec<(PathBuf, LogPosition)> {
        let needed =
            |id: ReplicaId| Some((dir_of(dir, id), self.catalog.replica(id.group)?.state.snapshot));
        self.index.sizes().filter_map(|(id, _)| needed(id)).collect()
    }

    /// Returns the first damage of a segment, or else the first entry that no segment has.
    pub(crate) fn first_damage(&self, dir: &Path) -> Option<Damage> {
        self.damage.values().next().cloned().or_else(|| {
            let missing = |group| Some((group, self.index.missing(group).next()?));
            let (group, index) = self.index.sizes().find_map(|(id, _)| missing(id.group))?;
            Some(Damage::new(dir, 0, format!("entry {index} of group {group} is missing")))
        })
    }

    /// Applies the rows after the checkpoint. Returns the first sector of the last batch, and the
    /// sector after it.
    fn read_state(&mut self, segment: &Segment) -> Result<(u64, u64), OpenError> {
        let mut start = self.checkpoint.end;
        let mut end = start;
        let mut stream = Stream::new(segment, 0);
        while end < segment.sectors {
            stream.seek(end * DATA_BYTES as u64);
            let (batch, rows, next) = match read_batch(&mut stream, self.catalog.batch + 1) {
                Ok(rows) => (self.catalog.batch + 1, rows, stream.sector()),
                Err(stop) => match self.after_stop(segment, end, stop)? {
                    Some(covering) => covering,
                    None => break,
                },
            };
            self.catalog.apply(batch, &rows).ok_or_else(|| {
                let reason = "the rows of the batch conflict with the log before them";
                OpenError::VoteLost(Damage::new(&segment.path, end * SECTOR_BYTES as u64, reason))
            })?;
            start = end;
            end = next;
        }
        Ok((start, end))
    }

    /// Examines the incomplete batch at `start`. Returns `None` if it was never acknowledged.
    /// Otherwise returns the batch that covers it, with its rows and the sector after it.
    fn after_stop(
        &mut self,
        segment: &Segment,
        start: u64,
        stop: Stop,
    ) -> Result<Option<(u64, Vec<u8>, u64)>, OpenError> {
        let wanted = self.catalog.batch + 1;
        let mut stream = Stream::new(segment, 0);
        let found = match stop {
            Stop::Hole { .. } => match tail(&mut stream, start..segment.sectors, wanted)? {
                Ok(tail) => {
                    self.tail = tail;
                    return Ok(None);
                }
                Err(found) => found,
            },
            stop => stop.into_damage()?,
        };
        let found = Damage::new(&segment.path, found.0, found.1);
        self.damage.entry(segment.number).or_insert_with(|| found.clone());

        let mut scan = Scan::new(segment, start, segment.sectors);
        while let Some(IntactRecord { record, rows, .. }) = scan.next()? {
            if let Subject::Rows { batch, first } = record.subject
                && (first..=batch).contains(&wanted)
            {
                return Ok(Some((batch, rows, scan.sector())));
            }
        }
        // The damaged sectors were never used if no batch began here, and none is after them.
        let mut is_unused = self.checkpoint.is_closed || stream.state(start)? == SectorState::Zero;
        for sector in start..segment.sectors {
            is_unused = is_unused && !matches!(stream.state(sector)?, SectorState::Written(_));
        }
        if is_unused { Ok(None) } else { Err(OpenError::VoteLost(found)) }
    }

    /// Adds every log to the index, without locations. Returns `None` if the logs have too many
    /// entries for segments that can hold `capacity` entries.
    fn create_logs(&mut self, capacity: u64) -> Option<Logs> {
        let mut left = capacity + LOST_ENTRIES_MAX;
        let mut logs = Logs::new();
        for (&group, slot) in &self.catalog.slots {
            if let Some(member) = slot.tombstone {
                self.index.remove(ReplicaId { group, member });
            }
            if let Some(replica) = slot.group().replica {
                let (member, log) = (replica.member, replica.state.log);
                left = left.checked_sub(log.last_index().0 - log.base().index.0)?;
                self.index.create(ReplicaId { group, member }, log.base().index, log.last_index());
                logs.insert(group, (member, log));
            }
        }
        Some(logs)
    }

    /// Adds a segment and its live entries before the sector `end` to the index.
    fn read_entries(
        &mut self,
        end: u64,
        segment: Segment,
        logs: &Logs,
        meta: &Meta,
    ) -> Result<&mut ReplayedSegment, DiskError> {
        let segment = Arc::new(segment);
        self.index.space().add(Arc::clone(&segment));
        let mut found = ReplayedSegment::empty(Arc::clone(&segment));
        let mut scan = Scan::new(&segment, segment.start, end);
        if !segments::has_header(&segment, meta.first_identity())? {
            scan.damage = Some((0, "the header or the length of the segment is wrong"));
        }
        while let Some(IntactRecord { record, stream_offset, .. }) = scan.next()? {
            let Subject::Entry(replica) = record.subject else {
                found.batches += 1;
                found.end = scan.sector();
                continue;
            };
            let position = record.frame.position;
            found.entries += 1;
            if replica.group == GroupId::ROOT {
                found.span = Some((found.span.map_or(position, |(first, _)| first), position));
            }
            if is_live(logs, replica, position) {
                let location = Location { address: 0, payload_bytes: record.frame.payload_bytes };
                self.index.put(replica.group, position.index, &[location], stream_offset);
            }
        }
        if let Some((offset, reason)) = scan.damage {
            self.damage.insert(segment.number, Damage::new(&segment.path, offset, reason));
        }
        self.found.push(found);
        Ok(self.found.last_mut().expect("a segment was added"))
    }
}

pub(super) fn is_live(logs: &Logs, replica: ReplicaId, position: LogPosition) -> bool {
    logs.get(&replica.group).is_some_and(|(member, log)| {
        *member == replica.member
            && position.index > log.base().index
            && log.term_at(position.index) == Some(position.term)
    })
}

/// Reads the batch with this number, and returns its rows.
fn read_batch(stream: &mut Stream<'_>, number: u64) -> Result<Vec<u8>, Stop> {
    stream.require_stamp(stamp_of(number));
    loop {
        let offset = stream.offset();
        let found = IntactRecord::read(stream)?;
        match found.record.subject {
            Subject::Entry(_) => {}
            Subject::Rows { batch, .. } if batch == number => return Ok(found.rows),
            Subject::Rows { .. } => {
                return Err(Stop::Bad { offset, reason: "the rows belong to another batch" });
            }
        }
    }
}

/// Returns the tail if the sectors contain at most parts of `batch`, and the damage otherwise.
fn tail(
    stream: &mut Stream<'_>,
    sectors: std::ops::Range<u64>,
    batch: u64,
) -> Result<Result<Tail, (u64, &'static str)>, DiskError> {
    let first_sector = sectors.start;
    let mut tail = Tail::Clean;
    for sector in sectors {
        let offset = sector * SECTOR_BYTES as u64;
        match stream.state(sector)? {
            SectorState::Zero => {}
            SectorState::Written(stamp) if stamp == stamp_of(batch) => {
                tail = Tail::Torn { first_sector, end_sector: sector + 1 };
            }
            SectorState::Written(_) => {
                return Ok(Err((offset, "a later batch follows an incomplete one")));
            }
            SectorState::Bad => return Ok(Err((offset, "the sector is corrupt"))),
        }
    }
    Ok(Ok(tail))
}
