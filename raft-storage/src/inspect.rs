//! Inspects a log without opening it. Takes no lock and writes nothing, so it also works while
//! another process has the log open.

pub(crate) mod files;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Index, LogPosition, Membership, NodeId, SnapshotSource};

use crate::create::holds_batches;
use crate::disk::{Access, Disk, RealDisk, list_or_empty};
use crate::error::{Damage, DiskError, OpenError, SnapshotError};
use crate::meta::{Copies, Copy, Meta, NAMES};
use crate::open::newest_meta;
use crate::replay::{Failure, Replay, ReplayedSegment, Tail};
use crate::sector::SECTOR_BYTES;
use crate::shared::{FORMAT_SHARED, Survey};
use crate::snapshots::{self, SnapshotFile};
use crate::state::State;
use files::Files;

/// The number of attempts. A log can look damaged while its writer is active, so retry before
/// reporting damage.
const ATTEMPTS: u32 = 5;
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// The result of inspecting a log. A log [with groups](crate::Wal::has_groups) has format 3. Its
/// segments and its verdict cover all groups, and the other fields describe the root.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Report {
    /// The directory.
    pub dir: String,
    /// The format of the files.
    pub format: u32,
    /// The cluster id.
    pub cluster_id: u64,
    /// The node id.
    pub node_id: u64,
    /// The random number that identifies this log; see [`Identity`](crate::Identity).
    pub incarnation: u64,
    /// The initial voters of the cluster; empty on a node that joined later.
    pub voters: Vec<u64>,
    /// The copies of the meta file.
    pub meta_copies: Vec<MetaCopyReport>,
    /// The readable segments.
    pub segments: Vec<SegmentReport>,
    /// The newest hard state.
    pub hard_state: HardStateReport,
    /// The range of the log, as far as it is readable.
    pub log: LogReport,
    /// The last entry of the newest marked snapshot.
    pub snapshot: Option<EntryReport>,
    /// The membership at that snapshot, or the initial one, followed by each membership in the log.
    pub memberships: Vec<MembershipReport>,
    /// The end of the log before it was damaged, until the log reaches it again.
    pub repair_target: Option<EntryReport>,
    /// The snapshot files.
    pub snapshots: Vec<SnapshotReport>,
    /// The names of quarantined files.
    pub set_aside: Vec<String>,
    /// The number of the newest batch. Batches are numbered from 1.
    pub last_batch: u64,
    /// The newest batch known to be synced, from the meta file.
    pub synced_batch: u64,
    /// The condition of the log.
    pub verdict: Verdict,
}

impl Report {
    /// Returns whether the log belongs to a host [with groups](crate::Wal::has_groups).
    pub fn has_groups(&self) -> bool {
        self.format == FORMAT_SHARED
    }
}

/// A copy of the meta file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct MetaCopyReport {
    /// The file name.
    pub file: String,
    /// The number of times the meta file was written, if the copy is valid. The copy with the
    /// highest generation is used.
    pub generation: Option<u64>,
    /// "valid", "damaged", "missing" or "newer format".
    pub state: String,
}

/// A segment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct SegmentReport {
    /// The file name.
    pub file: String,
    /// The file size in bytes.
    pub bytes: u64,
    /// The number of bytes used by the header and the batches.
    pub used_bytes: u64,
    /// The number of batches.
    pub batches: u64,
    /// The number of entries, including entries that were truncated later.
    pub entries: u64,
    /// The first entry.
    pub first: Option<EntryReport>,
    /// The last entry.
    pub last: Option<EntryReport>,
}

/// A membership, in effect from one log entry on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct MembershipReport {
    /// The index of the membership entry, or zero for the initial members.
    pub index: u64,
    /// The voters. In a joint configuration, those of the new configuration.
    pub voters: Vec<u64>,
    /// In a joint configuration, the voters of the old configuration.
    pub outgoing: Vec<u64>,
    /// The non-voting members.
    pub learners: Vec<u64>,
}

/// A snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct SnapshotReport {
    /// The file name.
    pub file: String,
    /// The last entry that the snapshot includes.
    pub last: EntryReport,
    /// The size of the state machine's data in bytes, if readable.
    pub bytes: Option<u64>,
    /// "valid", or a description of the problem. The data blocks are not verified.
    pub state: String,
}

/// The position of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct EntryReport {
    /// The index.
    pub index: u64,
    /// The term.
    pub term: u64,
}

/// A hard state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct HardStateReport {
    /// The current term.
    pub term: u64,
    /// The vote in that term.
    pub vote: Option<u64>,
    /// The commit index. The actual one may be higher.
    pub commit: u64,
}

