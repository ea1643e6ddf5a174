//! Receives Raft RPCs: applies the term rules (Raft §5.1) and leader stickiness (thesis §4.2.3),
//! then passes the message to the current role.
//!
//! A newer term makes the node a follower, except in a poll, a pre-vote or its granted reply (thesis §9.6).
//! While the node hears from a leader or has promised it a lease, it ignores vote requests, unless
//! a leadership transfer caused them. A message of an older term is rejected, but still completes a
//! forwarded request. A term that is implausibly far ahead is ignored.

use super::{Raft, Role};
use crate::admin::Caller;
use crate::candidate::CampaignReason;
use crate::election_timer::{Input, PreviousRole};
use crate::follower::{self, Follower};
use crate::reads::Reader;
use crate::straw_poll::{self, StrawPoll};
use crate::vote::Verdict;
use crate::{
    Contradiction, Envelope, Instant, LogPosition, Message, NodeId, PollPurpose, Refusal, Requests,
    Round, Snapshot, Stop, Term,
};

/// The maximum number of terms that a node can have missed. Each term is an election. At a hundred
/// elections per second, this many would take more than a year.
const TERMS_MISSED_MAX: u64 = 1 << 32;
/// The highest term that a node accepts before it knows its group, whose term may have jumped in
/// restores and recoveries.
const JOINING_TERM_MAX: u64 = (1 << 62) + TERMS_MISSED_MAX;

impl Raft {
    /// Returns whether messages of `term` are accepted. Those of a term too far ahead are ignored.
    ///
    /// Nodes adopt every newer term and never return to an older one (Raft §5.1), so a single
    /// message of the largest term, from a faulty node, would prevent all further elections.
    pub fn accepts_term(&self, term: Term) -> bool {
        term.0 <= self.node.term.0.saturating_add(TERMS_MISSED_MAX)
            || (term.0 <= JOINING_TERM_MAX && self.node.membership.members().is_empty())
    }

    /// Handles a message: checks its term (Raft §5.1), then passes it to the current role.
    pub(super) fn on_receive(&mut self, envelope: Envelope) {
        let Envelope { from, to, term, .. } = envelope;
        if to != self.node.id() || from == to || !self.accepts_term(term) {
            return;
        }
        if self.node.report_collector.is_some() {
            return; // This node does not know yet what it has promised; see `reports.rs`.
        }
        self.node.tell_timer(Input::Message(from));
        // Vote requests do not depose a leader that this node hears from (thesis §4.2.3). Pre-votes
        // and their granted replies change no term (thesis §9.6), and neither do polls.
        match envelope.message {
            Message::Poll(purpose) => return self.on_poll(from, term, purpose),
            Message::RollCall => return self.on_roll_call(from, term),
            Message::PollReply { asked } => return self.on_poll_reply(from, term, asked),
            Message::PreVote { last } => return self.on_pre_vote(from, term, last),
            // The leader itself told this candidate to campaign (thesis §3.10).
            Message::Vote { transfer: true, .. } => {}
            Message::Vote { .. } if self.node.has_granted_lease() => return,
            Message::Vote { .. } if term > self.node.term && self.hears_leader() => return,
            Message::PreVoteReply { asked, granted: true } => {
                return self.on_pre_vote_reply(from, asked, true);
            }
            _ => {}
        }
        if term < self.node.term {
            return self.on_older_term(from, term, &envelope.message);
        }
        if term > self.node.term {
            self.enter_term(term);
        }
        self.on_message(from, envelope.message);
    }

    /// Handles a complete snapshot from a leader. Its term is checked now, because the leader may
    /// have been deposed during the transfer.
    pub(super) fn on_snapshot_received(&mut self, from: NodeId, term: Term, snapshot: Snapshot) {
        if from == self.node.id() || term < self.node.term || !self.accepts_term(term) {
            return;
        }
        if self.node.report_collector.is_some() {
            return;
        }
        if term > self.node.term {
            self.enter_term(term);
        }
        if let Some(entry) = self.node.contradicted_by(snapshot.last) {
            return self.stop(Stop::Contradiction(Contradiction { leader: from, entry }));
        }
        if let Some((role, node)) = self.as_follower_of(from) {
            role.on_snapshot(node, from, snapshot);
        }
    }

    /// Adopts a newer term and becomes a follower in it (Raft §5.1).
    #[cold]
    pub(super) fn enter_term(&mut self, term: Term) {
        let previous_role = match self.role {
            Role::Leader(_) => PreviousRole::Leading,
            Role::Follower(Follower { leader: Some(_), .. }) => PreviousRole::Following,
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => PreviousRole::Waiting,
        };
        self.leave_role();
        self.node.advance_term(term);
        self.role = Role::Follower(Follower::new(&self.node, None));
        self.node.tell_timer(Input::NewerTerm(previous_role));
    }

