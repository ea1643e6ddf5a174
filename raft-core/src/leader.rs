//! The leader role: log replication and the commit index (Raft §5.3, §5.4.2), CheckQuorum
//! (thesis §6.2), and ReadIndex and lease reads (thesis §6.4).
//!
//! - The commit index advances to an entry of the leader's own term that is durable on a majority.
//!   The leader counts itself only up to its own durable index.
//! - A read waits for the first commit of the term. It then needs a valid lease, or a majority that
//!   answers a later round of heartbeats.
//! - With CheckQuorum, the leader steps down if it hears no majority for an election timeout.
//! - Proposals are refused during a leadership transfer, and while too many bytes are uncommitted.
//!
//! The submodules add membership changes, leadership transfers, and the further rules by which a
//! leader resigns.

mod disks;
mod membership;
mod priority;
mod quiet;
mod replication;
mod resignation;
mod stall;
mod transfer;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use self::membership::{OpenChange, PendingJoint};
use self::priority::Preference;
use self::replication::{
    CommitNotice, Rejected, can_send_append, on_reject, send_append, send_appends, send_commit,
    send_or_delay_commit,
};
pub(crate) use self::stall::Stall;
use self::transfer::Transfer;
use crate::admin::Caller;
use crate::node::Node;
use crate::peers::Peers;
use crate::progress::{Progress, ProgressState};
use crate::reads::{LeaderReads, Reader};
use crate::untracked::Untracked;
use crate::{
    AdminRequest, AppendReply, Effect, Entries, Entry, Index, Instant, Message, NodeId, Payload,
    Refusal, Requests, Round, lease,
};

/// Invariants: `peers` contains every other member, and removed members that may not know of their
/// removal yet. A lease that was revoked is not used again in this term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    pub(crate) peers: Peers,
    /// The time of the next heartbeats and periodic checks. ReadIndex rounds do not postpone it.
    pub(crate) heartbeat_at: Untracked<Instant>,
    /// When to send a new commit index to followers that have not received it with an append.
    commit_notice_at: Option<Untracked<Instant>>,
    /// The CheckQuorum deadline: one election timeout after a quorum was last heard.
    pub(crate) quorum_until: Untracked<Instant>,
    /// The last time at which the commit index or the log of a peer has advanced.
    advanced_at: Untracked<Instant>,
    reads: LeaderReads,
    /// Batches that are not committed, or not durable on this node: the last index and the size of
    /// each. Entries of earlier leaders count as one batch.
    uncommitted: VecDeque<(Index, usize)>,
    uncommitted_bytes: usize,
    /// The end of the log that a peer with a working disk has reached by now.
    lag_threshold: LagThreshold,
    /// The joint phase that begins once its voters have the probe entry.
    pending_joint: Option<PendingJoint>,
    /// The membership change for which a caller is waiting.
    open_change: Option<OpenChange>,
    /// The leadership transfer in progress.
    transfer: Option<Transfer>,
    /// Set once another node was told to campaign. It may win at any time in this term, so the
    /// lease is no longer valid.
    is_lease_revoked: bool,
    /// Set while this leader polls the voters in order to [resign](resignation).
    seeks_successor: bool,
    /// The state of the next leadership transfer by priority.
    preference: Untracked<Preference>,
    /// Scratch memory for quorum computations, like `times`.
    indexes: Untracked<Vec<Index>>,
    times: Untracked<Vec<Instant>>,
}

/// The end of the log between one and two election timeouts ago, or earlier on slow disks. A peer
/// that does not have this entry is far behind, or its disk hangs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LagThreshold {
    index: Index,
    /// The end of the log at `since`, which becomes the next `index`.
    next: Index,
    since: Untracked<Instant>,
}

impl LagThreshold {
    fn advance(&mut self, last: Index, now: Instant, timeout: Duration) {
        if now.since(self.since.0) >= timeout {
            *self = Self { index: self.next, next: last, since: Untracked(now) };
        }
    }
}

