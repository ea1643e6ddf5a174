//! A segment, one file of the write-ahead log. It consists of a header with the state of the log
//! before the segment, the batches, and zeros up to the end of the file.
//!
//! ```text
//!   byte   the header, one sector or more
//!     0  preamble, magic "KONTWAL\0"
//!    16  length of the file             u64
//!    24  segment number                 u64
//!    32  length of the header, sectors  u32
//!    36  length of the state            u32
//!    40  cluster id                     u64   from when the log was created
//!    48  node id                        u64
//!    56  disk incarnation               u64
//!    64  the state of the log before the first batch of this segment: see format/state/encoding.rs
//!        zeros, then a CRC-32C of all preceding bytes in the last four bytes of the header
//! ```
//!
//! The file is named `{number:016x}-{first index:016x}.wal`. It gets this name only after its
//! header and all of its zeros are durable. Afterwards the file changes only when a batch is
//! appended or a torn batch is zeroed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::NodeId;

use crate::disk::{Disk, DiskError, DiskFile, read_stored, sync_dir, write_full};
use crate::format::checksum::crc;
use crate::format::frame::{NUMBER_MAX, u32_at, u64_at};
use crate::format::preamble::{self, Preamble};
use crate::format::sector::{SECTOR_BYTES, Salt};
use crate::format::state::State;
use crate::options::Identity;

pub(crate) const MAGIC: [u8; 8] = *b"KONTWAL\0";
const STATE_OFFSET: usize = 64;
const CHECK_BYTES: usize = 4;
/// The maximum length of a header, enough for any realistic number of members.
const HEADER_BYTES_MAX: usize = 64 << 20;

/// The name of the next segment while it is being filled with zeros.
pub(crate) const NEXT_NAME: &str = "next.tmp";

/// The I/O size for verifying, rewriting and zeroing segments.
pub(crate) const CHUNK_BYTES: u64 = 256 << 10;

/// An open segment.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) path: PathBuf,
    pub(crate) number: u64,
    pub(crate) salt: Salt,
    /// The first sector after the header.
    pub(crate) start: u64,
    /// The number of sectors, including the header.
    pub(crate) sectors: u64,
}

impl Segment {
    pub(crate) fn bytes(&self) -> u64 {
        self.sectors * SECTOR_BYTES as u64
    }

    /// Returns an error for a failed operation on this file.
    pub(crate) fn error(&self, verb: &'static str, offset: u64, source: io::Error) -> DiskError {
        DiskError::new(verb, &self.path, offset, source)
    }
}

/// The header of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// The identity of the log when it was created.
    pub(crate) identity: Identity,
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    /// The state of the log before this segment.
    pub(crate) before: State,
}

/// Why a header cannot be read.
#[derive(Debug)]
pub(crate) enum HeaderError {
    Newer(u32),
    Bad,
    Disk(io::Error),
}

impl Header {
    /// Encodes the header, padded to whole sectors.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let state = self.before.encode();
        let length = (STATE_OFFSET + state.len() + CHECK_BYTES).next_multiple_of(SECTOR_BYTES);
        let mut bytes = vec![0; length];
        preamble::put(&mut bytes, MAGIC);
        let sectors = (length / SECTOR_BYTES) as u64;
        for (offset, number) in [
            (16, self.bytes),
            (24, self.number),
            (32, sectors | (state.len() as u64) << 32),
            (40, self.identity.cluster_id),
            (48, self.identity.node_id.get()),
            (56, self.identity.incarnation),
        ] {
            bytes[offset..offset + 8].copy_from_slice(&number.to_le_bytes());
        }
        bytes[STATE_OFFSET..STATE_OFFSET + state.len()].copy_from_slice(&state);
        let check = crc(&bytes[..length - CHECK_BYTES]);
        bytes[length - CHECK_BYTES..].copy_from_slice(&check.to_le_bytes());
        bytes
    }

    /// Reads the header of a file. Returns it with its length in sectors.
    pub(crate) fn read(file: &dyn DiskFile) -> Result<(Self, u64), HeaderError> {
        let mut bytes = vec![0; SECTOR_BYTES];
        let read = read_stored(file, &mut bytes, 0).map_err(HeaderError::Disk)?;
        match preamble::read(&bytes[..read], MAGIC) {
            Preamble::Known => {}
            Preamble::Newer(format) => return Err(HeaderError::Newer(format)),
            Preamble::Bad => return Err(HeaderError::Bad),
        }
        let sectors = if read == SECTOR_BYTES { u32_at(&bytes, 32) } else { 0 };
        let length = sectors as usize * SECTOR_BYTES;
        if !(SECTOR_BYTES..=HEADER_BYTES_MAX).contains(&length) {
            return Err(HeaderError::Bad);
        }
        // The file size limits how much memory a damaged length can allocate.
        let rest = file.len().map_err(HeaderError::Disk)?;
        bytes.resize(length.min(usize::try_from(rest).unwrap_or(length)), 0);
        let read = read_stored(file, &mut bytes, 0).map_err(HeaderError::Disk)?;
        let header = (read == length).then(|| Self::decode(&bytes)).flatten();
        header.map(|header| (header, u64::from(sectors))).ok_or(HeaderError::Bad)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (checked, check) = bytes.split_last_chunk::<CHECK_BYTES>()?;
        if checked.len() < STATE_OFFSET || crc(checked) != u32::from_le_bytes(*check) {
            return None;
        }
        let number = |offset| u64_at(checked, offset);
        let state = STATE_OFFSET..STATE_OFFSET.checked_add(u32_at(checked, 36) as usize)?;
        Some(Self {
            identity: Identity {
                cluster_id: number(40),
                node_id: NodeId::new(number(48))?,
                incarnation: number(56),
            },
            bytes: number(16),
            number: Some(number(24)).filter(|number| *number <= NUMBER_MAX)?,
            before: State::decode(checked.get(state)?)?,
        })
    }

    pub(crate) fn file_name(&self) -> String {
        format!("{:016x}-{:016x}.wal", self.number, self.before.log.last_index().next().0)
    }
}