/// The range of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct LogReport {
    /// The first index.
    pub first_index: u64,
    /// The last index. In an empty log, one less than the first.
    pub last_index: u64,
    /// The term of the last entry.
    pub last_term: u64,
}

/// The condition of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(tag = "verdict", rename_all = "snake_case"))]
pub enum Verdict {
    /// The log is intact.
    Clean,
    /// The last batch is incomplete and was never acknowledged. Opening the log removes it. If a
    /// process has the log open, it may just be writing this batch.
    TornTail {
        /// The segment.
        file: String,
        /// The byte offset of the torn batch.
        offset: u64,
    },
    /// Synced data is damaged. Opening the log repairs it, if possible.
    Corrupt {
        /// The damaged file, or the directory if a file is missing.
        file: String,
        /// The byte offset of the damaged sector or record.
        offset: u64,
        /// A description of the damage.
        reason: String,
    },
}

/// Inspects the log in a directory.
///
/// # Errors
/// Returns an error if there is no log, it has a newer format, its identity is lost, or the disk
/// fails.
pub fn inspect(dir: &Path) -> Result<Report, OpenError> {
    inspect_on(&RealDisk, dir)
}

/// Inspects the log in a directory of the given disk.
///
/// # Errors
/// See [`inspect`].
pub fn inspect_on(disk: &dyn Disk, dir: &Path) -> Result<Report, OpenError> {
    examine(disk, dir, Scope::Segments)
}

/// Inspects a log, and also verifies every copy of its meta file and its catalog, and all data of
/// its snapshots. The verdict is [`Corrupt`](Verdict::Corrupt) if any of them is damaged.
///
/// # Errors
/// See [`inspect`].
pub fn verify(dir: &Path) -> Result<Report, OpenError> {
    verify_on(&RealDisk, dir)
}

/// Verifies the log in a directory of the given disk.
///
/// # Errors
/// See [`inspect`].
pub fn verify_on(disk: &dyn Disk, dir: &Path) -> Result<Report, OpenError> {
    examine(disk, dir, Scope::AllFiles)
}

/// The files that a verdict covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Segments,
    AllFiles,
}

fn examine(disk: &dyn Disk, dir: &Path, scope: Scope) -> Result<Report, OpenError> {
    for _ in 1..ATTEMPTS {
        match examine_once(disk, dir, scope) {
            Ok(report) if report.verdict == Verdict::Clean => return Ok(report),
            Err(OpenError::Absent { dir }) => return Err(OpenError::Absent { dir }),
            Ok(_) | Err(_) => std::thread::sleep(RETRY_INTERVAL),
        }
    }
    examine_once(disk, dir, scope)
}

fn examine_once(disk: &dyn Disk, dir: &Path, scope: Scope) -> Result<Report, OpenError> {
    let copies = Copies::read(disk, dir)?;
    if copies.newest().is_none() && copies.newer(dir).is_none() && !holds_batches(disk, dir)? {
        return Err(OpenError::Absent { dir: dir.to_owned() });
    }
    let meta = newest_meta(&copies, dir)?;
    let names = disk.list(dir).map_err(|error| DiskError::new("list", dir, 0, error))?;
    // A state machine with files of its own needs no snapshot.
    let mut files =
        Files { snapshots: vec![(dir.to_owned(), LogPosition::ZERO)], catalogs: vec![] };
    let (state, found, ending) = if meta.has_groups() {
        match Survey::read(disk, dir, meta, Access::Read) {
            Ok(survey) => {
                let ending = survey.first_damage(dir).map_or(Ok(survey.tail.clone()), Err);
                files = survey.files(dir);
                (survey.root(), survey.found, ending)
            }
            Err(OpenError::VoteLost(damage)) => {
                (State::initial(Arc::clone(&meta.founders)), Vec::new(), Err(damage))
            }
            Err(other) => return Err(other),
        }
    } else {
        let mut replay = Replay::new(disk, dir, meta, Access::Read);
        let ending = match replay.run(&names) {
            Ok(tail) => Ok(tail),
            Err(Failure::Corrupt(damage)) => Err(damage),
            Err(other) => return Err(other.into()),
        };
        (replay.state, replay.found, ending)
    };
    let mut report = report(dir, &copies, meta, &state, verdict(ending, &found));
    if scope == Scope::AllFiles && !matches!(report.verdict, Verdict::Corrupt { .. }) {
        report.verdict = files.first_fault(disk, dir, &copies, meta)?.unwrap_or(report.verdict);
    }
    report.segments = found.iter().map(segment).collect();
    report.snapshots = snapshot_files(disk, dir, meta)?;
    report.set_aside = names.into_iter().filter(|name| name.ends_with(".damaged")).collect();
    report.set_aside.sort_unstable();
    Ok(report)
}

