//! A log in memory. A real one also syncs each call of `persist` and `remember` to a disk.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};

use kontiki::Index;
use kontiki::machine::{Entry, Payload};
use kontiki::membership::Membership;
use kontiki::storage::{Knowledge, LogReader, LogStore, RecoverableLog, Saved, TermRuns, Write};
use kontiki_core::SnapshotMark;

/// Clones share the log, so a clone serves as its reader.
#[derive(Clone)]
pub struct MemoryLog(Arc<Mutex<Contents>>);

struct Contents {
    /// `None` until the log is created.
    label: Option<Vec<u8>>,
    /// The summary of the log that a node needs at its start.
    saved: Saved,
    /// The entries after the base of the log.
    entries: Vec<Entry>,
    knowledge: Knowledge,
}

impl Default for MemoryLog {
    fn default() -> Self {
        let saved = Saved::first_start(Membership::unknown());
        let knowledge = Knowledge::default();
        Self(Arc::new(Mutex::new(Contents { label: None, saved, entries: Vec::new(), knowledge })))
    }
}

impl MemoryLog {
    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("not poisoned")
    }
}

impl RecoverableLog for MemoryLog {
    fn recover(&mut self) -> Result<Option<(Vec<u8>, Saved)>, Infallible> {
        let log = self.lock();
        Ok(log.label.clone().map(|label| (label, log.saved.clone())))
    }

    fn create(&mut self, label: &[u8], saved: &Saved) -> Result<(), Infallible> {
        let mut log = self.lock();
        log.label = Some(label.to_vec());
        log.saved = saved.clone();
        Ok(())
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
