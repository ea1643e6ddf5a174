//! The execution trace of a node: every event and effect of the core, as lines of JSON.
//! `kontiki-testkit` checks and draws traces of real and simulated runs.
//!
//! ```text
//! {"node":1,"run":7,"at":1500000000,"what":{"receive":{"from":2,"term":3,"says":{"vote":{"last":[2,9]}}}}}
//! {"node":1,"run":7,"at":1500000000,"what":{"persist":{"ticket":4,"hard_state":{"term":3,"vote":2,"commit":8}}}}
//! {"node":1,"run":7,"at":1500800000,"what":{"persisted":{"ticket":4}}}
//! {"node":1,"run":7,"at":1500800000,"what":{"send":{"to":2,"term":3,"says":{"vote_reply":{"granted":true}}}}}
//! ```
//! A run begins with a [`RecordKind::Start`], which contains the version of the format. Each step
//! of the core is one record for the event, followed by one for each effect. The effects of a step
//! are sorted: role and members, writes, commits, then all others. Timers without an effect are
//! omitted.
//!
//! Positions are pairs `[term, index]`. Entries are identified by their position and a checksum:
//! the CRC-32C of their kind and payload.
//!
//! These types contain plain numbers instead of the core's types. A checker therefore needs no
//! other code of the engine, and changes to the core do not change the format by accident.

mod message;
mod recorder;

use serde::{Deserialize, Serialize};

pub use message::MessageSummary;
pub use recorder::{Recorder, Run, Sink};

/// The version of the format.
pub const VERSION: u32 = 1;

/// An event or effect of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The node.
    pub node: u64,
    /// The number of the run. Each start of a node has another one.
    pub run: u64,
    /// The time in nanoseconds, since 1970 or since the start of a simulation.
    pub at: u64,
    /// The event or effect.
    pub what: RecordKind,
}

/// A position in the log: term, then index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position(
    /// The term.
    pub u64,
    /// The index.
    pub u64,
);

/// An entry: index, term and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryMark(
    /// The index.
    pub u64,
    /// The term.
    pub u64,
    /// The checksum.
    pub u32,
);

/// The durable state of a node (Raft, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardStateMark {
    /// The current term.
    pub term: u64,
    /// The vote in this term.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vote: Option<u64>,
    /// A known commit index.
    pub commit: u64,
}

/// A configuration of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersMark {
    /// The index of the configuration in the log; zero for the initial one.
    pub index: u64,
    /// The voters.
    pub voters: Vec<u64>,
    /// In a joint phase, the voters of the old configuration. Both need a majority.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outgoing: Vec<u64>,
    /// The learners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<u64>,
}

/// The state of a node at its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The version of the format.
    pub version: u32,
    /// The incarnation of the disk, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<u64>,
    /// The durable state.
    pub hard_state: HardStateMark,
    /// The applied index of the state machine.
    pub applied: u64,
    /// The position before the first entry of the log.
    pub base: Position,
    /// The last entry of the log.
    pub last: Position,
    /// The first entry of each term in the log, as `[term, index]`.
    pub terms: Vec<Position>,
    /// The last entry of the newest snapshot.
    pub snapshot: Position,
    /// The end that the log had before it was damaged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair_target: Option<Position>,
    /// The configuration in force.
    pub members: MembersMark,
}

