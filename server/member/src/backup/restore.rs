//! Creates the data directory of a new cluster's member from a backup.
//!
//! All members of the new cluster are restored from the same file. Each restored cluster has its
//! own cluster id. Otherwise a node of an earlier restore could join with a different history.
//!
//! The log of the new cluster starts after entry 1, which represents the backup. Members that join
//! later therefore receive its contents as a snapshot. [`Target`] makes an interruption safe.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use kontiki::kontiki_core::{
    Entries, HardState, Index, LogPosition, LogStore, Membership, NodeId, Snapshot, SnapshotMark,
    SnapshotStore, Term, Ticket, Write,
};
use kontiki::kontiki_storage::{self, Identity, Wal};

use super::target::{LOG, STORE, Target};
use super::{Backup, BackupError, Continuation, Origin, former_members};
use crate::config::{Member, UrlList, restored_cluster_id};
use crate::store::{self, RevisionBump, SnapshotStatus, Store, StoreError};

/// The position of the backup in the log. The first entry follows it.
const BASE: LogPosition = LogPosition { term: Term(1), index: Index(1) };
const CHUNK_BYTES: usize = 256 << 10;

/// The parameters of a restore.
#[derive(Clone, Debug)]
pub struct Restoration {
    /// The data directory. It must be missing or empty, apart from `lost+found`.
    pub data_dir: PathBuf,
    /// The id of the member.
    pub member_id: NodeId,
    /// All members of the new cluster. Their ids depend on the cluster token. With several members,
    /// the cluster id depends on it too.
    pub members: Vec<Member>,
    /// The number of revisions to skip. `None`: a default that depends on the [`Origin`].
    pub bump_revision: Option<u64>,
    /// Keeps old revisions readable. They also are after an [import](Origin::Import) that skips no revisions.
    pub keep_history: bool,
}

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The summary of the backup.
    pub status: SnapshotStatus,
    /// The id of the new cluster.
    pub cluster_id: u64,
    /// The revision in the new directory. The first start may raise it further.
    pub revision: i64,
}

/// An error that prevented a restore. The target directory has no new data.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is invalid.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The target directory is not empty.
    #[error("{} already exists and is not empty; choose another --data-dir", .0.display())]
    AlreadyExists(PathBuf),
    /// The store cannot be created.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The log cannot be created.
    #[error("cannot create the log: {0}")]
    Log(String),
    /// A directory cannot be read, created or synced.
    #[error("cannot write directory {}: {error}", path.display())]
    Disk {
        /// The directory.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
}

/// Creates the data directory of a member.
///
/// # Errors
/// Fails if the backup is invalid, or if the directory is not empty or cannot be written. The
/// directory has no new data then.
pub fn restore(backup: &Path, wanted: &Restoration) -> Result<Restored, RestoreError> {
    restore_with(backup, wanted, ImportedHistory::Kept)
}

/// The fate of the old revisions in a file of `kontiki import`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ImportedHistory {
    Kept,
    Compacted,
}

pub fn restore_with(
    backup: &Path,
    wanted: &Restoration,
    history: ImportedHistory,
) -> Result<Restored, RestoreError> {
    // Verifying a large backup takes long, so report a wrong directory first.
    Target::check(&wanted.data_dir)?;
    let mut backup = Backup::open(backup)?;
    let status = backup.status;
    // A watcher learns of lost writes only if the revision is both raised and compacted, so asking for
    // one of the two implies the other.
    let has_continued =
        history == ImportedHistory::Compacted || wanted.bump_revision.is_some_and(|by| by > 0);
    let origin = if has_continued { Origin::Cluster } else { backup.origin };
    let bump = bump(origin, status.revision, wanted);
    let follows_clock = origin == Origin::Cluster && wanted.bump_revision.is_none();
    let cluster_id = new_cluster_id(&status, wanted, bump);

    let target = Target::claim(&wanted.data_dir)?;
    let dir = &wanted.data_dir;
    let written = write_member(dir, &mut backup, cluster_id, wanted, bump).and_then(|revision| {
        let failed = |error| RestoreError::Disk { path: dir.clone(), error };
        former_members::write(dir, &store::read_members(&mut backup.snapshot()?)?)
            .map_err(failed)?;
        if let Some(source) = &backup.source {
            source.write(dir).map_err(failed)?;
        }
        if follows_clock {
            let note = Continuation { revision, compacts: bump.mark_compacted };
            note.write(dir).map_err(failed)?;
        }
        Ok(revision)
    });
    match written {
        Ok(revision) => target.finish().map(|()| Restored { status, cluster_id, revision }),
        Err(error) => {
            // Report the first error. The next attempt removes what is left.
            drop(target.abandon());
            Err(error)
        }
    }
}

