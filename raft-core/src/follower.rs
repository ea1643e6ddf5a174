//! The follower role: handles AppendEntries, heartbeats and InstallSnapshot (Raft §5.3, §7), and
//! forwards proposals and ReadIndex requests to the leader.
//!
//! The follower acknowledges entries only once they are durable, and commits only entries that are
//! known to match the leader's log. A heartbeat whose commit index is beyond the end of the log
//! shows that this node has lost acknowledged entries, so the follower asks for them again.

use alloc::boxed::Box;

use crate::backlog;
use crate::election_timer::Input;
use crate::node::{Node, Promise};
use crate::reads::FollowerReads;
use crate::straw_poll::StrawPoll;
use crate::untracked::Untracked;
use crate::uplink::Uplink;
use crate::{
    AdminRequest, Append, AppendReply, Entries, Entry, Index, Instant, LogPosition, Message,
    NodeId, Payload, Refusal, RequestId, Requests, Round, Snapshot,
};

/// Invariant: a term has one leader, so a known leader never changes within the term (Raft §5.2).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Follower {
    pub(crate) leader: Option<NodeId>,
    /// The time of the last message from the leader.
    pub(crate) heard_at: Untracked<Instant>,
    /// The earliest time at which this node declines the leadership again.
    decline_after: Untracked<Instant>,
    /// Set once the leader has asked whether this node could win an election.
    pub(crate) poll: Option<Box<StrawPoll>>,
    /// Set once this node has forwarded a proposal.
    uplink: Untracked<Option<Box<Uplink>>>,
    reads: FollowerReads,
}

impl Follower {
    pub(crate) fn new(node: &Node, leader: Option<NodeId>) -> Self {
        Self {
            leader,
            heard_at: node.now,
            decline_after: node.now,
            poll: None,
            uplink: Untracked(None),
            reads: FollowerReads::default(),
        }
    }

    /// Returns whether this follower hears from the leader. It then rejects candidates, so that they
    /// cannot disrupt the leader (thesis §4.2.3).
    pub(crate) fn hears_leader(&self, node: &Node) -> bool {
        self.leader.is_some() && !node.has_timed_out()
    }

    #[inline(always)]
    fn on_leader(&mut self, node: &mut Node, leader: NodeId) {
        debug_assert!(self.leader.is_none_or(|known| known == leader), "one leader per term");
        node.tell_timer(Input::LeaderHeard(self.leader.map(|_| node.now.since(self.heard_at.0))));
        self.leader = Some(leader);
        self.heard_at = node.now;
        node.on_leader_heard();
    }

    /// Handles AppendEntries: appends the entries if the log matches at `append.previous` (Raft
    /// §5.3).
    #[inline(always)]
    pub(crate) fn on_append(&mut self, node: &mut Node, leader: NodeId, append: Append) {
        self.on_leader(node, leader);
        let (previous, covered) = (append.previous, append.last_covered());
        let below = previous.index < node.commit;
        let entries = if below { above(append.entries, node.commit) } else { append.entries };
        // Every leader has the entries that are committed here (Raft §5.4, Leader Completeness).
        // The logs therefore match at the commit index, and an old append has to be checked only
        // there.
        let start = if below { node.log.position_at(node.commit) } else { Some(previous) };
        let change = start.and_then(|start| node.log.extend(start, entries));
        let Some(change) = change else {
            let hint = node.log.latest_agreement(previous.index, previous.term);
            let repairing = node.repair_target.is_some();
            let reject = Promise::Reject { previous: previous.index, hint, repairing };
            return node.send_in_order(leader, reject);
        };
        node.change(change);
        // The follower commits only entries that this message proves to match (Raft §5.3).
        node.commit_up_to(append.commit.min(covered).min(node.log.last_index()));
        // The leader counts this reply towards the commit quorum, so send it only once durable.
        let matched = covered.max(node.commit);
        node.send_when_durable(leader, Promise::Accept { matched });
    }

    /// Handles a durable snapshot from the leader (Raft §7, InstallSnapshot).
    ///
    /// If the log contains the snapshot's last entry, the log stays, and the snapshot only proves
    /// that its entries are committed. Otherwise the snapshot replaces the log. Committed entries
    /// are never replaced.
    pub(crate) fn on_snapshot(&mut self, node: &mut Node, leader: NodeId, snapshot: Snapshot) {
        self.on_leader(node, leader);
        let last = snapshot.last;
        if node.log.term_at(last.index) == Some(last.term) {
            node.commit_up_to(last.index);
        } else if last.index > node.commit {
            node.install(snapshot);
        }
        let matched = node.commit;
        node.send_when_durable(leader, Promise::Accept { matched });
    }

