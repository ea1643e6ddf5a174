//! The texts of a message, and of a refused vote.

use kontiki_testkit::trace::{MessageSummary as Says, Position};

use super::State;

/// Returns the label of a message. `style.css` chooses its colour by that.
pub fn label(says: &Says) -> &'static str {
    match says {
        Says::PreVote { .. } => "pre-vote?",
        Says::Vote { .. } => "vote?",
        Says::PreVoteReply { granted: true, .. } | Says::VoteReply { granted: true } => "yes",
        Says::PreVoteReply { .. } | Says::VoteReply { .. } => "no",
        Says::Accept { .. } => "ok",
        Says::Reject { .. } => "mismatch",
        Says::ReadReply { .. } | Says::ProposeReply { .. } | Says::AdminReply { .. } => "reply",
        _ => kind(says),
    }
}

/// Returns the kind of a message. A reply has that of its request.
pub fn kind(says: &Says) -> &'static str {
    match says {
        Says::Heartbeat { .. } | Says::HeartbeatReply { .. } => "heartbeat",
        Says::PreVote { .. } | Says::PreVoteReply { .. } => "pre-vote",
        Says::Vote { .. } | Says::VoteReply { .. } => "vote",
        Says::Poll | Says::RollCall | Says::PollReply { .. } => "poll",
        Says::TimeoutNow | Says::DeclineTransfer => "take over",
        Says::Append { .. } | Says::Accept { .. } | Says::Reject { .. } => "append",
        Says::Commit { .. } => "commit",
        Says::Read { .. } | Says::ReadReply { .. } => "read",
        Says::Propose { .. } | Says::ProposeReply { .. } => "forward",
        Says::Admin { .. } | Says::AdminReply { .. } => "forward",
    }
}

/// Describes the content of a message, with the names of the Raft paper.
pub fn content(term: u64, says: &Says) -> String {
    let answer = |granted: bool| if granted { "granted" } else { "refused" };
    let text = match *says {
        Says::PreVote { last } => format!("PreVote, my log ends with {}", entry(last)),
        Says::PreVoteReply { granted, .. } => format!("pre-vote {}", answer(granted)),
        Says::Vote { last, .. } => format!("RequestVote, my log ends with {}", entry(last)),
        Says::VoteReply { granted } => format!("vote {}", answer(granted)),
        Says::Append { previous, count, commit } => {
            format!("AppendEntries, {count} after {}, commit index {commit}", entry(previous))
        }
        Says::Accept { matched } => format!("my log matches up to entry {matched}"),
        Says::Reject { previous, hint } => {
            format!("my log differs at entry {previous}, and may match at {}", entry(hint))
        }
        Says::Heartbeat { commit, .. } => format!("heartbeat, commit index {commit}"),
        Says::HeartbeatReply { .. } => "reply to a heartbeat".into(),
        Says::TimeoutNow => "TimeoutNow, campaign at once".into(),
        Says::Poll => "could you win an election?".into(),
        Says::RollCall => "could you vote?".into(),
        Says::PollReply { .. } => "yes, I could".into(),
        Says::DeclineTransfer => "I am behind, so do not make me the leader".into(),
        Says::Commit { commit } => format!("the commit index is {commit}"),
        Says::Read { .. } => "request for a read index".into(),
        Says::ReadReply { index, .. } => format!("read after applying entry {index}"),
        Says::Propose { .. } => "forwarded write".into(),
        Says::ProposeReply { index: Some(index), .. } => format!("your write is entry {index}"),
        Says::ProposeReply { index: None, .. } => "your request is refused".into(),
        Says::Admin { .. } => "forwarded change of the members or the leader".into(),
        Says::AdminReply { .. } => "outcome of your change".into(),
    };
    format!("Term {term}: {text}.")
}

/// Explains why a voter refuses a candidate of `term` whose log ends at `last` (Raft §5.2, §5.4.1).
pub fn refusal(voter: &State, term: u64, last: Position) -> String {
    let own = voter.last_entry();
    if term < voter.term {
        format!("term {term} is over")
    } else if (last.0, last.1) < (own.0, own.1) {
        format!("{} is less up to date than its {}", entry(last), entry(own))
    } else if voter.vote.is_some() {
        format!("it has no vote left in term {term}")
    } else {
        "it knows of entries that the candidate lacks".into()
    }
}

fn entry(Position(term, index): Position) -> String {
    if index == 0 { "no entry".into() } else { format!("entry {index} of term {term}") }
}
