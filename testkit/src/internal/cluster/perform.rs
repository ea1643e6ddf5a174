//! Passes events to cores and executes their effects.

use kontiki_core::{Effect, Event, NodeId, Ticket};

use super::ballots::Request;
use super::{CoreCluster, DiskMode, Load, Member, Task, disk_of};
use crate::oracles::{CoreTurn, NodeView};

impl CoreCluster {
    pub(super) fn member_mut(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).unwrap_or_else(|| panic!("{id:?} does not exist"))
    }

    pub(super) fn log(&self, id: NodeId, what: impl FnOnce() -> String) {
        if self.trace {
            eprintln!("{:>10.3} ms {id:?} {}", self.clock.0 as f64 / 1e6, what());
        }
    }

    /// Passes an event to a node. A stopped node misses it, and a paused node handles it later.
    pub(super) fn handle_event(&mut self, id: NodeId, event: Event) {
        if let Event::Receive(envelope) = &event {
            self.shake_hands(id, envelope.from);
        }
        let Some(member) = self.members.get_mut(&id) else { return };
        if member.paused {
            member.backlog.push_back(event);
            return;
        }
        let now = member.local(self.clock);
        let Some(raft) = &mut member.raft else { return };
        if self.trace {
            eprintln!("{:>10.3} ms {id:?} <- {event:?}", self.clock.0 as f64 / 1e6);
        }
        self.recording.on_event(id, self.clock, raft, &event);
        let mut effects = Vec::new();
        let applied = if let Event::Applied(index) = event { Some(index) } else { None };
        let voting =
            self.ballots.as_mut().and_then(|ballots| Some((ballots, Request::of(raft, &event)?)));
        raft.handle(now, event, &mut effects);
        if let Some((ballots, request)) = voting {
            ballots.push(request.answer(raft, &effects));
        }
        self.end_step(id, effects);
        if let Some(applied) = applied {
            self.after_apply(id, applied);
        }
    }

    /// Tells a node the disk of a member whose disk is not recorded, as a transport would.
    fn shake_hands(&mut self, id: NodeId, peer: NodeId) {
        let raft = self.members.get(&id).and_then(Member::raft);
        let member = raft.and_then(|raft| raft.membership().member(peer));
        if member.is_some_and(|member| member.incarnation.is_none()) {
            self.identify(id, peer, disk_of(peer));
        }
    }

    /// Checks the effects that a core has returned, and performs them.
    pub(super) fn end_step(&mut self, id: NodeId, effects: Vec<Effect>) {
        let members = &self.members;
        let raft = members[&id].raft().expect("the node runs");
        self.recording.on_effects(id, self.clock, raft, &effects);
        if !self.has_restored_disks {
            self.oracles.observe(&CoreTurn {
                id,
                now: self.clock,
                raft,
                members,
                effects: &effects,
            });
        }
        for effect in effects {
            self.log(id, || format!("   -> {effect:?}"));
            self.perform(id, effect);
        }
        let member = &self.members[&id];
        if let Some(raft) = member.raft().filter(|_| !self.has_restored_disks) {
            self.oracles.after(raft, member);
        }
    }

    fn perform(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::Send(envelope) => {
                let copies = if self.dice.chance(self.conditions.lost) { 0 } else { 1 };
                let more = if self.dice.chance(self.conditions.repeated) { 1 } else { 0 };
                for _ in 0..copies + more {
                    let due = self.clock + self.dice.within(self.conditions.latency);
                    self.network.send(envelope.clone(), due);
                }
            }
            Effect::Persist(write) => {
                let ticket = write.ticket;
                let member = self.member_mut(id);
                member.store.write(write);
                if member.disk == DiskMode::Working {
                    self.schedule_sync(id, ticket);
                }
            }
            Effect::Apply { first, last } => {
                let member = self.member_mut(id);
                let entries = member.store.live().entries(first, last);
                assert_eq!(
                    entries.len() as u64,
                    last.0 + 1 - first.0,
                    "applied entries are in the log"
                );
                member.machine.extend_from_slice(entries);
                let after = member.apply_delay + self.dice.within(self.conditions.apply);
                self.schedule(id, after, Task::Event(Event::Applied(last)));
            }
            Effect::Load { peer, first, last, bytes_max } => {
                let after = self.dice.within(self.conditions.load);
                let load = Load { peer, first, last, bytes_max };
                if self.dice.chance(self.conditions.late) {
                    return self.schedule(id, after, Task::Load(load));
                }
                let store = self.members[&id].store();
                let is_here = store.durable().entry(first).is_some();
                let is_gone = first <= store.durable().base().index;
                assert!(is_here || is_gone, "{id:?} loads entries that are not durable");
                let loaded = self.load(id, load);
                self.schedule(id, after, Task::Event(loaded));
            }
            Effect::Install { last } => {
                self.install(id, last);
                self.news.push((id, effect));
            }
            Effect::SendSnapshot { peer, term, at_least } => {
                self.send_snapshot(id, peer, term, at_least);
                self.news.push((id, effect));
            }
            Effect::CancelSnapshots => {
                self.cancel_snapshots(id);
                self.news.push((id, effect));
            }
            Effect::ReadReady { .. }
            | Effect::Transferred { .. }
            | Effect::MembershipChanged { .. }
            | Effect::Resolve { .. }
            | Effect::Refuse { .. }
            | Effect::PeerRegressed { .. }
            | Effect::RoleChanged(_)
            | Effect::Stop(_) => self.news.push((id, effect)),
            Effect::MembershipCommitted { .. } => {} // This network refuses no node.
        }
    }

    /// Reads entries from the log as it is now. The log may have been truncated since the request.
    fn load(&self, id: NodeId, load: Load) -> Event {
        let Load { peer, first, last, bytes_max } = load;
        let entries = self.members[&id].store().read(first, last, bytes_max);
        Event::Loaded { peer, entries }
    }

    pub(super) fn schedule(&mut self, id: NodeId, after: core::time::Duration, task: Task) {
        self.last_number += 1;
        let (slot, run) = ((self.clock + after, self.last_number), self.members[&id].run);
        self.scheduled.insert(slot, (id, run, task));
    }

    /// Schedules a sync. Syncs complete in the order in which they started.
    pub(super) fn schedule_sync(&mut self, id: NodeId, ticket: Ticket) {
        let ends = self.clock + self.dice.within(self.conditions.sync);
        let clock = self.clock;
        let member = self.member_mut(id);
        member.synced_at = member.synced_at.max(ends);
        let after = member.synced_at.since(clock);
        self.schedule(id, after, Task::Sync(ticket));
    }

    pub(super) fn run_task(&mut self, slot: super::Slot) {
        let Some((id, run, task)) = self.scheduled.remove(&slot) else { return };
        let member = &self.members[&id];
        if member.run != run || member.raft.is_none() {
            return; // The task belongs to an earlier run.
        }
        match task {
            Task::Sync(ticket) if member.disk == DiskMode::Working => self.end_sync(id, ticket),
            Task::Sync(_) => {}
            Task::Event(event) => self.handle_event(id, event),
            Task::Load(load) => {
                let loaded = self.load(id, load);
                self.handle_event(id, loaded);
            }
            Task::Build(file) => self.end_build(id, file),
            Task::Transfer(transfer) => self.end_transfer(id, transfer),
        }
    }

    pub(super) fn end_sync(&mut self, id: NodeId, ticket: Ticket) {
        let member = self.member_mut(id);
        if member.raft.is_some() {
            member.store.sync(ticket);
            self.handle_event(id, Event::Persisted(ticket));
        }
    }
}
