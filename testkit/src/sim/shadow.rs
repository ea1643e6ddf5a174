//! A shadow tracks what the disk of a node must contain: every write, and which of them were
//! acknowledged as durable. **Durability** (Raft figure 2): after a crash the disk holds all
//! acknowledged writes, then a prefix of the others, and nothing else.

use kontiki_core::{Index, NodeId, Snapshot, Ticket, Write};

use super::state_disk::StateDisk;
use crate::clock::Clock;
use crate::cluster::{Image, SnapshotFile, Store};
use crate::oracles::NodeView;

/// The expected state of a node, kept outside its core.
#[derive(Clone, Debug)]
pub(super) struct Shadow {
    pub(super) run: u64,
    pub(super) store: Store,
    pub(super) applied: Index,
    pub(super) clock: Clock,
    /// The most up-to-date of the disks that were replaced.
    lost: Option<Image>,
    /// The disk of the state machine, if the state machine is durable.
    state_disk: Option<StateDisk>,
}

impl Shadow {
    pub(super) fn new(image: Image, clock: Clock, state_disk: Option<StateDisk>) -> Self {
        Self {
            run: 0,
            store: Store::new(image),
            applied: Index::ZERO,
            clock,
            lost: None,
            state_disk,
        }
    }

    /// Records a write to the log. A write may truncate the log only up to a durable state: a
    /// snapshot, or the state of a durable state machine.
    pub(super) fn write(&mut self, write: Write) {
        if let (Some(mark), Some(disk)) = (&write.snapshot, &self.state_disk)
            && disk.durable() >= mark.snapshot.last.index
        {
            self.publish(mark.snapshot.clone());
        }
        self.store.write(write);
    }

    /// Records a snapshot file.
    pub(super) fn publish(&mut self, snapshot: Snapshot) {
        self.store.publish(SnapshotFile { snapshot, machine: Default::default() });
    }

    /// Replaces the disk by an empty one, or by an old copy.
    pub(super) fn replace(&mut self, other: Store) {
        let had = self.store.after_crash(usize::MAX);
        self.lost = self.lost.take().into_iter().chain([had]).max_by_key(Image::last);
        self.store = other;
    }

    pub(super) fn sync(&mut self, ticket: Ticket) {
        self.store.sync(ticket);
    }

    /// Compares an opened log with the expected contents. Returns the number of unacknowledged
    /// writes that survived, and whether all of them did. A damaged disk may have lost entries, but
    /// the node must then know how many.
    pub(super) fn on_open(
        &mut self,
        id: NodeId,
        found: Image,
        is_damaged: bool,
    ) -> Result<(usize, bool), String> {
        let (pending, found) = (self.store.pending().len(), found.settled());
        let kept = (0..=pending).find(|kept| self.store.after_crash(*kept).settled() == found);
        let result = match kept {
            Some(kept) => Ok((kept, kept == pending)),
            None if is_damaged => self.check_damaged(id, &found).map(|()| (0, true)),
            None => Err(format!(
                "durability: {id:?} restarts with {}, but {} was acknowledged",
                describe(&found),
                describe(self.store.durable())
            )),
        };
        let snapshot = found.snapshot().clone();
        self.store = Store::new(found);
        self.publish(snapshot);
        result
    }

    /// Checks that a damaged node has kept its vote and knows how much of its log is missing.
    fn check_damaged(&self, id: NodeId, found: &Image) -> Result<(), String> {
        let durable = self.store.durable();
        let (was, is) = (durable.hard_state, found.hard_state);
        if (is.term, is.vote.or(was.vote)) < (was.term, was.vote) {
            return Err(format!("durability: {id:?} forgot its vote: had {was:?}, has {is:?}"));
        }
        let (had, has) = (durable.known_end(), found.known_end());
        if has < had {
            return Err(format!("durability: {id:?} had {had:?}, but knows only of {has:?}"));
        }
        Ok(())
    }
}

fn describe(image: &Image) -> String {
    format!(
        "{:?}, a log from {:?} to {:?} (repair target {:?}), snapshot {:?}",
        image.hard_state,
        image.base(),
        image.last(),
        image.repair_target(),
        image.snapshot().last
    )
}

impl NodeView for Shadow {
    fn run(&self) -> u64 {
        self.run
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn lost(&self) -> Option<&Image> {
        self.lost.as_ref()
    }

    fn applied(&self) -> Index {
        self.applied
    }

    fn clock(&self) -> Clock {
        self.clock
    }
}
