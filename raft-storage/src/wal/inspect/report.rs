//! The result of a log's offline check (like `fsck`): plain, serializable data on its identity, its
//! files and its entries, for the command line.
//!
//! The `Verdict` sums it up. A *torn tail* is an incomplete last batch that was never acknowledged,
//! so opening the log removes it without a loss. A log is *corrupt* if synced data is damaged.

use crate::format::preamble::FORMAT_SHARED;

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
    #[doc(alias = "torn write")]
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
