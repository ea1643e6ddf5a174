//! The state of one group in the catalog (its *slot*), and the encoding of that state. The
//! *catalog* has the state of every group of a shared log, without the entries. A *generation*
//! counts a group's replicas on this host, the *founding* is the group's bootstrap arguments, and
//! the *root* is the group of all hosts.
//!
//! ```text
//!    0  tombstone   u64: the removed member of the highest generation, or 0
//!    8  member      u64: the replica on this host, or 0. Without one, the encoding ends here.
//!   16  three parts, each after its length as u32:
//!         `Founding::encode`; empty for the root
//!         the state of the log; see format/state/encoding.rs
//!         `Knowledge::encode`, with the repair target; empty if there is none
//! ```
//!
//! Most writes only append entries of the last term and advance the commit index. They leave the
//! encoding unchanged, and a [`Slot`] keeps the last index and the commit index beside it.
//!
//! A tombstone covers its generation and all earlier ones. A replica keeps the furthest of its
//! *repair targets*, the ends that its log had before damage, until the log reaches it.

use std::sync::Arc;

use kontiki_core::{
    Founding, GroupId, Index, Knowledge, LogPosition, NodeId, Payload, RepairTarget, ReplicaId,
    SavedReplica, Write,
};

use crate::format::frame::{NUMBER_MAX, TermAndVote, is_within_limit};
use crate::format::state::{LogChange, State};

/// The decoded state of a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) tombstone: Option<NodeId>,
    pub(crate) replica: Option<Replica>,
}

/// The replica of a group on this host.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    pub(crate) member: NodeId,
    /// `None` for the root, whose founders and knowledge are in the meta files.
    pub(crate) founding: Option<Founding>,
    pub(crate) state: State,
    pub(crate) knowledge: Knowledge,
}

/// The state of a group in memory. It stays encoded, which needs a fraction of the space of a
/// [`Group`].
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(super) encoded: Arc<[u8]>,
    pub(crate) tombstone: Option<NodeId>,
    pub(crate) member: Option<NodeId>,
    term_and_vote: TermAndVote,
    pub(crate) last: LogPosition,
    pub(crate) commit: Index,
    /// The last batch that changed the state.
    pub(super) touched: u64,
    /// The last batch that changed the encoding.
    pub(super) changed: u64,
}

impl Slot {
    /// Returns the slot of a group that was changed in `batch`.
    pub(crate) fn new(group: &Group, batch: u64) -> Self {
        Self::with_encoding(group, group.encode().into(), batch)
    }

    /// Returns `None` if the encoding is malformed.
    pub(super) fn decode(encoded: &[u8]) -> Option<Self> {
        Some(Self::with_encoding(&Group::decode(encoded)?, encoded.into(), 0))
    }

    fn with_encoding(group: &Group, encoded: Arc<[u8]>, batch: u64) -> Self {
        let state = group.replica.as_ref().map(|replica| &replica.state);
        let hard_state = state.map(|state| state.hard_state).unwrap_or_default();
        Self {
            encoded,
            tombstone: group.tombstone,
            member: group.replica.as_ref().map(|replica| replica.member),
            term_and_vote: TermAndVote::of(&hard_state),
            last: state.map_or(LogPosition::ZERO, |state| state.log.last()),
            commit: hard_state.commit,
            touched: batch,
            changed: batch,
        }
    }

    pub(crate) fn group(&self) -> Group {
        let mut group = Group::decode(&self.encoded).expect("the image of a slot is valid");
        if let Some(replica) = &mut group.replica {
            let log = &mut replica.state.log;
            log.push(log.last_index().next(), self.last.index, self.last.term);
            replica.state.hard_state.commit = self.commit;
            replica.merge_repair_target(None);
        }
        group
    }

    /// Returns true if the tombstone covers this member.
    pub(super) fn is_removed(&self, member: NodeId) -> bool {
        self.tombstone.is_some_and(|removed| member.generation() <= removed.generation())
    }

    /// Returns the last index and the commit index after a write, if it changes nothing else.
    pub(super) fn progress(&self, write: &Write) -> Option<(Index, Index)> {
        let mut last = self.last;
        let is_plain = write.snapshot.is_none()
            && write.truncate.is_none_or(|kept| kept >= last.index)
            && write.hard_state.is_none_or(|it| TermAndVote::of(&it) == self.term_and_vote)
            && write.entries.iter().all(|entry| {
                last.index = last.index.next();
                entry.position() == last && !matches!(entry.payload, Payload::Membership(_))
            });
        let commit = write.hard_state.map_or(self.commit, |hard_state| hard_state.commit);
        (is_plain && commit.0 <= NUMBER_MAX).then_some((last.index, commit))
    }
}

