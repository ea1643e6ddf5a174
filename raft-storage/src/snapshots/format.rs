//! The file names and encodings of snapshots. A file is a header, blocks of 64 KiB and a trailer,
//! each with its own CRC-32C; `snapshots.rs` has the layout.
//!
//! The checksum of a block also covers its number and the checksum of the header, so a block from
//! another position or another snapshot is invalid. A name has the last index and term, and its
//! ending shows the state of the file: complete (`.snap`), being built (`.snap.tmp`), being
//! received (`.part`), or kept only for a replay (`.past`).

use std::sync::Arc;

use kontiki_core::{Index, LogPosition, Membership, MembershipDecodeError, Snapshot, Term};

use crate::format::checksum::crc;
use crate::format::frame::{NUMBER_MAX, is_within_limit, u32_at, u64_at};
use crate::format::preamble::{self, Preamble};
use crate::format::sector::SECTOR_BYTES;

pub(crate) const MAGIC: [u8; 8] = *b"KONTSNAP";
pub(crate) const END_MAGIC: [u8; 8] = *b"KONTSEND";
const MEMBERS_OFFSET: usize = 56;
const CHECK_BYTES: usize = 4;
pub(crate) const BLOCK_BYTES: usize = 64 << 10;
pub(crate) const BLOCK_HEAD_BYTES: usize = 8;
/// The number of data bytes in a full block.
pub(crate) const BLOCK_DATA_BYTES: usize = BLOCK_BYTES - BLOCK_HEAD_BYTES;
pub(crate) const TRAILER_BYTES: usize = 24;
/// The maximum length of a header, enough for any realistic number of members.
const HEADER_BYTES_MAX: usize = 16 << 20;

/// A snapshot file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Complete(LogPosition),
    /// A snapshot that only a replay reads.
    Past(LogPosition),
    Building(LogPosition),
    /// The last entry and the transfer id.
    Receiving(LogPosition, u64),
}

impl Name {
    pub(crate) fn file(&self) -> String {
        let stem = |last: &LogPosition| format!("{:016x}-{:016x}", last.index.0, last.term.0);
        match self {
            Self::Complete(last) => format!("{}.snap", stem(last)),
            Self::Past(last) => format!("{}.past", stem(last)),
            Self::Building(last) => format!("{}.snap.tmp", stem(last)),
            Self::Receiving(last, transfer) => format!("{}-{transfer:x}.part", stem(last)),
        }
    }

    /// Parses a file name. Returns `None` if it is not the name of a snapshot.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (stem, ending) = name.split_once('.')?;
        let mut numbers = stem.split('-').map(|digits| u64::from_str_radix(digits, 16).ok());
        let index = Index(numbers.next()??);
        let last = LogPosition { index, term: Term(numbers.next()??) };
        let found = match ending {
            "snap" => Self::Complete(last),
            "past" => Self::Past(last),
            "snap.tmp" => Self::Building(last),
            "part" => Self::Receiving(last, numbers.next()??),
            _ => return None,
        };
        // Accept only the canonical form.
        (found.file() == name).then_some(found)
    }
}

/// The header of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) first_cluster_id: u64,
    pub(crate) snapshot: Snapshot,
}

/// Why a header cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// The header has this length, but `bytes` is shorter.
    Longer(usize),
    Newer(u32),
    Bad,
}

impl Header {
    /// Encodes the header, padded to whole sectors.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Snapshot { last, membership, membership_index } = &self.snapshot;
        let members = membership.encode();
        let length = (MEMBERS_OFFSET + members.len() + CHECK_BYTES).next_multiple_of(SECTOR_BYTES);
        let mut bytes = vec![0; length];
        preamble::put(&mut bytes, MAGIC);
        for (offset, number) in [
            (16, length as u64 | (members.len() as u64) << 32),
            (24, self.first_cluster_id),
            (32, last.index.0),
            (40, last.term.0),
            (48, membership_index.0),
        ] {
            bytes[offset..offset + 8].copy_from_slice(&number.to_le_bytes());
        }
        bytes[MEMBERS_OFFSET..][..members.len()].copy_from_slice(&members);
        let check = crc(&bytes[..length - CHECK_BYTES]);
        bytes[length - CHECK_BYTES..].copy_from_slice(&check.to_le_bytes());
        bytes
    }

    /// Reads the header at the start of `bytes`.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        match preamble::read(bytes, MAGIC) {
            Preamble::Known => {}
            Preamble::Newer(format) => return Err(HeaderError::Newer(format)),
            Preamble::Bad => return Err(HeaderError::Bad),
        }
        if bytes.len() < SECTOR_BYTES {
            return Err(HeaderError::Bad);
        }
        let length = u32_at(bytes, 16) as usize;
        if !(SECTOR_BYTES..=HEADER_BYTES_MAX).contains(&length) {
            return Err(HeaderError::Bad);
        }
        let bytes = bytes.get(..length).ok_or(HeaderError::Longer(length))?;
        let (checked, check) = bytes.split_at(length - CHECK_BYTES);
        if crc(checked).to_le_bytes() != check {
            return Err(HeaderError::Bad);
        }
        let members = checked[MEMBERS_OFFSET..].get(..u32_at(bytes, 20) as usize);
        let membership =
            Membership::decode(members.ok_or(HeaderError::Bad)?).map_err(|error| match error {
                MembershipDecodeError::Newer { format } => HeaderError::Newer(u32::from(format)),
                MembershipDecodeError::Malformed => HeaderError::Bad,
            })?;
        let number = |offset| u64_at(bytes, offset);
        let snapshot = Snapshot {
            last: LogPosition { index: Index(number(32)), term: Term(number(40)) },
            membership: Arc::new(membership),
            membership_index: Index(number(48)),
        };
        if !is_within_limit(snapshot.last) || snapshot.membership_index.0 > NUMBER_MAX {
            return Err(HeaderError::Bad);
        }
        Ok(Self { first_cluster_id: number(24), snapshot })
    }
}

