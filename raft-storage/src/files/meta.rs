//! The meta file (a superblock): the identity of the log, the sync mark, the state of a repair and
//! the node's [`Knowledge`]. There are three copies, each in its own file.
//!
//! ```text
//!     0  preamble, magic "KONTMETA"         88  repair target: index    u64, zeros: none
//!    16  length of the file      u64        96  repair target: term     u64
//!    24  generation              u64       104  repair: kind            u64, 0 none, 1 truncate,
//!    32  cluster id              u64                                         2 restart
//!    40  node id                 u64       112  repair: number          u64
//!    48  disk incarnation        u64       120  repair: segment         u64
//!    56  first cluster id        u64       128  repair: end, kept index u64 each
//!    64  synced: batch           u64       144  repair: term, vote      u64 each
//!    72  synced: segment         u64       160  repair: snapshot        index, term, members'
//!    80  first segment           u64                                    index: u64 each
//!                                          184  length of the initial members      u32
//!                                          188  length of the snapshot's members    u32
//!                                          192  the initial members, then the snapshot's
//!         the length of the knowledge as u32, then `Knowledge::encode`; absent or zero: none
//!         zeros up to a multiple of 512; the last four bytes are a CRC-32C of all preceding bytes
//! ```
//!
//! The formats 1 to 4 have this layout. A single log is written as 4, and a shared one as 3.
//!
//! The *first cluster id* is the cluster id with which the log was created. Segments and snapshots
//! contain it. It differs from the cluster id after
//! [`force_new_cluster`](crate::force_new_cluster).
//!
//! The copies are written one after another, each synced before the next, so a power cut damages at
//! most one. The valid copy with the highest generation is used.
//!
//! Each election adds a leadership to the knowledge, and callers wait for that write. To keep it
//! short, that change goes to one copy only. The second and the third copy alternate, so that a
//! write never overwrites the only newest copy. The next change of another kind brings all copies
//! up to date.
//!
//! The *sync mark* names a batch up to which the log is known to be durable, and the newest
//! segment. It is updated when a segment is added, when old segments are removed, and when the log
//! is opened or closed. In between it is a lower bound.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{
    Index, Knowledge, LogPosition, Membership, NodeId, RepairTarget, Snapshot, Term,
};

use crate::disk::{Access, Disk, DiskError, has_unreadable_page, read_file, sync_dir, write_full};
use crate::error::OpenError;
use crate::format::checksum::crc;
use crate::format::frame::{NUMBER_MAX, TermAndVote, u32_at, u64_at};
use crate::format::preamble::{self, FORMAT_SHARED, Preamble};
use crate::format::sector::SECTOR_BYTES;
use crate::options::Identity;

pub(crate) const MAGIC: [u8; 8] = *b"KONTMETA";
/// A format of the meta file that is only read. It marked a node that must not take part in its group.
const FORMAT_HELD_BACK: u32 = 2;
/// The format of a log that may have [runs](kontiki_core::run). It is the newest format of the meta file.
const FORMAT_RUNS: u32 = 4;
const MEMBERS_OFFSET: usize = 192;
/// The maximum length of a meta file, enough for any realistic number of members.
const BYTES_MAX: u64 = 16 << 20;

/// The file names of the copies.
pub(crate) const NAMES: [&str; 3] = ["meta.0", "meta.1", "meta.2"];

/// The batch up to which the log is known to be durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SyncMark {
    pub(crate) batch: u64,
    /// The number of the newest segment.
    pub(crate) segment: u64,
}

/// The content of the meta file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) generation: u64,
    pub(crate) identity: Identity,
    pub(crate) synced: SyncMark,
    /// The number of the first segment of the log. Older files are ignored.
    pub(crate) first_segment: u64,
    /// The cluster id with which the log was created.
    pub(crate) first_cluster_id: u64,
    /// The initial members; empty on a node that joins an existing cluster.
    pub(crate) founders: Arc<Membership>,
    /// The end of the log before it was damaged, until the log reaches it again.
    pub(crate) repair_target: Option<RepairTarget>,
    /// An unfinished repair. It must complete before the log is used.
    pub(crate) repair: Option<Repair>,
    /// The knowledge of the node, without its repair target.
    pub(crate) knowledge: Box<Knowledge>,
    pub(crate) records: Records,
}

