//! The observable state of a node: [`Status`] is a copy of its role, leader, members, log and
//! peers, and the *watches* wait for a change of the leadership, the members or the applied index.
//!
//! All of this is one node's own view, and may be stale: a node that believes to lead may have been
//! deposed. A [`FencingToken`], the leader's term, protects other systems from such a node. A watch
//! keeps only the newest value, and does not keep the node running.

pub(crate) mod ids;
mod serialize;
pub(crate) mod transfers;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use kontiki_core::RoleKind;
use kontiki_core::{Index, Membership, NodeId, PeerView, Raft, RepairTarget, Term};

use crate::error::StopReason;
pub use crate::status::ids::GivenId;
pub use crate::status::transfers::SnapshotProgress;
use crate::status::transfers::Transfers;
use crate::sync::watch;

/// The leader and this node's role, as this node knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias = "SoftState")]
pub struct Leadership {
    /// The current term.
    pub term: Term,
    /// This node's role in the term.
    pub role: RoleKind,
    /// The leader of the term, if known.
    pub leader: Option<NodeId>,
}

impl Leadership {
    /// Returns whether this node believes to be the leader. Another leader may have been elected
    /// already. Protect resources that only one leader may use with a [`FencingToken`].
    pub fn is_leader(&self) -> bool {
        self.role == RoleKind::Leader
    }

    pub(crate) fn of(raft: &Raft) -> Self {
        Self { term: raft.term(), role: raft.role(), leader: raft.leader() }
    }
}

/// Watches the leadership, as one node knows it. Reading never blocks the node, and a watch does
/// not keep it running.
#[derive(Clone, Debug)]
pub struct LeadershipWatch(pub(crate) watch::Receiver<Leadership>);

impl LeadershipWatch {
    /// Returns the current leadership.
    pub fn current(&self) -> Leadership {
        *self.0.borrow()
    }

    /// Waits for the next change. Returns `None` if the node stops. Several quick changes may
    /// appear as one.
    pub async fn changed(&mut self) -> Option<Leadership> {
        self.0.changed().await.ok()?;
        Some(*self.0.borrow_and_update())
    }

    /// Waits until `holds` returns true for the leadership. Returns `None` if the node stops first.
    pub async fn wait_for(
        &mut self,
        mut holds: impl FnMut(Leadership) -> bool,
    ) -> Option<Leadership> {
        self.0.wait_for(|leadership| holds(*leadership)).await.ok()
    }
}

/// A number that grows with every new leader of the group. No two leaders have the same one.
///
/// A resource that remembers the largest token it has seen, and refuses smaller ones, is protected
/// from a former leader that was paused and does not know of its successor.
///
/// The token is the leader's term, which has at most one leader (Raft §5.2, Election Safety).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias("epoch", "sequencer"))]
pub struct FencingToken(pub u64);

/// The members of the group, as one node knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias("ConfState", "configuration"))]
pub struct Members {
    /// The index of this configuration in the log; zero for the initial one.
    pub index: Index,
    /// The configuration. It is in force as soon as it is in the log, committed or not (Raft §6).
    pub membership: Arc<Membership>,
}

/// Watches the members, as one node knows them. A watch does not keep the node running.
#[derive(Clone, Debug)]
pub struct MembersWatch(pub(crate) watch::Receiver<Members>);

impl MembersWatch {
    /// Returns the current members.
    pub fn current(&self) -> Members {
        self.0.borrow().clone()
    }

    /// Waits for the next change. Returns `None` if the node stops. Several quick changes may
    /// appear as one.
    pub async fn changed(&mut self) -> Option<Members> {
        self.0.changed().await.ok()?;
        Some(self.0.borrow_and_update().clone())
    }
}

/// Watches the index of the last entry that a node's state machine has applied. A watch does not
/// keep the node running.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AppliedWatch(pub(crate) watch::Receiver<Index>);

impl AppliedWatch {
    /// Returns the index of the last applied entry.
    pub fn current(&self) -> Index {
        *self.0.borrow()
    }

