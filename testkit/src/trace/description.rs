//! Formats records as short descriptions.

use super::{MessageSummary, Persist, Position, Record, RecordKind, Resolution, Role};

impl std::fmt::Display for Description<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&describe(&self.0.what))
    }
}

/// Displays a record as a short description, without its node and time.
#[derive(Clone, Copy, Debug)]
pub struct Description<'a>(pub &'a Record);

fn at(position: &Position) -> String {
    format!("{}:{}", position.1, position.0)
}

fn describe(what: &RecordKind) -> String {
    match what {
        RecordKind::Start(start) => format!(
            "starts in term {}, log up to {}, applied {}",
            start.hard_state.term,
            at(&start.last),
            start.applied
        ),
        RecordKind::Stop => "stops".into(),
        RecordKind::Crash => "crashes".into(),
        RecordKind::Gap { records } => format!("{records} records are missing"),
        RecordKind::Timer => "the timer fires".into(),
        RecordKind::Receive { from, term, says } => {
            format!("receives from N{from}, term {term}: {}", describe_message(says))
        }
        RecordKind::Send { to, term, says } => {
            format!("sends to N{to}, term {term}: {}", describe_message(says))
        }
        RecordKind::Propose { count } => format!("{count} proposals"),
        RecordKind::Read { count, lease: true } => format!("{count} lease reads"),
        RecordKind::Read { count, lease: false } => format!("{count} reads"),
        RecordKind::ChangeMembership { changes } => {
            format!("{changes} membership changes requested")
        }
        RecordKind::TransferLeadership { to: Some(to) } => {
            format!("leadership transfer to N{to} requested")
        }
        RecordKind::TransferLeadership { to: None } => "leadership transfer requested".into(),
        RecordKind::Identified { peer, .. } => format!("N{peer} is identified by its disk"),
        RecordKind::PeerGone { peer } => format!("the process of N{peer} has ended"),
        RecordKind::Persisted { ticket } => format!("write {ticket} is durable"),
        RecordKind::StorageFailed => "storage has failed".into(),
        RecordKind::Loaded { peer, count } => format!("{count} entries loaded for N{peer}"),
        RecordKind::Applied { index } => format!("applied up to {index}"),
        RecordKind::SnapshotTaken { last } => format!("snapshot up to {} taken", at(last)),
        RecordKind::SnapshotReceived { from, last, .. } => {
            format!("snapshot up to {} received from N{from}", at(last))
        }
        RecordKind::SnapshotSent { peer, last: Some(last) } => {
            format!("snapshot up to {} sent to N{peer}", at(last))
        }
        RecordKind::SnapshotSent { peer, last: None } => {
            format!("snapshot transfer to N{peer} failed")
        }
        RecordKind::Role { term, role, leader, .. } => match (role, leader) {
            (Role::Leader, _) => format!("leader in term {term}"),
            (Role::Candidate, _) => format!("candidate in term {term}"),
            (Role::PreCandidate, _) => format!("pre-candidate in term {term}"),
            (Role::Follower, Some(leader)) => format!("follower of N{leader} in term {term}"),
            (Role::Follower, None) => format!("follower without a leader in term {term}"),
        },
        RecordKind::Members(members) => {
            let joint = if members.outgoing.is_empty() { "" } else { " (joint)" };
            format!("voters {:?}{joint}", members.voters)
        }
        RecordKind::Persist(write) => format!("write {}:{}", write.ticket, describe_write(write)),
        RecordKind::Commit { index } => format!("committed up to {index}"),
        RecordKind::Apply { first, last } => format!("apply {first} to {last}"),
        RecordKind::Install { last } => format!("install the snapshot up to {}", at(last)),
        RecordKind::SendSnapshot { peer, at_least } => {
            format!("send a snapshot up to {} or later to N{peer}", at(at_least))
        }
        RecordKind::CancelSnapshots => "cancel all snapshot transfers".into(),
        RecordKind::Load { peer, first, last } => format!("load {first} to {last} for N{peer}"),
        RecordKind::ReadReady { count, index, lease } => {
            let lease = if *lease { " under a lease" } else { "" };
            format!("{count} reads ready at {index}{lease}")
        }
        RecordKind::Transferred { leader } => format!("leadership transferred to N{leader}"),
        RecordKind::Resolve { count, outcome: Resolution::Committed(first) } => {
            format!("{count} proposals committed from {first}")
        }
        RecordKind::Resolve { count, outcome: Resolution::Superseded } => {
            format!("{count} proposals superseded")
        }
        RecordKind::Resolve { count, outcome: Resolution::Unknown } => {
            format!("{count} requests with unknown outcome")
        }
        RecordKind::Refuse { count, reason } => format!("{count} requests refused: {reason}"),
        RecordKind::PeerRegressed { peer, acknowledged, holds } => {
            format!("N{peer} regressed from {acknowledged} to {holds}")
        }
    }
}