impl Leader {
    /// Becomes the leader, and appends an empty (no-op) entry. Once that entry is committed, all
    /// earlier ones are too (Raft §5.4.2, §8). The first leader of a group precedes it with a
    /// configuration that records the members' disks; see `node/disks.rs`.
    pub(crate) fn new(node: &mut Node) -> Self {
        let (last, now) = (node.log.last_index(), node.now.0);
        let inherited = node.log.bytes_after(node.commit.min(node.log.durable()));
        let mut leader = Self {
            peers: Peers::default(),
            heartbeat_at: Untracked(now + node.config.heartbeat_interval),
            commit_notice_at: None,
            quorum_until: Untracked(now + node.config.election_timeout),
            advanced_at: Untracked(now),
            reads: LeaderReads::default(),
            uncommitted: VecDeque::from([(last, inherited)]),
            uncommitted_bytes: inherited,
            lag_threshold: LagThreshold {
                index: Index::ZERO,
                next: last.next(),
                since: Untracked(now),
            },
            pending_joint: None,
            open_change: None,
            transfer: None,
            is_lease_revoked: false,
            seeks_successor: false,
            preference: Untracked(Preference::new(node)),
            indexes: Untracked::default(),
            times: Untracked::default(),
        };
        leader.track_members(node);
        node.forwarded.begin(node.term);
        let empty = Entry { index: last.next(), term: node.term, payload: Payload::Empty };
        let first = match node.first_record() {
            Some(record) => {
                let record = Entry { payload: Payload::Membership(Arc::new(record)), ..empty };
                Vec::from([record, Entry { index: empty.index.next(), ..empty }]).into()
            }
            None => empty.into(),
        };
        leader.append(node, first);
        leader.replicate(node);
        leader
    }

    /// Sends heartbeats when they are due, and checks that a quorum still answers (thesis §6.2).
    /// Returns false if this node must step down.
    pub(crate) fn on_timer(&mut self, node: &mut Node) -> bool {
        let now = node.now.0;
        // Before the quorum check: the old voters alone may still be a quorum.
        self.revert_joint(node);
        if node.config.check_quorum && now >= self.quorum_until.0 {
            let quorum_heard = self.quorum_time(node, now, |peer| peer.heard_at.0);
            self.quorum_until = Untracked(quorum_heard + node.config.election_timeout);
            if now >= self.quorum_until.0 {
                return false;
            }
        }
        if !self.expire_transfer(node) {
            return false;
        }
        if now >= self.heartbeat_at.0 {
            self.track_stalls(node);
            self.heartbeat_at = Untracked(now + node.config.heartbeat_interval);
            self.lag_threshold.advance(node.log.last_index(), now, self.quorum_step_timeout(node));
            self.expire_pending_joint(node);
            self.continue_change(node);
            self.heartbeat(node);
            self.seek_successor(node);
            self.poll_preferred(node);
            self.confirm_round(node); // A membership change may have made the quorum smaller.
        } else if node.is_stalled() && !self.seeks_successor {
            self.seek_successor(node); // The first poll need not wait for a heartbeat.
        }
        if self.commit_notice_at.is_some_and(|at| at.0 <= node.now.0) {
            self.commit_notice_at = None;
            for (peer, progress) in self.peers.iter_mut() {
                send_commit(node, peer, progress);
            }
        }
        true
    }

    pub(crate) fn deadline(&self, node: &Node) -> Instant {
        let quorum_until = node.config.check_quorum.then_some(self.quorum_until.0);
        let commit_notice_at = self.commit_notice_at.map(|at| at.0);
        let transfer_at = self.transfer.as_ref().map(|transfer| transfer.until.0);
        let times = [quorum_until, commit_notice_at, transfer_at];
        times.into_iter().flatten().fold(self.heartbeat_at.0, Instant::min)
    }