/// The records that the segments may contain. They decide the format of the meta file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Records {
    /// One record for each entry of a single group, in a log of format 1 or 2.
    Entries,
    /// Entries and runs of commands of a single group.
    Runs,
    /// The records of a shared log.
    Groups,
}

/// The plan to repair a damaged log. It is durable before any other file is changed, so an
/// interrupted repair can be executed again with the same result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Repair {
    /// A unique number, part of the names of quarantined files.
    pub(crate) number: u64,
    pub(crate) kind: RepairKind,
    /// The newest term and vote. They may come from after the damage.
    pub(crate) term_and_vote: TermAndVote,
    /// The snapshot to continue from, if it has to be marked again.
    pub(crate) snapshot: Option<Snapshot>,
}

/// Describes how a damaged log continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepairKind {
    /// Keeps the batches before sector `end` of `segment`, and their entries up to `keep`.
    Truncate { segment: u64, end: u64, keep: Index },
    /// Starts after the snapshot, or empty, in this new segment.
    Restart { segment: u64 },
}

/// The state of one copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Copy {
    Valid(Meta),
    Newer(u32),
    Damaged,
    Missing,
}

/// The states of all copies.
#[derive(Debug)]
pub(crate) struct Copies(pub(crate) [Copy; NAMES.len()]);

impl Copies {
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, DiskError> {
        let mut copies = [Copy::Missing, Copy::Missing, Copy::Missing];
        for (copy, name) in copies.iter_mut().zip(NAMES) {
            let path = dir.join(name);
            *copy = match read_file(disk, &path, BYTES_MAX) {
                Ok(bytes) => decode(&bytes),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Copy::Missing,
                Err(error) => return Err(DiskError::new("read", path, 0, error)),
            };
        }
        Ok(Self(copies))
    }

    /// Returns the valid copy with the highest generation.
    pub(crate) fn newest(&self) -> Option<&Meta> {
        let valid = self.0.iter().filter_map(|copy| match copy {
            Copy::Valid(meta) => Some(meta),
            Copy::Newer(_) | Copy::Damaged | Copy::Missing => None,
        });
        valid.max_by_key(|meta| meta.generation)
    }

    /// Returns the newest valid copy, or an error if there is none or another has a newer format.
    pub(crate) fn usable(&self, dir: &Path) -> Result<&Meta, OpenError> {
        if let Some((file, found)) = self.newer(dir) {
            return Err(OpenError::NewerFormat { file, found, known: FORMAT_RUNS });
        }
        self.newest().ok_or_else(|| OpenError::IdentityLost {
            dir: dir.to_owned(),
            reason: self.faults().join(", "),
        })
    }

    /// Returns the path and format of the first copy with a newer format. This version must not
    /// modify such a directory.
    pub(crate) fn newer(&self, dir: &Path) -> Option<(PathBuf, u32)> {
        self.0.iter().zip(NAMES).find_map(|(copy, name)| match copy {
            Copy::Newer(format) => Some((dir.join(name), *format)),
            Copy::Valid(_) | Copy::Damaged | Copy::Missing => None,
        })
    }

    /// Describes each missing, damaged or outdated copy.
    pub(crate) fn faults(&self) -> Vec<String> {
        let newest = self.newest();
        let fault = |(copy, name): (&Copy, &str)| match copy {
            Copy::Valid(meta) if newest.is_some_and(|newest| meta.is_as_new_as(newest)) => None,
            Copy::Valid(_) => Some(format!("{name} is older than another copy")),
            Copy::Newer(_) | Copy::Damaged => Some(format!("{name} is damaged")),
            Copy::Missing => Some(format!("{name} is missing")),
        };
        self.0.iter().zip(NAMES).filter_map(fault).collect()
    }
}

impl Records {
    pub(crate) fn format(self) -> u32 {
        match self {
            Self::Entries => preamble::FORMAT,
            Self::Runs => FORMAT_RUNS,
            Self::Groups => FORMAT_SHARED,
        }
    }
}

impl Meta {
    pub(crate) fn has_groups(&self) -> bool {
        self.records == Records::Groups
    }

