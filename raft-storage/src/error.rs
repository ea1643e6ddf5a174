//! The errors of the log, one enum per operation. Each message names the file and says what to do.
//!
//! *Damage* is data that differs from what was written and synced; a torn last write is not damage.
//! The variants tell the remedies apart. A disk error needs a working disk, and damaged entries are
//! repaired from peers. But a node that may have lost its vote or its identity must not vote again,
//! so its member has to be replaced.

use std::path::PathBuf;

use kontiki_core::{Index, LogPosition};

use crate::disk::DiskError;
use crate::options::{Identity, OptionsError, Owner};

/// Data on disk that differs from what was written and synced.
#[doc(alias = "corruption")]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is damaged at byte {offset}: {reason}; intact up to {intact:?}", file.display())]
pub struct Damage {
    /// The damaged file, or the directory if a file is missing.
    pub file: PathBuf,
    /// The byte offset of the damaged sector or record.
    pub offset: u64,
    /// A description of the damage.
    pub reason: String,
    /// The last log entry before the damage.
    pub intact: LogPosition,
}

impl Damage {
    /// Returns damage before which no entry is known to be intact.
    pub(crate) fn new(file: impl Into<PathBuf>, offset: u64, reason: impl Into<String>) -> Self {
        Self { file: file.into(), offset, reason: reason.into(), intact: LogPosition::ZERO }
    }
}

/// An error from reading or writing a log. Cheap to clone, because a log returns the same error
/// from every call after a failed write.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// The disk failed. After a failed write or sync the log accepts no more writes: stop the node.
    /// Once the disk works again, opening the log recovers everything that was acknowledged.
    #[error("{0}")]
    Disk(#[from] DiskError),
    /// A read found damage. Stop the node and open the log again to repair it; see
    /// [`Wal::open`](crate::Wal::open).
    #[error("{0}")]
    Corrupt(#[from] Damage),
    /// A snapshot of the log is damaged or unusable.
    #[error("{0}")]
    Snapshot(#[from] SnapshotError),
    /// The log does not contain this index: it was truncated or never written.
    #[error("index {index} is not in the log, which contains {first}..={last}")]
    Absent {
        /// The requested index.
        index: Index,
        /// The first index in the log.
        first: Index,
        /// The last index in the log.
        last: Index,
    },
}

/// An error from opening a log. Nothing was changed on disk, unless the disk or a repair failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory contains no log. Create one with [`Wal::create`](crate::Wal::create).
    #[error(
        "{} holds no log; a node creates one when it joins or bootstraps a cluster", dir.display()
    )]
    Absent {
        /// The directory.
        dir: PathBuf,
    },
    /// Another process, or another `Wal` in this process, has the log open.
    #[error(
        "{} is in use by another process; stop it, or use a different directory", dir.display()
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// The log belongs to a different node or cluster.
    #[error(
        "{} belongs to {found}, but this is {expected}; give each node its own directory, or \
         start this one with the ids stored in the directory", dir.display()
    )]
    WrongOwner {
        /// The directory.
        dir: PathBuf,
        /// The owner recorded in the log.
        found: Owner,
        /// The owner passed by the caller.
        expected: Owner,
    },
    /// A file has a newer format than this version supports. Use the version that wrote it.
    #[error(
        "{} has format {found}, but this version supports formats up to {known}; use the newer \
         version that wrote it", file.display()
    )]
    NewerFormat {
        /// The file.
        file: PathBuf,
        /// The format of the file.
        found: u32,
        /// The newest supported format.
        known: u32,
    },
    /// All copies of the meta file are missing or damaged, so the log's owner is unknown. Restore
    /// one copy from a backup, or replace the member.
    #[error(
        "{} holds a log, but no copy of its identity ({reason}), so it must never vote again as \
         the same member: restore a meta file from a backup, or remove the node from its cluster \
         and add it anew with an empty directory", dir.display()
    )]
    IdentityLost {
        /// The directory.
        dir: PathBuf,
        /// A description of the problem with each copy.
        reason: String,
    },
    /// The log is corrupt, and either [`OnDamage::Refuse`](crate::OnDamage) is set or a repair
    /// did not succeed.
    #[error(
        "{0}; this is corruption of synced data, not a torn write, and acknowledged entries may \
         be missing. Check the disk, then start the node: it quarantines the damaged part and \
         fetches the missing entries from its peers"
    )]
    Corrupt(Damage),
    /// The log is corrupt, and the node's newest vote may be lost. A node that has forgotten a
    /// vote could vote twice in one term, so the member must be replaced.
    #[error(
        "{0}; this is corruption of synced data, and the newest vote of this node may be lost, so \
         the node must not vote again; nothing was changed. Check the disk, and start again if it has had \
         read errors. Otherwise replace this member (Handle::replace_member) with a new one that has an empty directory"
    )]
    VoteLost(Damage),
    /// The snapshot that the log needs is unusable.
    #[error("{0}")]
    Snapshot(SnapshotError),
    /// A setting is invalid.
    #[error("{0}")]
    Options(#[from] OptionsError),
    /// The disk failed.
    #[error("{0}")]
    Disk(#[from] DiskError),
}

/// An error from creating a log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CreateError {
    /// The directory already contains a log, or the remains of one. Open it, or give the new node
    /// an empty directory.
    #[error(
        "{} already contains a log{}; open it, or give the new node an empty directory",
        dir.display(),
        identity.map(|it| format!(" ({it})")).unwrap_or_default()
    )]
    Exists {
        /// The directory.
        dir: PathBuf,
        /// The identity of the existing log, if readable.
        identity: Option<Identity>,
    },
    /// Another process, or another `Wal` in this process, uses the directory.
    #[error(
        "{} is in use by another process; stop it, or use a different directory", dir.display()
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// A setting is invalid.
    #[error("{0}")]
    Options(#[from] OptionsError),
    /// The disk failed, and no log was created. Retry once the disk works again.
    #[error("{0}")]
    Disk(#[from] DiskError),
}

/// An error from reading or writing a snapshot.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshot does not exist.
    #[error("snapshot {} does not exist", file.display())]
    Missing {
        /// The file.
        file: PathBuf,
    },
    /// The snapshot is corrupt. Create a new one, or let the leader send one.
    #[error("{0}; create a new snapshot, or restore one from a backup")]
    Damaged(#[from] Damage),
    /// The snapshot belongs to a different cluster.
    #[error(
        "{} is a snapshot of cluster {found:x}, but this is cluster {expected:x}; remove it, or \
         restore it into a new cluster", file.display()
    )]
    Foreign {
        /// The file.
        file: PathBuf,
        /// The cluster id in the snapshot.
        found: u64,
        /// The cluster id of the log.
        expected: u64,
    },
    /// The snapshot has a newer format than this version supports. Use the version that wrote it.
    #[error(
        "{} has format {found}, but this version supports formats up to {known}; use the newer \
         version that wrote it", file.display()
    )]
    NewerFormat {
        /// The file.
        file: PathBuf,
        /// The format of the file.
        found: u32,
        /// The newest supported format.
        known: u32,
    },
    /// The same snapshot is already being built. Wait until it is done.
    #[error("{} is already being built; wait until it is done", file.display())]
    Busy {
        /// The file.
        file: PathBuf,
    },
    /// The received data does not match the offer. The partial file was removed; restart the
    /// transfer.
    #[error("{} does not match the offered snapshot: {reason}; send it again", file.display())]
    NotOffered {
        /// The file.
        file: PathBuf,
        /// The difference.
        reason: &'static str,
    },
    /// A newer transfer has replaced this one.
    #[error("receiving {} was aborted: a newer transfer has started", file.display())]
    Replaced {
        /// The file.
        file: PathBuf,
    },
    /// The disk failed.
    #[error("{0}")]
    Disk(#[from] DiskError),
}

