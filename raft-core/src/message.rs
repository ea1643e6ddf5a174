//! The Raft RPCs as one-way messages: RequestVote, PreVote, AppendEntries, heartbeats, TimeoutNow,
//! ReadIndex, polls and forwarded requests, each with its reply if it has one.
//!
//! Every message carries its sender's term, and may be lost, duplicated, delayed or reordered. Each
//! kind belongs to one of two *lanes*, which a transport sends separately. Elections, heartbeats
//! and reads use the *control* lane, so that they never wait behind entries. Entries use the *bulk*
//! lane, and so do the messages that must stay in order with them.
//!
//! InstallSnapshot uses a separate stream; see `transfer.rs`.

use crate::{
    AdminOutcome, AdminRequest, Entries, Index, Instant, LogPosition, NodeId, Refusal, RequestId,
    Requests, Round, Term,
};

/// A message with its sender, receiver and term. Messages may be lost, duplicated, delayed and
/// reordered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's term at the time of sending. Every message carries it (Raft §5.1).
    pub term: Term,
    /// The content.
    pub message: Message,
}

/// The content of a message.
#[doc(alias = "RPC")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[repr(u8)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in the next term (thesis §9.6). Changes
    /// no state.
    #[doc(alias = "MsgPreVote")]
    PreVote {
        /// The last entry of the sender's log.
        last: LogPosition,
    },
    /// The reply to a pre-vote.
    PreVoteReply {
        /// The term of the request.
        asked: Term,
        /// Whether the receiver would vote for the candidate.
        granted: bool,
    },
    /// RequestVote (Raft §5.2), for the term of the envelope.
    #[doc(alias("RequestVote", "MsgVote"))]
    Vote {
        /// The last entry of the candidate's log.
        last: LogPosition,
        /// Whether the leader told the candidate to campaign (thesis §3.10). Voters then grant the
        /// vote although they hear from a leader.
        transfer: bool,
    },
    /// The reply to RequestVote. A granted vote is durable before the reply is sent.
    #[doc(alias("RequestVoteResponse", "MsgVoteResp"))]
    VoteReply {
        /// Whether the vote was granted.
        granted: bool,
    },
    /// AppendEntries (Raft §5.3).
    #[doc(alias("AppendEntries", "MsgApp"))]
    Append(Append),
    /// The reply to AppendEntries.
    AppendReply(AppendReply),
    /// A heartbeat (Raft §5.2). The reply never waits for a disk.
    #[doc(alias = "MsgHeartbeat")]
    Heartbeat {
        /// The leader's commit index, but not beyond what the receiver is known to have.
        commit: Index,
        /// The newest round in which the leader confirms its leadership (thesis §6.4).
        round: Round,
        /// The time of sending by the leader's clock.
        sent_at: Instant,
    },
    /// The reply to a heartbeat.
    HeartbeatReply {
        /// The round of the heartbeat.
        round: Round,
        /// The time at which the heartbeat was sent, by the leader's clock.
        sent_at: Instant,
        /// The time for which the follower promises to elect no other leader, for
        /// [leases](crate::Config::lease). It may be zero.
        promise_ms: u32,
    },
    /// Tells the receiver to start an election at once, to transfer leadership (thesis §3.10).
    #[doc(alias("MsgTimeoutNow", "leadership transfer"))]
    TimeoutNow,
    /// Announces a commit index that no append carries. There is no reply: if the message is lost,
    /// the next append or heartbeat makes up for it.
    Commit {
        /// The leader's commit index, but not beyond what the receiver is known to have.
        commit: Index,
    },
    /// Requests a read index from the leader (thesis §6.4).
    #[doc(alias("ReadIndex", "MsgReadIndex"))]
    Read {
        /// The follower's number for the request, never used before.
        read_id: Round,
    },
    /// The reply to [`Read`](Self::Read). It serves the reads that the follower had when it first
    /// sent the request.
    ReadReply {
        /// The follower's number for the request.
        read_id: Round,
        /// The read index.
        index: Index,
    },
    /// Forwards a proposal to the leader.
    #[doc(alias = "MsgProp")]
    Propose {
        /// A number that changes with every restart of the follower. Together with `requests`, it
        /// identifies duplicates of this message.
        session: u64,
        /// The follower's numbers for the requests, one for each entry.
        requests: Requests,
        /// The proposed entries.
        entries: Entries,
    },
    /// The reply to a forwarded proposal. It is sent before the append that carries the entries,
    /// and in order with it.
    ProposeReply {
        /// The follower's numbers for the requests.
        requests: Requests,
        /// The index of the first entry in the log of the leader of this term, or the reason why
        /// the proposal was refused.
        outcome: Result<Index, Refusal>,
    },
    /// Forwards a membership change or a leadership transfer to the leader. The leader refuses it
    /// with a [`ProposeReply`](Self::ProposeReply).
    Admin {
        /// As in [`Propose`](Self::Propose).
        session: u64,
        /// The follower's id for the request.
        request: RequestId,
        /// The change or the transfer.
        operation: AdminRequest,
    },
    /// The outcome of a forwarded membership change or leadership transfer.
    AdminReply {
        /// The follower's id for the request.
        request: RequestId,
        /// The outcome.
        outcome: AdminOutcome,
    },
    /// The leader asks a voter whether it could win an election. Changes no term.
    Poll(PollPurpose),
    /// A polled voter asks another voter for a sign of life. Changes no term.
    RollCall,
    /// Says yes to a poll or a roll call. There is no reply that says no. Changes no term.
    PollReply {
        /// The term of the request.
        asked: Term,
    },
    /// A follower declines leadership transfers for an election timeout, because its state machine is
    /// behind.
    DeclineTransfer,
}

