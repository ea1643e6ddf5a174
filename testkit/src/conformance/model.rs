//! The reference model of a log store: a log in memory, and a generator of valid writes.

use std::sync::Arc;

use kontiki_core::{
    Entry, HardState, Index, Knowledge, LogPosition, LogReader, Membership, Payload, Saved,
    SnapshotMark, Term, TermRuns, Write,
};
use rand::{Rng, RngExt};

use super::writes::{command, entries, founders, mark, node};

/// Small enough that most reads return only a part of the log.
const READ_BYTES: usize = 3000;

/// A log in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Model {
    /// The newest hard state.
    pub hard_state: HardState,
    /// The end of the newest snapshot that the log refers to.
    pub snapshot: LogPosition,
    /// The position before the first entry.
    pub base: LogPosition,
    /// The membership at the snapshot, or the founding one, followed by those in the log.
    pub memberships: Vec<(Index, Arc<Membership>)>,
    /// The entries after the base.
    pub entries: Vec<Entry>,
}

impl Default for Model {
    fn default() -> Self {
        Self {
            hard_state: HardState::default(),
            snapshot: LogPosition::ZERO,
            base: LogPosition::ZERO,
            memberships: vec![(Index::ZERO, Arc::new(founders()))],
            entries: Vec::new(),
        }
    }
}

impl Model {
    /// Reads the complete contents of a store through its recovery result and its reader.
    ///
    /// # Errors
    /// Returns an error if an entry cannot be read, or if the recovery result does not match the
    /// entries.
    pub fn read<R: LogReader>(saved: &Saved, reader: &R) -> Result<Self, String> {
        let (base, last) = (saved.log.base(), saved.log.last_index());
        let (mut entries, mut runs) = (Vec::new(), TermRuns::starting_after(base));
        while runs.last_index() < last {
            let (first, mut more) = (runs.last_index().next(), Vec::new());
            let read = reader.read(first, last, READ_BYTES, &mut more);
            read.map_err(|error| format!("entry {first} cannot be read: {error}"))?;
            if more.is_empty() {
                return Err(format!("reading entry {first} of {last} returned nothing"));
            }
            for entry in more {
                if entry.index != runs.last_index().next() || entry.term < runs.last().term {
                    let expected = runs.last_index().next();
                    return Err(format!(
                        "found entry {:?}, expected index {expected}",
                        entry.position()
                    ));
                }
                runs.push(entry.index, entry.index, entry.term);
                entries.push(entry);
            }
        }
        if saved.log != runs {
            return Err(format!(
                "recovery reports the log {:?}, but it contains {runs:?}",
                saved.log
            ));
        }
        Ok(Self {
            hard_state: saved.hard_state,
            snapshot: saved.snapshot,
            base,
            memberships: saved.memberships.clone(),
            entries,
        })
    }

    /// Returns the recovery result of a store with these contents.
    pub fn saved(&self) -> Saved {
        let mut log = TermRuns::starting_after(self.base);
        for entry in &self.entries {
            log.push(entry.index, entry.index, entry.term);
        }
        Saved {
            incarnation: None,
            knowledge: Knowledge::default(),
            hard_state: self.hard_state,
            log,
            memberships: self.memberships.clone(),
            snapshot: self.snapshot,
            applied: Index::ZERO,
            repair_target: None,
        }
    }

    /// Returns the expected result of a read: entries from `first` to `last`, up to `bytes_max` but
    /// at least one, and none if `first` is outside the log.
    pub fn between(&self, first: Index, last: Index, bytes_max: usize) -> &[Entry] {
        let Some(start) = first.0.checked_sub(self.base.index.0 + 1) else { return &[] };
        let rest = self.entries.get(start as usize..).unwrap_or_default();
        let wanted = rest.iter().take_while(|entry| entry.index <= last.max(first));
        let sizes = wanted.scan(0, |sum, entry| {
            *sum += entry.size_bytes();
            Some(*sum)
        });
        let fitting = sizes.take_while(|sum| *sum <= bytes_max).count();
        &rest[..fitting.max(1).min(rest.len())]
    }

    /// Applies a write.
    pub fn apply(&mut self, write: &Write) {
        if let Some(last) = write.truncate {
            self.entries.retain(|entry| entry.index <= last);
            self.memberships.retain(|(index, _)| *index <= last);
        }
        for entry in &*write.entries {
            self.entries.push(entry.clone());
            if let Payload::Membership(membership) = &entry.payload {
                self.memberships.push((entry.index, Arc::clone(membership)));
            }
        }
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
        let Some(mark) = &write.snapshot else { return };
        let SnapshotMark { snapshot, base } = &**mark;
        if self.term_at(base.index) == Some(base.term) {
            self.entries.retain(|entry| entry.index > base.index);
            self.memberships.retain(|(index, _)| *index > snapshot.membership_index);
        } else {
            self.entries.clear();
            self.memberships.clear();
        }
        let members = (snapshot.membership_index, Arc::clone(&snapshot.membership));
        self.memberships.insert(0, members);
        (self.base, self.snapshot) = (*base, snapshot.last);
    }