    /// Handles TimeoutNow: starts an election at once and without a pre-vote, because the leader
    /// itself requests it (thesis §3.10).
    fn on_timeout_now(&mut self, from: NodeId) {
        let follows = matches!(&self.role, Role::Follower(role) if role.leader == Some(from));
        let id = self.node.id();
        if follows && self.node.membership.is_voter(id) && self.node.may_campaign() {
            self.become_candidate(CampaignReason::Transfer);
        }
    }

    /// Refuses requests that were forwarded to the leader of `term`, if this node was that leader.
    /// A request that the former leader has not seen will never be executed.
    fn refuse_forwarded(&mut self, from: NodeId, term: Term, session: u64, requests: Requests) {
        if self.node.accepts_forwarded(term, (from, session), requests) {
            let outcome = Err(Refusal::NotLeader { leader: self.leader() });
            self.node.send(from, Message::ProposeReply { requests, outcome });
        }
    }

    /// Handles a message of an older term. The reply carries the current term, so that an outdated
    /// leader or candidate steps down (Raft §5.1).
    #[cold]
    fn on_older_term(&mut self, from: NodeId, term: Term, message: &Message) {
        let answer = match *message {
            Message::Vote { .. } => Message::VoteReply { granted: false },
            // Rounds and log positions of an older term have no meaning in this one, whose leader
            // may be the same node. The reply therefore carries nothing but the term.
            Message::Heartbeat { .. } | Message::Append(_) => {
                Message::HeartbeatReply { round: Round::ZERO, sent_at: Instant(0), promise_ms: 0 }
            }
            // The leader of the older term reports the outcome of a forwarded request.
            Message::ProposeReply { requests, outcome } => {
                return self.node.on_propose_reply(requests, outcome, term, None);
            }
            Message::AdminReply { request, outcome } => {
                return self.node.on_admin_reply(request, outcome);
            }
            Message::Propose { session, requests, .. } => {
                return self.refuse_forwarded(from, term, session, requests);
            }
            Message::Admin { session, request, .. } => {
                return self.refuse_forwarded(from, term, session, Requests::one(request));
            }
            // No one waits for other replies of an older term. A follower that sent a request to
            // the leader of an older term learns of the new term from its next leader.
            _ => return,
        };
        self.node.send(from, answer);
    }

    #[inline(always)] // Avoids a copy of the message.
    fn on_message(&mut self, from: NodeId, message: Message) {
        match message {
            // Handled in `on_receive`.
            Message::PreVote { .. }
            | Message::Poll(_)
            | Message::RollCall
            | Message::PollReply { .. } => {}
            Message::PreVoteReply { asked, granted } => {
                self.on_pre_vote_reply(from, asked, granted);
            }
            Message::Vote { last, .. } => self.on_vote(from, last),
            Message::VoteReply { granted } => {
                if let Some(role) = self.role.candidacy() {
                    role.record_vote(from, granted);
                    if !granted {
                        self.node.tell_timer(Input::Refused);
                    }
                    self.try_become_leader();
                }
            }
            Message::Append(append) => {
                if !follower::is_well_formed(&append, self.node.term) {
                    return;
                }
                if let Some(entry) = follower::contradicted_by(&self.node, &append) {
                    return self.stop(Stop::Contradiction(Contradiction { leader: from, entry }));
                }
                if let Some((role, node)) = self.as_follower_of(from) {
                    role.on_append(node, from, append);
                }
            }
            Message::Heartbeat { commit, round, sent_at } => {
                if let Some((role, node)) = self.as_follower_of(from) {
                    role.on_heartbeat(node, from, commit, (round, sent_at));
                }
            }
            Message::Commit { commit } => {
                if let Some((role, node)) = self.as_follower_of(from) {
                    role.on_commit(node, from, commit);
                }
            }
            Message::ReadReply { read_id, index } => {
                if let Role::Follower(role) = &mut self.role {
                    role.on_read_reply(&mut self.node, read_id, index);
                }
            }
            Message::ProposeReply { requests, outcome } => {
                if let Role::Follower(role) = &mut self.role {
                    role.on_propose_reply(&self.node, requests);
                }
                let leader = self.leader();
                self.node.on_propose_reply(requests, outcome, self.node.term, leader);
            }
            Message::Propose { session, requests, entries } => match self.as_leader() {
                Some((role, node)) => role.on_forwarded(node, (from, session), requests, entries),
                None => self.refuse_forwarded(from, self.node.term, session, requests),
            },
            Message::Admin { session, request, operation } => {
                let (term, requests) = (self.node.term, Requests::one(request));
                match self.as_leader() {
                    Some((role, node)) => {
                        if node.accepts_forwarded(term, (from, session), requests) {
                            role.on_admin(node, Caller::Remote(from, request), operation);
                        }
                    }
                    None => self.refuse_forwarded(from, term, session, requests),
                }
            }
            Message::AdminReply { request, outcome } => self.node.on_admin_reply(request, outcome),
            Message::TimeoutNow => self.on_timeout_now(from),
            Message::AppendReply(reply) => {
                if let Some((role, node)) = self.as_leader() {
                    role.on_append_reply(node, from, reply);
                }
            }
            Message::HeartbeatReply { round, sent_at, promise_ms } => {
                if let Some((role, node)) = self.as_leader() {
                    role.on_heartbeat_reply(node, from, (round, sent_at), promise_ms);
                }
            }
            Message::DeclineTransfer => {
                if let Some((role, node)) = self.as_leader() {
                    role.on_declined(node, from);
                }
            }
            Message::Read { read_id } => {
                if let Some((role, node)) = self.as_leader() {
                    role.on_read(node, Reader::Remote { peer: from, read_id });
                }
            }
        }
    }

