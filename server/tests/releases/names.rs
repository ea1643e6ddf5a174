//! The first release's names at the root of the crate `kontiki`. `cargo semver-checks` does not
//! guard them, because they are hidden from the documentation.

#[allow(unused_imports)] // The imports are the test.
use kontiki::{
    After, Answer, Applied, Builder, Change, ChangeError, ChangeMembershipError, ChangeSet, Claim,
    CodecError, Config, Consistency, Entries, Entry, FencingToken, HardState, Inbox, Incarnation,
    Index, Leadership, LeadershipWatch, LogPosition, LogReader, LogStore, Member, Members,
    MembersWatch, Membership, Meters, NewMember, Node, NodeId, Notice, Opened, OutgoingSnapshot,
    Parts, Payload, PeerStatus, Peers, ProposeError, ReadError, ReadPermit, Refused, RoleKind,
    Saved, Session, Snapshot, SnapshotOffer, SnapshotProgress, SnapshotSink, SnapshotSource,
    SnapshotStore, Standing, StartError, StateMachine, Status, StopReason, Term, TermRuns,
    TransferLeadershipError, Transport, Write, raft_core, raft_grpc, raft_storage, start, trace,
};

#[test]
fn renamed_types_are_the_present_ones() {
    use kontiki::membership::{AfterLeaving, MemberState};
    assert_eq!(Standing::Leaving(After::Learner), MemberState::Leaving(AfterLeaving::Learner));
    let last = LogPosition { term: Term(2), index: Index(3) };
    assert_eq!(Claim { last }, kontiki::storage::RepairTarget { last });
}
