//! The records in a segment of a shared log, which holds all groups of a host. A batch is a
//! sequence of entries, and then one record with *rows*, each of which replaces the state of one
//! group.
//!
//! ```text
//!   0        4         8         12     16      24       32      40      48
//!   +--------+---------+---------+------+-------+--------+-------+-------+---------...
//!   | header | payload | payload | kind | group | member | index | term  | payload
//!   | check  | length  | check   |      | batch | first  | 0     | 0     |
//!   +--------+---------+---------+------+-------+--------+-------+-------+---------...
//!   header check   CRC-32C of the bytes 4..48
//!   payload check  CRC-32C of the payload
//!
//!   kind 1, 2, 3   an entry that is empty, has a command, or has a membership
//!   kind 4         the rows that end batch number `batch`. They cover all changes since the start
//!                  of batch number `first`; see catalog.rs
//! ```

use kontiki_core::{Entry, GroupId, Index, LogPosition, NodeId, Payload, ReplicaId, Term};

use crate::files::stream::{Stop, Stream};
use crate::format::checksum::crc;
use crate::format::frame::{Frame, Kind, NUMBER_MAX, is_within_limit, u32_at, u64_at};
use crate::format::sector::Sectors;

pub(crate) const HEADER_BYTES: usize = 48;

/// The header of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub(crate) subject: Subject,
    /// The kind of an entry, its position, and the length and checksum of the payload.
    pub(crate) frame: Frame,
}

/// The content of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Entry(ReplicaId),
    Rows { batch: u64, first: u64 },
}

impl Record {
    /// Appends the record of an entry. Returns the length of its payload.
    pub(super) fn put_entry(replica: ReplicaId, entry: &Entry, sectors: &mut Sectors) -> u32 {
        let position = entry.position();
        assert!(is_within_limit(position), "{position:?} exceeds the on-disk limit");
        let numbers = [replica.group.0, replica.member.get(), position.index.0, position.term.0];
        match &entry.payload {
            Payload::Empty => put(1, numbers, &[], sectors),
            Payload::Command(bytes) => put(2, numbers, bytes, sectors),
            Payload::Membership(membership) => put(3, numbers, &membership.encode(), sectors),
        }
    }

    /// Appends the record that ends a batch.
    pub(super) fn put_rows(batch: u64, first: u64, rows: &[u8], sectors: &mut Sectors) {
        put(4, [batch, first, 0, 0], rows, sectors);
        sectors.pad();
    }

    /// Reads the header of the next record.
    pub(crate) fn read(stream: &mut Stream<'_>) -> Result<Self, Stop> {
        let offset = stream.offset();
        let mut bytes = [0; HEADER_BYTES];
        stream.fill(&mut bytes)?;
        Self::decode(&bytes)
            .ok_or(Stop::Bad { offset, reason: "the header of a record is corrupt" })
    }

    /// Reads the payload of an entry.
    pub(super) fn read_entry(&self, stream: &mut Stream<'_>) -> Result<Entry, Stop> {
        let offset = stream.offset();
        let bytes = stream.bytes(&self.frame)?;
        let reason = "the membership in a record is malformed";
        let payload =
            self.frame.kind.payload(bytes.into()).map_err(|_| Stop::Bad { offset, reason })?;
        let LogPosition { term, index } = self.frame.position;
        Ok(Entry { index, term, payload })
    }

    fn decode(bytes: &[u8; HEADER_BYTES]) -> Option<Self> {
        if u32_at(bytes, 0) != crc(&bytes[4..]) {
            return None;
        }
        let [one, two, index, term] = [16, 24, 32, 40].map(|offset| u64_at(bytes, offset));
        let kind = match u32_at(bytes, 12) {
            1 => Kind::EmptyEntry,
            2 => Kind::CommandEntry,
            3 => Kind::MembershipEntry,
            4 if one <= NUMBER_MAX => Kind::Commit,
            _ => return None,
        };
        let subject = if kind == Kind::Commit {
            Subject::Rows { batch: one, first: two }
        } else {
            Subject::Entry(ReplicaId { group: GroupId(one), member: NodeId::new(two)? })
        };
        let frame = Frame {
            kind,
            position: LogPosition { index: Index(index), term: Term(term) },
            payload_bytes: u32_at(bytes, 4),
            payload_check: u32_at(bytes, 8),
        };
        Some(Self { subject, frame })
    }
}

fn put(kind: u32, numbers: [u64; 4], payload: &[u8], sectors: &mut Sectors) -> u32 {
    let length = u32::try_from(payload.len()).expect("a payload is smaller than 4 GiB");
    let mut bytes = [0; HEADER_BYTES];
    bytes[4..16].copy_from_slice([length, crc(payload), kind].map(u32::to_le_bytes).as_flattened());
    bytes[16..].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    let check = crc(&bytes[4..]);
    bytes[..4].copy_from_slice(&check.to_le_bytes());
    sectors.mark_record_start();
    sectors.put(&bytes);
    sectors.put(payload);
    length
}
