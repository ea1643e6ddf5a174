//! The record format of the write-ahead log: the frames in the stream of a segment. A *commit*
//! frame ends a batch, as in a database log; it is unrelated to Raft's commit index.
//!
//! ```text
//!   0        4        8         12     13     14      16      24      32
//!   +--------+--------+---------+------+------+-------+-------+-------+---------...
//!   | header | payload| payload | kind | form | group | index | term  | payload
//!   | check  | length | check   |      |      |       |       |       |
//!   +--------+--------+---------+------+------+-------+-------+-------+---------...
//!   header check   CRC-32C of the bytes 4..32
//!   payload check  CRC-32C of the payload
//!   group          0; reserved for several Raft groups in one log
//!
//!   kind            form                index         term         payload
//!   1 entry         0 empty, 1 command, its own       its own      the command; the members
//!                   2 membership
//!                   3 run               the first     their own    commands; see run.rs
//!   2 truncate      0                   new last      its term     none
//!   3 hard state    0                   commit        term         vote, u64 (0: none)
//!   4 commit        0                   last entry    its term     batch    u64: its number
//!                                                                  synced   u64: the newest batch
//!                                                                           known to be synced
//!                                                                  term     u64: the newest one
//!                                                                  vote     u64: in that term
//!                                                                  chain    u32
//!                                                                  frames   u32: those before it
//!   5 snapshot mark 0                   the base      its term     index    u64  the snapshot's
//!                                                                  term     u64  last entry
//!                                                                  members' index  u64
//!                                                                  members  (see kontiki-core)
//! ```
//!
//! The chain is a checksum over the header checks of all frames of all batches, and over the batch,
//! synced, term, vote (each as two u32, lower half first) and frames fields of each commit. One
//! valid commit thus proves that everything before it is intact. Each number extends the chain by
//! `chain = (chain ^ number).rotate_left(13) * 0x9e3779b1`.
//!
//! Each commit repeats the newest term and vote, so they are known even if earlier parts of the log
//! are damaged.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{
    HardState, Index, LogPosition, Membership, MembershipDecodeError, NodeId, Payload, Snapshot,
    Term,
};

use crate::format::checksum::{crc, link};

pub(crate) const HEADER_BYTES: usize = 32;
pub(crate) const COMMIT_BYTES: usize = 40;
/// The length of a snapshot mark without the membership.
pub(crate) const MARK_BYTES: usize = 24;
pub(crate) const VOTE_BYTES: usize = 8;

/// The maximum of every index, term and sequence number in a log. Half of the u64 range is unused,
/// so incrementing a value read from disk cannot overflow.
pub(crate) const NUMBER_MAX: u64 = u64::MAX >> 1;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    EmptyEntry,
    CommandEntry,
    MembershipEntry,
    Run,
    Truncate,
    HardState,
    Commit,
    Mark,
}

impl Kind {
    pub(crate) fn code(self) -> [u8; 2] {
        match self {
            Self::EmptyEntry => [1, 0],
            Self::CommandEntry => [1, 1],
            Self::MembershipEntry => [1, 2],
            Self::Run => [1, 3],
            Self::Truncate => [2, 0],
            Self::HardState => [3, 0],
            Self::Commit => [4, 0],
            Self::Mark => [5, 0],
        }
    }

    /// Decodes the payload of an entry of this kind.
    pub(crate) fn payload(self, bytes: Bytes) -> Result<Payload, MembershipDecodeError> {
        Ok(match self {
            Self::CommandEntry => Payload::Command(bytes),
            Self::MembershipEntry => Payload::Membership(Arc::new(Membership::decode(&bytes)?)),
            Self::EmptyEntry => Payload::Empty,
            Self::Run | Self::Truncate | Self::HardState | Self::Commit | Self::Mark => {
                unreachable!("{self:?} is not the kind of an entry")
            }
        })
    }

    fn parse(code: [u8; 2]) -> Option<Self> {
        match code {
            [1, 0] => Some(Self::EmptyEntry),
            [1, 1] => Some(Self::CommandEntry),
            [1, 2] => Some(Self::MembershipEntry),
            [1, 3] => Some(Self::Run),
            [2, 0] => Some(Self::Truncate),
            [3, 0] => Some(Self::HardState),
            [4, 0] => Some(Self::Commit),
            [5, 0] => Some(Self::Mark),
            // The caller reports which frame has the unknown kind.
            _ => None,
        }
    }
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    pub(crate) position: LogPosition,
    pub(crate) payload_bytes: u32,
    pub(crate) payload_check: u32,
}