    /// Returns whether the leaderships in the knowledge are the only difference in content.
    pub(crate) fn differs_only_in_leaderships(&self, other: &Self) -> bool {
        let knowledge = other.knowledge.clone();
        self.knowledge.differs_only_in_leaderships(&knowledge)
            && Self { generation: other.generation, knowledge, ..self.clone() } == *other
    }

    fn is_as_new_as(&self, newest: &Self) -> bool {
        self.generation == newest.generation || self.differs_only_in_leaderships(newest)
    }

    /// Writes and syncs every copy.
    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        self.write_copies(disk, dir, &NAMES)
    }

    /// Writes and syncs one copy, after a change of the leaderships alone.
    pub(crate) fn write_leaderships(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        self.write_copies(disk, dir, &[NAMES[1 + (self.generation % 2) as usize]])
    }

    fn write_copies(&self, disk: &dyn Disk, dir: &Path, names: &[&str]) -> Result<(), DiskError> {
        let (bytes, mut made) = (self.encode(), false);
        for name in names {
            let path = &dir.join(name);
            let error = |verb| move |error| DiskError::new(verb, path, 0, error);
            let file = match disk.open(path, Access::ReadWrite) {
                Ok(file) => file,
                Err(missing) if missing.kind() == io::ErrorKind::NotFound => {
                    made = true;
                    disk.create(path).map_err(error("create"))?
                }
                Err(other) => return Err(error("open")(other)),
            };
            let overwrite = || {
                if file.len().map_err(error("open"))? != bytes.len() as u64 {
                    file.set_len(bytes.len() as u64).map_err(error("resize"))?;
                }
                write_full(&*file, &bytes, 0).map_err(error("write"))
            };
            match overwrite() {
                // A partial write makes the kernel read the page first, which fails on a bad
                // sector. Truncating the file drops that page.
                Err(_) if has_unreadable_page(&*file) => {
                    file.set_len(0).map_err(error("resize")).and_then(|()| overwrite())?;
                }
                written => written?,
            }
            file.sync_data().map_err(error("sync"))?;
        }
        if made {
            sync_dir(disk, dir)?;
        }
        Ok(())
    }

    /// Returns the identity that segments and snapshots contain.
    pub(crate) fn first_identity(&self) -> Identity {
        Identity { cluster_id: self.first_cluster_id, ..self.identity }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let founders = self.founders.encode();
        let repaired = self.repair.as_ref().and_then(|repair| repair.snapshot.as_ref());
        let members = repaired.map_or(Vec::new(), |snapshot| snapshot.membership.encode());
        let mut knowledge = Vec::new();
        if *self.knowledge != Knowledge::default() {
            let encoded = self.knowledge.encode();
            knowledge = [&(encoded.len() as u32).to_le_bytes()[..], &encoded].concat();
        }
        let parts = [&founders[..], &members, &knowledge].concat();
        let used = MEMBERS_OFFSET + parts.len() + 4;
        let length = used.next_multiple_of(SECTOR_BYTES);
        let mut bytes = vec![0; length];
        let format = if self.has_groups() { FORMAT_SHARED } else { FORMAT_RUNS };
        preamble::put_format(&mut bytes, MAGIC, format);
        let repair_target =
            self.repair_target.map_or(LogPosition::ZERO, |repair_target| repair_target.last);
        for (offset, number) in [
            (16, length as u64),
            (24, self.generation),
            (32, self.identity.cluster_id),
            (40, self.identity.node_id.get()),
            (48, self.identity.incarnation),
            (56, self.first_cluster_id),
            (64, self.synced.batch),
            (72, self.synced.segment),
            (80, self.first_segment),
            (88, repair_target.index.0),
            (96, repair_target.term.0),
            (184, founders.len() as u64 | (members.len() as u64) << 32),
        ] {
            bytes[offset..offset + 8].copy_from_slice(&number.to_le_bytes());
        }
        let repair = self.repair.as_ref().map_or([0; 10], Repair::numbers);
        for (offset, number) in (104..).step_by(8).zip(repair) {
            bytes[offset..offset + 8].copy_from_slice(&number.to_le_bytes());
        }
        bytes[MEMBERS_OFFSET..][..parts.len()].copy_from_slice(&parts);
        let check = crc(&bytes[..length - 4]);
        bytes[length - 4..].copy_from_slice(&check.to_le_bytes());
        bytes
    }
}

