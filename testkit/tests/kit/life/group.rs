//! Runs the machines through one period, in the place of the engine, the transport and a supervisor.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::internal::restore_hosted;
use kontiki_core::{
    AdminRequest, Change, ChangeSet, Config, Effect, Entries, Entry, Envelope, Event, HardState,
    Incarnation, Instant, Member, MemberState, Membership, NodeId, Raft, RequestId, Requests,
    RoleKind,
};
use kontiki_driver::life::{
    Claim, Heard, Intent, Liveness, Need, OldLog, Policy, Reply, Request, StartAction, admit,
    decide, successor,
};

use super::machine::{Machine, Process, Volume};
use super::search::{Bounds, Rules};

const ADDRESSES: [&str; 4] = ["a", "b", "c", "d"];
/// The time between two rounds with a leader. The election timeout is a second.
const ROUND: Duration = Duration::from_millis(600);
/// A time in which every election timer expires.
const ELECTION: Duration = Duration::from_secs(10);
/// The number of rounds without a write that ends a period.
const IDLE_ROUNDS: u32 = 4;
/// The most rounds of a period. A group that still changes then does not heal.
const ROUNDS_MAX: u32 = 60;

#[derive(Clone)]
pub(super) struct Group {
    pub(super) machines: Vec<Machine>,
    /// The entries that any node has committed.
    pub(super) committed: Vec<Entry>,
    pub(super) has_overwritten: bool,
    /// The part of the bounds that is not used yet.
    pub(super) left: Bounds,
    now: Instant,
    messages: VecDeque<Envelope>,
    /// The number of writes to all disks.
    writes: u64,
    requests: u64,
}

pub(super) fn founders() -> Membership {
    Membership::founded((0..3).map(given_id).zip(ADDRESSES)).expect("voters")
}

pub(super) fn machine_of(member: NodeId) -> usize {
    member.get() as u32 as usize - 1
}

fn given_id(at: usize) -> NodeId {
    NodeId::new(at as u64 + 1).expect("not zero")
}