/// Why a header cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameError {
    /// The header is corrupt.
    Check,
    /// The header is valid, but has a kind or group that only newer versions support.
    Unknown,
}

impl Frame {
    pub(crate) fn new(kind: Kind, position: LogPosition, payload: &[u8]) -> Self {
        let payload_bytes = u32::try_from(payload.len()).expect("a payload is smaller than 4 GiB");
        Self { kind, position, payload_bytes, payload_check: crc(payload) }
    }

    /// Encodes the header. Returns it with its checksum.
    pub(crate) fn encode(&self) -> ([u8; HEADER_BYTES], u32) {
        let mut bytes = [0; HEADER_BYTES];
        bytes[4..8].copy_from_slice(&self.payload_bytes.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.payload_check.to_le_bytes());
        bytes[12..14].copy_from_slice(&self.kind.code());
        bytes[16..24].copy_from_slice(&self.position.index.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.position.term.0.to_le_bytes());
        let check = crc(&bytes[4..]);
        bytes[..4].copy_from_slice(&check.to_le_bytes());
        (bytes, check)
    }

    /// Decodes a header. Returns it with its checksum, which the chain needs.
    pub(crate) fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<(Self, u32), FrameError> {
        let check = u32_at(bytes, 0);
        if check != crc(&bytes[4..]) {
            return Err(FrameError::Check);
        }
        let kind = Kind::parse([bytes[12], bytes[13]]).ok_or(FrameError::Unknown)?;
        if bytes[14..16] != [0, 0] {
            return Err(FrameError::Unknown);
        }
        let position =
            LogPosition { index: Index(u64_at(bytes, 16)), term: Term(u64_at(bytes, 24)) };
        if !is_within_limit(position) {
            return Err(FrameError::Check);
        }
        let (payload_bytes, payload_check) = (u32_at(bytes, 4), u32_at(bytes, 8));
        Ok((Self { kind, position, payload_bytes, payload_check }, check))
    }
}

/// The payload of a commit frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    pub(crate) batch: u64,
    pub(crate) synced: u64,
    pub(crate) term_and_vote: TermAndVote,
    pub(crate) chain: u32,
    pub(crate) frames: u32,
}

/// The part of a hard state that must never be lost: the current term and the vote in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TermAndVote {
    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
}

impl TermAndVote {
    pub(crate) fn of(hard_state: &HardState) -> Self {
        Self { term: hard_state.term, vote: hard_state.vote }
    }
}

impl Commit {
    /// Creates a commit. `chain` is the chain up to the preceding frame.
    pub(crate) fn linked(batch: u64, term_and_vote: TermAndVote, frames: u32, chain: u32) -> Self {
        // A batch is written only after the previous one is synced.
        let synced = batch - 1;
        let vote = term_and_vote.vote.map_or(0, NodeId::get);
        let halves = |number: u64| [number as u32, (number >> 32) as u32];
        let numbers = [batch, synced, term_and_vote.term.0, vote].map(halves).into_iter().flatten();
        let chain = numbers.chain([frames]).fold(chain, link);
        Self { batch, synced, term_and_vote, frames, chain }
    }

    /// Returns whether the batch and the term are within the on-disk limit.
    pub(crate) fn is_within_limit(&self) -> bool {
        self.batch <= NUMBER_MAX && self.term_and_vote.term.0 <= NUMBER_MAX
    }

    pub(crate) fn encode(&self) -> [u8; COMMIT_BYTES] {
        let mut bytes = [0; COMMIT_BYTES];
        bytes[..8].copy_from_slice(&self.batch.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.synced.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.term_and_vote.term.0.to_le_bytes());
        let vote = self.term_and_vote.vote.map_or(0, NodeId::get);
        bytes[24..32].copy_from_slice(&vote.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.chain.to_le_bytes());
        bytes[36..].copy_from_slice(&self.frames.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; COMMIT_BYTES]) -> Self {
        Self {
            batch: u64_at(bytes, 0),
            synced: u64_at(bytes, 8),
            term_and_vote: TermAndVote {
                term: Term(u64_at(bytes, 16)),
                vote: NodeId::new(u64_at(bytes, 24)),
            },
            chain: u32_at(bytes, 32),
            frames: u32_at(bytes, 36),
        }
    }
}