    fn heartbeat(&self, node: &mut Node) {
        let sent_at = node.now.0;
        for (peer, progress) in self.peers.iter() {
            let commit = node.commit.min(progress.matched);
            node.send(peer, Message::Heartbeat { commit, round: self.reads.newest_round, sent_at });
        }
    }

    /// Appends proposed entries, or refuses all of them.
    pub(crate) fn on_propose(&mut self, node: &mut Node, requests: Requests, entries: Entries) {
        assert_eq!(requests.count, entries.len() as u64, "one request for each entry");
        match self.propose(node, entries) {
            Ok(first) => node.proposals.on_appended(requests, first, node.term),
            Err(reason) => return node.refuse(requests, reason),
        }
        self.replicate(node);
    }

    /// Appends the entries of a proposal that a follower forwarded. The reply is sent before the
    /// entries, so that the follower knows their indexes before it can commit them.
    pub(crate) fn on_forwarded(
        &mut self,
        node: &mut Node,
        (peer, session): (NodeId, u64),
        requests: Requests,
        entries: Entries,
    ) {
        let commands = entries.iter().all(|entry| matches!(entry.payload, Payload::Command(_)));
        if !commands || entries.is_empty() || requests.count != entries.len() as u64 {
            return; // No node sends such a message.
        }
        if !node.accepts_forwarded(node.term, (peer, session), requests) {
            return;
        }
        let outcome = self.propose(node, entries);
        if let (Ok(_), Some(progress)) = (outcome, self.peers.get_mut(peer)) {
            progress.forwarded = node.log.last_index();
        }
        node.send(peer, Message::ProposeReply { requests, outcome });
        self.replicate(node);
    }

    pub(crate) fn on_admin(&mut self, node: &mut Node, caller: Caller, operation: AdminRequest) {
        match operation {
            AdminRequest::Change(set) => self.on_change(node, caller, &set),
            AdminRequest::Transfer(to) => self.on_transfer(node, caller, to),
        }
    }

    fn propose(&mut self, node: &mut Node, mut entries: Entries) -> Result<Index, Refusal> {
        if node.is_too_large(&entries) {
            return Err(Refusal::TooLarge);
        }
        if self.transfer.is_some() || !node.membership.is_voter(node.id()) {
            return Err(Refusal::Transferring); // Lets the next leader catch up (thesis §3.10).
        }
        let bytes = self.uncommitted_bytes + entries.size_bytes();
        if bytes > node.config.uncommitted_bytes_max && self.uncommitted_bytes > 0 {
            return Err(Refusal::Overloaded);
        }
        let first = node.log.last_index().next();
        entries.stamp(first, node.term);
        self.append(node, entries);
        Ok(first)
    }

    fn append(&mut self, node: &mut Node, entries: Entries) {
        let bytes = entries.size_bytes();
        node.append(entries);
        self.uncommitted.push_back((node.log.last_index(), bytes));
        self.uncommitted_bytes += bytes;
    }

    fn replicate(&mut self, node: &mut Node) {
        for (peer, progress) in self.peers.iter_mut() {
            send_appends(node, peer, progress);
        }
        // The appends have carried the commit index, unless a peer's window is full.
        let knows_commit = |peer: &Progress| peer.commit_sent >= node.commit.min(peer.matched);
        self.commit_notice_at.take_if(|_| self.peers.values().all(knows_commit));
    }

    pub(crate) fn on_append_reply(&mut self, node: &mut Node, peer: NodeId, reply: AppendReply) {
        let Some(progress) = self.peers.get_mut(peer) else { return };
        progress.heard_at = node.now;
        match reply {
            AppendReply::Accept { matched } if matched > node.log.last_index() => {}
            AppendReply::Accept { matched } => {
                self.advanced_at = node.now;
                progress.on_accept(
                    matched,
                    node.base_for_peers(),
                    node.log.last_index(),
                    node.now.0,
                );
                if let Some(catch_up) = &mut progress.catch_up {
                    let (last, timeout) = (node.log.last_index(), node.step_timeout());
                    catch_up.on_accept(matched, last, node.now.0, timeout);
                }
                send_appends(node, peer, progress);
                if self.transfer.is_some() {
                    self.try_send_timeout_now(node);
                }
                if self.pending_joint.is_some() {
                    self.try_enter_joint(node);
                }
                if matched > node.commit {
                    return self.advance_commit(node);
                }
                let Some(progress) = self.peers.get_mut(peer) else { return };
                // Others may have committed these entries before this peer had them.
                let notice = send_or_delay_commit(node, peer, progress);
                self.schedule_commit_notice(node, notice);
            }
            AppendReply::Reject { previous, hint, repairing } => {
                on_reject(node, peer, progress, Rejected { previous, hint, repairing });
            }
        }
    }

