//! The form of a Raft message in an execution trace: one variant for each kind of message, with
//! plain numbers instead of the core's types.
//!
//! Entries are only counted, so a trace contains no commands. The records of the log writes
//! identify the entries instead. The serde names are part of the trace format.

use kontiki_core::{Append, AppendReply, Message};
use serde::{Deserialize, Serialize};

use super::Position;

/// The content of a message. Entries are only counted. The records of writes identify them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the fields have the same names as those of the messages")]
pub enum MessageSummary {
    /// Asks whether the receiver would vote for the sender.
    PreVote { last: Position },
    /// The reply to `PreVote`.
    PreVoteReply { asked: u64, granted: bool },
    /// Requests a vote.
    Vote {
        last: Position,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        transfer: bool,
    },
    /// The reply to `Vote`. A granted vote is durable.
    VoteReply { granted: bool },
    /// Appends entries.
    Append { previous: Position, count: u64, commit: u64 },
    /// The reply to `Append`: the logs match up to this index, durably.
    Accept { matched: u64 },
    /// The reply to `Append`: the logs do not match.
    Reject { previous: u64, hint: Position },
    /// A heartbeat.
    Heartbeat { commit: u64, round: u64, sent_at: u64 },
    /// The reply to `Heartbeat`.
    HeartbeatReply { round: u64 },
    /// Starts an election at once.
    TimeoutNow,
    /// Announces a commit index.
    Commit { commit: u64 },
    /// Requests a read index.
    Read {
        #[serde(rename = "question")]
        read_id: u64,
    },
    /// The reply to `Read`.
    ReadReply {
        #[serde(rename = "question")]
        read_id: u64,
        index: u64,
    },
    /// Forwards proposals.
    Propose { first: u64, count: u64 },
    /// The reply to `Propose`: the index of the first entry, or `None` if the proposals were
    /// refused.
    ProposeReply { first: u64, index: Option<u64> },
    /// A forwarded membership change or leadership transfer.
    Admin { request: u64 },
    /// The outcome of an accepted [`Admin`](Self::Admin).
    AdminReply { request: u64 },
    /// Asks a voter whether it could win an election.
    Poll,
    /// Asks a voter for a sign of life.
    RollCall,
    /// Says yes to `Poll` or `RollCall`.
    PollReply { asked: u64 },
    /// Declines leadership transfers.
    DeclineTransfer,
}

impl MessageSummary {
    pub(super) fn of(message: &Message) -> Self {
        match message {
            Message::PreVote { last } => Self::PreVote { last: (*last).into() },
            Message::PreVoteReply { asked, granted } => {
                Self::PreVoteReply { asked: asked.0, granted: *granted }
            }
            Message::Vote { last, transfer } => {
                Self::Vote { last: (*last).into(), transfer: *transfer }
            }
            Message::VoteReply { granted } => Self::VoteReply { granted: *granted },
            Message::Append(Append { previous, entries, commit }) => Self::Append {
                previous: (*previous).into(),
                count: entries.len() as u64,
                commit: commit.0,
            },
            Message::AppendReply(AppendReply::Accept { matched }) => {
                Self::Accept { matched: matched.0 }
            }
            Message::AppendReply(AppendReply::Reject { previous, hint, .. }) => {
                Self::Reject { previous: previous.0, hint: (*hint).into() }
            }
            Message::Heartbeat { commit, round, sent_at } => {
                Self::Heartbeat { commit: commit.0, round: round.0, sent_at: sent_at.0 }
            }
            Message::HeartbeatReply { round, .. } => Self::HeartbeatReply { round: round.0 },
            Message::TimeoutNow => Self::TimeoutNow,
            Message::Poll(_) => Self::Poll,
            Message::RollCall => Self::RollCall,
            Message::PollReply { asked } => Self::PollReply { asked: asked.0 },
            Message::DeclineTransfer => Self::DeclineTransfer,
            Message::Commit { commit } => Self::Commit { commit: commit.0 },
            Message::Read { read_id } => Self::Read { read_id: read_id.0 },
            Message::ReadReply { read_id, index } => {
                Self::ReadReply { read_id: read_id.0, index: index.0 }
            }
            Message::Propose { requests, entries, .. } => {
                Self::Propose { first: requests.first.0, count: entries.len() as u64 }
            }
            Message::Admin { request, .. } => Self::Admin { request: request.0 },
            Message::AdminReply { request, .. } => Self::AdminReply { request: request.0 },
            Message::ProposeReply { requests, outcome } => Self::ProposeReply {
                first: requests.first.0,
                index: outcome.ok().map(|index| index.0),
            },
        }
    }
}
