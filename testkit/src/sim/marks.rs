//! Coverage marks: situations that the simulator should reach. A run counts each one that it
//! reaches. A situation that no run reaches shows a gap in the generated plans.

use std::collections::BTreeMap;

macro_rules! marks {
    ($($name:ident $text:literal,)+) => {
        /// A situation that the simulator should reach.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mark {
            $(#[doc = $text] $name,)+
        }

        impl Mark {
            /// All marks.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns a description.
            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

marks! {
    CrashInJointConsensus "a node crashes in a joint configuration",
    LeaderLostInJointConsensus "the leader crashes in a joint configuration",
    JointConsensusLeft "a group leaves a joint configuration",
    ChangeUndone "an uncommitted membership change is truncated by another leader",
    ChangeDone "a membership change completes",
    LearnerPromoted "a learner is promoted to voter",
    VoterRemoved "a voter loses its vote",
    MemberRemoved "a member is removed",
    RemovedStops "a removed node stops",
    OldTermNotCounted "a leader does not commit a replicated entry of an old term (figure 8)",
    EntriesOverwritten "a follower truncates entries that its leader does not have",
    UncommittedEntriesLeft "a leader steps down with uncommitted entries",
    ElectionLost "a candidate loses its election",
    PreVoteLost "a pre-candidate does not start an election",
    TwoLeaders "two leaders of different terms exist at once",
    QuorumLost "a leader steps down because it cannot reach a quorum",
    TransferDone "a leadership transfer completes",
    TransferFailed "a leadership transfer times out",
    TransferOldLeaderPaused "a leader is paused during a leadership transfer",
    ProposalForwarded "a follower forwards a proposal",
    ProposalSuperseded "a proposal is superseded",
    ProposalUnknown "a proposal has an unknown outcome",
    LeaseRead "a read is served under a lease",
    LeaseReadConfirmed "a lease read is confirmed by a quorum instead",
    CallRefused "a call is refused because there is no leader",
    SnapshotTaken "a snapshot is taken and the log is truncated",
    SnapshotInstalled "a snapshot replaces the state of a node",
    SnapshotDuringPartition "a snapshot is installed during a network partition",
    SnapshotResumed "a snapshot transfer resumes",
    SnapshotStaleChunk "a chunk of an outdated snapshot transfer arrives",
    SnapshotDuplicateChunk "a duplicate snapshot chunk arrives",
    SnapshotTransferFailed "a snapshot transfer fails",
    SnapshotRestored "a starting node restores its own snapshot",
    StateResumed "a durable state machine resumes from its own state",
    TruncatedWithoutSnapshot "the log is truncated up to the state of a durable state machine",
    BuiltForPeer "a snapshot of a durable state machine is built for a peer",
    BuildFailed "a snapshot could not be built",
    TornTail "an incomplete last batch is truncated after a power cut",
    UnacknowledgedSurvives "an unacknowledged batch survives a crash",
    CrashInPersist "a node crashes during a write to its log",
    CrashInSnapshot "a node crashes while a snapshot is written",
    OldSnapshotsDeleted "old snapshots are deleted",
    DamageRepairStarted "a node with a damaged log starts and requests repair",
    DamageRepaired "a damaged log is fully repaired",
    DamageFatal "a damaged log cannot be opened because a vote may be lost",
    SnapshotLost "a node needs a snapshot that is damaged or missing",
    StorageFailed "a write or a sync fails, and the node stops",
    DiskFull "a disk is full, and the node stops",
    LeaderYieldedStalled "a leader steps down because its disk is stalled",
    WipedRefused "a node with a replaced disk is rejected",
    MemberReplaced "a member with a lost disk is removed",
    SessionRetryAnswered "a retry is answered from the session table",
    SessionExpired "a session expires",
    OldTermMessage "a message of an old term arrives",
    LeaderReplacedWhilePaused "a new leader is elected while the old one is paused",
    AllDown "all nodes are down at once",
    QuorumLostToDamage "too many logs are damaged to elect a leader",
}

/// The number of times each mark was reached.
pub type Marks = BTreeMap<Mark, u64>;
