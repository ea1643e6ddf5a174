//! The names that the first release had at the root of this crate. They keep working, but the
//! documentation shows only their present paths.

pub use kontiki_core as raft_core;
#[cfg(feature = "grpc")]
pub use kontiki_grpc as raft_grpc;
#[cfg(feature = "wal")]
pub use kontiki_storage as raft_storage;

pub use crate::codec::CodecError;
pub use crate::machine::{
    Applied, Config, Entry, Inbox, Parts, Payload, ProposeError, ReadPermit, Refused, StateMachine,
    start,
};
#[cfg(all(feature = "wal", feature = "grpc"))]
pub use crate::machine::{Meters, Opened};
pub use crate::membership::{
    AfterLeaving as After, Change, ChangeError, ChangeMembershipError, ChangeSet, Member,
    MemberState as Standing, Members, MembersWatch, Membership, NewMember, TransferLeadershipError,
};
pub use crate::sessions::{Answer, Session};
pub use crate::status::{
    FencingToken, Leadership, LeadershipWatch, PeerStatus, RoleKind, SnapshotProgress, Status,
};
pub use crate::storage::{
    Entries, HardState, LogPosition, LogReader, LogStore, RepairTarget as Claim, Saved, Snapshot,
    SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore, TermRuns, Write,
};
pub use crate::transport::{Incarnation, Notice, OutgoingSnapshot, Transport};
