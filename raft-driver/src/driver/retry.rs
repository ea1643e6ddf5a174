//! Retries requests that were refused or superseded because the leader changed.
//!
//! Only a request that was certainly not executed is retried, and only until its deadline:
//!
//! - A proposal, if another leader's entry has replaced it, during a leadership transfer, or if it
//!   has missed the leader and this node forwards proposals.
//! - A read, if it has missed the leader.
//! - A membership change or a transfer, after the same refusals as a proposal, or while the leader
//!   is not ready for it.
//!
//! Any other refusal goes to the caller at once. Retries wait for a reachable leader, with a
//! backoff.

use kontiki_core::{
    ChangeError, Entries, Instant, Refusal, RequestId, Requests, RoleKind, TransferError,
};

use super::pending::{PendingRequest, Request};
use super::{Call, Driver, Kind, ReadKind, RequestResult, Work};
use crate::threshold::Threshold;

/// The most bytes of commands that are proposed together. A larger command is proposed alone.
const PROPOSAL_BYTES_MAX: Threshold = Threshold { usual: 256 << 10, shrunk: 256 };

impl<W> Driver<W> {
    /// Returns the reason why the leader cannot take proposals now, if there is one.
    pub(super) fn proposal_refusal(&self) -> Option<Refusal> {
        let raft = &self.raft;
        let is_leaving =
            || raft.role() == RoleKind::Leader && !raft.membership().is_voter(raft.id());
        if raft.transferring_to().is_some() || is_leaving() || self.clock_wait.is_some() {
            return Some(Refusal::Transferring);
        }
        self.read_refusal()
    }

    /// Returns the reason why the leader cannot confirm reads now, if there is one.
    pub(super) fn read_refusal(&self) -> Option<Refusal> {
        let is_there = self.raft.leader().is_some() && self.is_leader_reachable;
        (!is_there).then_some(Refusal::NotLeader { leader: None })
    }

    /// Keeps refused requests that a leader may take later. Ends the others.
    pub(super) fn refuse(
        &mut self,
        now: Instant,
        requests: Requests,
        reason: Refusal,
        work: &mut Work<W>,
    ) {
        let is_without_leader = matches!(reason, Refusal::NotLeader { .. });
        let proposals_wait =
            reason == Refusal::Transferring || is_without_leader && self.raft.forwards_proposals();
        let is_busy = matches!(
            reason,
            Refusal::Change(ChangeError::TooEarly | ChangeError::InProgress)
                | Refusal::Transfer(TransferError::InProgress)
        );
        if proposals_wait || is_without_leader || is_busy {
            self.pending.pause(now);
        }
        let result = RequestResult::Refused(reason);
        self.keep_pending(now, requests, reason, result, work, |kind| match kind {
            Kind::Proposal => proposals_wait,
            Kind::Read(_) => is_without_leader,
            Kind::Admin(..) => proposals_wait || is_busy,
        });
    }

    /// Keeps proposals in whose place another leader's entries were committed.
    pub(super) fn supersede(&mut self, now: Instant, requests: Requests, work: &mut Work<W>) {
        let reason = Refusal::NotLeader { leader: None };
        let is_proposal = |kind: &Kind| matches!(kind, Kind::Proposal);
        self.keep_pending(now, requests, reason, RequestResult::Superseded, work, is_proposal);
    }

    /// Keeps the requests that `can_wait` and have time left. Ends the others with `result`.
    fn keep_pending(
        &mut self,
        now: Instant,
        requests: Requests,
        reason: Refusal,
        result: RequestResult,
        work: &mut Work<W>,
        can_wait: impl Fn(&Kind) -> bool,
    ) {
        let (pending, commands) = (&mut self.pending, &self.commands);
        self.waiters.take(requests, |offset, Call { kind, until, waiter }| {
            let request = match kind {
                _ if now >= until || !can_wait(&kind) => None,
                Kind::Proposal => {
                    commands.get(RequestId(requests.first.0 + offset)).map(Request::Propose)
                }
                Kind::Read(kind) => Some(Request::Read(kind)),
                Kind::Admin(operation, allowed) => Some(Request::Admin(operation, allowed)),
            };
            match request {
                Some(request) => pending.add(PendingRequest { request, reason, until, waiter }),
                None => work.ended.push((waiter, result.clone())),
            }
        });
        self.commands.end(requests);
    }

    /// Refuses pending requests whose deadline has passed, and sends the others to the leader if it
    /// can take them.
    pub(super) fn retry(&mut self, now: Instant, work: &mut Work<W>) {
        let expired = self.pending.expire(now).into_iter();
        work.ended.extend(expired.map(|it| (it.waiter, RequestResult::Refused(it.reason))));
        if !self.pending.is_due(now) {
            return;
        }
        if self.raft.leader().is_none() {
            return; // The next leader ends the pause.
        }
        // Before the requests are sent, so that a refusal does not lead to an immediate retry.
        self.pending.pause(now);
        if self.proposal_refusal().is_some() {
            return;
        }
        let (mut commands, mut bytes, mut proposers) = (Vec::new(), 0, Vec::new());
        let (mut confirmed, mut leased) = (Vec::new(), Vec::new());
        for PendingRequest { request, until, waiter, .. } in self.pending.take() {
            match request {
                Request::Propose(command) => {
                    if bytes + command.len() > PROPOSAL_BYTES_MAX.get() && bytes > 0 {
                        let entries = Entries::proposal(commands.drain(..));
                        self.submit(now, entries, proposers.drain(..), work);
                        bytes = 0;
                    }
                    bytes += command.len();
                    commands.push(command);
                    proposers.push(Call { kind: Kind::Proposal, until, waiter });
                }
                Request::Read(kind) => {
                    let readers = match kind {
                        ReadKind::Confirmed => &mut confirmed,
                        ReadKind::Leased => &mut leased,
                    };
                    readers.push(Call { kind: Kind::Read(kind), until, waiter });
                }
                Request::Admin(operation, allowed) => {
                    self.submit_admin(now, (operation, allowed), (until, waiter), work);
                }
            }
        }
        self.submit(now, Entries::proposal(commands), proposers, work);
        self.submit_reads(now, ReadKind::Confirmed, confirmed, work);
        self.submit_reads(now, ReadKind::Leased, leased, work);
    }
}