    /// Returns the last index.
    pub fn last(&self) -> u64 {
        self.base.index.0 + self.entries.len() as u64
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        let found = self.entries.iter().find(|entry| entry.index == index);
        let base = (self.base.index == index).then_some(self.base.term);
        found.map(|entry| entry.term).or(base)
    }

    /// Returns the membership that applies at an index, and its own index.
    pub fn members_at(&self, last: Index) -> (Index, Arc<Membership>) {
        let members = self.memberships.iter().rev().find(|(index, _)| *index <= last);
        members.cloned().unwrap_or_else(|| (Index::ZERO, Arc::new(founders())))
    }

    /// Returns the logs that are allowed after a crash during a call: the log before the call, and
    /// after each of its writes.
    pub fn stages(&self, writes: &[Write]) -> Vec<Self> {
        let mut stages = vec![self.clone()];
        for write in writes {
            let mut next = stages[stages.len() - 1].clone();
            next.apply(write);
            stages.push(next);
        }
        stages
    }

    /// Generates random writes that a node in this state could make, and applies them.
    pub fn step(&mut self, random: &mut impl Rng) -> Vec<Write> {
        let count = [1, 1, 1, 2, 4][random.random_range(0..5)];
        let mut writes = Vec::new();
        for _ in 0..count {
            let write = self.write(random);
            self.apply(&write);
            writes.push(write);
        }
        writes
    }

    fn write(&self, random: &mut impl Rng) -> Write {
        let term = self.hard_state.term.0;
        let mut write = entries([]);
        let kind = random.random_range(0..12);
        if kind >= 10 {
            return self.mark(random).unwrap_or(write);
        }
        if kind < 3 {
            write.hard_state = Some(self.promise(random));
        }
        let term = write.hard_state.map_or(term, |hard_state| hard_state.term.0).max(1);
        if kind == 0 {
            return write;
        }
        let mut last = self.last();
        if kind >= 8 {
            last = random.random_range(self.settled()..=last);
            write.truncate = Some(Index(last));
        }
        let count = random.random_range(u64::from(kind < 8)..4);
        write.entries = (1..=count).map(|next| entry(last + next, term, random)).collect();
        write
    }

    /// Returns the last index that must not be truncated.
    fn settled(&self) -> u64 {
        self.hard_state.commit.max(self.snapshot.index).0
    }

    /// Generates a snapshot of committed entries, or a snapshot from a leader that lies beyond the
    /// log or conflicts with it.
    fn mark(&self, random: &mut impl Rng) -> Option<Write> {
        let position = |index| Some(LogPosition { term: self.term_at(index)?, index });
        if random.random_range(0..3) > 0 {
            let last = random.random_range(self.snapshot.index.0..=self.settled());
            let last = position(Index(last)).filter(|last| last.index > Index::ZERO)?;
            let base = position(Index(random.random_range(self.base.index.0..=last.index.0)))?;
            return Some(mark(last, base, self.members_at(last.index)));
        }
        let first = self.settled() + 1;
        let index = Index(random.random_range(first..=self.last().max(first) + 3));
        let term = self.hard_state.term.max(Term(1));
        let last = LogPosition { term, index };
        let members = Membership::new([1, 2, 3, 4].map(node)).expect("voters");
        let is_new = self.term_at(index) != Some(term);
        is_new.then(|| mark(last, last, (Index(index.0 - 1), Arc::new(members))))
    }

    fn promise(&self, random: &mut impl Rng) -> HardState {
        let HardState { term, vote, commit } = self.hard_state;
        let commit = Index(random.random_range(commit.0..=self.last()));
        match (random.random_range(0..3), vote) {
            (0, _) => HardState { term: term.next(), vote: None, commit },
            (1, None) => HardState { term: term.max(Term(1)), vote: Some(node(2)), commit },
            _ => HardState { term: term.next(), vote: Some(node(3)), commit },
        }
    }
}

/// Generates an entry of random size: empty, small, several sectors, or larger than a segment.
fn entry(index: u64, term: u64, random: &mut impl Rng) -> Entry {
    let size = match random.random_range(0..13) {
        12 => {
            let voters = (1..=random.random_range(1..6)).map(node);
            let payload = Payload::Membership(Arc::new(Membership::new(voters).expect("voters")));
            return Entry { index: Index(index), term: Term(term), payload };
        }
        0 => return Entry { index: Index(index), term: Term(term), payload: Payload::Empty },
        1..=7 => random.random_range(0..60),
        8..=10 => random.random_range(300..1600),
        _ => random.random_range(1600..6000),
    };
    // Half of the payloads are all zeros, to test sectors that contain only zeros.
    let byte = if random.random() { 0 } else { random.random() };
    command(index, term, &vec![byte; size])
}