fn verdict(ending: Result<Tail, Damage>, found: &[ReplayedSegment]) -> Verdict {
    match ending {
        Ok(Tail::Clean) => Verdict::Clean,
        Ok(Tail::Torn { first_sector, .. }) => {
            let file = found.last().map(|found| name_of(&found.segment.path));
            let offset = first_sector * SECTOR_BYTES as u64;
            Verdict::TornTail { file: file.unwrap_or_default(), offset }
        }
        Err(Damage { file, offset, reason, .. }) => {
            Verdict::Corrupt { file: name_of(&file), offset, reason }
        }
    }
}

fn report(dir: &Path, copies: &Copies, meta: &Meta, state: &State, verdict: Verdict) -> Report {
    let identity = meta.identity;
    Report {
        dir: dir.display().to_string(),
        format: meta.records.format(),
        cluster_id: identity.cluster_id,
        node_id: identity.node_id.get(),
        incarnation: identity.incarnation,
        voters: meta.founders.voters().map(NodeId::get).collect(),
        meta_copies: copies.0.iter().zip(NAMES).map(meta_copy).collect(),
        segments: Vec::new(),
        hard_state: HardStateReport {
            term: state.hard_state.term.0,
            vote: state.hard_state.vote.map(NodeId::get),
            commit: state.hard_state.commit.0,
        },
        log: LogReport {
            first_index: state.log.base().index.next().0,
            last_index: state.log.last_index().0,
            last_term: state.log.last().term.0,
        },
        snapshot: Some(state.snapshot).filter(|it| *it != LogPosition::ZERO).map(entry),
        memberships: state.memberships.iter().map(membership).collect(),
        repair_target: meta.repair_target.map(|repair_target| entry(repair_target.last)),
        snapshots: Vec::new(),
        set_aside: Vec::new(),
        last_batch: state.batch,
        synced_batch: meta.synced.batch,
        verdict,
    }
}

fn entry(position: LogPosition) -> EntryReport {
    EntryReport { index: position.index.0, term: position.term.0 }
}

fn membership((index, membership): &(Index, Arc<Membership>)) -> MembershipReport {
    let ids = |ids: &mut dyn Iterator<Item = NodeId>| ids.map(NodeId::get).collect();
    let members = membership.members().iter().map(|member| member.id);
    MembershipReport {
        index: index.0,
        voters: ids(&mut membership.voters()),
        outgoing: ids(&mut membership.outgoing()),
        learners: ids(&mut members.filter(|id| membership.is_learner(*id))),
    }
}

fn snapshot_files(
    disk: &dyn Disk,
    dir: &Path,
    meta: &Meta,
) -> Result<Vec<SnapshotReport>, OpenError> {
    let names = list_or_empty(disk, dir).map_err(|error| DiskError::new("list", dir, 0, error))?;
    let mut reports = Vec::new();
    for file in names {
        let Some(last) = snapshots::end_of(&file) else { continue };
        let found = SnapshotFile::open_on(disk, &dir.join(&file));
        let (bytes, state) = match found {
            Ok(found) if found.first_cluster_id() != meta.first_cluster_id => {
                (None, format!("belongs to cluster {:x}", found.first_cluster_id()))
            }
            Ok(found) => (Some(found.len_bytes()), "valid".to_owned()),
            Err(SnapshotError::Missing { .. }) => continue,
            Err(error) => (None, error.to_string()),
        };
        reports.push(SnapshotReport { file, last: entry(last), bytes, state });
    }
    reports.sort_unstable_by_key(|report| report.last.index);
    Ok(reports)
}

fn meta_copy((copy, name): (&Copy, &str)) -> MetaCopyReport {
    let (generation, state) = match copy {
        Copy::Valid(meta) => (Some(meta.generation), "valid"),
        Copy::Newer(_) => (None, "newer format"),
        Copy::Damaged => (None, "damaged"),
        Copy::Missing => (None, "missing"),
    };
    MetaCopyReport { file: name.to_owned(), generation, state: state.to_owned() }
}

fn segment(found: &ReplayedSegment) -> SegmentReport {
    SegmentReport {
        file: name_of(&found.segment.path),
        bytes: found.segment.bytes(),
        used_bytes: found.end * SECTOR_BYTES as u64,
        batches: found.batches,
        entries: found.entries,
        first: found.span.map(|(first, _)| entry(first)),
        last: found.span.map(|(_, last)| entry(last)),
    }
}

fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or(path.as_os_str());
    name.to_string_lossy().into_owned()
}
