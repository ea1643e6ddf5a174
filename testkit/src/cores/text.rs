//! Describes nodes and messages.

use std::fmt;

use kontiki_core::{AppendReply, Envelope, Index, Message, RoleKind};

use super::{Ballot, Cores};

/// All results of [`kind`].
pub(super) const KINDS: [&str; 20] = [
    "pre-vote",
    "pre-vote-reply",
    "vote",
    "vote-reply",
    "append",
    "append-reply",
    "heartbeat",
    "heartbeat-reply",
    "commit",
    "timeout-now",
    "poll",
    "roll-call",
    "poll-reply",
    "decline-transfer",
    "read",
    "read-reply",
    "propose",
    "propose-reply",
    "admin",
    "admin-reply",
];

impl Cores {
    /// Describes a node in one line, such as `N2 follower t3 of N1, commit 4, last 5:t3`.
    #[track_caller]
    pub fn status(&self, node: u64) -> String {
        let id = self.id(node);
        let member = self.cluster.member(id);
        let Some(raft) = member.raft() else { return format!("{id:?} down") };
        let role = match raft.role() {
            RoleKind::Follower => "follower",
            RoleKind::PreCandidate => "pre-candidate",
            RoleKind::Candidate => "candidate",
            RoleKind::Leader => "leader",
        };
        let mut line = format!("{id:?} {role} {:?}", raft.term());
        if let (RoleKind::Follower, Some(leader)) = (raft.role(), raft.leader()) {
            line += &format!(" of {leader:?}");
        }
        line += &format!(", commit {}, last {:?}", raft.commit_index(), raft.last());
        if raft.base().index > Index::ZERO {
            line += &format!(", begins after {:?}", raft.base());
        }
        if let Some(target) = raft.repair_target() {
            line += &format!(", recovering up to {:?}", target.last);
        }
        if member.is_up() { line } else { line + ", paused" }
    }
}

/// Lists the nodes with their pending writes, the messages in flight, and the votes for the last
/// candidate's term.
impl fmt::Display for Cores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, member) in self.cluster.members() {
            match member.store().pending().len() {
                0 => writeln!(f, "{}", self.status(id.get()))?,
                writes => writeln!(f, "{}, pending writes: {writes}", self.status(id.get()))?,
            }
        }
        let network = self.cluster.links();
        write!(f, "messages in flight: {}", network.waiting().count())?;
        network.waiting().try_for_each(|(_, envelope)| {
            let held = if network.is_held((envelope.from, envelope.to)) { " (held)" } else { "" };
            write!(f, "\n  {}{held}", describe(envelope))
        })?;
        let Some(last) = self.ballots().last() else { return Ok(()) };
        f.write_str("\nvotes:")?;
        let election = |ballot: &Ballot| (ballot.term, ballot.is_pre_vote);
        let mut latest = self.ballots().iter().filter(|ballot| election(ballot) == election(last));
        latest.try_for_each(|ballot| write!(f, "\n  {ballot}"))
    }
}

/// Describes a message in one line, such as `N1>N2 t3 vote last 5:t2`. The first three words are a
/// [pattern](super#patterns) that selects it.
pub fn describe(envelope: &Envelope) -> String {
    let Envelope { from, to, term, message } = envelope;
    let vote = |granted: bool| if granted { "granted" } else { "rejected" };
    let what = match message {
        Message::PreVote { last } => format!("last {last:?}"),
        Message::Vote { last, transfer: false } => format!("last {last:?}"),
        Message::Vote { last, transfer: true } => format!("transfer, last {last:?}"),
        Message::PreVoteReply { granted, .. } => vote(*granted).into(),
        Message::VoteReply { granted } => vote(*granted).into(),
        Message::Append(append) => format!(
            "after {:?}, {} entries, commit {}",
            append.previous,
            append.entries.len(),
            append.commit
        ),
        Message::AppendReply(AppendReply::Accept { matched }) => format!("match {matched}"),
        Message::AppendReply(AppendReply::Reject { previous, hint, repairing }) => {
            let repairing = if *repairing { ", repairing" } else { "" };
            format!("reject {previous}, hint {hint:?}{repairing}")
        }
        Message::Heartbeat { commit, round, .. } => format!("commit {commit}, {round:?}"),
        Message::HeartbeatReply { round, .. } => format!("{round:?}"),
        Message::Commit { commit } => format!("{commit}"),
        Message::TimeoutNow | Message::RollCall | Message::DeclineTransfer => String::new(),
        Message::Poll(purpose) => format!("{purpose:?}"),
        Message::PollReply { asked } => format!("for {asked:?}"),
        Message::Read { .. } => String::new(), // The request number is random.
        Message::ReadReply { index, .. } => format!("index {index}"),
        Message::Propose { requests, .. } => format!("{} entries", requests.count),
        Message::ProposeReply { outcome, .. } => match outcome {
            Ok(first) => format!("index {first}"),
            Err(reason) => format!("{reason:?}"),
        },
        Message::Admin { operation, .. } => format!("{operation:?}"),
        Message::AdminReply { outcome, .. } => format!("{outcome:?}"),
    };
    let line = format!("{from:?}>{to:?} {term:?} {} {what}", kind(message));
    line.trim_end().into()
}

/// Returns the name of a message type.
pub(super) fn kind(message: &Message) -> &'static str {
    match message {
        Message::PreVote { .. } => "pre-vote",
        Message::PreVoteReply { .. } => "pre-vote-reply",
        Message::Vote { .. } => "vote",
        Message::VoteReply { .. } => "vote-reply",
        Message::Append(_) => "append",
        Message::AppendReply(_) => "append-reply",
        Message::Heartbeat { .. } => "heartbeat",
        Message::HeartbeatReply { .. } => "heartbeat-reply",
        Message::Commit { .. } => "commit",
        Message::TimeoutNow => "timeout-now",
        Message::Poll(_) => "poll",
        Message::RollCall => "roll-call",
        Message::PollReply { .. } => "poll-reply",
        Message::DeclineTransfer => "decline-transfer",
        Message::Read { .. } => "read",
        Message::ReadReply { .. } => "read-reply",
        Message::Propose { .. } => "propose",
        Message::ProposeReply { .. } => "propose-reply",
        Message::Admin { .. } => "admin",
        Message::AdminReply { .. } => "admin-reply",
    }
}