impl Replica {
    /// Returns a replica that was just created.
    pub(crate) fn new(id: ReplicaId, founding: &Founding) -> Self {
        Self {
            member: id.member,
            founding: Some(founding.clone()),
            state: State::initial(Arc::new(founding.first_membership(id))),
            knowledge: Knowledge::default(),
        }
    }

    /// Returns `None` for the root.
    pub(crate) fn into_saved(self, group: GroupId) -> Option<SavedReplica> {
        let Self { member, founding, state, knowledge } = self;
        let mut replica = SavedReplica::new(ReplicaId { group, member }, founding?);
        replica.saved.hard_state = state.hard_state;
        replica.saved.log = state.log;
        replica.saved.memberships = state.memberships;
        replica.saved.snapshot = state.snapshot;
        replica.saved.repair_target = knowledge.repair_target;
        replica.saved.knowledge = knowledge;
        Some(replica)
    }

    /// Applies a write.
    ///
    /// # Panics
    /// Panics if the write does not fit the log, or exceeds the on-disk limit.
    pub(crate) fn write(&mut self, write: &Write) {
        let state = &mut self.state;
        if let Some(last) = write.truncate.filter(|&last| last < state.log.last_index()) {
            let term = state.log.term_at(last).expect("a truncation is within the log");
            state.apply_new(&LogChange::Truncate(LogPosition { term, index: last }));
        }
        for entry in &*write.entries {
            state.apply_new(&LogChange::entry(entry.position(), 0));
            if let Payload::Membership(membership) = &entry.payload {
                state.apply_new(&LogChange::Members(Arc::clone(membership)));
            }
        }
        if let Some(hard_state) = write.hard_state {
            state.apply_new(&LogChange::HardState(hard_state));
        }
        if let Some(mark) = &write.snapshot {
            state.apply_new(&LogChange::Mark((**mark).clone()));
        }
        let promised = LogPosition { term: state.hard_state.term, index: state.hard_state.commit };
        for position in [promised, state.log.last()] {
            assert!(is_within_limit(position), "{position:?} exceeds the on-disk limit");
        }
    }

    /// Replaces the knowledge. Keeps an earlier repair target that is further.
    pub(super) fn remember(&mut self, knowledge: &Knowledge) {
        let earlier = std::mem::replace(&mut self.knowledge, knowledge.clone());
        self.merge_repair_target(earlier.repair_target);
    }

    /// Keeps the further of two repair targets, unless the log has reached it.
    pub(crate) fn merge_repair_target(&mut self, target: Option<RepairTarget>) {
        let targets = [self.knowledge.repair_target, target].into_iter().flatten();
        let furthest = targets.max_by_key(|target| target.last);
        self.knowledge.repair_target = furthest.filter(|it| it.last > self.state.log.last());
    }
}

impl Group {
    fn encode(&self) -> Vec<u8> {
        let member = self.replica.as_ref().map(|replica| replica.member);
        let ids = [self.tombstone, member].map(|id| id.map_or(0, NodeId::get).to_le_bytes());
        let mut bytes = ids.as_flattened().to_vec();
        let Some(Replica { founding, state, knowledge, .. }) = &self.replica else { return bytes };
        let knowledge = Some(knowledge).filter(|it| **it != Knowledge::default());
        for part in [
            founding.as_ref().map(Founding::encode).unwrap_or_default(),
            state.encode(),
            knowledge.map(Knowledge::encode).unwrap_or_default(),
        ] {
            put_part(&part, &mut bytes);
        }
        bytes
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let tombstone = NodeId::new(take_number(&mut bytes)?);
        let Some(member) = NodeId::new(take_number(&mut bytes)?) else {
            return Some(Self { tombstone, replica: None });
        };
        let founding = match take_part(&mut bytes)? {
            [] => None,
            part => Some(Founding::decode(part)?),
        };
        let state = State::decode(take_part(&mut bytes)?)?;
        let knowledge = match take_part(&mut bytes)? {
            [] => Knowledge::default(),
            part => Knowledge::decode(part)?,
        };
        Some(Self { tombstone, replica: Some(Replica { member, founding, state, knowledge }) })
    }
}

/// Appends `part` after its length.
pub(crate) fn put_part(part: &[u8], bytes: &mut Vec<u8>) {
    let length = u32::try_from(part.len()).expect("a state is smaller than 4 GiB");
    bytes.extend(length.to_le_bytes());
    bytes.extend(part);
}

pub(crate) fn take_part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *bytes = rest;
    Some(part)
}

pub(crate) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_le_bytes(*number))
}