    /// Handles a heartbeat. `commit` never exceeds what the leader knows this node to have.
    pub(crate) fn on_heartbeat(
        &mut self,
        node: &mut Node,
        leader: NodeId,
        commit: Index,
        (round, sent_at): (Round, Instant),
    ) {
        self.on_commit(node, leader, commit);
        if let Some(uplink) = &mut self.uplink.0 {
            uplink.on_heartbeat(node);
        }
        let promise_ms = node.lease_promise_ms();
        node.send(leader, Message::HeartbeatReply { round, sent_at, promise_ms });
        if commit > node.log.last_index() && node.repair_target.is_none() {
            // This node has lost entries that it had acknowledged. They are of this term or older.
            node.require_repair(LogPosition { term: node.term, index: commit });
        }
        if commit > node.commit {
            // This node may lack these entries, so let the leader compare the logs again.
            let hint = node.log.last();
            let reject = AppendReply::Reject { previous: commit, hint, repairing: true };
            node.send(leader, Message::AppendReply(reject));
        }
        if let Some(read_id) = self.reads.retry(node.now.0, node.config.heartbeat_interval) {
            node.send(leader, Message::Read { read_id });
        }
    }

    /// Handles a new commit index, which never exceeds what the leader knows this node to have.
    #[inline(always)]
    pub(crate) fn on_commit(&mut self, node: &mut Node, leader: NodeId, commit: Index) {
        self.on_leader(node, leader);
        // A log that ends with an entry of this leader is a part of the leader's log (Raft §5.3).
        // Any other may be an old copy, with entries that were replaced since.
        if commit <= node.log.last_index() && node.log.last().term == node.term {
            node.commit_up_to(commit);
        }
    }

    pub(crate) fn has_reads(&self) -> bool {
        self.reads.expires_at().is_some()
    }

    pub(crate) fn deadline(&self, node: &Node) -> Instant {
        let times = [self.reads.expires_at(), self.decline_at(node)];
        times.into_iter().flatten().fold(node.election_timer.deadline(), Instant::min)
    }

    /// Returns when to tell the leader that this node's state machine is behind. This needs a timer
    /// of its own, because the leader of a quiescent group sends no heartbeats.
    fn decline_at(&self, node: &Node) -> Option<Instant> {
        let behind_from = node.backlog.behind_from(&node.config)?;
        self.leader.map(|_| behind_from.max(self.decline_after.0))
    }

    /// Declines leadership transfers while the state machine is [behind](backlog). Also refuses
    /// the reads to which the leader has not replied in time.
    pub(crate) fn on_timer(&mut self, node: &mut Node) {
        if let Some(leader) = self.leader
            && self.decline_at(node).is_some_and(|at| at <= node.now.0)
        {
            self.decline_after.0 = node.now.0 + backlog::lag_limit(&node.config);
            node.send(leader, Message::DeclineTransfer);
        }
        if self.reads.expires_at().is_some_and(|at| at <= node.now.0) {
            let reason = Refusal::NotLeader { leader: self.leader };
            self.reads.expire(reason, &mut node.effects);
            self.request_reads(node);
        }
    }

    pub(crate) fn on_propose(&mut self, node: &mut Node, requests: Requests, entries: Entries) {
        let Some(leader) = self.leader.filter(|_| node.config.forward_proposals) else {
            return node.refuse(requests, Refusal::NotLeader { leader: self.leader });
        };
        if node.is_too_large(&entries) {
            return node.refuse(requests, Refusal::TooLarge);
        }
        let first = requests.shifted(node.forwarded_id_offset()).first;
        self.uplink.get_or_insert_default().on_forwarded(node, first, entries.size_bytes());
        node.forward(leader, requests, entries);
    }

    /// Notes that a forwarded proposal has reached the leader.
    pub(crate) fn on_propose_reply(&mut self, node: &Node, requests: Requests) {
        if let Some(uplink) = &mut self.uplink.0 {
            uplink.on_answered(node, requests.first);
        }
    }

    /// Returns whether the leader may be waiting only for this node's [uplink](crate::uplink).
    pub(crate) fn delays_leader(&self, node: &Node) -> bool {
        self.uplink.as_ref().is_some_and(|uplink| uplink.delays_acknowledgement(node))
    }

    pub(crate) fn on_admin(
        &mut self,
        node: &mut Node,
        request: RequestId,
        operation: AdminRequest,
    ) {
        match self.leader.filter(|_| node.config.forward_proposals) {
            Some(leader) => node.forward_admin(leader, request, operation),
            None => {
                let reason = Refusal::NotLeader { leader: self.leader };
                node.refuse(Requests::one(request), reason);
            }
        }
    }

    pub(crate) fn on_read(&mut self, node: &mut Node, requests: Requests) {
        let asked = match self.leader {
            Some(_) => self.reads.add(requests),
            None => Err(Refusal::NotLeader { leader: None }),
        };
        match asked {
            Ok(()) => self.request_reads(node),
            Err(reason) => node.refuse(requests, reason),
        }
    }

    pub(crate) fn on_read_reply(&mut self, node: &mut Node, read_id: Round, index: Index) {
        self.reads.on_reply(read_id, index, &mut node.effects);
        self.request_reads(node);
    }

