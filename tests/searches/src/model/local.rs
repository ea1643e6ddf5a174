//! A node of the model: the core, its disk and its state machine, and the effect of each action.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kontiki_core::internal::restore_hosted;
use kontiki_core::{
    AdminRequest, Change, ChangeSet, Config, Effect, Entries, Entry, Event, HardState, Incarnation,
    Index, Instant, Membership, Message, NodeId, Payload, Raft, RequestId, Requests, RoleKind,
    Saved, Snapshot, Term, Ticket,
};

use super::action::{Action, Machine, Packet};
use super::bounds::{Bounds, Counting, Disks, HEARTBEAT, LONG, Opening};
use super::rules::{self, Facts};
use super::text::Text;
use kontiki_testkit::internal::cluster::{Image, SnapshotFile, Store, node};
use kontiki_testkit::internal::oracles::local::Before;

/// A node with its disk and its state machine.
#[derive(Clone, Debug)]
pub(super) struct Local {
    pub(super) raft: Raft,
    pub(super) store: Store,
    /// The last index applied by the state machine.
    pub(super) machine: Index,
    /// The number of times that the disk was restored from a copy.
    pub(super) restores: u8,
    pub(super) open: BTreeMap<RequestId, Open>,
    requests: u64,
    /// The number of starts. It changes only if the bounds include reads, because their IDs depend
    /// on it.
    run: u64,
    clock: Instant,
    pub(super) counting: Counting,
}

/// An open request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Open {
    /// A proposal, with the index and the term of its entry.
    Proposal(Index, Term),
    /// A read, which must see all entries up to this index.
    Read(Index),
    Change,
    Transfer,
}

/// The result of an action.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) local: Local,
    pub(super) sent: Vec<Packet>,
    pub(super) facts: Facts,
    /// The action has made a write that became durable immediately.
    pub(super) synced: bool,
    timing: Timing,
}

/// The duration of the writes of an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Timing {
    /// The writes become durable immediately, together with all earlier ones.
    AtOnce,
    /// The writes are delayed.
    Stalled,
}

