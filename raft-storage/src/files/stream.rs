//! Reads frames from the sectors of a segment and verifies the checksums of both.
//!
//! The data of all sectors forms one stream of frames. Stream offsets count only that data, file
//! offsets also count the sector headers.
//!
//! Reading stops at a sector of zeros (a *hole*), which may be a torn write, or at damage: a wrong
//! checksum, or a sector of another batch than the required one. The caller decides what a hole
//! means.

use kontiki_core::run;

use crate::disk::{DiskError, read_stored};
use crate::files::segment::Segment;
use crate::format::checksum::Crc32c;
use crate::format::frame::{Frame, FrameError, HEADER_BYTES, NUMBER_MAX};
use crate::format::sector::{
    DATA_BYTES, HEAD_BYTES, SECTOR_BYTES, SectorState, first_record, state_of,
};

/// The size of one read in sectors. It starts small, because most readers need little, and doubles
/// with each read.
const CHUNK_SECTORS_MIN: u64 = 2;
const CHUNK_SECTORS_MAX: u64 = 256;

/// Why a stream cannot be read further. Offsets are file offsets.
#[derive(Debug)]
pub(crate) enum Stop {
    /// A sector is all zeros: it was never written, or the write did not reach the disk.
    Hole { offset: u64 },
    /// The data is corrupt.
    Bad { offset: u64, reason: &'static str },
    /// The frame has a kind or group that this version does not support.
    Newer,
    /// The disk failed.
    Disk(DiskError),
}

impl Stop {
    /// Returns the file offset and a description of the damage, or the error of the disk.
    pub(crate) fn into_damage(self) -> Result<(u64, &'static str), DiskError> {
        match self {
            Self::Hole { offset } => Ok((offset, "the sector is all zeros")),
            Self::Bad { offset, reason } => Ok((offset, reason)),
            Self::Newer => Ok((0, "a record has an unknown kind")),
            Self::Disk(error) => Err(error),
        }
    }
}

/// A reader of one segment.
#[derive(Debug)]
pub(crate) struct Stream<'a> {
    segment: &'a Segment,
    /// The stream offset of the next byte. Sector 0 counts as if it contained data.
    stream_offset: u64,
    /// If set, every sector must belong to the batch with this stamp.
    stamp: Option<u16>,
    chunk: Vec<u8>,
    chunk_sectors: u64,
    /// The range of sectors in `chunk`.
    first: u64,
    end: u64,
    /// The last sector that was verified and has the required stamp.
    checked: Option<u64>,
}

impl<'a> Stream<'a> {
    pub(crate) fn new(segment: &'a Segment, stream_offset: u64) -> Self {
        Self {
            segment,
            stream_offset,
            stamp: None,
            chunk: Vec::new(),
            chunk_sectors: CHUNK_SECTORS_MIN,
            first: 0,
            end: 0,
            checked: None,
        }
    }

    /// Accepts only sectors with this stamp from now on.
    pub(crate) fn require_stamp(&mut self, stamp: u16) {
        (self.stamp, self.checked) = (Some(stamp), None);
    }

    pub(crate) fn stream_offset(&self) -> u64 {
        self.stream_offset
    }

    /// Moves to a stream offset.
    pub(crate) fn seek(&mut self, stream_offset: u64) {
        self.stream_offset = stream_offset;
        if !(self.first..=self.end).contains(&self.sector()) {
            self.chunk_sectors = CHUNK_SECTORS_MIN;
        }
    }

    /// Returns the stream offset of the first record that begins in a valid sector of a shared log.
    pub(crate) fn first_record(&mut self, sector: u64) -> Result<Option<u64>, DiskError> {
        let is_valid = matches!(self.state(sector)?, SectorState::Written(_));
        let offset = self.load(sector)?.filter(|_| is_valid).and_then(first_record);
        Ok(offset.map(|offset| sector * DATA_BYTES as u64 + offset as u64))
    }

    /// Returns the sector of the next byte.
    pub(crate) fn sector(&self) -> u64 {
        self.stream_offset / DATA_BYTES as u64
    }

    /// Moves to the start of the next sector, unless the stream is at the start of one.
    pub(crate) fn align(&mut self) {
        self.stream_offset = self.stream_offset.next_multiple_of(DATA_BYTES as u64);
    }

    /// Returns the file offset of the next byte.
    pub(crate) fn offset(&self) -> u64 {
        let within = self.stream_offset % DATA_BYTES as u64 + HEAD_BYTES as u64;
        self.sector() * SECTOR_BYTES as u64 + within
    }

    /// Returns the state of a sector. A sector past the end of the file is bad.
    pub(crate) fn state(&mut self, sector: u64) -> Result<SectorState, DiskError> {
        let salt = self.segment.salt;
        let bytes = self.load(sector)?;
        Ok(bytes.map_or(SectorState::Bad, |bytes| state_of(bytes, salt, sector)))
    }

    /// Reads the header of the next frame. Returns it with its checksum.
    pub(crate) fn frame(&mut self) -> Result<(Frame, u32), Stop> {
        let offset = self.offset();
        let mut header = [0; HEADER_BYTES];
        self.fill(&mut header)?;
        Frame::decode(&header).map_err(|error| match error {
            FrameError::Check => Stop::Bad { offset, reason: "the header of a record is corrupt" },
            FrameError::Unknown => Stop::Newer,
        })
    }