fn bump(origin: Origin, revision: i64, wanted: &Restoration) -> RevisionBump {
    let default = match origin {
        Origin::Cluster => {
            RevisionBump { by: Continuation::first_bump(revision), ..RevisionBump::default() }
        }
        Origin::Import => RevisionBump::NONE,
    };
    RevisionBump {
        by: wanted.bump_revision.unwrap_or(default.by),
        mark_compacted: default.mark_compacted && !wanted.keep_history,
        applied: BASE.index,
    }
}

/// Returns the id of the new cluster. A single member draws a random id. Several members are
/// restored independently and must agree, so they derive the id from the backup and the member ids,
/// which depend on the cluster token.
fn new_cluster_id(status: &SnapshotStatus, wanted: &Restoration, bump: RevisionBump) -> u64 {
    if wanted.members.len() == 1 {
        return rand::random_range(1..=u64::MAX);
    }
    let RevisionBump { by, mark_compacted, .. } = bump;
    let content =
        [status.revision.cast_unsigned(), u64::from(status.hash), by, u64::from(mark_compacted)];
    restored_cluster_id(wanted.members.iter().map(|member| member.id), &content)
}

/// Writes the store and the log into `dir`, durably, and returns the new revision.
fn write_member(
    dir: &Path,
    backup: &mut Backup,
    cluster_id: u64,
    wanted: &Restoration,
    bump: RevisionBump,
) -> Result<i64, RestoreError> {
    let path = dir.join(STORE);
    Store::restore_for_new_cluster(&path, backup.snapshot()?, bump)?;
    let (store, reader) = Store::open(&path, &store::Options::default())?;
    create_log(&dir.join(LOG), cluster_id, wanted, store.snapshot()?)
        .map_err(|error| RestoreError::Log(error.to_string()))?;
    Ok(reader.revision())
}

fn create_log(
    dir: &Path,
    cluster_id: u64,
    wanted: &Restoration,
    mut state: impl Read,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let addresses =
        wanted.members.iter().map(|it| (it.id, UrlList(it.peer_urls.clone()).to_string()));
    let addresses: Vec<(NodeId, String)> = addresses.collect();
    let founders = addresses.iter().map(|(id, address)| (*id, address.as_str()));
    let founders = Membership::founded(founders).ok_or("the cluster has no members")?;
    let incarnation = rand::random_range(1..=u64::MAX);
    let identity = Identity { cluster_id, node_id: wanted.member_id, incarnation };
    let options = kontiki_storage::Options::default();
    let (mut log, _) = Wal::create(dir, identity, &founders, &options)?;
    // No leader has written this entry, so the first election needs every member.
    let mut knowledge = log.knowledge();
    knowledge.backup_term = BASE.term;
    log.remember(&knowledge)?;

    let membership_index = Index::ZERO;
    let snapshot = Snapshot { last: BASE, membership: founders.into(), membership_index };
    let mut sink = log.snapshots().build(&snapshot)?;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = state.read(&mut chunk)?;
        if count == 0 {
            break;
        }
        sink.write(&chunk[..count])?;
    }
    sink.publish()?;
    log.persist(&[Write {
        ticket: Ticket(1),
        truncate: None,
        entries: Entries::default(),
        hard_state: Some(HardState { term: BASE.term, vote: None, commit: BASE.index }),
        snapshot: Some(Box::new(SnapshotMark { snapshot, base: BASE })),
        knowledge: None,
    }])?;
    log.close()?;
    Ok(())
}