impl Local {
    pub(super) fn new(bounds: &Bounds, counting: Counting, number: u64) -> Self {
        let founders = (1..=bounds.founders).map(node);
        let known = if number <= bounds.founders {
            Membership::new(founders).expect("the group has founders")
        } else {
            Membership::unknown()
        };
        let (image, saved) = if bounds.opening == Opening::LateFounder {
            let image = with_first_record(known);
            let saved = image.saved(Index::ZERO);
            (image, saved)
        } else {
            (Image::new(known.clone(), HardState::default(), Vec::new()), Saved::first_start(known))
        };
        let config = bounds.config(node(number));
        let raft = start(config, counting, saved, 0, Instant(0));
        Self {
            raft,
            store: Store::new(image),
            machine: Index::ZERO,
            restores: 0,
            open: BTreeMap::new(),
            requests: 0,
            run: 0,
            clock: Instant(0),
            counting,
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.raft.id()
    }

    /// Describes everything that can affect the future of this node.
    pub(super) fn describe(&self, text: &mut Text) {
        let pending: Vec<_> = self.store.writes().collect();
        let files: Vec<_> = self.store.files().map(|file| &file.snapshot).collect();
        let disk = (self.store.durable(), pending, files, self.store.knowledge(), self.restores);
        text.show(&(&self.raft, disk, self.machine, &self.open, self.run));
        text.counting_from(self.clock.0);
    }

    /// Returns the actions that are possible now, except for received packets.
    pub(super) fn actions(&self, bounds: &Bounds) -> Vec<Action> {
        let (raft, mut actions) = (&self.raft, Vec::new());
        let leads = raft.role() == RoleKind::Leader;
        if leads {
            if bounds.heartbeats {
                actions.push(Action::Heartbeat);
            }
            if bounds.check_quorum || bounds.transfers > 0 {
                actions.push(Action::Timeout);
            }
        } else if raft.term().0 < bounds.term_max {
            actions.push(Action::Timeout);
        }
        if bounds.silence && (leads || raft.leader().is_some()) {
            actions.push(Action::ClockJump);
            let others = raft.membership().members().iter().filter(|it| it.id != raft.id());
            actions.extend(others.map(|other| Action::Vouch(other.id)));
        }
        let pending = self.store.pending().len() as u8;
        actions.extend((1..=pending).map(Action::Persisted));
        if bounds.crashes > 0 {
            for kept in 0..=pending {
                actions.push(Action::Crash { kept, machine: Machine::Stays });
                if self.machine > self.store.durable().snapshot().last.index {
                    actions.push(Action::Crash { kept, machine: Machine::FallsBackToSnapshot });
                }
            }
        }
        if bounds.damages > 0 {
            let image = self.store.durable();
            let kept = image.snapshot().last.index.max(image.base().index).0;
            actions.extend((kept..image.last_index().0).map(|last| Action::Damage(Index(last))));
            actions.extend((kept..=image.last_index().0).map(|last| Action::Restore(Index(last))));
        }
        if bounds.snapshots > 0 && self.machine > raft.snapshot().index {
            actions.push(Action::Snapshot);
        }
        if leads {
            if bounds.proposals > 0 && raft.last().index.0 < bounds.last_max {
                actions.push(Action::Propose);
            }
            actions.extend((0..bounds.changes.len() as u8).map(Action::Change));
            if bounds.transfers > 0 {
                let others = raft.membership().voters().filter(|other| *other != raft.id());
                actions.extend(others.map(Action::Transfer));
            }
        }
        actions
    }

    /// Returns whether this node can accept a read.
    pub(super) fn can_read(&self) -> bool {
        self.raft.leader().is_some()
    }

    /// Returns whether the node is within the bounds.
    pub(super) fn is_within(&self, bounds: &Bounds) -> bool {
        self.raft.term().0 <= bounds.term_max && self.raft.last().index.0 <= bounds.last_max
    }

    /// Returns the node after `action`.
    ///
    /// # Panics
    /// Panics if a rule is violated.
    pub(super) fn after(
        &self,
        bounds: &Bounds,
        (action, timing): (Action, Timing),
        packet: Option<&Packet>,
    ) -> Outcome {
        let (sent, facts) = (Vec::new(), Facts::default());
        let mut step = Outcome { local: self.clone(), sent, facts, synced: false, timing };
        match action {
            Action::Receive(_) => step.receive(bounds, packet.expect("a received packet is given")),
            Action::Timeout => step.time_out(bounds),
            Action::Heartbeat => {
                step.local.clock = step.local.clock + HEARTBEAT;
                step.handle_event(bounds, Event::Timer);
            }
            Action::ClockJump => step.local.clock = step.local.clock + LONG,
            Action::Vouch(peer) => step.local.raft.vouch(|id| (id == peer).then_some(self.clock)),
            Action::Persisted(count) => {
                let ticket = self.store.pending().nth(usize::from(count) - 1);
                step.persist(bounds, ticket.expect("the write is pending"));
            }
            Action::Crash { kept, machine } => step.crash(bounds, usize::from(kept), machine),
            Action::Damage(last) => {
                step.local.store.crash(usize::MAX);
                step.local.store.damage(last);
                step.crash(bounds, 0, Machine::Stays);
            }
            Action::Restore(last) => step.restore(bounds, last),
            Action::Propose => {
                let at = self.raft.last().index.next();
                let requests = step.open_request(Open::Proposal(at, self.raft.term()));
                let entries = Entries::proposal([Bytes::from_static(b"x")]);
                step.handle_event(bounds, Event::Propose { requests, entries });
            }
            Action::Read(floor) => {
                let requests = step.open_request(Open::Read(floor));
                step.handle_event(bounds, Event::Read { requests, lease: false });
            }
            Action::Snapshot => step.take_snapshot(bounds),
            Action::Change(number) => {
                let changes = bounds.changes[usize::from(number)].clone();
                let set = ChangeSet { changes, expected: None, force: false };
                step.administer(bounds, Open::Change, AdminRequest::Change(set));
            }
            Action::Transfer(to) => {
                step.administer(bounds, Open::Transfer, AdminRequest::Transfer(Some(to)));
            }
        }
        rules::check_settled(self, &mut step);
        step
    }
}

impl Outcome {
    fn open_request(&mut self, open: Open) -> Requests {
        self.local.requests += 1;
        let request = RequestId(self.local.requests);
        self.local.open.insert(request, open);
        Requests::one(request)
    }