    /// Waits until the index has changed since the watch was created or last waited for, and
    /// returns it. Returns `None` if the node stops. Several entries may appear as one change.
    pub async fn changed(&mut self) -> Option<Index> {
        self.0.changed().await.ok()?;
        Some(*self.0.borrow_and_update())
    }

    /// Waits until the entry at `index` is applied, and returns the index of the last applied one.
    /// Returns `None` if the node stops first.
    pub async fn at_least(&mut self, index: Index) -> Option<Index> {
        self.0.wait_for(|applied| *applied >= index).await.ok()
    }
}

/// The state of a node at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "RaftMetrics")]
pub struct Status {
    /// The id of the member, for comparisons with the leader and the other members. It changes when the
    /// node loses its disk, so show [`given`](Self::given) to people.
    pub id: NodeId,
    /// The id in the node's settings, and its generation. For a group of a host, that of the host.
    pub given: GivenId,
    /// The reason why the node has stopped, if it has. The other fields then show its last state.
    pub stopped: Option<StopReason>,
    /// The leader and this node's role.
    pub leadership: Leadership,
    /// The number of times that a new leader appeared since the node started.
    pub leader_changes: u64,
    /// The time from this node's last contact with a leader to its first contact with the newest one. `None`
    /// until the leader has changed since the node started.
    pub leader_gap: Option<Duration>,
    /// The members of the group.
    pub members: Members,
    /// The index before the first entry in the log. A snapshot has replaced the earlier entries.
    pub base: Index,
    /// The last index of the log.
    pub last: Index,
    /// The last index that is durable on this node.
    pub durable: Index,
    /// The last index that this node knows to be committed.
    #[doc(alias = "commit_index")]
    pub committed: Index,
    /// The last index that the state machine has applied.
    #[doc(alias = "last_applied")]
    pub applied: Index,
    /// The last index of the newest snapshot.
    pub snapshot: Index,
    /// The reason why the last attempt at a snapshot has failed. The log grows until one succeeds.
    /// A leader also reports here that its transport carries no snapshots, while a peer needs one.
    /// The reason is also cleared once neither the log nor a peer needs a snapshot.
    pub snapshot_failure: Option<String>,
    /// The end that the log had before it was damaged, or restored from an old copy. Set until the
    /// log reaches it again; meanwhile the node does not campaign.
    pub repair_target: Option<RepairTarget>,
    /// The voters whose reports this [restored](crate::Builder::rolled_back) node waits for. Meanwhile
    /// it neither votes nor acknowledges entries. `None` if it does not wait. For the only voter of
    /// a host's group, the list is empty until all hosts have answered, and may then name learners.
    #[doc(alias = "rollback protection")]
    pub awaited_voters: Option<Vec<NodeId>>,
    /// The founders for which a new group waits, because its first election needs all of them. Set
    /// once an attempt at that election has failed, which takes two to four election timeouts.
    pub awaited_founders: Vec<NodeId>,
    /// The voters that do not count for a majority yet, because the group has not recorded their disks.
    /// Recording a disk needs a majority of the other voters.
    pub unrecorded_voters: Vec<NodeId>,
    /// The member to which this leader is transferring its leadership.
    pub transferring_to: Option<NodeId>,
    /// Whether a write to the log takes longer than the disk stall timeout.
    pub is_storage_stalled: bool,
    /// The replication to the other members. Empty unless this node is the leader.
    pub peers: Vec<PeerStatus>,
    /// The state of the [`App`](crate::App). `None` for a state machine of your own.
    pub app: Option<AppStatus>,
    /// The index up to which this node replays its log after a start. Set until
    /// [`applied`](Self::applied) has reached it.
    pub replay_target: Option<Index>,
    /// The nodes of other groups that this node has met within the last ten election timeouts, each with
    /// advice. They are refused. If one has the id of a member, two groups may serve your clients.
    pub conflicts: Vec<String>,
    /// The members that run, but with which no connection succeeds, each with the cause, such as a mistake
    /// with TLS.
    pub refusals: Vec<String>,
    /// The `http://` addresses with which the settings allow plaintext, although the node has a secret or
    /// certificates. Empty if the node uses only TLS, or has no TLS at all.
    pub plaintext: Vec<String>,
    /// The file of [`found_from_backup`](crate::Builder::found_from_backup), if this node has started in a group
    /// that does not descend from it. To restore it, stop all nodes, and start them with empty directories.
    pub ignored_backup: Option<PathBuf>,
    /// The members of the root, if this is the status of another group of a host.
    pub(crate) hosts: Option<Arc<Membership>>,
    /// The commit index that the leader has confirmed for a read, while this node's log ends before it.
    pub(crate) missing: Option<Index>,
    /// The time at which the oldest entry in the log was written, on the clock of the engine.
    pub(crate) oldest_entry_at: Option<kontiki_core::Instant>,
    /// The time of the last contact with any leader, on the clock of the engine.
    pub(crate) leader_heard_at: Option<kontiki_core::Instant>,
}

