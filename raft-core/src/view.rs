//! The read-only accessors of [`Raft`], for the engine, for status pages and for tests. They change
//! no state, and report only this node's own knowledge, which may be stale.
//!
//! The configuration in force is the newest one, committed or not (Raft §6). But a node counts as
//! removed only once its removal is committed. Only a leader reports on its peers.

use alloc::sync::Arc;

use crate::leader::Leader;
use crate::progress::{Progress, ProgressState};
use crate::raft::{Raft, Role};
use crate::{
    Entries, Incarnation, Index, Instant, LogPosition, Membership, NodeId, RepairTarget, RoleKind,
    Snapshot, Term,
};

/// The state of a peer, as its leader knows it.
#[doc(alias = "Progress")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerView {
    /// The id of the peer.
    pub id: NodeId,
    /// The last index up to which the peer's durable log matches the leader's.
    #[doc(alias = "matchIndex")]
    pub matched: Index,
    /// Whether the peer was heard within an election timeout.
    pub is_live: bool,
    /// Whether the peer is live, and its log reaches the end that the leader's had an election
    /// timeout ago.
    pub keeps_up: bool,
    /// Whether the peer is being sent a snapshot, because the log no longer has the entries it
    /// needs.
    pub needs_snapshot: bool,
}

impl Raft {
    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// Returns the current term.
    pub fn term(&self) -> Term {
        self.node.term
    }

    /// Returns the candidate for which this node voted in the current term.
    pub fn vote(&self) -> Option<NodeId> {
        self.node.vote
    }

    /// Returns the current role.
    pub fn role(&self) -> RoleKind {
        match self.role {
            Role::Follower(_) => RoleKind::Follower,
            Role::PreCandidate(_) => RoleKind::PreCandidate,
            Role::Candidate(_) => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    /// Returns the leader of the current term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(role) => role.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.node.id()),
        }
    }