    /// Handles a durable write of this node, which counts towards its quorums.
    pub(crate) fn on_persisted(&mut self, node: &mut Node) {
        let matched = self.peers.values().map(|peer| peer.matched);
        node.log.evict_unneeded(matched.fold(node.applied, Index::min));
        if self.pending_joint.is_some() {
            self.try_enter_joint(node);
        }
        // Usually no peer has acknowledged the entries yet, and the leader alone is not a quorum.
        let no_peer_is_ahead = self.peers.values().all(|peer| peer.matched <= node.commit);
        if no_peer_is_ahead && node.membership.quorum() > 1 {
            return self.release(node);
        }
        self.advance_commit(node);
    }

    /// Advances the commit index (Raft §5.3, §5.4.2).
    ///
    /// An entry is committed when it is durable on a majority of the voters. The leader counts only
    /// entries of its own term; earlier entries are committed with them. It counts itself only up
    /// to its own durable index, and only if it is a voter.
    fn advance_commit(&mut self, node: &mut Node) {
        let held = self.held_by_quorum(node);
        if held <= node.commit || node.log.term_at(held) != Some(node.term) {
            return self.release(node);
        }
        let may_commit_record = node.needs_records && node.configurations.newest().0 > node.commit;
        node.commit_up_to(held);
        if may_commit_record {
            // If this has committed the record of a disk, that voter counts from now on, and may
            // complete a quorum for further entries.
            node.commit_up_to(self.held_by_quorum(node));
        }
        self.advanced_at = node.now;
        self.release(node);
        self.announce_commit(node);
        self.on_commit(node);
        self.begin_round(node); // Reads wait for the first commit of the term.
    }

    /// Returns the last index that is durable on a majority of the voters.
    #[inline(always)]
    fn held_by_quorum(&mut self, node: &Node) -> Index {
        let (id, durable, peers) = (node.id(), node.log.durable(), &self.peers);
        let matched = |voter| if voter == id { durable } else { peers[voter].matched };
        let counted = |voter| if node.counts(voter) { matched(voter) } else { Index::ZERO };
        let held = node.membership.quorum_value(&mut self.indexes, counted);
        held.unwrap_or(Index::ZERO)
    }

    /// Sends the new commit index to the followers, immediately or with the next append.
    fn announce_commit(&mut self, node: &mut Node) {
        let mut notice = CommitNotice::UpToDate;
        for (peer, progress) in self.peers.iter_mut() {
            send_appends(node, peer, progress);
            if send_or_delay_commit(node, peer, progress) == CommitNotice::Delayed {
                notice = CommitNotice::Delayed;
            }
        }
        self.schedule_commit_notice(node, notice);
    }

    fn schedule_commit_notice(&mut self, node: &Node, notice: CommitNotice) {
        if notice == CommitNotice::Delayed && self.commit_notice_at.is_none() {
            self.commit_notice_at = Some(Untracked(node.now.0 + node.config.commit_notice_delay));
        }
    }

    /// Removes the entries that are committed and durable on this node from the backpressure count.
    /// Only those entries can be evicted from memory.
    fn release(&mut self, node: &Node) {
        let done = node.commit.min(node.log.durable());
        while let Some((_, bytes)) = self.uncommitted.pop_front_if(|(last, _)| *last <= done) {
            self.uncommitted_bytes -= bytes;
        }
    }