/// The state of a node's [`App`](crate::App).
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct AppStatus {
    /// The [version](crate::App::VERSION) that this node runs.
    pub version: u32,
    /// The version that the group has activated.
    pub active_version: u32,
    /// The reason why this node does not serve, if its state differs from the group's.
    pub divergence: Option<String>,
    /// The entry for which this node does not serve, because its command panics in this release and an earlier run
    /// may have acknowledged it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubted_entry: Option<u64>,
    /// The number of times that this node has replaced a diverged state since it started.
    pub repairs: u64,
    /// The number of commands that this node has rejected since it started.
    pub rejected_commands: u64,
    /// The number of [timers](crate::Timers::failed) whose commands have panicked, and that the state still keeps.
    pub failed_timers: u64,
    /// The approximate size of the encoded state at the last comparison of the replicas, with the responses
    /// that sessions keep for retries.
    pub state_bytes: u64,
    /// The time for which captures of the state have held commands back since this node started, in
    /// milliseconds. See [`STANDBY`](crate::App::STANDBY).
    pub capture_wait_ms: u64,
    /// The size of the [keys](crate::Node::execute_with_key) that the group remembers, at the last comparison.
    pub key_bytes: u64,
    /// The [size](crate::App::KEY_MEMORY_BYTES) at which this node refuses new keys.
    pub key_bytes_max: u64,
    /// The floats that a round trip rounds, and that this node therefore does not compare with
    /// other replicas. Each text names the field and the remedy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub uncompared: Vec<String>,
    /// True while a skipped command waits for the other members.
    #[serde(skip)]
    pub(crate) has_open_skip: bool,
}

/// The replication to another member, as the leader knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias("Progress", "replication lag"))]
pub struct PeerStatus {
    /// The id of the member.
    pub id: NodeId,
    /// The last index up to which its durable log matches the leader's.
    #[doc(alias = "match_index")]
    pub matched: Index,
    /// Whether it was heard within an election timeout.
    pub is_live: bool,
    /// Whether its log is up to date. Such a learner may be promoted.
    pub keeps_up: bool,
    /// Whether it is being sent a snapshot, because the log no longer has the entries that it
    /// needs.
    pub needs_snapshot: bool,
    /// The progress of that snapshot.
    pub snapshot: Option<SnapshotProgress>,
}

/// The results of [`Status::role_name`].
pub(crate) const ROLE_NAMES: [&str; 4] = ["leader", "follower", "candidate", "learner"];

impl Status {
    /// Returns the id that the node of a member was given, for example that of the leader.
    pub fn given_id(&self, member: NodeId) -> GivenId {
        match &self.hosts {
            Some(hosts) => GivenId::of(hosts, member.host()),
            None => GivenId::of(&self.members.membership, member),
        }
    }

    /// Returns the member that a caller means by `id`. During a replacement, that is the one that is leaving.
    pub(crate) fn member_named(&self, id: NodeId) -> NodeId {
        let members = self.members.membership.members().iter().map(|member| member.id);
        // Larger ids may be made of two numbers, and then only look like generations of each other.
        let is_given = |member| id.get() < ids::ID_STEP && self.given_id(member).id == id.get();
        let named = members.filter(|member| *member == id || is_given(*member));
        named.min_by_key(|member| (*member != id, self.given_id(*member))).unwrap_or(id)
    }

