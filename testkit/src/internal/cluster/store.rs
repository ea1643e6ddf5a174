//! A simulated disk with a log and snapshots. The live image contains all writes that the running
//! node has made; the durable image contains what survives a crash. Snapshots are always durable.
//!
//! ```text
//!   Persist ──▶ live image ──▶ pending writes ──sync──▶ durable image
//!                                     └── crash: lost, except perhaps the oldest
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kontiki_core::{
    Entries, Entry, HardState, Incarnation, Index, Knowledge, LogPosition, Membership, Payload,
    RepairTarget, Saved, Snapshot, Term, TermRuns, Ticket, Write,
};

/// The contents of a disk: hard state, log and snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The hard state.
    pub hard_state: HardState,
    /// The position before the first entry.
    base: LogPosition,
    log: Vec<Entry>,
    /// The newest snapshot that the log refers to. Before the first one, it contains the founding
    /// members.
    snapshot: Snapshot,
    repair_target: Option<RepairTarget>,
}

impl Image {
    /// Creates a complete log that starts at index 1.
    ///
    /// # Panics
    /// Panics if the log has a gap.
    pub fn new(founders: Membership, hard_state: HardState, log: Vec<Entry>) -> Self {
        for (entry, index) in log.iter().zip(1..) {
            assert_eq!(entry.index, Index(index), "the log has no gaps");
        }
        let membership = Arc::new(founders);
        let snapshot =
            Snapshot { last: LogPosition::ZERO, membership, membership_index: Index::ZERO };
        Self { hard_state, base: LogPosition::ZERO, log, snapshot, repair_target: None }
    }

    /// Creates the image of a log that was just opened.
    pub(crate) fn found(saved: &Saved, log: Vec<Entry>) -> Self {
        let (membership_index, membership) = saved.memberships[0].clone();
        let snapshot = Snapshot { last: saved.snapshot, membership, membership_index };
        let (hard_state, base, repair_target) =
            (saved.hard_state, saved.log.base(), saved.repair_target);
        Self { hard_state, base, log, snapshot, repair_target }
    }

    /// Returns all entries.
    pub fn log(&self) -> &[Entry] {
        &self.log
    }

    /// Returns the position before the first entry.
    pub fn base(&self) -> LogPosition {
        self.base
    }

    /// Returns the newest snapshot that the log refers to.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the end of the log before it was damaged, until the log reaches that end again.
    pub fn repair_target(&self) -> Option<RepairTarget> {
        self.repair_target.filter(|repair_target| repair_target.last > self.last())
    }

    /// Returns the end of the log, including the entries that it is known to have lost.
    pub(crate) fn known_end(&self) -> LogPosition {
        self.repair_target().map_or(self.last(), |repair_target| repair_target.last)
    }

    /// Removes the repair target if the log has reached it.
    pub(crate) fn settled(mut self) -> Self {
        self.repair_target = self.repair_target();
        self
    }

    /// Returns the last index, which is that of the base if the log is empty.
    pub fn last_index(&self) -> Index {
        self.last().index
    }

    /// Returns the position of the last entry.
    pub fn last(&self) -> LogPosition {
        self.log.last().map_or(self.base, Entry::position)
    }