/// The reason for a [poll](Message::Poll).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum PollPurpose {
    /// A transfer by priority. The leader would vote for the polled voter.
    Transfer,
    /// A resignation. The majority must do without the leader.
    Succession,
}

/// AppendEntries (Raft §5.3). Without entries, it is a probe or announces a commit index.
#[doc(alias = "AppendEntries")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Append {
    /// The position before the first entry.
    #[doc(alias("prevLogIndex", "prevLogTerm"))]
    pub previous: LogPosition,
    /// Consecutive entries, beginning at `previous.index + 1`.
    pub entries: Entries,
    /// The leader's commit index.
    #[doc(alias = "leaderCommit")]
    pub commit: Index,
}

impl Append {
    /// Returns the last index up to which this message proves the logs to match.
    pub fn last_covered(&self) -> Index {
        Index(self.previous.index.0 + self.entries.len() as u64)
    }
}

/// The reply to AppendEntries.
#[doc(alias("AppendEntriesResponse", "MsgAppResp"))]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum AppendReply {
    /// The logs match, and the entries are durable.
    Accept {
        /// The last index that is known to match.
        matched: Index,
    },
    /// The logs do not match at `previous`.
    Reject {
        /// The index of the `previous` that did not match.
        previous: Index,
        /// The last position at which the logs may match. It skips a whole term at a time (Raft
        /// §5.3).
        hint: LogPosition,
        /// Whether the sender knows that its log is damaged. It may lack entries that it once
        /// acknowledged, and needs them again.
        repairing: bool,
    },
}

/// The urgency of a message. Transports send the two kinds separately, so that urgent messages do
/// not wait behind entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Elections, heartbeats and read rounds.
    Control,
    /// Entries, and messages that must stay in order with them.
    Bulk,
}

impl Message {
    /// Returns the lane of the message.
    pub fn lane(&self) -> Lane {
        match self {
            Self::PreVote { .. }
            | Self::PreVoteReply { .. }
            | Self::Vote { .. }
            | Self::VoteReply { .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::Poll(_)
            | Self::RollCall
            | Self::PollReply { .. }
            | Self::Read { .. }
            | Self::ReadReply { .. } => Lane::Control,
            Self::Append(_)
            | Self::AppendReply(_)
            | Self::Commit { .. }
            // Must arrive after the entries that bring the receiver's log up to date.
            | Self::TimeoutNow
            | Self::DeclineTransfer
            | Self::Propose { .. }
            | Self::ProposeReply { .. }
            | Self::Admin { .. }
            | Self::AdminReply { .. } => Lane::Bulk,
        }
    }
}
