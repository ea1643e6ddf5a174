//! Executes the actions of a plan.

use core::time::Duration;
use std::path::{Path, PathBuf};

use kontiki_core::{AdminRequest, ChangeSet, Membership, NodeId};
use kontiki_driver::host::ReplicaState;

use super::node::dir;
use super::process::{Event, Process};
use super::replica::{Job, Submission, Waiter};
use super::simulator::{Layout, ROOT, Simulator, root_on};
use super::{Action, Mark, NetworkFaults};
use crate::cluster::{Image, Store};
use crate::disk::{Fault, SimDisk};

const SECTOR_BYTES: usize = 512;

impl Simulator {
    /// Performs an action. Hosts cannot perform one that [needs the root](needs_root).
    pub(crate) fn perform(&mut self, action: Action) {
        self.log_event(|| format!("> {action}"));
        self.monitor(ROOT).recording.on_action(self.now, &action);
        let name = action.to_string();
        let name = name.split(' ').next().and_then(|name| NAMES.iter().find(|it| **it == name));
        *self.figures.actions.entry(name.unwrap_or(&"other")).or_default() += 1;
        match action {
            Action::Isolate(id) => self.links.split(&[id], &self.ids()),
            Action::Split(left, right) => self.links.split(&left, &right),
            Action::Cut(link) => self.links.network.cut(link),
            Action::Hold(link) => self.links.network.hold(link),
            Action::Heal => self.links.network.heal_all(),
            Action::HealLink(link) => self.links.network.heal(link),
            Action::Calm => {
                self.links.network.heal_all();
                for id in self.ids() {
                    self.resume(id);
                    self.work(id);
                    self.start(id);
                }
            }
            Action::Repeat(count) => self.repeat(count),
            Action::Network(faults) => self.links.faults = faults,
            Action::New(id) if !self.nodes.contains_key(&id) => {
                self.add_node(id, Membership::unknown());
            }
            Action::New(_) => {}
            Action::Change(changes) => {
                let set = ChangeSet { changes, expected: None, force: false };
                self.request(AdminRequest::Change(set));
            }
            Action::Transfer(to) => self.request(AdminRequest::Transfer(to)),
            action => self.perform_on_node(action),
        }
    }

    /// Repairs all links and disks, and starts the nodes that are down or have a stopped replica.
    /// Damaged or replaced disks stay as they are.
    pub(crate) fn repair_all(&mut self) {
        self.log_event(|| "> all faults are repaired".into());
        self.monitor(ROOT).recording.on_action(self.now, &Action::Calm);
        self.links.network.heal_all();
        // The bounds for the recovery of the root assume a fast network.
        let latency_ms = match self.setup.layout {
            Layout::Nodes => 1,
            Layout::Hosts => self.setup.settings.latency_us.div_ceil(1000),
        };
        self.links.faults = NetworkFaults { lost: 0, repeated: 0, latency_ms };
        for id in self.ids() {
            self.resume(id);
            self.work(id);
            self.nodes[&id].disk.limit_growth(None);
            self.nodes[&id].disk.forget_faults();
            let is_stopped = |(_, state)| state == ReplicaState::Stopped;
            if self.host(id).is_some_and(|host| host.replicas().any(is_stopped)) {
                self.crash(id, false);
            }
            self.start(id);
        }
    }

    /// Lets later actions damage or replace the disk of a node.
    pub(crate) fn allow_damage(&mut self, id: NodeId) {
        self.expendable.insert(id);
    }

    /// Executes an action on one node.
    fn perform_on_node(&mut self, action: Action) {
        let Some(id) = subject(&action).filter(|id| self.nodes.contains_key(id)) else { return };
        match action {
            Action::Crash(_) => self.crash(id, false),
            Action::PowerCut(_) => self.crash(id, true),
            Action::Restart(_) => self.start(id),
            Action::Pause(_) => self.pause(id),
            Action::Resume(_) => self.resume(id),
            Action::Stall(_) => self.node_mut(id).disk_state.stalled = true,
            Action::Work(_) => self.work(id),
            Action::Slow(_, ms) => self.node_mut(id).disk_state.slow_ms = ms,
            Action::Fail(_, what, nth) => {
                self.nodes[&id].disk.inject(what, nth.max(1), Fault::Error(Fault::IO));
            }
            Action::Fill(_, bytes) => self.nodes[&id].disk.limit_growth(Some(bytes)),
            Action::Rot(_, seed) => self.rot(id, seed),
            Action::Misdirect(_, seed) => self.misdirect(id, seed),
            Action::Copy(_) | Action::Restore(_) | Action::RestoreSecretly(_) => {
                self.rewind(id, &action)
            }
            Action::Wipe(_) => self.wipe(id),
            Action::Skip(_, ms) => self.skip(id, Duration::from_millis(ms)),
            Action::Campaign(_) => self.campaign(id),
            _ => {}
        }
    }

