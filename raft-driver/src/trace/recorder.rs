//! Converts the events and effects of the core to trace records.
//!
//! Each step of the core becomes its event, and then its effects in a fixed order: role and
//! members, writes, the new commit index, and all others. A timer without an effect is omitted.
//! Entries are recorded only by their position and a checksum.

use std::fmt;
use std::sync::Arc;

use kontiki_core::{
    AdminRequest, Effect, Entry, Event, HardState, Instant, LogPosition, Membership, NodeId,
    Payload, Raft, RoleKind, Write,
};

use super::{
    EntryMark, HardStateMark, MembersMark, MessageSummary, Persist, Position, Record, RecordKind,
    Resolution, Role, SnapshotNote, Start, VERSION,
};
use crate::driver::Observer;

/// Receives trace records. The driver waits for it, so it must be fast: if necessary, it should
/// drop records and count them rather than block.
#[derive(Clone)]
pub struct Sink(Arc<dyn Fn(Record) + Send + Sync>);

impl Sink {
    /// Creates a sink that calls `take` with each record.
    pub fn new(take: impl Fn(Record) + Send + Sync + 'static) -> Self {
        Self(Arc::new(take))
    }

    /// Passes a record to the sink.
    pub fn take(&self, record: Record) {
        (self.0)(record);
    }
}

impl fmt::Debug for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sink")
    }
}

/// The identity of a recorded run.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// A number that differs in every run of the node.
    pub number: u64,
    /// The incarnation of the disk, if it has one.
    pub disk: Option<u64>,
    /// The offset from the driver's clock to the times in the records, in nanoseconds.
    pub epoch_nanos: u64,
}

/// Observes a driver or a core, and passes a [`Record`] of each event and effect to a [`Sink`].
#[derive(Clone, Debug)]
pub struct Recorder {
    run: Run,
    sink: Sink,
    has_started: bool,
    commit: u64,
    /// A timer expired, and its effects are not known yet.
    timer: bool,
}

impl Recorder {
    /// Creates a recorder for a run that has not started yet.
    pub fn new(run: Run, sink: Sink) -> Self {
        Self { run, sink, has_started: false, commit: 0, timer: false }
    }

    /// Records the start of the node. If this is not called, the first event does it.
    pub fn start(&mut self, now: Instant, raft: &Raft) {
        self.has_started = true;
        self.commit = raft.commit_index().0;
        self.put(now, raft.id(), RecordKind::Start(Box::new(start(raft, self.run.disk))));
    }

    /// Records that the node stops.
    pub fn stop(&self, now: Instant, node: NodeId) {
        self.put(now, node, RecordKind::Stop);
    }

    fn put(&self, now: Instant, node: NodeId, what: RecordKind) {
        let at = self.run.epoch_nanos.saturating_add(now.0);
        self.sink.take(Record { node: node.get(), run: self.run.number, at, what });
    }
}

impl Observer for Recorder {
    fn on_event(&mut self, now: Instant, raft: &Raft, event: &Event) {
        if !self.has_started {
            self.start(now, raft);
        }
        match of_event(event) {
            RecordKind::Timer => self.timer = true,
            what => self.put(now, raft.id(), what),
        }
    }

    fn on_effects(&mut self, now: Instant, raft: &Raft, effects: &[Effect]) {
        let id = raft.id();
        let commit = raft.commit_index().0;
        let has_committed = commit != self.commit;
        if std::mem::take(&mut self.timer) && (has_committed || !effects.is_empty()) {
            self.put(now, id, RecordKind::Timer);
        }
        let all = |rank: Rank| effects.iter().filter(move |effect| rank_of(effect) == rank);
        for record in all(Rank::MemberState).chain(all(Rank::Write)).filter_map(of_effect) {
            self.put(now, id, record);
        }
        if has_committed {
            self.commit = commit;
            self.put(now, id, RecordKind::Commit { index: commit });
        }
        for record in all(Rank::Other).filter_map(of_effect) {
            self.put(now, id, record);
        }
    }
}

/// The group of an effect, which determines the order of the records in a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rank {
    MemberState,
    Write,
    Other,
}

fn rank_of(effect: &Effect) -> Rank {
    match effect {
        Effect::RoleChanged(_) | Effect::MembershipChanged { .. } => Rank::MemberState,
        Effect::Persist(_) => Rank::Write,
        _ => Rank::Other, // In the order of the core.
    }
}

fn of_event(event: &Event) -> RecordKind {
    match event {
        Event::Timer => RecordKind::Timer,
        Event::Receive(envelope) => RecordKind::Receive {
            from: envelope.from.get(),
            term: envelope.term.0,
            says: MessageSummary::of(&envelope.message),
        },
        Event::Propose { requests, .. } => RecordKind::Propose { count: requests.count },
        Event::Read { requests, lease } => {
            RecordKind::Read { count: requests.count, lease: *lease }
        }
        Event::Admin { operation: AdminRequest::Change(set), .. } => {
            RecordKind::ChangeMembership { changes: set.changes.len() as u64 }
        }
        Event::Admin { operation: AdminRequest::Transfer(to), .. } => {
            RecordKind::TransferLeadership { to: to.map(NodeId::get) }
        }
        Event::Identified { peer, incarnation } => {
            RecordKind::Identified { peer: peer.get(), disk: incarnation.get() }
        }
        Event::PeerGone(peer) => RecordKind::PeerGone { peer: peer.get() },
        Event::Persisted(ticket) => RecordKind::Persisted { ticket: ticket.0 },
        // In both cases, the node takes no further part.
        Event::StorageFailed | Event::Stop(_) => RecordKind::StorageFailed,
        Event::Loaded { peer, entries } => {
            RecordKind::Loaded { peer: peer.get(), count: entries.len() as u64 }
        }
        Event::SnapshotTaken(snapshot) => RecordKind::SnapshotTaken { last: snapshot.last.into() },
        Event::SnapshotReceived { from, term, snapshot } => RecordKind::SnapshotReceived {
            from: from.get(),
            term: term.0,
            last: snapshot.last.into(),
        },
        Event::SnapshotSent { peer, last } => {
            RecordKind::SnapshotSent { peer: peer.get(), last: last.map(Position::from) }
        }
        Event::Applied(index) => RecordKind::Applied { index: index.0 },
    }
}

