//! Takes, transfers and installs snapshots.
//!
//! ```text
//!   take_snapshot ──▶ Build ──▶ file durable ──▶ SnapshotTaken
//!   SendSnapshot ──▶ Transfer ──▶ the peer's file durable ──▶ SnapshotReceived at the peer
//!                        └── lost, cancelled ──▶ SnapshotSent(None)      └──▶ SnapshotSent
//! ```

use core::time::Duration;

use kontiki_core::{Entry, Event, Index, LogPosition, NodeId, Term};

use super::{CoreCluster, Member, SnapshotFile, Task};

/// The interval at which a transfer on a held link checks whether the link was released.
const HELD_LINK_POLL: Duration = Duration::from_millis(10);

/// The number of snapshots kept for late delivery.
const SENT_MAX: usize = 20;

/// A snapshot transfer.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    /// The number of the transfer. A newer transfer to the same peer replaces it.
    number: u64,
    from: NodeId,
    to: NodeId,
    /// The receiver's run at the start of the transfer. A restart of the receiver ends the
    /// transfer.
    to_run: u64,
    term: Term,
    file: SnapshotFile,
}

impl CoreCluster {
    /// Starts a snapshot of the applied state. Returns `false` if there is nothing new to include.
    pub fn take_snapshot(&mut self, id: NodeId) -> bool {
        let member = &self.members[&id];
        let Some(raft) = member.raft().filter(|_| !member.is_building) else { return false };
        let applied = raft.applied_index();
        let Some(snapshot) = raft.snapshot_at(applied) else { return false };
        if applied <= raft.snapshot().index {
            return false;
        }
        let machine = member.machine[..applied.0 as usize].into();
        self.member_mut(id).is_building = true;
        let after = self.dice.within(self.conditions.build);
        self.schedule(id, after, Task::Build(SnapshotFile { snapshot, machine }));
        true
    }

    /// Takes a snapshot if enough entries were applied since the last one.
    pub(super) fn after_apply(&mut self, id: NodeId, applied: Index) {
        let Some(every) = self.snapshot_every else { return };
        let raft = self.members[&id].raft();
        if raft.is_some_and(|raft| applied.0 >= raft.snapshot().index.0 + every) {
            self.take_snapshot(id);
        }
    }

    pub(super) fn end_build(&mut self, id: NodeId, file: SnapshotFile) {
        self.oracles.on_snapshot(id, &file.snapshot);
        let last = file.machine.last().map(Entry::position);
        assert_eq!(last, Some(file.snapshot.last), "{id:?} takes a snapshot with wrong contents");
        let snapshot = file.snapshot.clone();
        let member = self.member_mut(id);
        member.is_building = false;
        member.store.publish(file);
        self.handle_event(id, Event::SnapshotTaken(snapshot));
    }

    /// Replaces the state machine by a snapshot, which must not be older.
    pub(super) fn install(&mut self, id: NodeId, last: LogPosition) {
        let member = self.member_mut(id);
        let file = member.store.file(last).expect("only a durable snapshot is installed");
        let machine = file.machine.to_vec();
        assert!(machine.len() >= member.machine.len(), "{id:?} installs an older state");
        member.machine = machine;
        let after = self.dice.within(self.conditions.apply);
        self.schedule(id, after, Task::Event(Event::Applied(last.index)));
    }

    pub(super) fn send_snapshot(&mut self, id: NodeId, to: NodeId, term: Term, least: LogPosition) {
        let file = self.members[&id].store().files().next_back().cloned();
        let file = file.expect("a node with a truncated log has a snapshot");
        assert!(file.snapshot.last >= least, "{id:?} sends an outdated snapshot");
        self.last_number += 1;
        let number = self.last_number;
        let to_run = self.members.get(&to).map_or(0, Member::run);
        self.transfers.insert((id, to), number);
        let after = self.dice.within(self.conditions.transfer);
        let transfer = Transfer { number, from: id, to, to_run, term, file };
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back(transfer.clone());
        self.schedule(id, after, Task::Transfer(transfer));
    }

    /// Returns the number of snapshots that can be delivered late.
    pub fn sent_snapshots(&self) -> usize {
        self.sent.len()
    }

    /// Delivers an old snapshot again; number 0 is the oldest. The sender is not notified.
    ///
    /// # Panics
    /// Panics if there is no such snapshot.
    pub fn arrive_late(&mut self, number: usize) {
        let transfer = self.sent[number].clone();
        if self.members.get(&transfer.to).is_some_and(|it| it.raft().is_some()) {
            self.arrive(transfer);
        }
    }

    fn arrive(&mut self, transfer: Transfer) {
        let Transfer { from, to, term, file, .. } = transfer;
        let snapshot = file.snapshot.clone();
        self.log(to, || format!("has received {:?}", snapshot.last));
        self.member_mut(to).store.publish(file);
        self.handle_event(to, Event::SnapshotReceived { from, term, snapshot });
    }

    pub(super) fn cancel_snapshots(&mut self, id: NodeId) {
        self.transfers.retain(|(from, _), _| *from != id);
    }

    /// Returns the number of snapshot transfers in flight.
    pub fn transfers(&self) -> usize {
        self.transfers.len()
    }

    pub(super) fn end_transfer(&mut self, id: NodeId, transfer: Transfer) {
        let link = (id, transfer.to);
        if self.transfers.get(&link) != Some(&transfer.number) {
            return; // The transfer was replaced or cancelled.
        }
        if self.network.is_held(link) {
            return self.schedule(id, HELD_LINK_POLL, Task::Transfer(transfer));
        }
        self.transfers.remove(&link);
        let to = transfer.to;
        let failed = self.dice.chance(self.conditions.broken) || self.network.is_cut(link);
        let receiver = self.members.get(&to);
        let here = receiver.is_some_and(|it| it.run() == transfer.to_run && it.raft().is_some());
        let mut last = None;
        if here && !failed {
            if !self.network.is_cut((to, id)) {
                last = Some(transfer.file.snapshot.last);
            }
            self.arrive(transfer);
        }
        let after = self.dice.within(self.conditions.latency);
        self.schedule(id, after, Task::Event(Event::SnapshotSent { peer: to, last }));
    }
}
