//! The Raft state machine of Kontiki, without I/O.
//!
//! [`Raft::handle`] takes an [`Event`] and returns [`Effect`]s, which the caller performs. Time and
//! randomness are arguments. The crate uses no I/O, clocks or threads, and builds without std.
//!
//! Comments cite the Raft paper ("In Search of an Understandable Consensus Algorithm", extended
//! version) as *Raft §5.3*, and Diego Ongaro's dissertation as *thesis §3.10*.
//!
//! | Rule | File |
//! |---|---|
//! | Terms: newer ones are adopted, older messages rejected (§5.1) | `raft/receive.rs` |
//! | Transitions between the roles (§5.2) | `raft/roles.rs` |
//! | Elections: when a node campaigns | `election_timer.rs` |
//! | Elections: the candidate, PreVote | `candidate.rs` |
//! | Elections: the conditions for granting a vote (§5.4.1) | `vote.rs` |
//! | Votes and acknowledgements are durable before they are sent | `node/outbox.rs` |
//! | AppendEntries on the follower (§5.3) | `follower.rs`, `log.rs` |
//! | Replication and the commit index (§5.3, §5.4.2) | `leader.rs`, `leader/replication.rs` |
//! | Linearizable reads: ReadIndex (§8, thesis §6.4) | `reads.rs`, `leader.rs` |
//! | Leases (thesis §6.4.1) | `lease.rs` |
//! | Membership changes: joint consensus (§6, thesis §4) | `leader/membership.rs`, `membership/change.rs` |
//! | Leadership transfer (thesis §3.10) | `leader/transfer.rs` |
//! | Leader priorities | `leader/priority.rs`, `straw_poll.rs` |
//! | Snapshots and log compaction (§7) | `node/history.rs` |
//! | InstallSnapshot: resumable transfer in chunks | `transfer.rs` |
//! | Rollback protection: a disk that was restored from an older copy | `raft/reports.rs` |
//! | Lost disks: only a recorded disk counts, and a new group needs every founder | `node/disks.rs`, `node/founding.rs` |
//! | A node that must stop for good | `stop.rs` |
//! | Quiescence: idle groups send no heartbeats | `raft/sleep.rs`, `leader/quiet.rs` |
//! | Outcomes of proposals | `proposals.rs`, `forwarded.rs` |
//! | A state machine that lags behind the commit index | `backlog.rs` |
//! | Slow and stalled disks | `pace.rs`, `election_timer/ballot.rs`, `leader/disks.rs` |
//! | CheckQuorum (thesis §6.2), and a leader that is heard but cannot commit | `leader.rs`, `leader/stall.rs` |
//! | Resignation: a leader that is heard steps down only for a successor | `leader/resignation.rs`, `straw_poll.rs`, `uplink.rs` |
//! | Invariants, checked after each event | `invariants.rs` |
// The `inline`, `cold` and `repr` attributes in this crate keep the path of a write short. Measure
// changes to them with `benches/pump.rs`.
#![cfg_attr(not(feature = "std"), no_std)]

extern crate alloc;

mod admin;
mod backlog;
mod candidate;
mod config;
mod configurations;
mod election_timer;
mod entry;
mod event;
mod follower;
mod forwarded;
mod group;
mod handshake;
mod id;
mod invariants;
mod knowledge;
mod leader;
mod lease;
mod log;
mod membership;
mod message;
mod node;
mod pace;
mod pauses;
mod peers;
mod ports;
mod progress;
mod proposals;
mod raft;
mod reads;
mod refusal;
mod report;
mod retention;
pub mod run;
mod saved;
mod stop;
mod straw_poll;
mod successor;
pub mod transfer;
mod untracked;
mod uplink;
mod view;
mod vote;

pub use admin::{AdminOutcome, AdminRequest};
pub use config::{Config, ConfigError, Lease};
pub use entry::{Entries, Entry, Payload};
pub use event::{Effect, Event, Outcome, RoleChange, RoleKind, Write};
pub use group::{Founding, GroupChange, GroupId, GroupWrite, HostMessage, ReplicaId, SavedReplica};
pub use id::{
    Incarnation, Index, Instant, LogPosition, NodeId, RequestId, Requests, Round, Term, Ticket,
};
pub use knowledge::{Contradiction, Knowledge};
pub use membership::{
    AfterLeaving, Change, ChangeError, ChangeSet, Member, MemberState, Membership,
    MembershipDecodeError, NewMember,
};
pub use message::{Append, AppendReply, Envelope, Lane, Message, PollPurpose};
pub use pauses::Pauses;
pub use ports::{
    LogReader, LogStore, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore,
    SnapshotStoreError, Transport,
};
pub use raft::{Raft, RestoreError};
pub use refusal::{Refusal, TransferError};
pub use report::PeerReport;
pub use saved::{HardState, RepairTarget, Saved, Snapshot, SnapshotMark, TermRuns};
pub use stop::Stop;
pub use view::PeerView;

/// Items that Kontiki's own crates share. They may change in any release.
#[doc(hidden)]
pub mod internal {
    /// The rules by which two nodes accept or refuse each other.
    pub mod handshake {
        pub use crate::handshake::*;
    }
    pub use crate::raft::restore_hosted;
    pub use crate::successor::{is_successor, successor_id};
}