impl Repair {
    fn numbers(&self) -> [u64; 10] {
        let (kind, segment, end, keep) = match self.kind {
            RepairKind::Truncate { segment, end, keep } => (1, segment, end, keep.0),
            RepairKind::Restart { segment } => (2, segment, 0, 0),
        };
        let (term, vote) =
            (self.term_and_vote.term.0, self.term_and_vote.vote.map_or(0, NodeId::get));
        let snapshot = self.snapshot.as_ref().map_or([0; 3], |snapshot| {
            [snapshot.last.index.0, snapshot.last.term.0, snapshot.membership_index.0]
        });
        let [index, last_term, members_index] = snapshot;
        [kind, self.number, segment, end, keep, term, vote, index, last_term, members_index]
    }

    /// Returns `Some(None)` if there is no repair, and `None` if the numbers are invalid.
    fn of(numbers: [u64; 10], members: &[u8]) -> Option<Option<Self>> {
        let [kind, number, segment, end, keep, term, vote, index, last_term, members_index] =
            numbers;
        let kind = match kind {
            0 => return Some(None),
            1 => RepairKind::Truncate { segment, end, keep: Index(keep) },
            2 => RepairKind::Restart { segment },
            _ => return None,
        };
        let snapshot = match members {
            [] => None,
            members => Some(Snapshot {
                last: LogPosition { index: Index(index), term: Term(last_term) },
                membership: Arc::new(Membership::decode(members).ok()?),
                membership_index: Index(members_index),
            }),
        };
        let term_and_vote = TermAndVote { term: Term(term), vote: NodeId::new(vote) };
        Some(Some(Self { number, kind, term_and_vote, snapshot }))
    }
}

pub(crate) fn decode(bytes: &[u8]) -> Copy {
    match preamble::read(bytes, MAGIC) {
        Preamble::Known | Preamble::Newer(FORMAT_HELD_BACK | FORMAT_SHARED | FORMAT_RUNS) => {
            decode_known(bytes).map_or(Copy::Damaged, Copy::Valid)
        }
        Preamble::Newer(format) => Copy::Newer(format),
        Preamble::Bad => Copy::Damaged,
    }
}

