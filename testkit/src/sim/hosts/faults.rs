//! Performs the actions of a plan on hosts.

use core::time::Duration;

use kontiki_core::{GroupId, NodeId};
use kontiki_driver::StateMachine;
use kontiki_driver::host::ReplicaState;

use super::links::Links;
use super::{Event, HostCluster};
use crate::disk::Fault;
use crate::sim::Action;
use crate::sim::perform::used_byte;

/// Returns whether hosts can perform the action. The others concern the root, or a single group.
pub(crate) fn is_supported(action: &Action) -> bool {
    use Action::{Campaign, Change, New, Transfer, Wipe};
    action.as_disk().is_none()
        && !matches!(action, Wipe(_) | Campaign(_) | New(_) | Change(_) | Transfer(_))
}

impl<S: StateMachine> HostCluster<S> {
    /// Performs a [supported](is_supported) action on hosts that exist.
    pub(crate) fn perform(&mut self, action: Action) {
        match action {
            Action::Isolate(id) => self.split(&[id], &self.ids()),
            Action::Split(left, right) => self.split(&left, &right),
            Action::Cut(link) => self.links.network.cut(link),
            Action::Hold(link) => self.links.network.hold(link),
            Action::Heal => self.links.network.heal_all(),
            Action::HealLink(link) => self.links.network.heal(link),
            Action::Network(faults) => self.links.faults = faults,
            Action::Repeat(count) => self.repeat(count),
            Action::Calm => self.repair_all(),
            Action::Crash(id) => self.crash(id, false),
            Action::PowerCut(id) => self.crash(id, true),
            Action::Restart(id) => {
                self.crash(id, false);
                self.start(id);
            }
            Action::Pause(id) => self.set_paused(id, true),
            Action::Resume(id) => self.set_paused(id, false),
            Action::Stall(id) => self.machine(id).disk_state.stalled = true,
            Action::Work(id) => self.repair_disk(id),
            Action::Slow(id, ms) => self.machine(id).disk_state.slow_ms = ms,
            Action::Fail(id, what, nth) => {
                self.machines[&id].disk.inject(what, nth.max(1), Fault::Error(Fault::IO));
            }
            Action::Fill(id, bytes) => self.machines[&id].disk.limit_growth(Some(bytes)),
            Action::Rot(id, seed) => {
                let machine = self.machine(id);
                if let Some((path, offset)) = used_byte(&machine.disk, seed) {
                    machine.is_damaged = true;
                    machine.disk.corrupt(&path, offset, |byte| byte ^ 1 << (seed % 8));
                }
            }
            // Leases are safe only if clocks do not jump.
            Action::Skip(..) if self.setup.settings.lease => {}
            Action::Skip(id, ms) => {
                self.machine(id).clock.skew += Duration::from_millis(ms);
                self.request_pass(id, self.now);
            }
            other => unreachable!("`{other}` is not supported"),
        }
    }

    /// Stops a replica as if its state machine had failed, until its host restarts.
    pub(crate) fn fail_replica(&mut self, group: GroupId, host: NodeId) {
        let Some(process) = self.process_mut(host) else { return };
        let Some(replica) = process.replicas.remove(&group) else { return };
        process.host.on_stopped(replica.id);
        self.stop_replica(replica);
    }

    /// Repairs all links and disks. Starts the hosts that are down or have a stopped replica.
    pub(crate) fn repair_all(&mut self) {
        self.links.network.heal_all();
        self.links.faults = Links::without_faults(&self.setup.settings);
        for id in self.ids() {
            self.set_paused(id, false);
            self.repair_disk(id);
            self.machines[&id].disk.limit_growth(None);
            self.machines[&id].disk.forget_faults();
            let is_stopped = |(_, state)| state == ReplicaState::Stopped;
            if self.host(id).is_some_and(|host| host.replicas().any(is_stopped)) {
                self.crash(id, false);
            }
            self.start(id);
        }
    }

    /// Kills the process or cuts the power, at a random point of the write in flight.
    pub(super) fn crash(&mut self, id: NodeId, is_power_cut: bool) {
        if let Some(mut process) = self.machine(id).process.take() {
            self.machines[&id].disk.cut_after(self.dice.pick(&[0, 1, 2, 3, 5, 8, 12, 30]));
            if !process.writing.writes.is_empty() {
                // Ignore the result: the process dies first.
                let _ = process.wal.persist_groups(&[], &process.writing.writes);
            }
            process.replicas.into_values().for_each(|replica| self.stop_replica(replica));
            // The connections of a killed process close.
            for other in self.ids().into_iter().filter(|other| *other != id && !is_power_cut) {
                self.transmit((id, other), self.now, Event::Gone(id));
            }
        }
        let seed = self.dice.any();
        let disk = &mut self.machine(id).disk;
        *disk = if is_power_cut { disk.power_cut(seed) } else { disk.kill() };
    }

    fn split(&mut self, left: &[NodeId], right: &[NodeId]) {
        for &one in left {
            for &other in right {
                self.links.network.cut((one, other));
                self.links.network.cut((other, one));
            }
        }
    }

    fn set_paused(&mut self, id: NodeId, is_paused: bool) {
        if let Some(process) = self.process_mut(id) {
            process.is_paused = is_paused;
            process.pass_at = None;
            self.request_pass(id, self.now);
        }
    }

    fn repair_disk(&mut self, id: NodeId) {
        self.machine(id).disk_state = Default::default();
        if let Some(process) = self.process_mut(id).filter(|process| process.is_blocked) {
            process.is_blocked = false;
            process.inbox.push(Event::Written);
            self.request_pass(id, self.now);
        }
    }
}
