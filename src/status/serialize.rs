//! The form in which a [`Status`] is serialized, for example for a health page: one flat record
//! with a list of the members.
//!
//! A member's Raft id changes when its node loses its disk. So every node is named by its *given
//! id*, the one in its settings, and its *generation* counts those replacements. Only a leader's
//! record has the replication progress of the members.

use kontiki_core::{Index, Member, NodeId, Term};
use serde::{Serialize, Serializer};

use super::{AppStatus, PeerStatus, Status};

#[derive(Serialize)]
struct Node<'a> {
    id: u64,
    generation: u32,
    stopped: Option<String>,
    role: &'static str,
    term: Term,
    leader: Option<u64>,
    leader_changes: u64,
    members_index: Index,
    members: Vec<Listed<'a>>,
    base: Index,
    last: Index,
    durable: Index,
    committed: Index,
    applied: Index,
    snapshot: Index,
    snapshot_failure: &'a Option<String>,
    repair_target: Option<Index>,
    replay_target: Option<Index>,
    awaited_voters: Option<Vec<u64>>,
    awaited_founders: Vec<u64>,
    unrecorded_voters: Vec<u64>,
    transferring_to: Option<u64>,
    is_storage_stalled: bool,
    app: &'a Option<AppStatus>,
    conflicts: &'a [String],
    refusals: &'a [String],
    plaintext: &'a [String],
    ignored_backup: Option<String>,
}

#[derive(Serialize)]
struct Listed<'a> {
    id: u64,
    generation: u32,
    is_voter: bool,
    address: &'a str,
    priority: u8,
    metadata: &'a str,
    /// The progress of a follower. It is set only in the status of the leader.
    replication: Option<Replication>,
}

#[derive(Serialize)]
struct Replication {
    matched: Index,
    is_live: bool,
    keeps_up: bool,
    needs_snapshot: bool,
    snapshot_sent_bytes: Option<u64>,
}

/// Writes a flat record for a health page. Nodes are named by their [given ids](super::GivenId).
impl Serialize for Status {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let given = |id: NodeId| self.given_id(id).id;
        let node = Node {
            id: self.given.id,
            generation: self.given.generation,
            stopped: self.stopped.as_ref().map(ToString::to_string),
            role: self.role_name(),
            term: self.leadership.term,
            leader: self.leadership.leader.map(given),
            leader_changes: self.leader_changes,
            members_index: self.members.index,
            members: self
                .members
                .membership
                .members()
                .iter()
                .map(|member| listed(self, member))
                .collect(),
            base: self.base,
            last: self.last,
            durable: self.durable,
            committed: self.committed,
            applied: self.applied,
            snapshot: self.snapshot,
            snapshot_failure: &self.snapshot_failure,
            repair_target: self.repair_target.map(|target| target.last.index),
            replay_target: self.replay_target,
            awaited_voters: self
                .awaited_voters
                .as_ref()
                .map(|voters| voters.iter().copied().map(given).collect()),
            awaited_founders: self.awaited_founders.iter().copied().map(given).collect(),
            unrecorded_voters: self.unrecorded_voters.iter().copied().map(given).collect(),
            transferring_to: self.transferring_to.map(given),
            is_storage_stalled: self.is_storage_stalled,
            app: &self.app,
            conflicts: &self.conflicts,
            refusals: &self.refusals,
            plaintext: &self.plaintext,
            ignored_backup: self.ignored_backup.as_ref().map(|file| file.display().to_string()),
        };
        node.serialize(serializer)
    }
}

fn listed<'a>(status: &Status, member: &'a Member) -> Listed<'a> {
    let given = status.given_id(member.id);
    let replication = |peer: &PeerStatus| Replication {
        matched: peer.matched,
        is_live: peer.is_live,
        keeps_up: peer.keeps_up,
        needs_snapshot: peer.needs_snapshot,
        snapshot_sent_bytes: peer.snapshot.map(|snapshot| snapshot.sent_bytes),
    };
    Listed {
        id: given.id,
        generation: given.generation,
        is_voter: status.members.membership.is_voter(member.id),
        address: &member.address,
        priority: member.priority,
        metadata: &member.metadata,
        replication: status.peers.iter().find(|peer| peer.id == member.id).map(replication),
    }
}
