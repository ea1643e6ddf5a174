//! A log in memory. A real one also syncs each call of `persist` and `remember` to a disk.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

use kontiki::Index;
use kontiki::machine::{Entry, Payload};
use kontiki::membership::Membership;
use kontiki::storage::{Knowledge, LogReader, LogStore, Saved, TermRuns, Write};
use kontiki_core::SnapshotMark;

/// Clones share the log, so a clone serves as its reader.
#[derive(Clone)]
pub struct MemoryLog(Arc<Mutex<Contents>>);

struct Contents {
    /// The summary of the log that a node needs at its start.
    saved: Saved,
    /// The entries after the base of the log.
    entries: Vec<Entry>,
    knowledge: Knowledge,
}

impl MemoryLog {
    /// Creates the empty log of a founder.
    pub fn new(founders: Membership) -> Self {
        let saved = Saved::first_start(founders);
        let contents = Contents { saved, entries: Vec::new(), knowledge: Knowledge::default() };
        Self(Arc::new(Mutex::new(contents)))
    }

    /// Returns the state with which a node starts whose state machine has applied this index.
    pub fn recover(&self, applied: Index) -> Saved {
        Saved { applied, ..self.lock().saved.clone() }
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("not poisoned")
    }
}

impl LogStore for MemoryLog {
    type Error = Infallible;
    type Reader = Self;

    fn persist(&mut self, writes: &[Write]) -> Result<(), Infallible> {
        let mut log = self.lock();
        for write in writes {
            if let Some(last) = write.truncate {
                log.truncate(last);
            }
            for entry in write.entries.iter() {
                log.append(entry);
            }
            if let Some(hard_state) = write.hard_state {
                log.saved.hard_state = hard_state;
            }
            if let Some(mark) = &write.snapshot {
                log.compact(mark);
            }
        }
        Ok(())
    }

    fn is_quick(&self) -> bool {
        true // A log on a disk must keep the default.
    }

    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), Infallible> {
        self.lock().knowledge = knowledge.clone();
        Ok(())
    }

    fn knowledge(&self) -> Knowledge {
        self.lock().knowledge.clone()
    }

    fn reader(&self) -> Self {
        self.clone()
    }
}

impl LogReader for MemoryLog {
    type Error = Infallible;

    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), Infallible> {
        let log = self.lock();
        if first <= log.saved.log.base().index {
            return Ok(()); // A snapshot has replaced the entry.
        }
        let start = log.entries.partition_point(|entry| entry.index < first);
        let mut bytes = 0;
        for entry in &log.entries[start..] {
            bytes += entry.size_bytes();
            if entry.index > first && (entry.index > last || bytes > bytes_max) {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(())
    }
}

impl Contents {
    fn truncate(&mut self, last: Index) {
        self.saved.log.truncate(last);
        self.saved.memberships.retain(|(index, _)| *index <= last);
        self.entries.retain(|entry| entry.index <= last);
    }

    fn append(&mut self, entry: &Entry) {
        self.saved.log.push(entry.index, entry.index, entry.term);
        if let Payload::Membership(membership) = &entry.payload {
            self.saved.memberships.push((entry.index, Arc::clone(membership)));
        }
        self.entries.push(entry.clone());
    }

    fn compact(&mut self, SnapshotMark { snapshot, base }: &SnapshotMark) {
        let saved = &mut self.saved;
        if saved.log.term_at(base.index) == Some(base.term) {
            saved.log.compact(*base);
            saved.memberships.retain(|(index, _)| *index > snapshot.membership_index);
            self.entries.retain(|entry| entry.index > base.index);
        } else {
            // The leader's snapshot is ahead of this log, or conflicts with it.
            saved.log = TermRuns::starting_after(*base);
            saved.memberships.clear();
            self.entries.clear();
        }
        saved.memberships.insert(0, (snapshot.membership_index, Arc::clone(&snapshot.membership)));
        saved.snapshot = snapshot.last;
    }
}