/// An event, or an effect that the core requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordKind {
    /// The node started.
    Start(Box<Start>),
    /// The node stopped.
    Stop,
    /// The node crashed or lost power. Only simulators record this.
    Crash,
    /// Records were lost. The records up to the next start do not continue the earlier ones.
    Gap {
        /// The number of lost records.
        records: u64,
    },
    /// A timer expired and had an effect.
    Timer,
    /// A message arrived.
    Receive {
        /// The sender.
        from: u64,
        /// The sender's term.
        term: u64,
        /// The content.
        says: MessageSummary,
    },
    /// Commands were proposed on this node.
    Propose {
        /// The number of commands.
        count: u64,
    },
    /// Reads were requested on this node.
    Read {
        /// The number of reads.
        count: u64,
        /// Whether a lease suffices.
        lease: bool,
    },
    /// A membership change was requested on this node.
    ChangeMembership {
        /// The number of changes in the request.
        changes: u64,
    },
    /// A leadership transfer was requested on this node.
    TransferLeadership {
        /// The new leader. `None` for the most suitable member.
        to: Option<u64>,
    },
    /// A peer has identified its disk.
    Identified {
        /// The peer.
        peer: u64,
        /// The incarnation of the disk.
        disk: u64,
    },
    /// The process of a peer has ended.
    PeerGone {
        /// The peer.
        peer: u64,
    },
    /// This write and all earlier ones are durable.
    Persisted {
        /// The number of the write.
        ticket: u64,
    },
    /// A write failed.
    StorageFailed,
    /// Entries for a peer were read from storage.
    Loaded {
        /// The peer.
        peer: u64,
        /// The number of entries.
        count: u64,
    },
    /// The state machine has applied entries.
    Applied {
        /// The last applied index.
        index: u64,
    },
    /// A snapshot of this node's state is durable.
    SnapshotTaken {
        /// The last entry of the snapshot.
        last: Position,
    },
    /// A snapshot was received and is durable.
    SnapshotReceived {
        /// The sender.
        from: u64,
        /// The sender's term.
        term: u64,
        /// The last entry of the snapshot.
        last: Position,
    },
    /// A snapshot transfer to a peer ended.
    SnapshotSent {
        /// The peer.
        peer: u64,
        /// The last entry of the snapshot that the peer has now. `None` if the transfer failed.
        last: Option<Position>,
    },
    /// The role, the term or the known leader changed.
    Role {
        /// The term.
        term: u64,
        /// The role.
        role: Role,
        /// The leader.
        leader: Option<u64>,
        /// The last entry of the log.
        last: Position,
    },
    /// Another configuration is in force.
    Members(MembersMark),
    /// Write to storage.
    Persist(Persist),
    /// The commit index advanced.
    Commit {
        /// The new commit index.
        index: u64,
    },
    /// Send a message.
    Send {
        /// The receiver.
        to: u64,
        /// The sender's term.
        term: u64,
        /// The content.
        says: MessageSummary,
    },
    /// Apply these entries.
    Apply {
        /// The first index.
        first: u64,
        /// The last index.
        last: u64,
    },
    /// Restore the state from a snapshot.
    Install {
        /// The last entry of the snapshot.
        last: Position,
    },
    /// Send a snapshot to a peer.
    SendSnapshot {
        /// The receiver.
        peer: u64,
        /// The snapshot must cover this entry.
        at_least: Position,
    },
    /// Cancel all outgoing snapshots.
    CancelSnapshots,
    /// Read entries for a peer from storage.
    Load {
        /// The peer.
        peer: u64,
        /// The first index.
        first: u64,
        /// The last index.
        last: u64,
    },
    /// Reads may be served.
    ReadReady {
        /// The number of reads.
        count: u64,
        /// The index that must be applied first.
        index: u64,
        /// Whether the reads rely on a lease.
        lease: bool,
    },
    /// A leadership transfer succeeded.
    Transferred {
        /// The new leader.
        leader: u64,
    },
    /// The outcome of proposals is known.
    Resolve {
        /// The number of proposals.
        count: u64,
        /// Their outcome.
        outcome: Resolution,
    },
    /// Requests were refused.
    Refuse {
        /// The number of requests.
        count: u64,
        /// The reason.
        reason: String,
    },
    /// A peer has lost entries that it had acknowledged.
    PeerRegressed {
        /// The peer.
        peer: u64,
        /// The last index that the peer had acknowledged.
        acknowledged: u64,
        /// The last index that the peer may still have.
        holds: u64,
    },
}

/// An atomic write to storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Persist {
    /// The number of the write.
    pub ticket: u64,
    /// First, truncate the log after this index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub truncate: Option<u64>,
    /// Then append these entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<EntryMark>,
    /// Save this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hard_state: Option<HardStateMark>,
    /// Save the mark of a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotNote>,
}

/// The mark of a durable snapshot. The log begins after `base`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotNote {
    /// The last entry of the snapshot.
    pub last: Position,
    /// The position before the first entry that is kept.
    pub base: Position,
}

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks the voters whether it would win an election.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Leads the group.
    Leader,
}

/// The outcome of proposals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resolution {
    /// Committed, the first one at this index.
    Committed(u64),
    /// Not executed: other entries were committed in their place.
    Superseded,
    /// Unknown.
    Unknown,
}

impl RecordKind {
    /// Returns whether this is an event. The effects that follow it, up to the next event of the
    /// node, belong to the same step.
    pub fn is_event(&self) -> bool {
        match self {
            Self::Start(_)
            | Self::Stop
            | Self::Crash
            | Self::Gap { .. }
            | Self::Timer
            | Self::Receive { .. }
            | Self::Propose { .. }
            | Self::Read { .. }
            | Self::ChangeMembership { .. }
            | Self::TransferLeadership { .. }
            | Self::Identified { .. }
            | Self::PeerGone { .. }
            | Self::Persisted { .. }
            | Self::StorageFailed
            | Self::Loaded { .. }
            | Self::Applied { .. }
            | Self::SnapshotTaken { .. }
            | Self::SnapshotReceived { .. }
            | Self::SnapshotSent { .. } => true,
            Self::Role { .. }
            | Self::Members(_)
            | Self::Persist(_)
            | Self::Commit { .. }
            | Self::Send { .. }
            | Self::Apply { .. }
            | Self::Install { .. }
            | Self::SendSnapshot { .. }
            | Self::CancelSnapshots
            | Self::Load { .. }
            | Self::ReadReady { .. }
            | Self::Transferred { .. }
            | Self::Resolve { .. }
            | Self::Refuse { .. }
            | Self::PeerRegressed { .. } => false,
        }
    }
}
