//! Reads all intact records of a segment, also those after damage.
//!
//! A payload may look like a record. After damage, the scan therefore resumes only where the *tag*,
//! a field in the header of each sector, says that a record begins (`sector.rs`).

use crate::disk::DiskError;
use crate::files::segment::Segment;
use crate::files::stream::{Stop, Stream};
use crate::format::sector::{DATA_BYTES, SECTOR_BYTES, SectorState};
use crate::logs::shared::record::{Record, Subject};

/// An intact record.
#[derive(Debug)]
pub(super) struct IntactRecord {
    pub(super) record: Record,
    pub(super) stream_offset: u64,
    /// The payload of a record with rows. Empty for an entry.
    pub(super) rows: Vec<u8>,
}

impl IntactRecord {
    /// Reads and verifies the next record. After the rows, moves to the start of the next batch.
    pub(super) fn read(stream: &mut Stream<'_>) -> Result<Self, Stop> {
        let stream_offset = stream.stream_offset();
        let record = Record::read(stream)?;
        let mut rows = Vec::new();
        if let Subject::Rows { .. } = record.subject {
            rows = stream.bytes(&record.frame)?;
            stream.align();
        } else {
            stream.payload(&record.frame, |_| {})?;
        }
        Ok(Self { record, stream_offset, rows })
    }
}

/// A scan of a range of sectors.
#[derive(Debug)]
pub(super) struct Scan<'a> {
    stream: Stream<'a>,
    end: u64,
    is_between_batches: bool,
    /// The file offset and a description of the first damage.
    pub(super) damage: Option<(u64, &'static str)>,
}

impl<'a> Scan<'a> {
    /// Returns the scan of the sectors before `end`. A batch starts at `start`.
    pub(super) fn new(segment: &'a Segment, start: u64, end: u64) -> Self {
        let stream = Stream::new(segment, start * DATA_BYTES as u64);
        Self { stream, end, is_between_batches: true, damage: None }
    }

    pub(super) fn sector(&self) -> u64 {
        self.stream.sector()
    }

    pub(super) fn next(&mut self) -> Result<Option<IntactRecord>, DiskError> {
        while self.sector() < self.end {
            let start = self.sector();
            match IntactRecord::read(&mut self.stream) {
                Ok(found) => {
                    self.is_between_batches = matches!(found.record.subject, Subject::Rows { .. });
                    return Ok(Some(found));
                }
                // This is the end of the batches, unless data follows.
                Err(Stop::Hole { .. }) if self.is_between_batches && self.sector() == start => {}
                Err(stop) => self.damage = self.damage.or(Some(stop.into_damage()?)),
            }
            self.resume_after(start)?;
        }
        Ok(None)
    }

    /// Moves to the first record that begins after `sector`, or to the end.
    fn resume_after(&mut self, sector: u64) -> Result<(), DiskError> {
        self.is_between_batches = false;
        for later in sector + 1..self.end {
            let (at, reason) = match self.stream.state(later)? {
                SectorState::Zero => continue,
                SectorState::Written(_) => (sector, "data is missing"),
                SectorState::Bad => (later, "the sector is corrupt"),
            };
            self.damage.get_or_insert((at * SECTOR_BYTES as u64, reason));
            if let Some(stream_offset) = self.stream.first_record(later)? {
                self.stream.seek(stream_offset);
                return Ok(());
            }
        }
        self.stream.seek(self.end * DATA_BYTES as u64);
        Ok(())
    }
}