impl Group {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self {
            machines: vec![Machine::default(); bounds.machines],
            committed: Vec::new(),
            has_overwritten: false,
            left: bounds,
            now: Instant(0),
            messages: VecDeque::new(),
            writes: 0,
            requests: 0,
        }
    }

    /// Runs only these machines, which start and campaign in this order. Calls `on_write` after each write.
    pub(super) fn run(&mut self, up: &[usize], on_write: &mut dyn FnMut(&Self)) {
        self.messages.clear();
        self.stop_all_but(up);
        let mut has_proposed = false;
        let mut idle = 0;
        for _ in 0..ROUNDS_MAX {
            let writes = self.writes;
            for &at in up {
                self.act(on_write, |group| group.supervise(at, up));
            }
            if let Some(leader) = self.leader() {
                self.now = self.now + ROUND;
                self.act(on_write, |group| group.handle(leader, Event::Timer));
            } else {
                self.elect(up, on_write);
            }
            if let Some(leader) = self.leader().filter(|_| !has_proposed) {
                has_proposed = true;
                let requests = Requests::one(self.next_request());
                let entries = Entries::proposal([vec![self.left.periods].into()]);
                self.act(on_write, |group| {
                    group.handle(leader, Event::Propose { requests, entries })
                });
            }
            idle = if self.writes == writes { idle + 1 } else { 0 };
            if idle == IDLE_ROUNDS || self.is_whole() {
                break;
            }
        }
    }

    pub(super) fn stop_all_but(&mut self, up: &[usize]) {
        for (_, machine) in self.machines.iter_mut().enumerate().filter(|(at, _)| !up.contains(at))
        {
            machine.process = None;
        }
    }

    pub(super) fn never_founds(&self) -> bool {
        self.left.never_founds && !self.committed.is_empty()
    }

    /// Returns whether the voters are the machines, and each has committed the leader's whole log.
    pub(super) fn is_whole(&self) -> bool {
        let Some(leader) = self.leader().and_then(|at| self.raft(at)) else { return false };
        let votes = |member: &Member| {
            let has_all =
                |raft: &Raft| raft.id() == member.id && raft.commit_index() == leader.last().index;
            member.state == MemberState::VOTER
                && member.incarnation.is_some()
                && member.address == ADDRESSES[machine_of(member.id)]
                && self.raft(machine_of(member.id)).is_some_and(has_all)
        };
        let members = leader.membership().members();
        members.len() == self.machines.len() && members.iter().all(votes)
    }

    /// Starts a node, which hears the answers of `others`. Returns the request that it wants to send.
    pub(super) fn start(&mut self, at: usize, others: &[usize]) -> Option<Claim> {
        let replies: Vec<_> =
            others.iter().filter_map(|other| self.machines[*other].reply()).collect();
        let newest = replies.iter().map(|(index, _)| *index).max();
        let replies = replies.into_iter().filter(|(index, _)| Some(*index) == newest);
        let expects_history = self.never_founds();
        let replies: Vec<_> =
            replies.map(|(_, reply)| Reply { expects_history, ..reply }).collect();
        let listed = (0..3).filter(|_| at < 3).map(given_id).collect();
        let intent = Intent {
            has_seeds: true,
            joins: at >= 3,
            never_founds: self.never_founds(),
            rejoins: true,
            auto_joins: true,
            returns: true,
            ..Intent::new(given_id(at), listed)
        };
        let disk = self.machines[at].disk();
        let step = match decide(&intent, &disk, Heard::NotAsked) {
            StartAction::Ask => decide(&intent, &disk, Heard::First(&replies)),
            step => step,
        };
        let process = self.machines[at].process.take();
        match step {
            StartAction::Resume(_) | StartAction::Join { old: Some(OldLog::Keep), .. } => {
                self.machines[at].process = process
            }
            StartAction::Found(_) => self.create(at, intent.id, founders()),
            StartAction::Join { id, .. } => self.create(at, id, Membership::unknown()),
            StartAction::Request { need: Need::Replacement, .. } => return Some(Claim::LostDisk),
            StartAction::Request { .. } => return Some(Claim::NewVoter),
            _ => return None,
        }
        if self.machines[at].process.is_none() {
            self.launch(at);
        }
        None
    }

    /// Starts a node that is down or refused, and sends the request that it has.
    fn supervise(&mut self, at: usize, up: &[usize]) {
        let runs = |other: &usize| *other != at && self.raft(*other).is_some();
        let others: Vec<_> = up.iter().copied().filter(runs).collect();
        let is_refused = others.iter().any(|other| !self.accepts(*other, at));
        if (self.raft(at).is_none() || is_refused)
            && let Some(claim) = self.start(at, &others)
        {
            return self.request(given_id(at), claim);
        }
        for other in others {
            if self.are_connected(at, other) {
                self.identify(at, other);
                self.identify(other, at);
            }
        }
        if let Some((raft, volume)) = self.raft(at).zip(self.machines[at].volume.as_ref())
            && successor(raft.membership(), volume.id).is_some()
            && self.left.rules != Rules::OneReplacement
        {
            self.request(volume.id, Claim::KeptDisk(volume.disk));
        }
    }

    fn request(&mut self, id: NodeId, claim: Claim) {
        let Some(at) = self.leader() else { return };
        let raft = self.raft(at).expect("it leads");
        let others = raft.membership().members().iter().filter(|member| member.id != raft.id());
        let silent = others.filter(|member| !self.reaches(at, member.id));
        let silences = silent.map(|member| (member.id, ELECTION)).collect();
        let liveness = Liveness { own: raft.id(), leader: raft.id(), silences };
        let replaces_after = self.left.replaces_silent_voters.then_some(ELECTION);
        let policy = Policy { joins: true, rejoins: true, replaces_after, ..Policy::default() };
        let address = ADDRESSES[machine_of(id)].to_owned();
        let request = Request { id, address, claim, metadata: String::new() };
        let Ok(admission) = admit(raft.membership(), &request, &liveness, policy) else { return };
        let changes = admission.changes;
        if self.blockers(at).iter().all(|learner| changes.contains(&Change::Remove(*learner))) {
            let operation = AdminRequest::Change(ChangeSet { changes, ..ChangeSet::default() });
            let request = self.next_request();
            self.handle(at, Event::Admin { request, operation });
        }
    }

    /// Returns the learners for which all changes and promotions wait under [`Rules::OneReplacement`].
    fn blockers(&self, at: usize) -> Vec<NodeId> {
        let members = self.raft(at).map_or(&[][..], |raft| raft.membership().members());
        let retires =
            |member: &Member| matches!(member.state, MemberState::Voter { retiring: Some(_) });
        if self.left.rules != Rules::OneReplacement || !members.iter().any(retires) {
            return Vec::new();
        }
        let awaited =
            members.iter().filter(|member| member.state == MemberState::Learner { promote: true });
        awaited.filter(|member| member.incarnation.is_some()).map(|member| member.id).collect()
    }

    fn elect(&mut self, up: &[usize], on_write: &mut dyn FnMut(&Self)) {
        // The first timer of a follower may only make it give up its leader.
        for &at in up.iter().flat_map(|at| [at, at]) {
            if self.leader().is_none() {
                self.now = self.now + ELECTION;
                self.act(on_write, |group| group.handle(at, Event::Timer));
            }
        }
    }

    /// Performs an action, and delivers all messages that follow from it.
    fn act(&mut self, on_write: &mut dyn FnMut(&Self), action: impl FnOnce(&mut Self)) {
        let mut writes = self.writes;
        action(self);
        while !self.has_overwritten {
            if std::mem::replace(&mut writes, self.writes) != self.writes {
                on_write(self);
            }
            let Some(envelope) = self.messages.pop_front() else { return };
            let from = machine_of(envelope.from);
            let to = machine_of(envelope.to);
            let blockers = self.blockers(to);
            let is_held = blockers.contains(&envelope.from)
                && blockers.iter().any(|id| !self.reaches(to, *id));
            if self.reaches(from, envelope.to) && !is_held {
                self.identify(to, from);
                self.handle(to, Event::Receive(envelope));
            }
        }
    }

    fn handle(&mut self, at: usize, event: Event) {
        let Machine { volume: Some(volume), process: Some(Process { raft, .. }), .. } =
            &mut self.machines[at]
        else {
            return;
        };
        let mut effects = Vec::new();
        raft.handle(self.now, event, &mut effects);
        let mut events = Vec::new();
        let mut applied = 0..0;
        for effect in effects {
            match effect {
                Effect::Persist(write) => {
                    volume.write(&write);
                    self.writes += 1;
                    events.push(Event::Persisted(write.ticket));
                }
                Effect::Send(envelope) => self.messages.push_back(envelope),
                Effect::Load { peer, first, last, .. } => {
                    let entries = volume.entries[first.0 as usize - 1..last.0 as usize].to_vec();
                    events.push(Event::Loaded { peer, entries: entries.into() });
                }
                Effect::Apply { first, last } => {
                    applied = first.0 as usize - 1..last.0 as usize;
                    events.push(Event::Applied(last));
                }
                _ => {}
            }
        }
        for entry in &volume.entries[applied] {
            match self.committed.get(entry.index.0 as usize - 1) {
                Some(committed) => self.has_overwritten |= committed != entry,
                None => self.committed.push(entry.clone()),
            }
        }
        for event in events {
            self.handle(at, event);
        }
    }

    fn create(&mut self, at: usize, id: NodeId, founders: Membership) {
        let machine = &mut self.machines[at];
        machine.volumes += 1;
        let disk = Incarnation::new(given_id(at).get() << 8 | machine.volumes).expect("not zero");
        let founders = Arc::new(founders);
        machine.volume = Some(Volume {
            id,
            disk,
            founders,
            hard_state: HardState::default(),
            entries: Vec::new(),
        });
        self.writes += 1;
    }

    fn launch(&mut self, at: usize) {
        let seed = self.next_request().0;
        let volume = self.machines[at].volume.as_ref().expect("a log");
        let config = Config { check_invariants: false, ..Config::new(volume.id) };
        let restore =
            if self.left.rules == Rules::AllDisksCount { restore_hosted } else { Raft::restore };
        let raft = restore(config, volume.saved(), seed, self.now).expect("a valid log");
        self.machines[at].process = Some(Process { raft: Box::new(raft), seen: BTreeMap::new() });
    }

    fn identify(&mut self, at: usize, other: usize) {
        let &Volume { id: peer, disk: incarnation, .. } =
            self.machines[other].volume.as_ref().expect("a log");
        let process = self.machines[at].process.as_mut().expect("it runs");
        if process.seen.insert(peer, incarnation) != Some(incarnation) {
            self.handle(at, Event::Identified { peer, incarnation });
        }
    }

    fn reaches(&self, at: usize, member: NodeId) -> bool {
        let other = machine_of(member);
        self.raft(other).is_some_and(|raft| raft.id() == member) && self.are_connected(at, other)
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        self.accepts(one, other) && self.accepts(other, one)
    }

    fn accepts(&self, at: usize, other: usize) -> bool {
        match (&self.machines[at].process, &self.machines[other]) {
            (Some(own), Machine { volume: Some(volume), process: Some(peer), .. }) => {
                own.accepts(volume, peer)
            }
            _ => false,
        }
    }

    fn leader(&self) -> Option<usize> {
        (0..self.machines.len())
            .find(|at| self.raft(*at).is_some_and(|raft| raft.role() == RoleKind::Leader))
    }

    fn raft(&self, at: usize) -> Option<&Raft> {
        Some(&self.machines[at].process.as_ref()?.raft)
    }

    fn next_request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }
}
