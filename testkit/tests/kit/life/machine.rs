//! One machine: its volume, its core, and the checks of its transport.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use kontiki_core::{
    Entry, HardState, Incarnation, Index, Membership, NodeId, Payload, Raft, Saved, Write,
};
use kontiki_driver::life::{Disk, Knows, Log, Provisional, Reply, is_known};

#[derive(Clone, Default, Hash)]
pub(super) struct Machine {
    pub(super) volume: Option<Volume>,
    /// The volume that was lost last, and may return.
    pub(super) lost: Option<Volume>,
    /// The number of volumes that the machine has had.
    pub(super) volumes: u64,
    pub(super) process: Option<Process>,
}

#[derive(Clone, Hash)]
pub(super) struct Volume {
    pub(super) id: NodeId,
    pub(super) disk: Incarnation,
    pub(super) founders: Arc<Membership>,
    pub(super) hard_state: HardState,
    pub(super) entries: Vec<Entry>,
}

#[derive(Clone)]
pub(super) struct Process {
    pub(super) raft: Box<Raft>,
    /// The disks with which peers have connected.
    pub(super) seen: BTreeMap<NodeId, Incarnation>,
}

/// Leaves out counters and flow control, so that states which differ only in these are explored once.
impl Hash for Process {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.raft.leader(), self.raft.commit_index(), &self.seen).hash(state);
    }
}

impl Machine {
    /// Returns the answer that the node gives, or would give after a start, with the index of its members.
    pub(super) fn reply(&self) -> Option<(Index, Reply)> {
        let volume = self.volume.as_ref()?;
        let running = self.process.as_ref().map(|process| process.raft.commit_index());
        let commit = running.unwrap_or(volume.hard_state.commit);
        let (index, members) = volume.memberships().rfind(|(index, _)| *index <= commit)?;
        let marks = marks(members);
        let reply = Reply {
            has_majority: false,
            node: volume.id,
            cluster: 0,
            membership: Membership::clone(members).without_incarnations(),
            joined: marks.keys().copied().collect(),
            marks,
            expects_history: false,
        };
        is_known(members, volume.id).then_some((index, reply))
    }

    pub(super) fn disk(&self) -> Disk {
        let Some(volume) = &self.volume else { return Disk::Empty };
        let newest = volume.newest();
        let knows = match newest.members() {
            [] => Knows::Nobody,
            _ if is_known(newest, volume.id) => Knows::Itself,
            _ => Knows::Others,
        };
        let is_unused = knows == Knows::Itself && volume.hard_state == HardState::default();
        let provisional = if is_unused { Provisional::Unused } else { Provisional::Empty };
        Disk::Open(Log {
            cluster: 0,
            id: volume.id,
            mark: volume.disk.get() as u32,
            marks: marks(newest),
            knows,
            provisional: volume.entries.is_empty().then_some(provisional),
            is_alone: false,
        })
    }
}

impl Volume {
    pub(super) fn memberships(&self) -> impl DoubleEndedIterator<Item = (Index, &Arc<Membership>)> {
        [(Index::ZERO, &self.founders)].into_iter().chain(memberships(&self.entries))
    }

    pub(super) fn newest(&self) -> &Arc<Membership> {
        self.memberships().next_back().expect("the founders").1
    }

    pub(super) fn saved(&self) -> Saved {
        let mut saved = Saved::first_start(Membership::unknown());
        saved.incarnation = Some(self.disk);
        saved.hard_state = self.hard_state;
        saved.memberships =
            self.memberships().map(|(index, members)| (index, Arc::clone(members))).collect();
        for entry in &self.entries {
            saved.log.push(entry.index, entry.index, entry.term);
        }
        saved
    }

    pub(super) fn write(&mut self, write: &Write) {
        if let Some(last) = write.truncate {
            self.entries.truncate(last.0 as usize);
        }
        self.entries.extend_from_slice(&write.entries);
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
    }
}

impl Process {
    /// Returns whether the transport accepts a peer: with the recorded disk, or else with the first one seen,
    /// unless the peer knows that its own is recorded, or this founder still waits for the first leader.
    pub(super) fn accepts(&self, peer: &Volume, process: &Self) -> bool {
        let own = process.raft.committed_membership().and_then(|members| members.member(peer.id));
        let is_recorded = own.is_some_and(|own| own.incarnation == Some(peer.disk));
        let members = self.raft.membership().members();
        let waits =
            !members.is_empty() && members.iter().all(|member| member.incarnation.is_none());
        let seen = self.seen.get(&peer.id).copied().filter(|_| !is_recorded && !waits);
        let recorded = self.raft.membership().member(peer.id).and_then(|member| member.incarnation);
        recorded.or(seen).is_none_or(|disk| disk == peer.disk)
            && !self.raft.committed_membership().is_some_and(|members| members.was_removed(peer.id))
    }
}

pub(super) fn memberships(
    entries: &[Entry],
) -> impl DoubleEndedIterator<Item = (Index, &Arc<Membership>)> {
    entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Membership(members) => Some((entry.index, members)),
        _ => None,
    })
}

fn marks(members: &Membership) -> BTreeMap<NodeId, u32> {
    let members = members.members().iter();
    members.filter_map(|member| Some((member.id, member.incarnation?.get() as u32))).collect()
}