    /// Reads the payload of `frame` in pieces and verifies its checksum.
    pub(crate) fn payload(
        &mut self,
        frame: &Frame,
        mut sink: impl FnMut(&[u8]),
    ) -> Result<(), Stop> {
        let (offset, mut check) = (self.offset(), Crc32c::new());
        self.read_data(u64::from(frame.payload_bytes), |piece| {
            check.update(piece);
            sink(piece);
        })?;
        if check.finish() != frame.payload_check {
            return Err(Stop::Bad { offset, reason: "the payload of a record is corrupt" });
        }
        Ok(())
    }

    /// Reads a payload of fixed length and verifies its checksum.
    pub(crate) fn fixed<const LEN: usize>(&mut self, frame: &Frame) -> Result<[u8; LEN], Stop> {
        let (offset, mut bytes, mut used) = (self.offset(), [0; LEN], 0);
        if frame.payload_bytes as usize != LEN {
            return Err(Stop::Bad { offset, reason: "a record has an invalid length" });
        }
        self.payload(frame, |piece| {
            bytes[used..used + piece.len()].copy_from_slice(piece);
            used += piece.len();
        })?;
        Ok(bytes)
    }

    /// Reads a payload into memory and verifies its checksum.
    pub(crate) fn bytes(&mut self, frame: &Frame) -> Result<Vec<u8>, Stop> {
        let mut bytes = Vec::new();
        self.payload(frame, |piece| bytes.extend_from_slice(piece))?;
        Ok(bytes)
    }

    /// Reads the commands of a run into one buffer, and returns it with their lengths.
    pub(crate) fn run(&mut self, frame: &Frame) -> Result<(Vec<u8>, Vec<usize>), Stop> {
        let offset = self.offset();
        let run = run::decode(&self.bytes(frame)?);
        let last = |lengths: &[usize]| frame.position.index.0 + lengths.len() as u64 - 1;
        let run = run.filter(|(_, lengths)| last(lengths) <= NUMBER_MAX);
        run.ok_or(Stop::Bad { offset, reason: "the run of commands in a record is malformed" })
    }

    /// Skips the payload of `frame` without verifying it.
    pub(crate) fn skip(&mut self, frame: &Frame) {
        self.stream_offset += u64::from(frame.payload_bytes);
    }

    /// Reads the next bytes.
    pub(crate) fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Stop> {
        let mut used = 0;
        self.read_data(bytes.len() as u64, |piece| {
            bytes[used..used + piece.len()].copy_from_slice(piece);
            used += piece.len();
        })
    }

    fn read_data(&mut self, mut count: u64, mut sink: impl FnMut(&[u8])) -> Result<(), Stop> {
        while count > 0 {
            let sector = self.sector();
            self.check(sector)?;
            let start = (self.stream_offset % DATA_BYTES as u64) as usize;
            let piece = count.min((DATA_BYTES - start) as u64);
            let at = (sector - self.first) as usize * SECTOR_BYTES + HEAD_BYTES + start;
            sink(&self.chunk[at..at + piece as usize]);
            self.stream_offset += piece;
            count -= piece;
        }
        Ok(())
    }

    fn check(&mut self, sector: u64) -> Result<(), Stop> {
        if self.checked == Some(sector) {
            return Ok(());
        }
        let offset = sector * SECTOR_BYTES as u64;
        let reason = match self.state(sector).map_err(Stop::Disk)? {
            SectorState::Written(stamp) if self.stamp.is_none_or(|wanted| stamp == wanted) => {
                self.checked = Some(sector);
                return Ok(());
            }
            SectorState::Zero => return Err(Stop::Hole { offset }),
            SectorState::Written(_) => "the sector belongs to another batch",
            SectorState::Bad if sector >= self.segment.sectors => {
                "a batch extends past the end of the segment"
            }
            SectorState::Bad => "the sector is corrupt",
        };
        Err(Stop::Bad { offset, reason })
    }

    /// Returns the bytes of a sector, or `None` if the segment ends before it.
    fn load(&mut self, sector: u64) -> Result<Option<&[u8]>, DiskError> {
        if !(self.first..self.end).contains(&sector) {
            let count = self.chunk_sectors.min(self.segment.sectors.saturating_sub(sector));
            self.chunk_sectors = (self.chunk_sectors * 2).min(CHUNK_SECTORS_MAX);
            self.chunk.resize(count as usize * SECTOR_BYTES, 0);
            let offset = sector * SECTOR_BYTES as u64;
            let read = read_stored(&*self.segment.file, &mut self.chunk, offset)
                .map_err(|error| self.segment.error("read", offset, error))?;
            (self.first, self.end) = (sector, sector + (read / SECTOR_BYTES) as u64);
            self.checked = None;
        }
        if sector >= self.end {
            return Ok(None);
        }
        let at = (sector - self.first) as usize * SECTOR_BYTES;
        Ok(Some(&self.chunk[at..at + SECTOR_BYTES]))
    }
}
