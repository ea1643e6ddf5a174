//! Executes the actions of a plan.

use core::time::Duration;
use std::path::{Path, PathBuf};

use kontiki_core::{AdminRequest, ChangeSet, Membership, NodeId};
use kontiki_driver::StateMachine;

use super::node::dir;
use super::{Action, Cluster, DiskAction, Mark, NodeEvent};
use crate::cluster::{Image, Link, Store};
use crate::disk::{Fault, SimDisk};
use crate::oracles::NodeView as _;

const SECTOR_BYTES: usize = 512;

impl<S: StateMachine> Cluster<S> {
    pub(crate) fn perform(&mut self, action: Action) {
        self.log_event(|| format!("> {action}"));
        self.monitor.lock().recording.on_action(self.now, &action);
        let name = action.to_string();
        let name = name.split(' ').next().and_then(|name| NAMES.iter().find(|it| **it == name));
        *self.figures.actions.entry(name.unwrap_or(&"other")).or_default() += 1;
        match action {
            Action::Isolate(id) => {
                for other in self.ids() {
                    self.network.cut((id, other));
                    self.network.cut((other, id));
                }
            }
            Action::Cut(link) => self.network.cut(link),
            Action::Hold(link) => self.network.hold(link),
            Action::Split(left, right) => {
                for link in
                    left.iter().flat_map(|one| right.iter().map(move |other| (*one, *other)))
                {
                    self.cut_both(link);
                }
            }
            Action::Heal => self.network.heal_all(),
            Action::Calm => {
                self.network.heal_all();
                for id in self.ids() {
                    self.resume(id);
                    self.work(id);
                    self.restart(id);
                }
            }
            Action::HealLink(link) => self.network.heal(link),
            Action::Repeat(count) => self.repeat(count),
            Action::Network(network_faults) => self.network_faults = network_faults,
            Action::New(id) if !self.nodes.contains_key(&id) => {
                self.insert_node(id, Membership::unknown());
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

    /// Executes an action on one node.
    fn perform_on_node(&mut self, action: Action) {
        let Some(id) = subject(&action).filter(|id| self.nodes.contains_key(id)) else { return };
        match action {
            Action::Crash(_) => self.crash(id, false),
            Action::PowerCut(_) => self.crash(id, true),
            Action::Restart(_) => self.restart(id),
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
            #[allow(deprecated)]
            Action::Misdirect(_, stored) => match DiskAction::decode(stored) {
                DiskAction::Misdirect(seed) => self.misdirect(id, seed),
                step => self.rewind(id, step),
            },
            Action::Wipe(_) => self.wipe(id),
            Action::Skip(_, ms) => self.skip(id, Duration::from_millis(ms)),
            Action::Campaign(_) => self.campaign(id),
            _ => {}
        }
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn cut_both(&mut self, (one, other): Link) {
        self.network.cut((one, other));
        self.network.cut((other, one));
    }

    /// Sends half of the requests to the leader, and the others to any node, which forwards them.
    fn request(&mut self, request: AdminRequest) {
        let (ids, moment) = (self.ids(), self.now.0 / 1_000_000);
        let any = ids[(moment / 2) as usize % ids.len()];
        let receiver = if moment % 2 == 0 { self.leader() } else { Some(any) };
        if let Some(id) = receiver {
            self.schedule_for_node(id, Duration::ZERO, NodeEvent::Admin(request));
        }
    }

    /// Starts a stopped node on a working disk.
    pub(super) fn restart(&mut self, id: NodeId) {
        if self.nodes[&id].running.is_none() {
            let disk = self.nodes[&id].disk.kill();
            self.node_mut(id).disk = disk;
            self.start(id);
        }
    }

    fn pause(&mut self, id: NodeId) {
        if self.nodes[&id].is_up() {
            self.mark_pause(id);
            let node = self.node_mut(id);
            node.paused = Some(Default::default());
            node.due = None;
        }
    }

    /// Resumes a paused node. By chance the timer fires before or after the missed events.
    pub(super) fn resume(&mut self, id: NodeId) {
        let Some(backlog) = self.node_mut(id).paused.take() else { return };
        self.monitor.lock().paused.remove(&id);
        self.set_timer(id);
        if self.dice.nodes.chance(500) && self.nodes[&id].due.is_some_and(|due| due <= self.now) {
            self.fire_timer(id);
        }
        let run = self.nodes[&id].run;
        for what in backlog {
            if self.nodes[&id].run == run {
                self.handle_event(id, what);
            }
        }
    }

    pub(super) fn work(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        let was = std::mem::take(&mut node.disk_state);
        let is_waiting = node.running.as_ref().is_some_and(|it| it.is_writing());
        if was.stalled && is_waiting {
            let after = self.disk_time(id);
            self.schedule_for_node(id, after, NodeEvent::Written);
        }
    }

    pub(super) fn skip(&mut self, id: NodeId, by: Duration) {
        if self.plan.settings.lease {
            return; // Leases are safe only if clocks do not jump.
        }
        self.node_mut(id).clock.skew += by;
        self.monitor.lock().shadow(id).clock.skew += by;
        self.set_timer(id);
    }

    fn campaign(&mut self, id: NodeId) {
        if let Some(due) = self.nodes[&id].due {
            let early = due.since(self.now);
            self.skip(id, early);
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
        if !self.minority.contains(&id) {
            return None;
        }
        let place = used_byte(&self.nodes[&id].disk, seed)?;
        self.monitor.lock().shadow(id).is_damaged = true;
        Some(place)
    }

    /// Replaces the disk by an empty one and restarts the node as a founder with a new log. This
    /// happens only after the group has recorded the node's disk; before that, the group cannot
    /// detect the replacement.
    fn wipe(&mut self, id: NodeId) {
        if !self.minority.contains(&id) || !self.is_known(id) {
            return;
        }
        self.crash(id, false);
        self.log_event(|| format!("{id:?} gets an empty disk at {:?}", dir()));
        self.node_mut(id).disk = SimDisk::new();
        self.node_mut(id).copy = None;
        if let Some(disk) = &self.nodes[&id].state_disk {
            disk.replace(Default::default());
        }
        let founders = self.nodes[&id].founders.clone();
        let mut monitor = self.monitor.lock();
        monitor.oracles.on_new_disk(id);
        monitor.shadow(id).replace(Store::new(Image::new(
            founders,
            Default::default(),
            Vec::new(),
        )));
        drop(monitor);
        self.start(id);
    }

    /// Delivers random old messages and snapshot packets again.
    fn repeat(&mut self, count: u64) {
        for _ in 0..count {
            let known = self.archive.len() as u64;
            let number = self.dice.network.below(known) as usize;
            if let Some((envelope, disk)) = self.archive.get(number).cloned() {
                self.transmit(envelope.to, NodeEvent::Message(envelope, disk));
            }
            let known = self.packets.len() as u64;
            let number = self.dice.network.below(known) as usize;
            if let Some(packet) = self.packets.get(number).cloned() {
                self.transmit(packet.to, NodeEvent::Packet(packet));
            }
        }
    }

    /// Returns whether too many logs are damaged or restored to elect a leader.
    pub(crate) fn may_have_no_leader(&self) -> bool {
        let is_whole = |id: NodeId| {
            let raft = self.nodes.get(&id).and_then(|node| node.raft());
            raft.is_some_and(|raft| {
                raft.repair_target().is_none() && raft.awaited_voters().is_none()
            })
        };
        let mut monitor = self.monitor.lock();
        let stuck = monitor.shadows.values().any(|shadow| {
            let (_, membership) = shadow.live().membership();
            membership.voters().len() > 0 && !membership.has_quorum(is_whole)
        });
        if stuck {
            monitor.mark(Mark::QuorumLostToDamage);
        }
        stuck
    }
}

/// Selects a byte of a log or a snapshot.
pub(super) fn used_byte(disk: &SimDisk, seed: u64) -> Option<(PathBuf, u64)> {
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
        | Action::New(id) => Some(*id),
        #[allow(deprecated)]
        Action::Misdirect(id, _) => Some(*id),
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