    /// Sends half of the requests to the leader, and the others to any node, which forwards them.
    fn request(&mut self, request: AdminRequest) {
        let (ids, moment) = (self.ids(), self.now.0 / 1_000_000);
        let any = ids[(moment / 2) as usize % ids.len()];
        let leader = self.leader(ROOT).map(|leader| leader.id());
        let receiver = if moment % 2 == 0 { leader } else { Some(any) };
        if let Some(id) = receiver {
            let job = Job::Submit(Waiter::Operator, Submission::Admin(request));
            self.schedule(self.now, id, Some(self.nodes[&id].run), Event::Job(root_on(id), job));
        }
    }

    fn pause(&mut self, id: NodeId) {
        let Some(process) = self.process_mut(id).filter(|process| !process.is_paused) else {
            return;
        };
        process.is_paused = true;
        self.set_timer(id);
        self.monitor(ROOT).paused.insert(id);
        if self.raft(ROOT, id).is_some_and(|raft| raft.transferring_to().is_some()) {
            self.mark(Mark::TransferOldLeaderPaused);
        }
    }

    /// Resumes a paused node. By chance the timer fires before or after the missed events.
    fn resume(&mut self, id: NodeId) {
        let Some(process) = self.process_mut(id).filter(|process| process.is_paused) else {
            return;
        };
        process.is_paused = false;
        self.set_timer(id);
        self.monitor(ROOT).paused.remove(&id);
        if self.dice.nodes.chance(500)
            && self.nodes[&id].due.is_some_and(|due| due <= self.now)
            && let Some(process) = self.process_mut(id)
        {
            process.inbox.insert(0, Event::Timer);
        }
        self.request_pass(id);
    }

    /// Gives a disk its normal speed.
    fn work(&mut self, id: NodeId) {
        let was = std::mem::take(&mut self.node_mut(id).disk_state);
        if was.stalled && self.process(id).is_some_and(Process::is_writing) {
            let at = self.now + self.disk_time(id);
            self.schedule(at, id, Some(self.nodes[&id].run), Event::Written);
        }
    }

    pub(super) fn skip(&mut self, id: NodeId, by: Duration) {
        if self.setup.settings.lease {
            return; // Leases are safe only if clocks do not jump.
        }
        self.node_mut(id).clock.skew += by;
        if let Some(shadow) = self.monitor(ROOT).shadows.get_mut(&id) {
            shadow.clock.skew += by;
        }
        self.set_timer(id);
    }

    fn campaign(&mut self, id: NodeId) {
        if let Some(due) = self.nodes[&id].due {
            self.skip(id, due.since(self.now));
        }
    }

    /// Flips a bit of the log.
    fn rot(&mut self, id: NodeId, seed: u64) {
        if let Some((path, offset)) = self.damage(id, seed) {
            let bit = 1u8 << (seed % 8);
            self.nodes[&id].disk.corrupt(&path, offset, |byte| byte ^ bit);
        }
    }

    /// Overwrites a sector with the contents of another one. The source is never all zeros: at the
    /// end of a log, zeros would look like a write that never happened, and losing synced writes is
    /// outside the fault model.
    fn misdirect(&mut self, id: NodeId, seed: u64) {
        let Some((path, offset)) = self.damage(id, seed) else { return };
        let disk = &self.nodes[&id].disk;
        let files = disk.files();
        let Some((_, bytes)) = files.iter().find(|(other, _)| *other == path) else { return };
        let (sectors, _) = bytes.as_chunks::<SECTOR_BYTES>();
        let target = offset as usize / SECTOR_BYTES;
        let is_other =
            |number: &usize| *number != target && sectors[*number].iter().any(|byte| *byte != 0);
        let others: Vec<usize> = (0..sectors.len()).filter(is_other).collect();
        let Some(source) = others.get(seed as usize / 7 % others.len().max(1)) else { return };
        for (byte, value) in sectors[*source].iter().enumerate() {
            disk.corrupt(&path, (target * SECTOR_BYTES + byte) as u64, |_| *value);
        }
    }