    pub(crate) fn on_heartbeat_reply(
        &mut self,
        node: &mut Node,
        peer: NodeId,
        (round, sent_at): (Round, Instant),
        promise_ms: u32,
    ) {
        let Some(progress) = self.peers.get_mut(peer) else { return };
        // Use `answered`, because a host advances `heard_at` while the group is quiescent.
        progress.pace.on_heard(progress.answered.0, node.now.0, &node.config);
        progress.heard_at = node.now;
        if sent_at <= node.now.0 {
            let until = lease::reliable_until(sent_at, promise_ms, &node.config);
            progress.promised_until.0 = progress.promised_until.0.max(until);
            progress.answered.0 = progress.answered.0.max(sent_at);
        }
        progress.round_acked = progress.round_acked.max(round);
        match &mut progress.state {
            // The probe or its reply may be lost.
            ProgressState::Probe { waiting } => *waiting = false,
            // No progress since the last reply, so check whether the appends arrived.
            ProgressState::Replicate(window) if !window.is_empty() && !progress.has_advanced => {
                send_append(node, peer, progress, Entries::EMPTY);
            }
            ProgressState::Replicate(_) | ProgressState::Snapshot => {}
        }
        progress.has_advanced = false;
        send_appends(node, peer, progress);
        self.confirm_round(node);
    }

    pub(crate) fn on_read(&mut self, node: &mut Node, reader: Reader) {
        if let Err(reason) = self.reads.add(reader) {
            if let Reader::Local(requests) = reader {
                node.refuse(requests, reason);
            }
            return;
        }
        self.begin_round(node);
    }

    /// Serves a read under the lease without contacting other nodes (thesis §6.4.1), or like any
    /// other read if there is no valid lease.
    pub(crate) fn on_lease_read(&mut self, node: &mut Node, requests: Requests) {
        let index = node.commit;
        let own = node.log.term_at(index) == Some(node.term);
        match self.lease_until(node) {
            // No other leader can be elected before `until`.
            Some(until) if node.now.0 < until && own => {
                node.lease_promises.extend(until); // This node may step down before that time.
                let until = Some(until);
                node.effects.push(Effect::ReadReady { requests, index, until });
            }
            Some(_) | None => self.on_read(node, Reader::Local(requests)),
        }
    }

    /// Returns the end of the [lease]: the time until which a quorum has promised to elect no other leader.
    fn lease_until(&mut self, node: &Node) -> Option<Instant> {
        node.config.lease.filter(|_| !self.is_lease_revoked)?;
        let own = lease::reliable_until(node.now.0, node.lease_promise_ms(), &node.config);
        Some(self.quorum_time(node, own, |peer| peer.promised_until.0))
    }

    /// Returns the latest time that a quorum has reached, if this node has reached `own`.
    fn quorum_time(
        &mut self,
        node: &Node,
        own: Instant,
        time: impl Fn(&Progress) -> Instant,
    ) -> Instant {
        let reached = |voter| if voter == node.id() { own } else { time(&self.peers[voter]) };
        let counted = |voter| if node.counts(voter) { reached(voter) } else { Instant(0) };
        node.membership.quorum_value(&mut self.times, counted).unwrap_or(Instant(0))
    }

    /// Begins a heartbeat round for waiting reads. Before an entry of this term is committed, the
    /// commit index may be behind writes that an earlier leader acknowledged (thesis §6.4).
    fn begin_round(&mut self, node: &mut Node) {
        if node.log.term_at(node.commit) != Some(node.term) {
            return;
        }
        if self.reads.begin_round(node.commit).is_some() {
            self.heartbeat(node);
            self.confirm_round(node); // A single voter is its own quorum.
        }
    }