fn of_effect(effect: &Effect) -> Option<RecordKind> {
    Some(match effect {
        // The trace has the commit index, and the end of the run.
        Effect::MembershipCommitted { .. } | Effect::Stop(_) => return None,
        Effect::Persist(write) => RecordKind::Persist(of_write(write)),
        Effect::Send(envelope) => RecordKind::Send {
            to: envelope.to.get(),
            term: envelope.term.0,
            says: MessageSummary::of(&envelope.message),
        },
        Effect::Apply { first, last } => RecordKind::Apply { first: first.0, last: last.0 },
        Effect::Install { last } => RecordKind::Install { last: (*last).into() },
        Effect::SendSnapshot { peer, at_least, .. } => {
            RecordKind::SendSnapshot { peer: peer.get(), at_least: (*at_least).into() }
        }
        Effect::CancelSnapshots => RecordKind::CancelSnapshots,
        Effect::Load { peer, first, last, .. } => {
            RecordKind::Load { peer: peer.get(), first: first.0, last: last.0 }
        }
        Effect::ReadReady { requests, index, until } => {
            RecordKind::ReadReady { count: requests.count, index: index.0, lease: until.is_some() }
        }
        Effect::Transferred { leader, .. } => RecordKind::Transferred { leader: leader.get() },
        Effect::MembershipChanged { index, membership } => {
            RecordKind::Members(members(index.0, membership))
        }
        Effect::Resolve { requests, outcome } => {
            let outcome = match outcome {
                kontiki_core::Outcome::Committed { first } => Resolution::Committed(first.0),
                kontiki_core::Outcome::Superseded => Resolution::Superseded,
                kontiki_core::Outcome::Unknown => Resolution::Unknown,
            };
            RecordKind::Resolve { count: requests.count, outcome }
        }
        Effect::Refuse { requests, reason } => {
            RecordKind::Refuse { count: requests.count, reason: format!("{reason:?}") }
        }
        Effect::PeerRegressed { peer, acknowledged, holds } => RecordKind::PeerRegressed {
            peer: peer.get(),
            acknowledged: acknowledged.0,
            holds: holds.0,
        },
        Effect::RoleChanged(change) => RecordKind::Role {
            term: change.term.0,
            role: match change.role {
                RoleKind::Follower => Role::Follower,
                RoleKind::PreCandidate => Role::PreCandidate,
                RoleKind::Candidate => Role::Candidate,
                RoleKind::Leader => Role::Leader,
            },
            leader: change.leader.map(NodeId::get),
            last: change.last.into(),
        },
    })
}

fn start(raft: &Raft, disk: Option<u64>) -> Start {
    let mut terms: Vec<Position> = Vec::new();
    for index in raft.base().index.0 + 1..=raft.last().index.0 {
        let Some(term) = raft.term_at(kontiki_core::Index(index)) else { break };
        if terms.last().is_none_or(|newest| newest.0 != term.0) {
            terms.push(Position(term.0, index));
        }
    }
    let (term, vote) = (raft.term(), raft.vote());
    Start {
        version: VERSION,
        disk,
        hard_state: HardState { term, vote, commit: raft.commit_index() }.into(),
        applied: raft.applied_index().0,
        base: raft.base().into(),
        last: raft.last().into(),
        terms,
        snapshot: raft.snapshot().into(),
        repair_target: raft.repair_target().map(|repair_target| repair_target.last.into()),
        members: members(raft.membership_index().0, raft.membership()),
    }
}

fn of_write(write: &Write) -> Persist {
    Persist {
        ticket: write.ticket.0,
        truncate: write.truncate.map(|index| index.0),
        entries: write.entries.iter().map(mark).collect(),
        hard_state: write.hard_state.map(HardStateMark::from),
        snapshot: write
            .snapshot
            .as_ref()
            .map(|mark| SnapshotNote { last: mark.snapshot.last.into(), base: mark.base.into() }),
    }
}

/// Identifies an entry by its position and checksum. Equal entries have equal marks.
fn mark(entry: &Entry) -> EntryMark {
    let of = |kind: &[u8], bytes: &[u8]| {
        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        digest.update(kind);
        digest.update(bytes);
        digest.finalize() as u32
    };
    let checksum = match &entry.payload {
        Payload::Empty => of(b"e", &[]),
        Payload::Command(bytes) => of(b"c", bytes),
        Payload::Membership(membership) => of(b"m", &membership.encode()),
    };
    EntryMark(entry.index.0, entry.term.0, checksum)
}

fn members(index: u64, membership: &Membership) -> MembersMark {
    let learners = membership.members().iter().map(|member| member.id);
    MembersMark {
        index,
        voters: membership.voters().map(NodeId::get).collect(),
        outgoing: membership.outgoing().map(NodeId::get).collect(),
        learners: learners.filter(|id| membership.is_learner(*id)).map(NodeId::get).collect(),
    }
}

impl From<LogPosition> for Position {
    fn from(at: LogPosition) -> Self {
        Self(at.term.0, at.index.0)
    }
}

impl From<HardState> for HardStateMark {
    fn from(state: HardState) -> Self {
        let HardState { term, vote, commit } = state;
        Self { term: term.0, vote: vote.map(NodeId::get), commit: commit.0 }
    }
}
