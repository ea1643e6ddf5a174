//! The first release's names at the root of the crate `kontiki`. `cargo semver-checks` does not
//! guard them, because they are hidden from the documentation.

use kontiki::codec::CodecError;
use kontiki::machine::{
    Applied, Config, Entry, Inbox, Meters, Opened, Parts, Payload, ProposeError, ReadPermit,
    Refused, StateMachine,
};
use kontiki::membership::{
    Change, ChangeError, ChangeMembershipError, ChangeSet, Member, Members, MembersWatch,
    Membership, NewMember, TransferLeadershipError,
};
use kontiki::sessions::{Answer, Session};
use kontiki::status::{
    FencingToken, Leadership, LeadershipWatch, PeerStatus, RoleKind, SnapshotProgress, Status,
};
use kontiki::storage::{
    Entries, HardState, LogPosition, LogReader, LogStore, Saved, Snapshot, SnapshotOffer,
    SnapshotSink, SnapshotSource, SnapshotStore, TermRuns, Write,
};
use kontiki::transport::{Incarnation, Notice, OutgoingSnapshot, Peers, Transport};
#[allow(unused_imports)] // The imports are the test.
use kontiki::{
    After, Builder, Claim, Consistency, Index, Node, NodeId, ReadError, Standing, StartError,
    StopReason, Term, start, trace,
};
use kontiki::{kontiki_core, kontiki_grpc, kontiki_storage};

#[test]
fn renamed_types_are_the_present_ones() {
    use kontiki::membership::{AfterLeaving, MemberState};
    assert_eq!(Standing::Leaving(After::Learner), MemberState::Leaving(AfterLeaving::Learner));
    let last = LogPosition { term: Term(2), index: Index(3) };
    assert_eq!(Claim { last }, kontiki::storage::RepairTarget { last });
}
