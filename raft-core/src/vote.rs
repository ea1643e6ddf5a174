//! RequestVote and PreVote on the voter's side (Raft §5.2, §5.4.1; thesis §9.6). Votes for other
//! nodes are granted only here.
//!
//! A voter grants one vote per term, to the first candidate whose log is up to date, and sends the
//! grant only once the vote is durable. A log that has lost entries counts with its former end.
//!
//! A pre-vote needs an up-to-date log too, but changes no state. A voter also refuses it while it
//! hears a leader, while its disk is stalled, and while its last vote is being synced.

use crate::node::{Node, Promise};
use crate::{LogPosition, Message, NodeId, Term};

impl Node {
    /// Handles a RequestVote of the current term (Raft §5.2, §5.4.1).
    ///
    /// A voter grants one vote per term, to the first candidate whose log is up to date. A damaged
    /// log counts with the length that it had before. The reply is sent once the vote is durable.
    /// The candidate need not be a member of the configuration that this node knows, because the
    /// candidate may know a newer one (Raft §6). Requests that would depose a leader that is still
    /// heard are ignored earlier, in `raft/receive.rs`.
    pub(crate) fn on_vote(&mut self, candidate: NodeId, last: LogPosition) -> Verdict {
        let can_vote = self.vote.is_none_or(|vote| vote == candidate);
        if !can_vote || !self.is_up_to_date(last) {
            self.send(candidate, Message::VoteReply { granted: false });
            return Verdict::Refused;
        }
        self.cast_vote(candidate);
        self.send_when_durable(candidate, Promise::Vote);
        Verdict::Granted
    }

    /// Handles a PreVote request (thesis §9.6): would this node vote for `candidate` in term
    /// `asked`?
    ///
    /// The reply changes no state and is not binding. A rejection carries this node's term, which
    /// the candidate adopts if it is newer. Otherwise nodes in different terms could reject each
    /// other forever.
    pub(crate) fn on_pre_vote(
        &mut self,
        candidate: NodeId,
        asked: Term,
        last: LogPosition,
        hears_leader: bool,
    ) -> Verdict {
        // With a stalled disk, this node could not make a vote durable.
        let may_vote =
            !hears_leader && !self.is_stalled() && !self.election_timer.is_syncing_vote();
        let granted = may_vote && asked >= self.term && self.is_up_to_date(last);
        self.send(candidate, Message::PreVoteReply { asked, granted });
        if granted { Verdict::Granted } else { Verdict::Refused }
    }

    /// Returns whether a candidate's log is at least as up to date as this one (Raft §5.4.1): its
    /// last term is later, or equal with at least the same length.
    fn is_up_to_date(&self, last: LogPosition) -> bool {
        last >= self.required_log_end()
    }
}

/// The answer to a vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Granted,
    Refused,
}
