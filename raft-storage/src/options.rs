//! The identity of a log and its settings.
//!
//! The identity is written when the log is created: the cluster, the node, and an *incarnation*.
//! That random number differs for each new log, and so tells peers that a node has lost its disk.
//! By default, segments grow to 64 MiB and are preallocated in the background, and a damaged log is
//! repaired instead of refused. The only invalid setting is a segment below 4 KiB.

use std::fmt;
use std::sync::Arc;

use kontiki_core::NodeId;

use crate::disk::{Disk, RealDisk};

/// Identifies the node and the cluster that a log belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Owner {
    /// The cluster id.
    pub cluster_id: u64,
    /// The node id.
    pub node_id: NodeId,
}

/// The permanent identity of a log, written when the log is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The cluster id.
    pub cluster_id: u64,
    /// The node id.
    pub node_id: NodeId,
    /// A random number other than zero, which the caller draws for each new log. A node that lost its disk
    /// comes back with a different incarnation, which tells its peers that its votes and entries are gone.
    pub incarnation: u64,
}

impl Identity {
    /// Returns the cluster id and the node id.
    pub fn owner(&self) -> Owner {
        Owner { cluster_id: self.cluster_id, node_id: self.node_id }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:#} of cluster {:x}", self.node_id, self.cluster_id)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, disk {:x}", self.owner(), self.incarnation)
    }
}

/// Settings of a log. The defaults are meant for production.
#[derive(Clone, Debug)]
pub struct Options {
    /// The disk to use. Default: [`RealDisk`].
    pub disk: Arc<dyn Disk>,
    /// The size of a full-grown segment in bytes. Default: 64 MiB.
    ///
    /// The first segment of a log has [`FIRST_SEGMENT_BYTES`](Self::FIRST_SEGMENT_BYTES), and each
    /// new segment is at most twice as large as the previous one. A batch that does not fit
    /// gets a larger segment.
    pub segment_bytes: u64,
    /// When the next segment is preallocated. Default: ahead of time, on a background thread.
    pub preparation: Preparation,
    /// Determines whether a damaged log is repaired. Default: [`OnDamage::Repair`].
    pub on_damage: OnDamage,
    /// The location of the state of compacted entries. Default: the snapshot next to the log.
    pub state_kept: StateKept,
}

/// The location of the state up to the log's base.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateKept {
    /// In the snapshot that the log names. A log whose snapshot is missing is damaged.
    InSnapshot,
    /// In the state machine's own storage. Snapshots only serve other members, so a missing one is
    /// not damage.
    Elsewhere,
}

/// Tells [`Wal::open`](crate::Wal::open) what to do with a damaged log that can be repaired.
#[doc(alias("corruption", "protocol-aware recovery"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDamage {
    /// Quarantines the damaged part, continues with the intact part, and records how far the log
    /// reached.
    Repair,
    /// Changes nothing and returns an error that describes the damage.
    Refuse,
}

/// When the next segment is allocated and filled with zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// Ahead of time, on a background thread, so that appends do not wait for it.
    Background,
    /// By the writer, when the current segment is full. All disk operations then happen in a fixed
    /// order, which simulations need.
    Inline,
}

impl Options {
    /// The maximum size of a log's first segment in bytes. It is small so that a new node starts
    /// quickly.
    pub const FIRST_SEGMENT_BYTES: u64 = 1 << 20;
    /// The minimum of `segment_bytes`.
    pub const SEGMENT_BYTES_MIN: u64 = 4096;

    /// Returns the default settings for the given disk.
    pub fn on(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            segment_bytes: 64 << 20,
            preparation: Preparation::Background,
            on_damage: OnDamage::Repair,
            state_kept: StateKept::InSnapshot,
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), OptionsError> {
        if self.segment_bytes < Self::SEGMENT_BYTES_MIN {
            return Err(OptionsError::SegmentTooSmall(self.segment_bytes));
        }
        Ok(())
    }

    /// Returns the size of the first segment in bytes.
    pub(crate) fn first_bytes(&self) -> u64 {
        self.segment_bytes.min(Self::FIRST_SEGMENT_BYTES)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::on(Arc::new(RealDisk))
    }
}

/// An invalid setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// The segment size leaves no space for a header and a batch.
    #[error(
        "segment_bytes is {0}; set it to at least {min} (the default is 64 MiB)",
        min = Options::SEGMENT_BYTES_MIN
    )]
    SegmentTooSmall(u64),
    /// The identity of a new log has the incarnation zero.
    #[error("the incarnation of a new log is zero; draw a random number other than zero")]
    ZeroIncarnation,
}