/// Encodes the payload of a snapshot mark. The frame's position is the base.
pub(crate) fn encode_mark(snapshot: &Snapshot) -> Vec<u8> {
    let Snapshot { last, membership, membership_index } = snapshot;
    let mut bytes = Vec::new();
    for number in [last.index.0, last.term.0, membership_index.0] {
        bytes.extend(number.to_le_bytes());
    }
    bytes.extend(membership.encode());
    bytes
}

/// Decodes a snapshot mark, or returns `None` if it is malformed.
pub(crate) fn decode_mark(bytes: &[u8]) -> Option<Result<Snapshot, MembershipDecodeError>> {
    let (fixed, members) = bytes.split_at_checked(MARK_BYTES)?;
    let last = LogPosition { index: Index(u64_at(fixed, 0)), term: Term(u64_at(fixed, 8)) };
    let membership_index = Index(u64_at(fixed, 16));
    if !is_within_limit(last) || membership_index.0 > NUMBER_MAX {
        return None;
    }
    let snapshot =
        |membership| Snapshot { last, membership: Arc::new(membership), membership_index };
    Some(Membership::decode(members).map(snapshot))
}

/// Returns whether the position is within the on-disk limit.
pub(crate) fn is_within_limit(position: LogPosition) -> bool {
    position.index.0 <= NUMBER_MAX && position.term.0 <= NUMBER_MAX
}

/// Reads a little-endian u64.
///
/// # Panics
/// Panics if `bytes` is too short.
pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[offset..offset + 8]);
    u64::from_le_bytes(number)
}

/// Reads a little-endian u32.
///
/// # Panics
/// Panics if `bytes` is too short.
pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[offset..offset + 4]);
    u32::from_le_bytes(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_round_trips_and_every_changed_bit_is_detected() {
        let position = LogPosition { term: Term(3), index: Index(NUMBER_MAX) };
        let frame = Frame::new(Kind::CommandEntry, position, b"payload");
        let (mut bytes, check) = frame.encode();
        assert_eq!(Frame::decode(&bytes), Ok((frame, check)));
        for bit in 0..HEADER_BYTES * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Frame::decode(&bytes), Err(FrameError::Check), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn distinguishes_unknown_kinds_and_groups_from_damage() {
        for (offset, value) in [(12, 6), (13, 4), (14, 1)] {
            let (mut bytes, _) = Frame::new(Kind::Truncate, LogPosition::ZERO, b"").encode();
            bytes[offset] = value;
            let check = crc(&bytes[4..]);
            bytes[..4].copy_from_slice(&check.to_le_bytes());
            assert_eq!(Frame::decode(&bytes), Err(FrameError::Unknown));
        }
    }

    #[test]
    fn rejects_marks_with_numbers_above_the_limit() {
        let marked = |index, term, membership_index| {
            let membership = Arc::new(Membership::unknown());
            let last = LogPosition { index: Index(index), term: Term(term) };
            let snapshot = Snapshot { last, membership, membership_index: Index(membership_index) };
            decode_mark(&encode_mark(&snapshot)).map(|found| assert_eq!(found, Ok(snapshot)))
        };
        let (most, more) = (NUMBER_MAX, NUMBER_MAX + 1);
        assert!(marked(most, most, most).is_some());
        for (index, term, members) in [(more, 1, 1), (1, more, 1), (1, 1, more)] {
            assert!(marked(index, term, members).is_none(), "{index}, {term}, {members}");
        }
    }

    #[test]
    fn the_chain_covers_all_bits_of_term_and_vote() {
        let linked = |term, vote| {
            Commit::linked(9, TermAndVote { term: Term(term), vote: NodeId::new(vote) }, 3, 77)
                .chain
        };
        assert_ne!(linked(4, 5), linked(4 | 1 << 40, 5));
        assert_ne!(linked(4, 5), linked(4, 5 | 1 << 40));
    }

    #[test]
    fn a_commit_round_trips() {
        let term_and_vote = TermAndVote { term: Term(4), vote: NodeId::new(5) };
        let commit = Commit::linked(9, term_and_vote, 3, 77);
        assert_eq!(Commit::decode(&commit.encode()), commit);
    }
}