fn describe_write(write: &Persist) -> String {
    let mut text = String::new();
    if let Some(last) = write.truncate {
        text.push_str(&format!(" truncate after {last},"));
    }
    if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) {
        text.push_str(&format!(" entries {}:{} to {}:{},", first.0, first.1, last.0, last.1));
    }
    if let Some(state) = write.hard_state {
        let vote = state.vote.map_or("none".to_owned(), |vote| format!("N{vote}"));
        text.push_str(&format!(" term {}, vote {vote}, commit {},", state.term, state.commit));
    }
    if let Some(note) = write.snapshot {
        text.push_str(&format!(" snapshot up to {},", at(&note.last)));
    }
    text.trim_end_matches(',').to_owned()
}

fn describe_message(says: &MessageSummary) -> String {
    match says {
        MessageSummary::PreVote { last } => format!("PreVote, log up to {}", at(last)),
        MessageSummary::PreVoteReply { granted: true, .. } => "PreVote granted".into(),
        MessageSummary::PreVoteReply { granted: false, .. } => "PreVote rejected".into(),
        MessageSummary::Vote { last, .. } => format!("RequestVote, log up to {}", at(last)),
        MessageSummary::VoteReply { granted: true } => "vote granted".into(),
        MessageSummary::VoteReply { granted: false } => "vote rejected".into(),
        MessageSummary::Append { previous, count, commit } => {
            format!("append {count} entries after {}, commit {commit}", at(previous))
        }
        MessageSummary::Accept { matched } => format!("accepted up to {matched}"),
        MessageSummary::Reject { previous, hint } => {
            format!("rejected after {previous}, hint {}", at(hint))
        }
        MessageSummary::Heartbeat { commit, .. } => format!("heartbeat, commit {commit}"),
        MessageSummary::HeartbeatReply { .. } => "heartbeat reply".into(),
        MessageSummary::TimeoutNow => "TimeoutNow".into(),
        MessageSummary::Poll => "poll".into(),
        MessageSummary::RollCall => "roll call".into(),
        MessageSummary::PollReply { .. } => "poll reply".into(),
        MessageSummary::DeclineTransfer => "declines a transfer".into(),
        MessageSummary::Commit { commit } => format!("commit {commit}"),
        MessageSummary::Read { .. } => "read index request".into(),
        MessageSummary::ReadReply { index, .. } => format!("read index {index}"),
        MessageSummary::Propose { count, .. } => format!("forwarded proposals: {count}"),
        MessageSummary::ProposeReply { index: Some(index), .. } => {
            format!("proposals appended at {index}")
        }
        MessageSummary::ProposeReply { index: None, .. } => "proposals refused".into(),
        MessageSummary::Admin { .. } => "forwarded membership change or leadership transfer".into(),
        MessageSummary::AdminReply { .. } => {
            "membership change or leadership transfer ended".into()
        }
    }
}
