//! The inputs of the bootstrap decision: a node's settings, its disk, and the replies of other
//! nodes.
//!
//! To *found* a group is to bootstrap it. The methods of `Intent` are the rules that match ids with
//! the settings:
//!
//! - **Cluster ids.** A *successor* is a cluster that was restored or recovered from another, and
//!   has an id derived from the old one. Settings with a cluster id accept that id and its
//!   successors. Settings without one accept any.
//! - **Node ids.** A member that has lost its disk returns as its next *generation*: its id plus
//!   2^32. A node owns a log with its configured id. It also takes a later generation as its own if
//!   it may rejoin or auto-join, never founds, or if exactly one founder is a generation of its id.
//!   Otherwise that id may be another node's.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::internal::is_successor;
use kontiki_core::{Index, LogPosition, Membership, NodeId};

use super::ids::{ID_STEP, current_id, is_known};

/// The validated settings that decide how a node enters its group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Intent {
    /// The id in the settings, without later generations.
    pub id: NodeId,
    /// The cluster id, if the settings name one.
    pub cluster_id: Option<u64>,
    /// The members in the settings. Empty for a node that joins, or founds a group of its own.
    pub founders: Vec<NodeId>,
    /// True if the settings have the address of another node.
    pub has_seeds: bool,
    /// True if the settings name a group to join.
    pub joins: bool,
    /// True if the settings forbid founding.
    pub never_founds: bool,
    /// True if a new group begins with a backup.
    pub has_backup: bool,
    /// True if an operator has put that backup into the directory, for this start only.
    pub is_backup_staged: bool,
    /// True if an earlier run has stopped, because a member of an existing group has called it.
    pub was_called: bool,
    /// The recovery from one survivor, if the settings ask for one.
    pub recovery: Option<Recovery>,
    /// True if the node asks to be replaced after the loss of its disk.
    pub rejoins: bool,
    /// True if the node asks to join a group that does not expect it.
    pub auto_joins: bool,
    /// True if the node gives up a log that its group no longer counts, to join again.
    pub returns: bool,
    /// True if the directory was put back from a copy.
    pub is_rolled_back: bool,
    /// The applied index in the state machine's own files.
    pub applied: Index,
    /// True if the node needs its address among the members to listen.
    pub listens_as_member: bool,
}

/// A recovery of a group from one of its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Recovery {
    /// The id in the settings of the member that continues.
    pub survivor: u64,
    /// The cluster id before the recovery.
    pub lost_cluster_id: u64,
}

/// The content of a node's directory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Disk {
    /// No log.
    Empty,
    /// A log of which only the identity was read.
    Closed {
        /// The cluster id of the log.
        cluster: u64,
        /// The member that owns the log.
        id: NodeId,
    },
    /// An open log.
    Open(Log),
}

/// The facts in an open log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Log {
    /// The cluster id.
    pub cluster: u64,
    /// The member that owns the log.
    pub id: NodeId,
    /// The mark of this disk: the part of its incarnation that replies show.
    pub mark: u32,
    /// The marks of the disks in the newest membership.
    pub marks: BTreeMap<NodeId, u32>,
    /// The members that the log names.
    pub knows: Knows,
    /// Set if no leader has written to the log.
    pub provisional: Option<Provisional>,
    /// True if the owner has founded the group alone and empty, and it has never had another member.
    pub is_alone: bool,
}

/// The members that a log names. A new member first receives the entries from before its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Knows {
    /// No member.
    Nobody,
    /// Other members, but not the owner.
    Others,
    /// Its owner too, as a member or as removed.
    Itself,
}

/// A log to which no leader has written, so that it has acknowledged nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Provisional {
    /// The log of a founder that has not even voted.
    Unused,
    /// Any other log without entries.
    Empty,
    /// A log with only a backup, which ends here.
    Restored(LogPosition),
}

/// The description of a group by one of its nodes, which may be stale.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reply {
    /// The node that has replied.
    pub node: NodeId,
    /// Its cluster id.
    pub cluster: u64,
    /// The latest committed membership that it knows.
    pub membership: Membership,
    /// The members whose disks are recorded. Empty until the group has had a leader.
    pub joined: BTreeSet<NodeId>,
    /// The marks of these disks. Early releases send none.
    pub marks: BTreeMap<NodeId, u32>,
    /// True if that node was started [for an existing group](Intent::expects_history).
    pub expects_history: bool,
    /// True if that node is connected to a majority of the voters, counting itself.
    pub has_majority: bool,
}