    /// A follower needs one timeout to give its leader up, and another one to campaign. The state in
    /// between changes its votes only with CheckQuorum.
    fn time_out(&mut self, bounds: &Bounds) {
        let follows = self.local.raft.leader().is_some_and(|leader| leader != self.local.id());
        let timers = if follows && !bounds.check_quorum { 2 } else { 1 };
        for _ in 0..timers {
            self.local.clock = self.local.clock + LONG;
            self.handle_event(bounds, Event::Timer);
        }
    }

    fn administer(&mut self, bounds: &Bounds, open: Open, operation: AdminRequest) {
        let request = self.open_request(open).first;
        self.handle_event(bounds, Event::Admin { request, operation });
    }

    fn receive(&mut self, bounds: &Bounds, packet: &Packet) {
        let event = match packet {
            Packet::Message(envelope) => {
                if self.local.counting == Counting::RecordedDisks {
                    let handshake = Event::Identified { peer: envelope.from, incarnation: disk() };
                    self.handle_event(bounds, handshake);
                }
                Event::Receive(envelope.clone())
            }
            Packet::Snapshot { from, term, snapshot, .. } => {
                self.receive_snapshot(*from, *term, snapshot)
            }
            Packet::Sent { peer, last, .. } => Event::SnapshotSent { peer: *peer, last: *last },
            Packet::Question { restores, report, .. } => {
                // A copy answers: recording its leadership would only multiply the states.
                let (to, report) = (
                    report.from(),
                    self.local.raft.clone().report(self.local.clock, &mut Vec::new()),
                );
                return self.sent.push(Packet::Answer { to, restores: *restores, report });
            }
            Packet::Answer { restores, .. } if *restores != self.local.restores => return,
            Packet::Answer { report, .. } => {
                return self.call(bounds, |raft, now, out| raft.handle_answer(now, report, out));
            }
        };
        self.handle_event(bounds, event);
    }

    fn handle_event(&mut self, bounds: &Bounds, event: Event) {
        self.call(bounds, |raft, now, effects| raft.handle(now, event, effects));
    }

    /// Calls the core and executes all effects that follow from it.
    fn call(&mut self, bounds: &Bounds, call: impl FnOnce(&mut Raft, Instant, &mut Vec<Effect>)) {
        let (mut events, mut effects) = (VecDeque::new(), Vec::new());
        let mut before = Before::of(&self.local.raft);
        call(&mut self.local.raft, self.local.clock, &mut effects);
        loop {
            rules::observe(&before, &mut self.local, &effects, &mut self.facts);
            for effect in effects.drain(..) {
                self.perform(bounds, effect, &mut events);
            }
            let Some(event) = events.pop_front() else { return };
            before = Before::of(&self.local.raft);
            self.local.raft.handle(self.local.clock, event, &mut effects);
        }
    }

    fn perform(&mut self, bounds: &Bounds, effect: Effect, events: &mut VecDeque<Event>) {
        let local = &mut self.local;
        match effect {
            Effect::Persist(write) => {
                let ticket = write.ticket;
                local.store.write(write);
                if self.timing == Timing::AtOnce {
                    self.synced = true;
                    if bounds.disks != Disks::LieAboutSyncs {
                        local.store.sync(ticket);
                    }
                    events.push_back(Event::Persisted(ticket));
                }
            }
            Effect::Send(mut envelope) => {
                if let Message::Heartbeat { sent_at, .. } = &mut envelope.message {
                    *sent_at = Instant(0); // Used only by leases.
                }
                self.sent.push(Packet::Message(envelope));
            }
            Effect::Apply { last, .. } => {
                local.machine = last;
                events.push_back(Event::Applied(last));
            }
            Effect::Install { last } => {
                local.machine = last.index;
                events.push_back(Event::Applied(last.index));
            }
            Effect::SendSnapshot { peer, term, at_least } => {
                let file = local.store.files().next_back().expect("a truncated log has a snapshot");
                let (from, snapshot) = (local.raft.id(), file.snapshot.clone());
                assert!(snapshot.last >= at_least, "{from:?} sends an outdated snapshot");
                self.sent.push(Packet::Snapshot { from, to: peer, term, snapshot });
                self.sent.push(Packet::Sent { to: from, peer, last: None });
            }
            Effect::Load { peer, first, last, bytes_max } => {
                let entries = local.store.read(first, last, bytes_max);
                events.push_back(Event::Loaded { peer, entries });
            }
            Effect::CancelSnapshots
            | Effect::ReadReady { .. }
            | Effect::Transferred { .. }
            | Effect::MembershipChanged { .. }
            | Effect::MembershipCommitted { .. }
            | Effect::Stop(_)
            | Effect::Resolve { .. }
            | Effect::Refuse { .. }
            | Effect::PeerRegressed { .. }
            | Effect::RoleChanged(_) => {}
        }
    }

