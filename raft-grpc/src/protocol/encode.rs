//! Converts the core's Raft messages to protobuf, field by field; `decode.rs` is the inverse.
//! Encoding cannot fail, and validates nothing.
//!
//! The sender and the receiver are not sent, because they are properties of the stream. Neither are
//! the indexes of entries, which follow from the previous index. `entries.rs` encodes the entries.

use kontiki_core::{
    Append, AppendReply, Envelope, Index, LogPosition, Message, PollPurpose, Refusal,
};

use super::entries::{self};
use super::proto::envelope::Message as Wire;
use super::{admin, proto, reason};

/// Encodes a batch of messages. The sender and the receiver are properties of the stream.
pub(crate) fn batch(envelopes: impl ExactSizeIterator<Item = Envelope>) -> proto::Batch {
    let envelopes = envelopes.map(envelope).collect();
    proto::Batch { envelopes, ..Default::default() }
}

pub(crate) fn envelope(envelope: Envelope) -> proto::Envelope {
    let message = message(envelope.message);
    proto::Envelope { group: 0, term: envelope.term.0, message: Some(message) }
}

fn message(message: Message) -> Wire {
    match message {
        Message::PreVote { last } => {
            Wire::PreVote(proto::PreVote { last_term: last.term.0, last_index: last.index.0 })
        }
        Message::PreVoteReply { asked, granted } => {
            Wire::PreVoteReply(proto::PreVoteReply { asked: asked.0, granted })
        }
        Message::Vote { last, transfer } => {
            let (last_term, last_index) = (last.term.0, last.index.0);
            Wire::Vote(proto::Vote { last_term, last_index, transfer })
        }
        Message::VoteReply { granted } => Wire::VoteReply(proto::VoteReply { granted }),
        Message::Append(it) => Wire::Append(append(it)),
        Message::AppendReply(it) => Wire::AppendReply(append_reply(it)),
        Message::Heartbeat { commit, round, sent_at } => Wire::Heartbeat(proto::Heartbeat {
            commit: commit.0,
            round: round.0,
            sent_at: sent_at.0,
        }),
        Message::HeartbeatReply { round, sent_at, promise_ms } => {
            Wire::HeartbeatReply(proto::HeartbeatReply {
                round: round.0,
                sent_at: sent_at.0,
                promise_ms,
            })
        }
        Message::Poll(purpose) => {
            Wire::Poll(proto::Poll { is_for_succession: purpose == PollPurpose::Succession })
        }
        Message::RollCall => Wire::RollCall(proto::RollCall {}),
        Message::PollReply { asked } => Wire::PollReply(proto::PollReply { asked: asked.0 }),
        Message::DeclineTransfer => Wire::DeclineTransfer(proto::DeclineTransfer {}),
        Message::TimeoutNow => Wire::TimeoutNow(proto::TimeoutNow {}),
        Message::Commit { commit } => Wire::Commit(proto::Commit { commit: commit.0 }),
        Message::Read { read_id } => Wire::Read(proto::Read { read_id: read_id.0 }),
        Message::ReadReply { read_id, index } => {
            Wire::ReadReply(proto::ReadReply { read_id: read_id.0, index: index.0 })
        }
        Message::Propose { session, requests, entries } => {
            let (runs, payloads) = entries::encode(&entries);
            Wire::Propose(proto::Propose {
                session,
                first_request: requests.first.0,
                runs,
                payloads,
            })
        }
        Message::ProposeReply { requests, outcome } => Wire::ProposeReply(proto::ProposeReply {
            first_request: requests.first.0,
            count: requests.count,
            outcome: Some(propose_outcome(outcome)),
        }),
        Message::Admin { session, request, operation } => {
            Wire::Admin(admin::encode(session, request, operation))
        }
        Message::AdminReply { request, outcome } => {
            Wire::AdminReply(admin::encode_reply(request, outcome))
        }
    }
}

fn append(Append { previous, entries, commit }: Append) -> proto::Append {
    let LogPosition { term, index } = previous;
    let (runs, payloads) = entries::encode(&entries);
    proto::Append {
        previous_term: term.0,
        previous_index: index.0,
        commit: commit.0,
        runs,
        payloads,
    }
}

fn append_reply(reply: AppendReply) -> proto::AppendReply {
    use proto::append_reply::Outcome;
    let outcome = match reply {
        AppendReply::Accept { matched } => Outcome::Matched(matched.0),
        AppendReply::Reject { previous, hint, repairing } => Outcome::Reject(proto::Reject {
            previous_index: previous.0,
            hint_term: hint.term.0,
            hint_index: hint.index.0,
            repairing,
        }),
    };
    proto::AppendReply { outcome: Some(outcome) }
}

fn propose_outcome(outcome: Result<Index, Refusal>) -> proto::propose_reply::Outcome {
    use proto::propose_reply::Outcome;
    match outcome {
        Ok(index) => Outcome::Index(index.0),
        Err(refusal) => Outcome::Refusal(reason::encode(refusal)),
    }
}