/// Returns the length in bytes of the header of a segment that continues from `before`.
pub(crate) fn header_bytes(before: &State) -> u64 {
    let used = STATE_OFFSET + before.encode().len() + CHECK_BYTES;
    used.next_multiple_of(SECTOR_BYTES) as u64
}

/// Returns the segment number in a file name, or `None` if it is not the name of a segment.
pub(crate) fn number_in(name: &str) -> Option<u64> {
    let (number, index) = name.strip_suffix(".wal")?.split_once('-')?;
    hex_number(index)?;
    hex_number(number).filter(|number| *number <= NUMBER_MAX)
}

/// Parses exactly 16 lower-case hexadecimal digits.
pub(crate) fn hex_number(digits: &str) -> Option<u64> {
    let lower = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    (digits.len() == 16 && lower).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// A zero-filled file with the name [`NEXT_NAME`].
#[derive(Debug)]
pub(crate) struct PreallocatedFile {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) bytes: u64,
}

/// Turns preallocated space into a segment: writes and syncs the header, then renames the file.
pub(crate) fn publish(
    disk: &dyn Disk,
    dir: &Path,
    space: PreallocatedFile,
    header: &Header,
) -> Result<Segment, DiskError> {
    let Header { identity, number, .. } = *header;
    publish_as(disk, dir, space, &header.file_name(), &header.encode(), identity, number)
}

/// Does the same as [`publish`], with this name and these bytes as the header.
pub(crate) fn publish_as(
    disk: &dyn Disk,
    dir: &Path,
    space: PreallocatedFile,
    name: &str,
    bytes: &[u8],
    identity: Identity,
    number: u64,
) -> Result<Segment, DiskError> {
    let source = dir.join(NEXT_NAME);
    let path = dir.join(name);
    let error = |verb, path: &Path, error| DiskError::new(verb, path, 0, error);
    write_full(&*space.file, bytes, 0).map_err(|e| error("write", &source, e))?;
    space.file.sync_data().map_err(|e| error("sync", &source, e))?;
    disk.rename(&source, &path).map_err(|e| error("rename", &source, e))?;
    sync_dir(disk, dir)?;
    let salt = Salt::new(identity.incarnation, number);
    let (start, sectors) = (whole_sectors(bytes.len() as u64), whole_sectors(space.bytes));
    Ok(Segment { file: space.file, path, number, salt, start, sectors })
}

fn whole_sectors(bytes: u64) -> u64 {
    bytes / SECTOR_BYTES as u64
}

/// Splits a range of sectors into chunks, each given as byte offset and length. Two chunks never share a
/// page, because only a write of the whole page replaces a bad sector.
pub(crate) fn chunks(first_sector: u64, end_sector: u64) -> impl Iterator<Item = (u64, usize)> {
    let (start, end) = (first_sector * SECTOR_BYTES as u64, end_sector * SECTOR_BYTES as u64);
    let end_of = move |offset: u64| (offset + 1).next_multiple_of(CHUNK_BYTES).min(end);
    let starts = std::iter::successors(Some(start), move |offset| Some(end_of(*offset)));
    let starts = starts.take_while(move |offset| *offset < end);
    starts.map(move |offset| (offset, (end_of(offset) - offset) as usize))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_core::{Index, Membership, Term};

    fn header(members: u64) -> Header {
        let node_id = NodeId::new(2).expect("not zero");
        let group = Membership::new((1..=members).filter_map(NodeId::new)).expect("voters");
        let mut before = State::initial(Arc::new(group));
        (before.batch, before.chain) = (6, 7);
        before.log.push(Index(1), Index(8), Term(9));
        let identity = Identity { cluster_id: 1, node_id, incarnation: 3 };
        Header { identity, number: 4, bytes: 5, before }
    }

    #[test]
    fn a_header_round_trips_and_every_changed_bit_is_detected() {
        for members in [3, 40] {
            let header = header(members);
            let mut bytes = header.encode();
            assert_eq!(bytes.len(), if members == 3 { 512 } else { 1024 });
            assert_eq!(Header::decode(&bytes), Some(header.clone()));
            assert_eq!(number_in(&header.file_name()), Some(4));
            for bit in 0..bytes.len() * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(Header::decode(&bytes), None, "bit {bit}");
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    #[test]
    fn recognizes_only_canonical_segment_names() {
        assert_eq!(number_in("000000000000000a-0000000000000001.wal"), Some(10));
        for name in [
            "LOCK",
            "a-1.wal",
            "000000000000000A-0000000000000001.wal",
            "+00000000000000a-0000000000000001.wal",
            "000000000000000a-0000000000000001.wal.bak",
        ] {
            assert_eq!(number_in(name), None, "{name}");
        }
    }
}