    fn persist(&mut self, bounds: &Bounds, ticket: Ticket) {
        if bounds.disks != Disks::LieAboutSyncs {
            self.local.store.sync(ticket);
        }
        self.handle_event(bounds, Event::Persisted(ticket));
    }

    fn crash(&mut self, bounds: &Bounds, kept: usize, machine: Machine) {
        let local = &mut self.local;
        local.store.crash(kept);
        if bounds.disks == Disks::ForgetVotes {
            let mut image = local.store.durable().clone();
            image.hard_state.vote = None;
            local.store = Store::new(image);
        }
        if machine == Machine::FallsBackToSnapshot {
            local.machine = local.store.durable().snapshot().last.index;
        }
        local.open.clear();
        local.requests = 0;
        local.run += u64::from(bounds.reads > 0);
        let (saved, seed) = (local.store.saved(disk(), local.machine), local.run);
        let config = bounds.config(local.raft.id());
        local.raft = start(config, local.counting, saved, seed, local.clock);
        if local.raft.deadline() == Some(local.clock) {
            self.handle_event(bounds, Event::Timer); // Entries can be applied immediately.
        }
    }

    fn restore(&mut self, bounds: &Bounds, last: Index) {
        let local = &mut self.local;
        local.store.rewind(last);
        local.machine = local.machine.min(last);
        local.store.set_restored(true);
        local.restores += 1;
        self.crash(bounds, 0, Machine::Stays);
        let (restores, report) =
            (self.local.restores, self.local.raft.report(self.local.clock, &mut Vec::new()));
        let others = (1..=bounds.nodes() as u64).map(node).filter(|to| *to != report.from());
        self.sent.extend(others.map(|to| Packet::Question {
            to,
            restores,
            report: report.clone(),
        }));
    }

    fn take_snapshot(&mut self, bounds: &Bounds) {
        let applied = self.local.raft.applied_index();
        let Some(snapshot) = self.local.raft.snapshot_at(applied) else { return };
        self.facts.snapshot = Some(snapshot.clone());
        self.local.store.publish(SnapshotFile { snapshot: snapshot.clone(), machine: [].into() });
        self.handle_event(bounds, Event::SnapshotTaken(snapshot));
    }

    fn receive_snapshot(&mut self, from: NodeId, term: Term, snapshot: &Snapshot) -> Event {
        self.local.store.publish(SnapshotFile { snapshot: snapshot.clone(), machine: [].into() });
        let (peer, last) = (self.local.id(), Some(snapshot.last));
        self.sent.push(Packet::Sent { to: from, peer, last });
        Event::SnapshotReceived { from, term, snapshot: snapshot.clone() }
    }
}

fn start(config: Config, counting: Counting, saved: Saved, seed: u64, now: Instant) -> Raft {
    let restored = match counting {
        Counting::RecordedDisks => {
            Raft::restore(config, Saved { incarnation: Some(disk()), ..saved }, seed, now)
        }
        Counting::AllVoters => {
            restore_hosted(config, Saved { incarnation: None, ..saved }, seed, now)
        }
    };
    restored.expect("the saved state is valid")
}

/// Returns a log whose only entry records the disks of N1 and N2.
fn with_first_record(founders: Membership) -> Image {
    let changes = [1, 2].map(|number| Change::SetIncarnation(node(number), disk()));
    let record = founders.changed(&changes, |_| false).expect("both nodes are founders");
    let payload = Payload::Membership(record.into());
    let entry = Entry { index: Index(1), term: Term(1), payload };
    Image::new(founders, HardState { term: entry.term, ..HardState::default() }, vec![entry])
}

/// Returns the identity of every disk. No disk is replaced, and different ones would break the symmetry.
fn disk() -> Incarnation {
    Incarnation::new(1).expect("not zero")
}
