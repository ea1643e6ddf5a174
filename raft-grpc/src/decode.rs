//! Decodes Raft messages. Invalid input returns an error that names the field; nothing panics.

use kontiki_core::{
    Append, AppendReply, Envelope, Index, Instant, LogPosition, MembershipDecodeError, Message,
    NodeId, RequestId, Requests, Round, Term,
};

use crate::entries::{self, APPEND, PROPOSE};
use crate::proto::envelope::Message as Wire;
use crate::{admin, proto, reason};

/// An invalid message from a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not a protobuf message of this protocol.
    #[error("not a protobuf message of this protocol: {0}")]
    Malformed(String),
    /// A required field is missing, or has a value from a newer protocol version.
    #[error("{0} is missing, or from a newer protocol version")]
    Missing(&'static str),
    /// A field has an invalid value.
    #[error("{field} is {value}: {rule}")]
    Invalid {
        /// The name of the field in `raft.proto`.
        field: &'static str,
        /// Its value.
        value: u64,
        /// The violated rule.
        rule: &'static str,
    },
    /// An entry has an invalid membership.
    #[error(transparent)]
    Membership(#[from] MembershipDecodeError),
}

impl From<DecodeError> for tonic::Status {
    fn from(error: DecodeError) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

/// Decodes the root group's messages in a batch that was sent by `from` to `to`.
pub(crate) fn batch(
    batch: proto::Batch,
    from: NodeId,
    to: NodeId,
) -> Result<Vec<Envelope>, DecodeError> {
    batch.envelopes.into_iter().map(|wire| envelope(wire, from, to)).collect()
}

pub(crate) fn envelope(
    wire: proto::Envelope,
    from: NodeId,
    to: NodeId,
) -> Result<Envelope, DecodeError> {
    if wire.group != 0 {
        return Err(invalid("envelope.group", wire.group, "only group 0 is supported"));
    }
    let term = term("envelope.term", wire.term)?;
    let message = message(wire.message.ok_or(DecodeError::Missing("envelope.message"))?)?;
    Ok(Envelope { from, to, term, message })
}

fn message(wire: Wire) -> Result<Message, DecodeError> {
    Ok(match wire {
        Wire::PreVote(it) => {
            Message::PreVote { last: position("pre_vote.last", it.last_term, it.last_index)? }
        }
        Wire::PreVoteReply(it) => Message::PreVoteReply {
            asked: term("pre_vote_reply.asked", it.asked)?,
            granted: it.granted,
        },
        Wire::Vote(it) => {
            let last = position("vote.last", it.last_term, it.last_index)?;
            Message::Vote { last, transfer: it.transfer }
        }
        Wire::VoteReply(it) => Message::VoteReply { granted: it.granted },
        Wire::Append(it) => Message::Append(append(it)?),
        Wire::AppendReply(it) => Message::AppendReply(append_reply(it)?),
        Wire::Heartbeat(it) => Message::Heartbeat {
            commit: index("heartbeat.commit", it.commit)?,
            round: Round(it.round),
            sent_at: Instant(it.sent_at),
        },
        Wire::HeartbeatReply(it) => {
            Message::HeartbeatReply { round: Round(it.round), sent_at: Instant(it.sent_at) }
        }
        Wire::TimeoutNow(_) => Message::TimeoutNow,
        Wire::Commit(it) => Message::Commit { commit: index("commit.commit", it.commit)? },
        Wire::Read(it) => Message::Read { read_id: Round(it.read_id) },
        Wire::ReadReply(it) => Message::ReadReply {
            read_id: Round(it.read_id),
            index: index("read_reply.index", it.index)?,
        },
        Wire::Propose(it) => propose(it)?,
        Wire::ProposeReply(it) => propose_reply(it)?,
        Wire::Admin(it) => admin::decode(it)?,
        Wire::AdminReply(it) => admin::decode_reply(it)?,
    })
}

/// The largest accepted term, index and length. At a million entries per second, a log reaches it
/// after two thousand years. Logs store numbers up to 128 times as large, so a node that continues
/// from this one neither overflows nor writes a number that it cannot read back.
const NUMBER_MAX: u64 = 1 << 56;

pub(crate) fn number(field: &'static str, value: u64) -> Result<u64, DecodeError> {
    match value {
        0..=NUMBER_MAX => Ok(value),
        _ => Err(invalid(field, value, "above the limit of 2^56")),
    }
}

pub(crate) fn term(field: &'static str, value: u64) -> Result<Term, DecodeError> {
    number(field, value).map(Term)
}

pub(crate) fn index(field: &'static str, value: u64) -> Result<Index, DecodeError> {
    number(field, value).map(Index)
}

pub(crate) fn position(
    field: &'static str,
    term_value: u64,
    index_value: u64,
) -> Result<LogPosition, DecodeError> {
    Ok(LogPosition { term: term(field, term_value)?, index: index(field, index_value)? })
}

fn append(wire: proto::Append) -> Result<Append, DecodeError> {
    let previous = position("append.previous", wire.previous_term, wire.previous_index)?;
    let indexes = previous.index.0 + 1..;
    let entries = entries::decode(wire.runs, wire.payloads, indexes.map(Index), APPEND)?;
    Ok(Append { previous, entries, commit: index("append.commit", wire.commit)? })
}

fn append_reply(wire: proto::AppendReply) -> Result<AppendReply, DecodeError> {
    use proto::append_reply::Outcome;
    Ok(match wire.outcome.ok_or(DecodeError::Missing("append_reply.outcome"))? {
        Outcome::Matched(matched) => {
            AppendReply::Accept { matched: index("append_reply.matched", matched)? }
        }
        Outcome::Reject(it) => AppendReply::Reject {
            previous: index("append_reply.reject.previous_index", it.previous_index)?,
            hint: position("append_reply.reject.hint", it.hint_term, it.hint_index)?,
            repairing: it.repairing,
        },
    })
}

fn propose(wire: proto::Propose) -> Result<Message, DecodeError> {
    let no_index = std::iter::repeat(Index::ZERO);
    let entries = entries::decode(wire.runs, wire.payloads, no_index, PROPOSE)?;
    let first = wire.first_request;
    let requests = requests("propose.first_request", first, entries.len() as u64)?;
    Ok(Message::Propose { session: wire.session, requests, entries })
}

fn propose_reply(wire: proto::ProposeReply) -> Result<Message, DecodeError> {
    use proto::propose_reply::Outcome;
    let requests = requests("propose_reply.first_request", wire.first_request, wire.count)?;
    let outcome = match wire.outcome.ok_or(DecodeError::Missing("propose_reply.outcome"))? {
        Outcome::Index(value) => Ok(index("propose_reply.index", value)?),
        Outcome::Refusal(it) => {
            let missing = DecodeError::Missing("propose_reply.refusal.reason");
            Err(reason::decode(it).ok_or(missing)?)
        }
    };
    Ok(Message::ProposeReply { requests, outcome })
}

pub(crate) fn requests(
    field: &'static str,
    first: u64,
    count: u64,
) -> Result<Requests, DecodeError> {
    if count == 0 {
        return Err(invalid(field, first, "there must be at least one request"));
    }
    if first.checked_add(count).is_none() {
        return Err(invalid(field, first, "the request numbers overflow"));
    }
    Ok(Requests { first: RequestId(first), count })
}

pub(crate) fn invalid(field: &'static str, value: u64, rule: &'static str) -> DecodeError {
    DecodeError::Invalid { field, value, rule }
}