    fn request_reads(&mut self, node: &mut Node) {
        let Some(leader) = self.leader else { return };
        let fresh = Round(node.last_read_request.0 + 1);
        // Wait as long as for a forwarded proposal.
        let expires_at = node.now.0 + node.config.election_timeout * 2;
        if self.reads.start_request(fresh, node.now.0, expires_at) {
            node.last_read_request.0 += 1;
            node.send(leader, Message::Read { read_id: fresh });
        }
    }

    /// Ends this role. The former leader will not answer the forwarded reads.
    pub(crate) fn on_leave(&mut self, node: &mut Node) {
        let reason = Refusal::NotLeader { leader: None };
        self.reads.refuse_all(reason, &mut node.effects);
        node.proposals.on_leader_lost(node.unknown_at());
    }
}

/// Returns the entries after `commit`.
fn above(entries: Entries, commit: Index) -> Entries {
    let below = entries.iter().take_while(|entry| entry.index <= commit).count();
    entries.slice(below..entries.len())
}

/// Returns a committed entry of this node that the sender of the append cannot have. Every leader
/// has all committed entries (Raft §5.4), unless a voter's disk was rolled back.
#[inline(always)]
pub(crate) fn contradicted_by(node: &Node, append: &Append) -> Option<LogPosition> {
    let (previous, commit) = (append.previous, node.commit);
    if previous.index >= commit && previous == node.log.last() {
        return None; // The usual case: the append continues this log.
    }
    // Terms never decrease, so the first entry after the commit index stands for all later ones.
    let entries = append.entries.iter().take_while(|entry| entry.index <= commit.next());
    let mut positions = [previous].into_iter().chain(entries.map(Entry::position));
    positions.find_map(|position| node.contradicted_by(position))
}

/// Returns whether a received append is valid: its entries are consecutive, and their terms neither
/// decrease nor exceed the sender's term.
#[inline(always)]
pub(crate) fn is_well_formed(append: &Append, term: crate::Term) -> bool {
    let LogPosition { term: mut newest, mut index } = append.previous;
    if append.previous.index.0.checked_add(append.entries.len() as u64 + 1).is_none() {
        return false;
    }
    append.entries.iter().all(|entry| {
        let follows = entry.index == index.next() && entry.term >= newest;
        (newest, index) = (entry.term, entry.index);
        follows && has_voters(&entry.payload)
    }) && newest <= term
}

/// Returns whether the entry is valid on its own: a configuration needs at least one voter.
fn has_voters(payload: &Payload) -> bool {
    match payload {
        Payload::Membership(membership) => membership.voters().len() > 0,
        Payload::Empty | Payload::Command(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Membership, Term};
    use alloc::vec;

    /// Returns an append of entries with these indexes and terms, after the given position.
    fn append((index, term): (u64, u64), entries: &[(u64, u64)]) -> Append {
        let position = |index, term| LogPosition { term: Term(term), index: Index(index) };
        let entry = |&(index, term): &(u64, u64)| Entry {
            index: Index(index),
            term: Term(term),
            payload: Payload::Empty,
        };
        let entries = entries.iter().map(entry).collect();
        Append { previous: position(index, term), entries, commit: Index::ZERO }
    }

    #[test]
    fn appends_must_be_consecutive_with_valid_terms() {
        for (previous, entries, well_formed) in [
            ((0, 0), &[][..], true),
            ((7, 3), &[], true),
            ((7, 4), &[], false), // The term exceeds the sender's.
            ((2, 1), &[(3, 1), (4, 1), (5, 3)], true),
            ((2, 1), &[(3, 1), (4, 4)], false),
            ((2, 1), &[(3, 2), (4, 1)], false),
            ((2, 2), &[(3, 1)], false),
            ((2, 1), &[(4, 1)], false),
            ((2, 1), &[(2, 1)], false),
            ((2, 1), &[(3, 1), (5, 1)], false),
            ((u64::MAX - 1, 1), &[], true),
            ((u64::MAX, 1), &[], false), // No index can follow.
            ((u64::MAX - 2, 1), &[(u64::MAX - 1, 1)], true),
            ((u64::MAX - 1, 1), &[(u64::MAX, 1)], false),
        ] {
            let append = append(previous, entries);
            assert_eq!(is_well_formed(&append, Term(3)), well_formed, "{append:?}");
        }
    }

    #[test]
    fn rejects_a_configuration_without_voters() {
        let with = |membership: Membership| {
            let payload = Payload::Membership(membership.into());
            let entry = Entry { index: Index(1), term: Term(1), payload };
            Append { entries: vec![entry].into(), ..append((0, 0), &[]) }
        };
        let voters = Membership::new(NodeId::new(1)).expect("a voter");
        assert!(is_well_formed(&with(voters), Term(1)));
        assert!(!is_well_formed(&with(Membership::unknown()), Term(1)));
    }
}