    /// Returns the role as operators see it, in metrics and in `kontiki status`.
    pub(crate) fn role_name(&self) -> &'static str {
        let [leader, follower, candidate, learner] = ROLE_NAMES;
        match self.leadership.role {
            RoleKind::Leader => leader,
            RoleKind::Follower if self.members.membership.is_learner(self.id) => learner,
            RoleKind::Follower => follower,
            RoleKind::PreCandidate | RoleKind::Candidate => candidate,
        }
    }

    /// Returns whether the node is [in doubt](Self::is_in_doubt), and has no leader that could
    /// resolve the doubt.
    pub(crate) fn is_unaided(&self) -> bool {
        self.is_in_doubt() && self.leadership.leader.is_none()
    }

    /// Returns whether the node waits for a repair, for log summaries after a restore, or for the
    /// commit of its own removal.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.repair_target.is_some()
            || self.awaited_voters.is_some()
            || self.members.membership.was_removed(self.id)
    }

    pub(crate) fn of(raft: &Raft, transfers: &Transfers) -> Self {
        let mut status = Self {
            id: raft.id(),
            given: GivenId::of(raft.membership(), raft.id()),
            stopped: None,
            // Without a leader, so that `refresh` counts the present one.
            leadership: Leadership { leader: None, ..Leadership::of(raft) },
            leader_changes: 0,
            leader_gap: None,
            members: Members::of(raft),
            base: Index::ZERO,
            last: Index::ZERO,
            durable: Index::ZERO,
            committed: Index::ZERO,
            applied: Index::ZERO,
            snapshot: Index::ZERO,
            snapshot_failure: None,
            repair_target: None,
            awaited_voters: None,
            awaited_founders: Vec::new(),
            unrecorded_voters: Vec::new(),
            transferring_to: None,
            is_storage_stalled: false,
            peers: Vec::new(),
            app: None,
            replay_target: Some(raft.commit_index()),
            conflicts: Vec::new(),
            refusals: Vec::new(),
            plaintext: Vec::new(),
            ignored_backup: None,
            hosts: None,
            missing: None,
            oldest_entry_at: None,
            leader_heard_at: None,
        };
        status.refresh(raft, transfers);
        status
    }

    /// Updates the status. Called after every turn, so it must not allocate in normal operation.
    pub(crate) fn refresh(&mut self, raft: &Raft, transfers: &Transfers) {
        let before = std::mem::replace(&mut self.leadership, Leadership::of(raft));
        let is_new = self.leadership.leader.is_some() && self.leadership.leader != before.leader;
        self.leader_changes += u64::from(is_new);
        if let Some(heard_at) = raft.leader_heard_at() {
            let earlier = self.leader_heard_at.replace(heard_at);
            if is_new || self.leadership.term != before.term {
                self.leader_gap = earlier.map(|earlier| heard_at.since(earlier));
            }
        }
        if !Arc::ptr_eq(&self.members.membership, raft.membership()) {
            self.members = Members::of(raft);
        }
        self.base = raft.base().index;
        self.oldest_entry_at = raft.oldest_entry_at();
        self.last = raft.last().index;
        self.durable = raft.durable_index();
        self.committed = raft.commit_index();
        self.applied = raft.applied_index();
        self.replay_target.take_if(|target| *target <= self.applied);
        self.snapshot = raft.snapshot().index;
        self.repair_target = raft.repair_target();
        self.awaited_voters = raft.awaited_voters().map(Iterator::collect);
        raft.awaited_founders().clone_into(&mut self.awaited_founders);
        self.unrecorded_voters.clear();
        self.unrecorded_voters.extend(raft.unrecorded_voters());
        self.transferring_to = raft.transferring_to();
        self.is_storage_stalled = raft.is_stalled();
        self.peers.clear();
        self.peers.extend(raft.peers().map(|peer: PeerView| PeerStatus {
            id: peer.id,
            matched: peer.matched,
            is_live: peer.is_live,
            keeps_up: peer.keeps_up,
            needs_snapshot: peer.needs_snapshot,
            snapshot: transfers.progress(peer.id),
        }));
    }
}

impl Members {
    pub(crate) fn of(raft: &Raft) -> Self {
        Self { index: raft.membership_index(), membership: Arc::clone(raft.membership()) }
    }
}