    /// Returns the entry at `index`.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.get(self.place(index)?)
    }

    /// Returns the entries from `first` to `last` that the log contains.
    pub fn entries(&self, first: Index, last: Index) -> &[Entry] {
        let from = self.place(first).map_or(self.log.len(), |place| place.min(self.log.len()));
        let end = last.0.saturating_sub(self.base.index.0) as usize;
        &self.log[from..end.clamp(from, self.log.len())]
    }

    fn place(&self, index: Index) -> Option<usize> {
        Some(index.0.checked_sub(self.base.index.0 + 1)? as usize)
    }

    /// Returns the term at `index`, or `None` if it is outside the log.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    /// Returns the configuration that applies at `index`, and its own index. It comes from the log
    /// or from the snapshot.
    pub fn membership_at(&self, index: Index) -> (Index, &Arc<Membership>) {
        self.memberships()
            .take_while(|(at, _)| *at <= index)
            .last()
            .unwrap_or_else(|| panic!("the configuration at {index:?} was replaced by a snapshot"))
    }

    /// Returns the newest configuration and its index.
    pub fn membership(&self) -> (Index, &Arc<Membership>) {
        self.membership_at(Index(u64::MAX))
    }

    fn memberships(&self) -> impl Iterator<Item = (Index, &Arc<Membership>)> {
        let Snapshot { last, membership, membership_index } = &self.snapshot;
        let later = self.log.iter().filter(|entry| entry.index > last.index);
        let later = later.filter_map(|entry| match &entry.payload {
            Payload::Membership(membership) => Some((entry.index, membership)),
            Payload::Empty | Payload::Command(_) => None,
        });
        [(*membership_index, membership)].into_iter().chain(later)
    }

    fn apply(&mut self, write: &Write) {
        if let Some(last) = write.truncate {
            assert!(last < self.last_index(), "a truncation removes entries");
            assert!(
                last >= self.snapshot.last.index,
                "entries covered by a snapshot are not truncated"
            );
            self.log.truncate((last.0 - self.base.index.0) as usize);
        }
        for entry in write.entries.iter() {
            assert_eq!(entry.index, self.last_index().next(), "a write continues the log");
            self.log.push(entry.clone());
        }
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(mark) = &write.snapshot {
            assert!(
                mark.base.index <= mark.snapshot.last.index,
                "the snapshot covers all removed entries"
            );
            if self.term_at(mark.base.index) == Some(mark.base.term) {
                self.log.retain(|entry| entry.index > mark.base.index);
            } else {
                self.log.clear();
            }
            (self.base, self.snapshot) = (mark.base, mark.snapshot.clone());
        }
    }

    /// Damages the log after `last`. The node knows how many entries it has lost.
    pub(super) fn damage(&mut self, last: Index) {
        let known = self.known_end();
        // The record of a snapshot follows the entries that it covers.
        let last = last.max(self.snapshot.last.index);
        self.log.retain(|entry| entry.index <= last);
        self.repair_target = Some(RepairTarget { last: known });
    }

    /// Returns the state that a node restores from this image, given the applied index of its state
    /// machine.
    pub fn saved(&self, applied: Index) -> Saved {
        let mut log = TermRuns::starting_after(self.base);
        for entry in &self.log {
            log.push(entry.index, entry.index, entry.term);
        }
        let memberships =
            self.memberships().map(|(index, membership)| (index, Arc::clone(membership)));
        Saved {
            incarnation: None,
            knowledge: Knowledge::default(),
            hard_state: self.hard_state,
            log,
            memberships: memberships.collect(),
            snapshot: self.snapshot.last,
            applied,
            repair_target: self.repair_target(),
        }
    }
}

/// A snapshot file.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    /// The metadata of the snapshot.
    pub snapshot: Snapshot,
    /// The entries that the state machine had applied.
    pub machine: Arc<[Entry]>,
}

/// A disk with a live and a durable [`Image`], the writes in between, and the snapshots.
#[derive(Clone, Debug)]
pub struct Store {
    live: Image,
    durable: Image,
    /// The durable knowledge.
    knowledge: Knowledge,
    pending: VecDeque<Write>,
    files: BTreeMap<LogPosition, SnapshotFile>,
}

impl Store {
    /// Creates a disk that holds `image`.
    pub fn new(image: Image) -> Self {
        let (pending, files) = (VecDeque::new(), BTreeMap::new());
        Self {
            live: image.clone(),
            durable: image,
            knowledge: Knowledge::default(),
            pending,
            files,
        }
    }

    /// Returns the contents visible to the running node.
    pub fn live(&self) -> &Image {
        &self.live
    }

    /// Returns the contents that survive a crash.
    pub fn durable(&self) -> &Image {
        &self.durable
    }

