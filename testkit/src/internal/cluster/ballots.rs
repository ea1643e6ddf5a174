//! Records how each node has answered each request for its vote.
//!
//! The answer is read from the core. Only the reason is derived, from the voter's state before the request.

use std::fmt;

use kontiki_core::{Effect, Event, LogPosition, Message, NodeId, Raft, Term};

/// The answer of one node to one request for its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ballot {
    /// The node that was asked.
    pub voter: u64,
    /// The node that asked.
    pub candidate: u64,
    /// The term of the request. A pre-vote has the term that the candidate is still in.
    pub term: Term,
    /// True for a pre-vote, which binds nobody.
    pub is_pre_vote: bool,
    /// The reason for a refusal, or `None` if the vote was granted.
    pub refusal: Option<VoteRefusal>,
}

/// The reason why a node did not grant its vote. If several apply, this is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum VoteRefusal {
    /// The voter is in this later term (Raft §5.1).
    LaterTerm(Term),
    /// The voter has voted for this other node in the term (Raft §5.2).
    VotedFor(u64),
    /// The candidate's log is less up to date than the voter's (Raft §5.4.1).
    LogBehind {
        /// The last entry of the candidate.
        candidate: LogPosition,
        /// The last entry of the voter.
        voter: LogPosition,
    },
    /// The voter is this leader, or has heard from it lately (thesis §4.2.3).
    HasLeader(u64),
    /// The voter cannot vote now, because it waits for its disk, for a vote that it has just granted to
    /// take effect, or for the end of a lease.
    NotReady,
}

/// A request for a vote, and the state of the voter before it.
pub(super) struct Request {
    ballot: Ballot,
    term: Term,
    vote: Option<NodeId>,
    leader: Option<NodeId>,
    voter_last: LogPosition,
    candidate_last: LogPosition,
}

impl Request {
    /// Returns `None` unless the event asks for the vote of this node.
    pub(super) fn of(voter: &Raft, event: &Event) -> Option<Self> {
        let Event::Receive(envelope) = event else { return None };
        let (Message::PreVote { last } | Message::Vote { last, .. }) = envelope.message else {
            return None;
        };
        let ballot = Ballot {
            voter: voter.id().get(),
            candidate: envelope.from.get(),
            term: envelope.term,
            is_pre_vote: matches!(envelope.message, Message::PreVote { .. }),
            refusal: None,
        };
        Some(Self {
            ballot,
            term: voter.term(),
            vote: voter.vote(),
            leader: voter.leader(),
            voter_last: voter
                .repair_target()
                .map_or(voter.last(), |end| end.last.max(voter.last())),
            candidate_last: last,
        })
    }

    /// Returns the answer of a voter that has handled the request with these effects.
    pub(super) fn answer(self, voter: &Raft, effects: &[Effect]) -> Ballot {
        let reply = effects.iter().find_map(|effect| match effect {
            Effect::Send(envelope) => match envelope.message {
                Message::PreVoteReply { granted, .. } | Message::VoteReply { granted } => {
                    Some(granted)
                }
                _ => None,
            },
            _ => None,
        });
        let Ballot { candidate, term, is_pre_vote, .. } = self.ballot;
        // A granted vote is sent only once it is durable.
        let has_voted = (voter.term(), voter.vote().map(NodeId::get)) == (term, Some(candidate));
        let refusal = match reply {
            Some(true) => None,
            None if has_voted && !is_pre_vote => None,
            Some(false) => Some(self.rejection()),
            None => Some(self.silence()),
        };
        Ballot { refusal, ..self.ballot }
    }

    fn rejection(&self) -> VoteRefusal {
        let Ballot { candidate, term, is_pre_vote, .. } = self.ballot;
        match self.vote.map(NodeId::get) {
            _ if self.term > term => VoteRefusal::LaterTerm(self.term),
            Some(other) if !is_pre_vote && self.term == term && other != candidate => {
                VoteRefusal::VotedFor(other)
            }
            _ if self.candidate_last < self.voter_last => {
                VoteRefusal::LogBehind { candidate: self.candidate_last, voter: self.voter_last }
            }
            _ => self.silence(),
        }
    }

    fn silence(&self) -> VoteRefusal {
        self.leader.map_or(VoteRefusal::NotReady, |leader| VoteRefusal::HasLeader(leader.get()))
    }
}

/// Writes a line such as `N2 refuses N1 its vote in t3: it has voted for N4`.
impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { voter, candidate, term, is_pre_vote, refusal } = self;
        let vote = if *is_pre_vote { "pre-vote" } else { "vote" };
        match refusal {
            None => write!(f, "N{voter} grants N{candidate} its {vote} in {term:?}"),
            Some(reason) => {
                write!(f, "N{voter} refuses N{candidate} its {vote} in {term:?}: {reason}")
            }
        }
    }
}

impl fmt::Display for VoteRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LaterTerm(term) => write!(f, "it is in the later term {term:?}"),
            Self::VotedFor(other) => write!(f, "it has voted for N{other}"),
            Self::LogBehind { candidate, voter } => {
                write!(f, "its log ends at {voter:?}, and the candidate's at {candidate:?}")
            }
            Self::HasLeader(leader) => write!(f, "it believes that N{leader} still leads"),
            Self::NotReady => f.write_str("it waits for its disk, an election or a lease"),
        }
    }
}