    #[cold]
    fn on_vote(&mut self, candidate: NodeId, last: LogPosition) {
        if self.node.on_vote(candidate, last) == Verdict::Refused {
            return;
        }
        match &mut self.role {
            // Raft §5.2: granting a vote resets the election timeout.
            Role::Follower(_) => self.node.tell_timer(Input::Reset),
            Role::PreCandidate(_) => self.become_follower(None),
            Role::Candidate(_) | Role::Leader(_) => {} // Unreachable: they voted for themselves.
        }
    }

    #[cold]
    fn on_poll(&mut self, from: NodeId, term: Term, purpose: PollPurpose) {
        if let Role::Follower(role) = &mut self.role
            && (role.leader, term) == (Some(from), self.node.term)
            && !role.delays_leader(&self.node)
        {
            StrawPoll::on_asked(&mut role.poll, &mut self.node, from, purpose);
        }
    }

    #[cold]
    fn on_roll_call(&mut self, from: NodeId, asked: Term) {
        let is_slow = matches!(&self.role, Role::Follower(role) if role.delays_leader(&self.node));
        if !is_slow && straw_poll::could_vote(&self.node) {
            self.node.send(from, Message::PollReply { asked });
        }
    }

    #[cold]
    fn on_poll_reply(&mut self, from: NodeId, term: Term, asked: Term) {
        let node = &mut self.node;
        if asked != node.term {
            return;
        }
        match &mut self.role {
            Role::Leader(role) if term == asked => {
                let stays = role.on_poll_reply(node, from);
                if !stays {
                    self.become_follower(None);
                }
            }
            Role::Follower(Follower { leader: Some(leader), poll: Some(poll), .. }) => {
                poll.on_reply(node, *leader, from, term);
            }
            _ => {}
        }
    }

    #[cold]
    fn on_pre_vote(&mut self, candidate: NodeId, term: Term, last: LogPosition) {
        let hears_leader = self.hears_leader() || self.node.has_granted_lease();
        if self.node.on_pre_vote(candidate, term, last, hears_leader) == Verdict::Granted {
            self.postpone_early_election(candidate);
        } else if matches!(self.role, Role::PreCandidate(_)) && last < self.node.log.last() {
            self.node.tell_timer(Input::RivalBehind);
        } else if self.leader().is_none()
            && self.node.has_granted_lease()
            && last >= self.node.log.last()
        {
            self.node.tell_timer(Input::RivalEarly);
        }
    }

    fn on_pre_vote_reply(&mut self, from: NodeId, asked: Term, granted: bool) {
        if let Role::PreCandidate(role) = &mut self.role
            && asked == self.node.term
        {
            role.record_vote(from, granted);
            self.node.awaited_founders.0.retain(|founder| !granted || *founder != from);
            if role.wins(&self.node) {
                self.become_candidate(CampaignReason::Timeout);
            } else if !granted {
                // The voter has not noticed the loss of the leader yet, or has a longer log.
                self.node.tell_timer(Input::Refused);
            }
        }
    }

    /// Gives the candidate of a granted pre-vote time to win, if this node is about to start an
    /// early election too. If both have started, the node with the higher id withdraws, because they
    /// would split the vote.
    fn postpone_early_election(&mut self, candidate: NodeId) {
        match &mut self.role {
            Role::Follower(_) => self.node.tell_timer(Input::PreVoteGranted),
            Role::PreCandidate(role) if candidate < self.node.id() && !role.has_withdrawn => {
                role.has_withdrawn = self.node.election_timer.has_early_elections();
                self.node.tell_timer(Input::Withdrawn);
            }
            Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => {}
        }
    }
}
