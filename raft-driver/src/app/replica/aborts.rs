//! Names a command that ends the process, and skips it at the request of an operator.
//!
//! Such a command, for example a huge allocation, runs again at each start. It follows the last check on
//! which this node has reported, so only the replay of those commands is *watched*: each is noted before it
//! runs, and the note outlives the process.
//!
//! Invariant: a skip decides nothing by itself. It counts as a panic on this node, and
//! [`rejections`](crate::app::rejections) keeps the command if another node has executed it.

use std::ops::RangeInclusive;

use kontiki_core::{Index, LogPosition};

use super::Replica;

/// A note that outlives the process.
pub trait AbortNote: Send + Sync {
    /// Notes the entry that is executed next.
    fn set(&mut self, index: Index);

    /// Notes that no entry is being executed.
    fn clear(&mut self);
}

pub(super) struct Aborts {
    member: u64,
    note: Box<dyn AbortNote>,
    watched: RangeInclusive<Index>,
    skipped: Vec<LogPosition>,
}

impl<A: ?Sized> Replica<A> {
    /// Watches the replay of this member, and skips these entries. Call this before the replica sees its log.
    pub fn watch_aborts(
        &mut self,
        member: u64,
        note: Box<dyn AbortNote>,
        skipped: Vec<LogPosition>,
    ) {
        let watched = Index::ZERO..=Index::ZERO;
        self.app.aborts = Some(Box::new(Aborts { member, note, watched, skipped }));
    }

    /// Begins the watch, once the replica has seen its log up to `last`.
    pub(super) fn begin_watch(&mut self, last: Index) {
        if let Some(aborts) = &mut self.app.aborts {
            let reported = self.last_reported.get(&aborts.member).copied().unwrap_or_default();
            aborts.watched = reported..=last;
        }
        self.app.aborts.take_if(|aborts| aborts.end() <= self.applied);
    }

    /// Clears the note after a batch, and ends the watch after its last entry.
    pub(super) fn pause_watch(&mut self) {
        self.app.aborts.take_if(|aborts| {
            aborts.note.clear();
            aborts.end() <= self.applied
        });
    }
}

impl Aborts {
    /// Returns whether the command in this entry may run, and notes it if so.
    pub(super) fn admit(&mut self, entry: LogPosition) -> bool {
        if self.skipped.contains(&entry) {
            tracing::warn!(index = %entry.index, "skipped a command at the request of an operator");
            return false;
        }
        if self.watched.contains(&entry.index) {
            self.note.set(entry.index);
        } else {
            self.note.clear();
        }
        true
    }

    fn end(&self) -> Index {
        self.skipped.iter().map(|entry| entry.index).fold(*self.watched.end(), Index::max)
    }
}
