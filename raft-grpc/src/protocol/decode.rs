//! Converts received protobuf messages to the core's Raft messages, and validates them at this
//! edge. Invalid input returns an error that names the field; nothing panics.
//!
//! One invalid message fails its whole batch. Terms and indexes have an upper limit (`fields.rs`).
//! The sender and the receiver come from the stream, so a message cannot claim others. The indexes
//! of appended entries follow from the previous index, so they have no gaps.

use kontiki_core::{
    Append, AppendReply, Envelope, Index, Instant, Message, NodeId, PollPurpose, Round,
};

use super::entries::{self, APPEND, PROPOSE};
use super::fields::{DecodeError, index, invalid, position, requests, term};
use super::proto::envelope::Message as Wire;
use super::{admin, proto, reason};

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
        Wire::HeartbeatReply(it) => Message::HeartbeatReply {
            round: Round(it.round),
            sent_at: Instant(it.sent_at),
            promise_ms: it.promise_ms,
        },
        Wire::Poll(poll) if poll.is_for_succession => Message::Poll(PollPurpose::Succession),
        Wire::Poll(_) => Message::Poll(PollPurpose::Transfer),
        Wire::RollCall(_) => Message::RollCall,
        Wire::PollReply(reply) => {
            Message::PollReply { asked: term("poll_reply.asked", reply.asked)? }
        }
        Wire::DeclineTransfer(_) => Message::DeclineTransfer,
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