/// Returns the checksum of the header. It is part of each block's checksum, which binds the blocks
/// to their snapshot.
pub(crate) fn salt_of(header: &[u8]) -> u32 {
    u32_at(header, header.len() - CHECK_BYTES)
}

/// Writes the header of a block whose data is complete.
pub(crate) fn seal(block: &mut [u8], salt: u32, number: u64) {
    let length = (block.len() - BLOCK_HEAD_BYTES) as u32;
    block[4..8].copy_from_slice(&length.to_le_bytes());
    let check = crc(&block[4..]) ^ salt ^ number as u32;
    block[..4].copy_from_slice(&check.to_le_bytes());
}

/// Returns whether a block is valid.
pub(crate) fn is_valid(block: &[u8], salt: u32, number: u64) -> bool {
    block.len() > BLOCK_HEAD_BYTES
        && u32_at(block, 4) as usize == block.len() - BLOCK_HEAD_BYTES
        && u32_at(block, 0) == crc(&block[4..]) ^ salt ^ number as u32
}

/// Returns the total size of the blocks that contain `data` bytes.
pub(crate) fn blocks_bytes(data: u64) -> u64 {
    data + data.div_ceil(BLOCK_DATA_BYTES as u64) * BLOCK_HEAD_BYTES as u64
}

/// The trailer of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trailer {
    pub(crate) len_bytes: u64,
    pub(crate) check: u32,
}

impl Trailer {
    pub(crate) fn encode(&self) -> [u8; TRAILER_BYTES] {
        let mut bytes = [0; TRAILER_BYTES];
        bytes[..8].copy_from_slice(&END_MAGIC);
        bytes[8..16].copy_from_slice(&self.len_bytes.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.check.to_le_bytes());
        let check = crc(&bytes[..20]);
        bytes[20..].copy_from_slice(&check.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; TRAILER_BYTES]) -> Option<Self> {
        let is_valid = bytes[..8] == END_MAGIC && u32_at(bytes, 20) == crc(&bytes[..20]);
        is_valid.then(|| Self { len_bytes: u64_at(bytes, 8), check: u32_at(bytes, 16) })
    }
}

/// Returns the last entry of the snapshot with this file name, or `None` if it is not the name of a
/// complete snapshot.
pub(crate) fn end_of(name: &str) -> Option<LogPosition> {
    match Name::parse(name)? {
        Name::Complete(last) => Some(last),
        Name::Past(_) | Name::Building(_) | Name::Receiving(..) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_core::NodeId;

    #[test]
    fn recognizes_only_canonical_snapshot_names() {
        let last = LogPosition { index: Index(10), term: Term(2) };
        for name in [Name::Complete(last), Name::Building(last), Name::Receiving(last, 0x5eed)] {
            assert_eq!(Name::parse(&name.file()), Some(name));
        }
        for name in [
            "snapshot",
            "0000000000000001-0000000000000001.wal",
            "1-1.snap",
            "000000000000000A-0000000000000001.snap",
            "000000000000000a-0000000000000001.snap.damaged",
            "000000000000000a-0000000000000001-05.part",
            "000000000000000a-0000000000000001-5.snap",
        ] {
            assert_eq!(Name::parse(name), None, "{name}");
        }
    }

    #[test]
    fn a_header_round_trips_and_every_changed_bit_is_detected() {
        for members in [3, 60] {
            let membership = Membership::new((1..=members).filter_map(NodeId::new));
            let snapshot = Snapshot {
                last: LogPosition { index: Index(10), term: Term(2) },
                membership: Arc::new(membership.expect("voters")),
                membership_index: Index(4),
            };
            let header = Header { first_cluster_id: 7, snapshot };
            let mut bytes = header.encode();
            assert_eq!(Header::decode(&bytes), Ok(header));
            for bit in 0..bytes.len() * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(Header::decode(&bytes).is_err(), "bit {bit}");
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    #[test]
    fn a_trailer_round_trips_and_every_changed_bit_is_detected() {
        let trailer = Trailer { len_bytes: 5, check: 6 };
        let mut bytes = trailer.encode();
        assert_eq!(Trailer::decode(&bytes), Some(trailer));
        for bit in 0..TRAILER_BYTES * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Trailer::decode(&bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