    /// Selects a byte of the node's log or snapshots to damage. The damage shows at the next start.
    fn damage(&mut self, id: NodeId, seed: u64) -> Option<(PathBuf, u64)> {
        // A new group needs every founder, so it rightly waits for one whose log is damaged.
        let is_new = matches!(self.setup.layout, Layout::Nodes)
            && self.monitor(ROOT).oracles.ledger().committed().0 == 0;
        if !self.expendable.contains(&id) || is_new {
            return None;
        }
        let place = used_byte(&self.nodes[&id].disk, seed)?;
        self.node_mut(id).is_damaged = true;
        Some(place)
    }

    /// Replaces the disk by an empty one and restarts the node as a founder with a new log.
    fn wipe(&mut self, id: NodeId) {
        if !self.expendable.contains(&id) || self.may_found_again() {
            return;
        }
        self.crash(id, false);
        self.log_event(|| format!("{id:?} gets an empty disk at {:?}", dir()));
        self.node_mut(id).disk = SimDisk::new();
        self.node_mut(id).copy = None;
        self.node_mut(id).is_damaged = true;
        if let Some(disk) = &self.nodes[&id].state_disk {
            disk.replace(Default::default());
        }
        let founders = self.nodes[&id].founders.clone();
        let mut monitor = self.monitor(ROOT);
        monitor.oracles.on_new_disk(id);
        monitor.shadow(id).replace(Store::new(Image::new(
            founders,
            Default::default(),
            Vec::new(),
        )));
        drop(monitor);
        self.start(id);
    }
}

/// Selects a byte of a log or a snapshot.
fn used_byte(disk: &SimDisk, seed: u64) -> Option<(PathBuf, u64)> {
    let of_log = |path: &Path| path.extension().is_some_and(|it| it == "wal" || it == "snap");
    let files: Vec<_> = disk.files().into_iter().filter(|(path, _)| of_log(path)).collect();
    let (path, bytes) = files.get(seed as usize % files.len().max(1))?;
    // Skip the zeros after the end of the file, because damage there has no effect.
    let used = bytes.iter().rposition(|byte| *byte != 0)? as u64 + 1;
    Some((path.clone(), (seed / 11) % used))
}

const NAMES: &[&str] = &[
    "cut",
    "hold",
    "split",
    "heal",
    "crash",
    "power",
    "restart",
    "pause",
    "resume",
    "stall",
    "work",
    "slow",
    "fail",
    "fill",
    "rot",
    "misdirect",
    "wipe",
    "copy",
    "restore",
    "restore-secretly",
    "skip",
    "campaign",
    "network",
    "repeat",
    "calm",
    "new",
    "change",
    "transfer",
];

/// Returns whether an action concerns the root, which hosts do not run.
pub(crate) fn needs_root(action: &Action) -> bool {
    use Action::{Campaign, Change, New, Transfer, Wipe};
    action.overwritten_disk().is_some()
        || matches!(action, Wipe(_) | Campaign(_) | New(_) | Change(_) | Transfer(_))
}

pub(crate) fn subject(action: &Action) -> Option<NodeId> {
    match action {
        Action::Isolate(id)
        | Action::Crash(id)
        | Action::PowerCut(id)
        | Action::Restart(id)
        | Action::Pause(id)
        | Action::Resume(id)
        | Action::Stall(id)
        | Action::Work(id)
        | Action::Slow(id, _)
        | Action::Fail(id, ..)
        | Action::Fill(id, _)
        | Action::Rot(id, _)
        | Action::Wipe(id)
        | Action::Skip(id, _)
        | Action::Campaign(id)
        | Action::New(id)
        | Action::Copy(id)
        | Action::Restore(id)
        | Action::RestoreSecretly(id)
        | Action::Misdirect(id, _) => Some(*id),
        Action::Cut(_)
        | Action::Hold(_)
        | Action::Split(..)
        | Action::Heal
        | Action::Calm
        | Action::HealLink(_)
        | Action::Network(_)
        | Action::Repeat(_)
        | Action::Change(_)
        | Action::Transfer(_) => None,
    }
}