    /// Returns the knowledge that survives a crash.
    pub fn knowledge(&self) -> &Knowledge {
        &self.knowledge
    }

    /// Sets whether the node knows at its next start that this disk is an old copy.
    pub fn set_restored(&mut self, is_restored: bool) {
        self.knowledge.is_restored = is_restored;
    }

    /// Returns the state from which a node restarts, given the applied index of its state machine.
    pub fn saved(&self, incarnation: Incarnation, applied: Index) -> Saved {
        let knowledge = self.knowledge.clone();
        Saved { incarnation: Some(incarnation), knowledge, ..self.durable.saved(applied) }
    }

    /// Returns the snapshots, oldest first.
    pub fn files(&self) -> impl DoubleEndedIterator<Item = &SnapshotFile> {
        self.files.values()
    }

    /// Returns the snapshot that ends at `last`.
    pub fn file(&self, last: LogPosition) -> Option<&SnapshotFile> {
        self.files.get(&last)
    }

    /// Stores a snapshot durably.
    pub fn publish(&mut self, file: SnapshotFile) {
        self.files.insert(file.snapshot.last, file);
    }

    /// Appends a write, which is not durable yet.
    pub fn write(&mut self, write: Write) {
        self.live.apply(&write);
        self.pending.push_back(write);
    }

    /// Makes all writes up to `ticket` durable, and deletes snapshots that are no longer needed.
    pub fn sync(&mut self, ticket: Ticket) {
        while let Some(write) = self.pending.pop_front_if(|write| write.ticket <= ticket) {
            self.make_durable(&write);
            if let Some(mark) = &write.snapshot {
                let last = mark.snapshot.last;
                assert!(self.files.contains_key(&last), "the log refers only to durable snapshots");
                self.files.retain(|file, _| *file >= last);
            }
        }
    }

    /// Returns the tickets of the pending writes, oldest first.
    pub fn pending(&self) -> impl ExactSizeIterator<Item = Ticket> + '_ {
        self.pending.iter().map(|write| write.ticket)
    }

    /// Returns the pending writes, oldest first.
    pub fn writes(&self) -> impl ExactSizeIterator<Item = &Write> + '_ {
        self.pending.iter()
    }

    /// Drops the pending writes, except for the `kept` oldest ones. These may have reached the disk
    /// although they were not acknowledged.
    pub fn crash(&mut self, kept: usize) {
        for write in std::mem::take(&mut self.pending).iter().take(kept) {
            self.make_durable(write);
        }
        self.live = self.durable.clone();
    }

    fn make_durable(&mut self, write: &Write) {
        self.durable.apply(write);
        if let Some(knowledge) = &write.knowledge {
            self.knowledge.clone_from(knowledge);
        }
    }

    /// Returns the contents after a crash that the `kept` oldest pending writes survive.
    pub(crate) fn after_crash(&self, kept: usize) -> Image {
        let mut image = self.durable.clone();
        self.pending.iter().take(kept).for_each(|write| image.apply(write));
        image
    }

    /// Damages the log of a stopped node after `last`.
    pub fn damage(&mut self, last: Index) {
        self.durable.damage(last);
        self.live = self.durable.clone();
    }

    /// Replaces the disk of a stopped node by the copy that ended at `last`, without a vote.
    pub fn rewind(&mut self, last: Index) {
        let image = &mut self.durable;
        image.log.retain(|entry| entry.index <= last);
        let commit = image.hard_state.commit.min(last);
        image.hard_state = HardState { term: image.last().term, vote: None, commit };
        image.repair_target = None;
        self.knowledge = Knowledge::default();
        self.crash(0);
    }

    /// Reads durable entries from `first` to `last`, up to `bytes_max` but at least one. Returns
    /// none if a snapshot has replaced the first one.
    pub fn read(&self, first: Index, last: Index, bytes_max: usize) -> Entries {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += entry.size_bytes();
            is_first || bytes <= bytes_max
        };
        self.durable.entries(first, last).iter().take_while(fits).cloned().collect()
    }
}