/// The newest replies of each group at the addresses in the settings.
#[derive(Clone, Copy, Debug)]
pub enum Heard<'a> {
    /// This start has not asked yet.
    NotAsked,
    /// The replies to the first RPC of this start.
    First(&'a [Reply]),
    /// The replies to a later RPC. The node is waiting to join, so it founds no group.
    Again(&'a [Reply]),
}

/// The nodes from which replies can come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Senders {
    /// Any process at an address in the settings.
    Anyone,
    /// The nodes with this node's secret, or with a certificate of its authority.
    Certified,
}

impl Intent {
    /// Returns the intent of a node that has only its id and the founders as settings.
    pub fn new(id: NodeId, founders: Vec<NodeId>) -> Self {
        Self {
            id,
            cluster_id: None,
            has_seeds: founders.iter().any(|founder| *founder != id),
            founders,
            joins: false,
            never_founds: false,
            has_backup: false,
            is_backup_staged: false,
            was_called: false,
            recovery: None,
            rejoins: false,
            auto_joins: false,
            returns: false,
            is_rolled_back: false,
            applied: Index::ZERO,
            listens_as_member: true,
        }
    }

    /// Returns whether a cluster is that of a provisional log, or may have succeeded it without this node.
    pub fn is_own_cluster(&self, cluster: u64, log: &Log) -> bool {
        cluster == log.cluster
            || !self.is_deliberate(log)
                && is_successor(cluster, self.cluster_id.unwrap_or_default())
    }

    /// Returns whether the backup in the settings yields to a cluster that lists this node. A forgotten
    /// minority must not block a restore.
    pub fn yields_to(&self, cluster: u64, has_majority: bool) -> bool {
        self.has_backup && !self.is_backup_staged && has_majority && self.accepts_cluster(cluster)
    }

    /// Returns whether a node with these settings and this log says that its group has had a leader.
    pub fn expects_history(&self, log: &Log) -> bool {
        self.only_joins() && !self.is_deliberate(log)
    }

    pub(super) fn only_joins(&self) -> bool {
        self.joins || self.never_founds || self.was_called
    }

    /// Returns whether the settings allow this cluster id. Without one, they allow any.
    pub(super) fn accepts_cluster(&self, cluster: u64) -> bool {
        self.cluster_id.is_none_or(|given| given == cluster || is_successor(cluster, given))
    }

    pub(super) fn would_found(&self, cluster: u64) -> bool {
        let given = self.cluster_id.unwrap_or_default();
        if self.has_backup { is_successor(cluster, given) } else { cluster == given }
    }

    pub(super) fn is_lost_cluster(&self, cluster: u64) -> bool {
        self.recovery.is_some_and(|recovery| recovery.lost_cluster_id == cluster)
    }

    pub(super) fn is_survivor(&self) -> bool {
        self.recovery.is_some_and(|recovery| recovery.survivor == self.id.get())
    }

    /// Returns whether an operator has put a backup into the directory, to succeed whatever group exists.
    pub(super) fn is_deliberate(&self, log: &Log) -> bool {
        matches!(log.provisional, Some(Provisional::Restored(_))) && !self.has_backup
    }

    /// Returns whether a log of the member `id` is this node's.
    pub(super) fn owns(&self, id: NodeId) -> bool {
        id == self.id || self.is_generation(id) && self.follows_replacements()
    }

    /// Returns the id that the member `id` would have in `group` with an empty directory.
    pub(super) fn id_in(&self, group: &Membership, id: NodeId) -> NodeId {
        // A successor may have been withdrawn, so that an earlier generation is the member.
        let first = if is_known(group, self.id) { self.id } else { id };
        if self.follows_replacements() { current_id(group, first) } else { id }
    }

    /// Returns whether this node takes the id of its replacement. Ids of the user's own choice may look
    /// like replacements of each other.
    fn follows_replacements(&self) -> bool {
        self.rejoins
            || self.auto_joins
            || self.never_founds
            || self.founders.iter().filter(|founder| self.is_generation(**founder)).count() == 1
    }

    fn is_generation(&self, id: NodeId) -> bool {
        id.get().wrapping_sub(self.id.get()).is_multiple_of(ID_STEP)
    }
}