/// An error from [`force_new_cluster`](crate::force_new_cluster). Nothing was changed, unless the
/// disk failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecoverError {
    /// The log cannot be opened without a repair.
    #[error("{0}")]
    Open(#[from] OpenError),
    /// The log is damaged and misses entries that it once held. The new cluster would lose them.
    #[error(
        "{} is damaged: it held entries up to {repair_target:?}, but now ends at {last:?}. Use the \
         directory of another member. If all are damaged, restart them once their disks work, and \
         keep the files *.damaged. If the damage stays, start one of them, save its state \
         (kontiki snapshot save works without a leader), and restore that", dir.display()
    )]
    Incomplete {
        /// The directory.
        dir: PathBuf,
        /// The last entry that the log held before it was damaged.
        repair_target: LogPosition,
        /// The last entry now.
        last: LogPosition,
    },
    /// The node has not joined a cluster yet, so its log is empty.
    #[error(
        "{} belongs to a node that has not joined a cluster; there is nothing to recover",
        dir.display()
    )]
    NotJoined {
        /// The directory.
        dir: PathBuf,
    },
    /// The node is the only member, so no quorum is lost.
    #[error(
        "{} belongs to the only member of its cluster, so no quorum is lost; start the node \
        instead of recovering it", dir.display()
    )]
    Alone {
        /// The directory.
        dir: PathBuf,
    },
    /// The new cluster has the same id as the old one. Choose a different id.
    #[error("cluster id {cluster_id:x} is already used by the old cluster; choose a different one")]
    SameCluster {
        /// The id.
        cluster_id: u64,
    },
    /// The time of day is before 2026, so the fencing tokens of the new cluster could go back.
    #[error(
        "the clock of this machine shows {} s since 1970, which cannot be right; set it, because the \
         fencing tokens of the new cluster follow from the time of day", now.as_secs()
    )]
    WrongClock {
        /// The time since 1970.
        now: std::time::Duration,
    },
    /// Writing the log failed. Retry once the disk works again.
    #[error("{0}")]
    Wal(#[from] WalError),
}

impl From<SnapshotError> for OpenError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Disk(error) => Self::Disk(error),
            other => Self::Snapshot(other),
        }
    }
}

impl From<WalError> for OpenError {
    fn from(error: WalError) -> Self {
        match error {
            WalError::Disk(error) => Self::Disk(error),
            WalError::Corrupt(damage) => Self::Corrupt(damage),
            WalError::Snapshot(error) => error.into(),
            WalError::Absent { .. } => unreachable!("opening does not read entries by index"),
        }
    }
}