    /// Returns the time of the last message from the leader, if one is known. On the leader, it is the
    /// time of the last event.
    pub fn leader_heard_at(&self) -> Option<Instant> {
        match &self.role {
            Role::Follower(role) => role.leader.map(|_| role.heard_at.0),
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.node.now.0),
        }
    }

    /// Returns whether this node forwards proposals to the leader, see
    /// [`Config::forward_proposals`](crate::Config::forward_proposals).
    pub fn forwards_proposals(&self) -> bool {
        self.node.config.forward_proposals
    }

    /// Returns the configuration in force: the newest one in the snapshot and the log (Raft §6).
    pub fn membership(&self) -> &Arc<Membership> {
        &self.node.membership
    }

    /// Returns the index of the configuration in force; zero for the initial one.
    pub fn membership_index(&self) -> Index {
        self.node.configurations.newest().0
    }

    /// Returns whether this node was removed from the group, and the removal is committed.
    pub fn is_removed(&self) -> bool {
        self.membership_index() <= self.node.commit
            && self.node.membership.was_removed(self.id())
            && !self.may_precede_own_entry()
    }

    /// Returns whether this node may still be receiving the history from before it joined. A recovery frees
    /// ids, so a removal in that history concerns another disk. The transport reports a real one.
    fn may_precede_own_entry(&self) -> bool {
        let node = &self.node;
        node.needs_records
            && node.log.last().term < node.term
            && !node.configurations.has_member_with_disk(self.id(), node.incarnation)
    }

    /// Returns the newest configuration that this node knows to be committed.
    pub fn committed_membership(&self) -> Option<&Arc<Membership>> {
        self.node.configurations.at(self.node.commit).map(|(_, membership)| membership)
    }

    /// Returns the voters that do not [count](Self::restore) yet, in a group that has had
    /// its first election.
    pub fn unrecorded_voters(&self) -> impl Iterator<Item = NodeId> {
        let group = &self.node.membership;
        let has_records = group.members().iter().any(|member| member.incarnation.is_some());
        group.voters().filter(move |id| has_records && !self.node.counts(*id))
    }

    /// Returns the founders without which this node cannot found its group, once an attempt has failed.
    /// Each is down, unreachable, or has entries of an existing group.
    pub fn awaited_founders(&self) -> &[NodeId] {
        let is_waiting = self.node.would_found() && self.leader().is_none();
        if is_waiting { &self.node.awaited_founders.0 } else { &[] }
    }

    /// Returns the [identity](crate::Saved::incarnation) of this node's disk. Only the replicas of a host's
    /// other groups have none.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.node.incarnation
    }

    /// Returns the position before the first entry of the log.
    pub fn base(&self) -> LogPosition {
        self.node.log.base()
    }

    /// Returns the last entry of the newest durable snapshot.
    pub fn snapshot(&self) -> LogPosition {
        self.node.snapshot
    }

    /// Returns the description of a snapshot taken at `index`, or `None` if the log does not
    /// contain it.
    pub fn snapshot_at(&self, index: Index) -> Option<Snapshot> {
        self.node.snapshot_at(index)
    }

    /// Returns the former end of a damaged log, until the log reaches it again.
    pub fn repair_target(&self) -> Option<RepairTarget> {
        self.node.repair_target
    }

    /// Returns whether a write has been in progress for longer than the stall timeout.
    pub fn is_stalled(&self) -> bool {
        self.node.is_stalled()
    }

    /// Returns whether a write has taken longer than [`disk_stuck_timeout`](crate::Config::disk_stuck_timeout).
    pub fn is_stuck(&self) -> bool {
        self.node.is_stuck()
    }

    /// Returns how often this node has resigned since its start because its entries reached no
    /// majority.
    pub fn resignations(&self) -> u32 {
        self.node.election_timer.resignations.total()
    }

    /// Returns the last index that this node knows to be committed.
    pub fn commit_index(&self) -> Index {
        self.node.commit
    }

    /// Returns the last index that the state machine has applied.
    #[doc(alias = "lastApplied")]
    pub fn applied_index(&self) -> Index {
        self.node.applied
    }

    /// Returns the last index that is durable on this node.
    pub fn durable_index(&self) -> Index {
        self.node.log.durable()
    }

    /// Returns the position of the last entry.
    pub fn last(&self) -> LogPosition {
        self.node.log.last()
    }

    /// Returns the term of the entry at `index`, if this node knows it.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.node.log.term_at(index)
    }

    /// Returns the entries `first..=last` up to `bytes_max`, but at least one. `None` if `first` is
    /// no longer in memory and must be read from storage.
    pub fn recent_entries(&self, first: Index, last: Index, bytes_max: usize) -> Option<Entries> {
        self.node.log.recent(first, last, bytes_max)
    }

    /// Returns the state of each peer. Empty unless this node is the leader.
    pub fn peers(&self) -> impl Iterator<Item = PeerView> + '_ {
        let leader = match &self.role {
            Role::Leader(role) => Some(role),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
        };
        let (now, timeout) = (self.node.now.0, self.node.config.election_timeout);
        let view = move |leader: &Leader, id, progress: &Progress| PeerView {
            id,
            matched: progress.matched,
            is_live: progress.is_live(now, timeout),
            keeps_up: leader.keeps_up(&self.node, progress),
            needs_snapshot: matches!(progress.state, ProgressState::Snapshot),
        };
        leader.into_iter().flat_map(move |leader| {
            leader.peers.iter().map(move |(id, progress)| view(leader, id, progress))
        })
    }

    /// Returns the target of the leadership transfer in progress.
    pub fn transferring_to(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(role) => role.transferring_to(),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// Returns the last matching index of each peer. Empty unless this node is the leader.
    pub fn matched(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        let peers = match &self.role {
            Role::Leader(role) => Some(role.peers.iter()),
            _ => None,
        };
        peers.into_iter().flatten().map(|(peer, progress)| (peer, progress.matched))
    }
}