    /// Answers the reads of the current round once a quorum has confirmed the leader (thesis §6.4).
    fn confirm_round(&mut self, node: &mut Node) {
        let (id, newest, peers) = (node.id(), self.reads.newest_round, &self.peers);
        let has_answered = |voter| voter == id || peers[voter].round_acked >= newest;
        if !node.has_quorum(has_answered) {
            return;
        }
        let Some((readers, index)) = self.reads.confirm_round(newest) else { return };
        for reader in readers {
            match reader {
                Reader::Local(requests) => {
                    node.effects.push(Effect::ReadReady { requests, index, until: None });
                }
                Reader::Remote { peer, read_id } => {
                    node.send(peer, Message::ReadReply { read_id, index });
                }
            }
        }
        self.begin_round(node);
    }

    /// Handles entries that were read from storage for a peer.
    pub(crate) fn on_loaded(&mut self, node: &mut Node, peer: NodeId, entries: Entries) {
        let Some(progress) = self.peers.get_mut(peer) else { return };
        progress.loading = false;
        let known = |entry: &Entry| node.log.term_at(entry.index) == Some(entry.term);
        let wanted = entries.first().is_some_and(|first| first.index == progress.next);
        if wanted && entries.iter().all(known) && can_send_append(node, progress) {
            send_append(node, peer, progress, entries);
        }
        send_appends(node, peer, progress);
    }

    /// Handles the end of a snapshot transfer.
    pub(crate) fn on_snapshot_sent(&mut self, node: &mut Node, peer: NodeId, last: Option<Index>) {
        let Some(progress) = self.peers.get_mut(peer) else { return };
        progress.on_snapshot_sent(last, &node.log, node.now.0);
        stall::on_transfer_ended(progress, node, last);
        send_appends(node, peer, progress);
    }

    /// Returns whether the peer could become leader soon.
    pub(crate) fn keeps_up(&self, node: &Node, progress: &Progress) -> bool {
        progress.keeps_up(node.now.0, node.config.election_timeout, self.lag_threshold.index)
    }

    /// Returns the index after which the log must be kept for peers that need a snapshot, or have
    /// just received one.
    pub(crate) fn keep_after(&self, node: &Node) -> Option<Index> {
        let (base, timeout) = (node.log.base().index, node.config.election_timeout);
        let kept = |progress: &Progress| progress.keep_after(base, node.now.0, timeout);
        self.peers.values().filter_map(kept).min()
    }

    /// Ends the leadership. Pending reads are refused, and the outcome of pending proposals becomes
    /// uncertain.
    pub(crate) fn on_leave(&mut self, node: &mut Node) {
        if self.peers.values().any(|progress| matches!(progress.state, ProgressState::Snapshot)) {
            node.effects.push(Effect::CancelSnapshots);
        }
        if let Some(pending) = self.pending_joint.take() {
            pending.refuse(node, Refusal::NotLeader { leader: None });
        }
        if let Some(open_change) = self.open_change.take() {
            open_change.end_as_unknown(node);
        }
        if let Some(transfer) = self.transfer.take() {
            transfer.on_step_down(node);
        }
        self.reads.refuse_all(Refusal::NotLeader { leader: None }, &mut node.effects);
        node.proposals.on_leader_lost(node.unknown_at());
    }

    /// Checks the invariants.
    pub(crate) fn check(&self, node: &Node) {
        for member in node.membership.members() {
            let known = member.id == node.id() || self.peers.get(member.id).is_some();
            assert!(known, "the leader tracks every member: {:?}", member.id);
        }
        for (peer, progress) in self.peers.iter() {
            assert!(
                progress.matched < progress.next,
                "acknowledged entries are not sent: {peer:?}"
            );
            assert!(progress.matched <= node.log.last_index(), "no peer has more than the leader");
            assert!(
                progress.next <= node.log.last_index().next(),
                "only existing entries are sent"
            );
        }
        let bytes: usize = self.uncommitted.iter().map(|(_, bytes)| bytes).sum();
        assert_eq!(bytes, self.uncommitted_bytes, "the size of the uncommitted entries is correct");
    }
}