fn decode_known(bytes: &[u8]) -> Option<Meta> {
    let length = bytes.len();
    if !length.is_multiple_of(SECTOR_BYTES)
        || u64_at(bytes, 16) != length as u64
        || u32_at(bytes, length - 4) != crc(&bytes[..length - 4])
    {
        return None;
    }
    let number = |offset| u64_at(bytes, offset);
    // All fields except ids and the vote may be incremented later, so they must be below the limit.
    let counted = [24].into_iter().chain((64..152).step_by(8)).chain((160..184).step_by(8));
    if counted.map(number).any(|number| number > NUMBER_MAX) {
        return None;
    }
    let rest = &bytes[MEMBERS_OFFSET..length - 4];
    let (founders, rest) = rest.split_at_checked(u32_at(bytes, 184) as usize)?;
    let (members, rest) = rest.split_at_checked(u32_at(bytes, 188) as usize)?;
    let knowledge = match rest.split_first_chunk() {
        None | Some(([0, 0, 0, 0], _)) => Knowledge::default(),
        Some((length, rest)) => Knowledge::decode(rest.get(..u32_at(length, 0) as usize)?)?,
    };
    let repair_target = LogPosition { index: Index(number(88)), term: Term(number(96)) };
    Some(Meta {
        generation: number(24),
        identity: Identity {
            cluster_id: number(32),
            node_id: NodeId::new(number(40))?,
            incarnation: number(48),
        },
        synced: SyncMark { batch: number(64), segment: number(72) },
        first_segment: number(80),
        first_cluster_id: number(56),
        founders: Arc::new(Membership::decode(founders).ok()?),
        repair_target: (repair_target != LogPosition::ZERO)
            .then_some(RepairTarget { last: repair_target }),
        repair: Repair::of(std::array::from_fn(|at| number(104 + 8 * at)), members)?,
        knowledge: Box::new(knowledge),
        records: match u32_at(bytes, 8) {
            FORMAT_RUNS => Records::Runs,
            FORMAT_SHARED => Records::Groups,
            _ => Records::Entries,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(voters: u64) -> Arc<Membership> {
        let voters = (1..=voters).filter_map(NodeId::new);
        Arc::new(Membership::new(voters).unwrap_or_else(Membership::unknown))
    }

    fn meta(voters: u64) -> Meta {
        Meta {
            generation: 2,
            identity: Identity {
                cluster_id: 3,
                node_id: NodeId::new(4).expect("not zero"),
                incarnation: 5,
            },
            synced: SyncMark { batch: 6, segment: 7 },
            first_segment: 1,
            first_cluster_id: 8,
            founders: group(voters),
            repair_target: None,
            repair: None,
            knowledge: Box::default(),
            records: Records::Runs,
        }
    }

    fn with_repair(voters: u64) -> Meta {
        let last = LogPosition { index: Index(9), term: Term(10) };
        let snapshot = Snapshot { last, membership: group(voters), membership_index: Index(11) };
        let kind = RepairKind::Truncate { segment: 12, end: 13, keep: Index(14) };
        let term_and_vote = TermAndVote { term: Term(15), vote: NodeId::new(16) };
        let repair = Repair { number: 17, kind, term_and_vote, snapshot: Some(snapshot) };
        let mut meta = Meta { repair: Some(repair), ..meta(voters) };
        meta.repair_target = Some(RepairTarget { last });
        meta.knowledge.committed = last;
        meta
    }

    #[test]
    fn a_copy_round_trips_with_any_number_of_voters() {
        for voters in [0, 1, 20, 500] {
            for meta in [meta(voters), with_repair(voters)] {
                let bytes = meta.encode();
                assert_eq!(decode(&bytes), Copy::Valid(meta));
                assert_eq!(decode(&bytes[..bytes.len() - 1]), Copy::Damaged);
            }
        }
    }

    #[test]
    fn a_copy_round_trips_with_addresses_of_any_length() {
        for length in 0..SECTOR_BYTES {
            let (one, two) = ("1".repeat(length / 2), "2".repeat(length - length / 2));
            let ids = (1..).filter_map(NodeId::new);
            let founders = Membership::founded(ids.zip([&*one, &*two]));
            let founders = Arc::new(founders.expect("voters"));
            let mut meta = Meta { founders, ..with_repair(1) };
            if let Some(repair) = &mut meta.repair {
                repair.kind = RepairKind::Restart { segment: 12 };
            }
            let without_knowledge = Meta { knowledge: Box::default(), ..meta.clone() };
            for meta in [meta, without_knowledge] {
                assert_eq!(decode(&meta.encode()), Copy::Valid(meta), "{length}");
            }
        }
    }

    #[test]
    fn rejects_numbers_above_the_limit() {
        let counted = |generation| decode(&Meta { generation, ..meta(3) }.encode());
        assert!(matches!(counted(NUMBER_MAX), Copy::Valid(_)));
        assert_eq!(counted(NUMBER_MAX + 1), Copy::Damaged);
    }

    #[test]
    fn rejects_a_copy_of_the_wrong_length() {
        let whole = meta(3).encode();
        for (length, stated) in [(600, 600), (512, 1024), (1024, 512)] {
            let mut bytes = whole.clone();
            bytes.resize(length, 0);
            bytes[16..24].copy_from_slice(&(stated as u64).to_le_bytes());
            let check = crc(&bytes[..length - 4]);
            bytes[length - 4..].copy_from_slice(&check.to_le_bytes());
            assert_eq!(decode(&bytes), Copy::Damaged, "{length}, {stated}");
        }
    }

    #[test]
    fn describes_faulty_copies() {
        let older = Meta { generation: 1, ..meta(3) };
        let copies = Copies([Copy::Valid(older), Copy::Valid(meta(3)), Copy::Missing]);
        assert_eq!(copies.faults(), ["meta.0 is older than another copy", "meta.2 is missing"]);
        assert_eq!(copies.newest(), Some(&meta(3)));
    }

    #[test]
    fn detects_every_changed_bit() {
        let mut bytes = meta(3).encode();
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bytes), Copy::Damaged, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
