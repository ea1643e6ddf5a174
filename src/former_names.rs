//! The names that the first release had at the root of this crate. They keep working, but the
//! documentation shows only their present paths.
//!
//! Each line hides itself, because rustdoc ignores `hidden` on the glob that exports them all.

#[doc(hidden)]
pub use kontiki_core as raft_core;
#[cfg(feature = "grpc-plaintext")]
#[doc(hidden)]
pub use kontiki_grpc as raft_grpc;
#[cfg(feature = "wal")]
#[doc(hidden)]
pub use kontiki_storage as raft_storage;

#[doc(hidden)]
pub use crate::codec::CodecError;
#[doc(hidden)]
pub use crate::machine::{
    Applied, Config, Entry, Inbox, Parts, Payload, ProposeError, ReadPermit, Refused, StateMachine,
    start,
};
#[cfg(feature = "wal")]
#[doc(hidden)]
pub use crate::machine::{Meters, Opened};
#[doc(hidden)]
pub use crate::membership::{
    AfterLeaving as After, Change, ChangeError, ChangeMembershipError, ChangeSet, Member,
    MemberState as Standing, Members, MembersWatch, Membership, NewMember, TransferLeadershipError,
};
#[doc(hidden)]
pub use crate::sessions::{Answer, Session};
#[doc(hidden)]
pub use crate::status::{
    FencingToken, Leadership, LeadershipWatch, PeerStatus, RoleKind, SnapshotProgress, Status,
};
#[doc(hidden)]
pub use crate::storage::{
    Entries, HardState, LogPosition, LogReader, LogStore, RepairTarget as Claim, Saved, Snapshot,
    SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore, TermRuns, Write,
};
#[doc(hidden)]
pub use crate::transport::{Incarnation, Notice, OutgoingSnapshot, Transport};
