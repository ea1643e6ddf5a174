//! Inspects a log without opening it. Takes no lock and writes nothing, so it also works while
//! another process has the log open.
//!
//! It replays the log as opening would, and reports it as clean, torn or corrupt. An active writer
//! can make a log look damaged, so any other result than clean is reported only after several
//! attempts.

mod files;
pub(crate) mod report;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Index, LogPosition, Membership, NodeId, SnapshotSource};

use crate::disk::{Access, Disk, RealDisk, list_dir, list_dir_or_empty};
use crate::error::{Damage, OpenError, SnapshotError};
use crate::files::meta::{Copies, Copy, Meta, NAMES};
use crate::files::outage::with_control_reads;
use crate::format::sector::SECTOR_BYTES;
use crate::format::state::State;
use crate::repair::shared::replay::SharedReplay;
use crate::repair::single::replay::{Failure, Replay};
use crate::repair::tail::{ReplayedSegment, Tail};
use crate::snapshots::SnapshotFile;
use crate::snapshots::format::end_of;
use crate::wal::create::holds_batches;
use files::OtherFiles;
use report::{
    EntryReport, HardStateReport, LogReport, MembershipReport, MetaCopyReport, Report,
    SegmentReport, SnapshotReport, Verdict,
};

/// The number of attempts. A log can look damaged while its writer is active, so retry before
/// reporting damage.
const ATTEMPTS: u32 = 5;
const RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// Inspects the log in a directory.
///
/// # Errors
/// Returns an error if there is no log, it has a newer format, its identity is lost, or the disk
/// fails.
pub fn inspect(dir: &Path) -> Result<Report, OpenError> {
    inspect_on(&*with_control_reads(Arc::new(RealDisk), dir), dir)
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
#[doc(alias = "fsck")]
pub fn verify(dir: &Path) -> Result<Report, OpenError> {
    verify_on(&*with_control_reads(Arc::new(RealDisk), dir), dir)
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
    let meta = copies.usable(dir)?;
    let names = list_dir(disk, dir)?;
    // A state machine with files of its own needs no snapshot.
    let mut files =
        OtherFiles { snapshots: vec![(dir.to_owned(), LogPosition::ZERO)], catalogs: vec![] };
    let (state, found, ending) = if meta.has_groups() {
        match SharedReplay::read(disk, dir, meta, Access::Read) {
            Ok(replay) => {
                let ending = replay.first_damage(dir).map_or(Ok(replay.tail.clone()), Err);
                files.snapshots = replay.marked_snapshots(dir);
                files.catalogs.clone_from(&replay.faults);
                (replay.root(), replay.found, ending)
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
    let names = list_dir_or_empty(disk, dir)?;
    let mut reports = Vec::new();
    for file in names {
        let Some(last) = end_of(&file) else { continue };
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
