//! Names a command that ends the process, and skips it at the request of an operator.
//!
//! Such a command, for example a huge allocation, runs again at each start. It follows the last check on
//! which this node has reported, so only the replay of those commands is *watched*: each is noted before it
//! runs, and the note outlives the process.
//!
//! Invariant: a skip decides nothing by itself. It counts as a panic on this node, and
//! [`rejections`](crate::app::rejections) keeps the command if another node has executed it.

use std::ops::RangeInclusive;

use kontiki_core::Index;

use super::Replica;

/// A note that outlives the process.
pub trait AbortNote: Send + Sync {
    /// Notes the entry whose command is executed next, or that none is.
    fn set(&mut self, index: Option<Index>);

    /// Frees the resources of the note until it is set again.
    fn pause(&mut self);

    /// Forgets the notes of earlier runs, because the replica has passed their entries.
    fn end(&mut self);
}

pub(super) struct Aborts {
    member: u64,
    note: Box<dyn AbortNote>,
    watched: RangeInclusive<Index>,
    skipped: Vec<Index>,
}

impl<A: ?Sized> Replica<A> {
    /// Watches the replay of this member, and skips these entries. Call this before the replica sees its log.
    pub fn watch_aborts(&mut self, member: u64, note: Box<dyn AbortNote>, skipped: Vec<Index>) {
        let watched = Index::ZERO..=Index::ZERO;
        self.app.aborts = Some(Box::new(Aborts { member, note, watched, skipped }));
    }

    /// Begins the watch, once the replica has seen its log up to `last`.
    pub(super) fn begin_watch(&mut self, last: Index) {
        if let Some(aborts) = &mut self.app.aborts {
            let reported = self.last_reported.get(&aborts.member).copied().unwrap_or_default();
            aborts.watched = reported..=last;
        }
        self.pause_watch();
    }

    /// Returns the last entry that this run has skipped at the request of an operator, or zero.
    pub fn last_skipped(&self) -> Index {
        self.app.last_skipped
    }

    /// Pauses the watch between batches, and ends it after its last entry.
    pub(super) fn pause_watch(&mut self) {
        let Some(aborts) = &mut self.app.aborts else { return };
        aborts.note.pause();
        let skipped = aborts.skipped.iter().copied();
        if skipped.fold(*aborts.watched.end(), Index::max) <= self.applied {
            aborts.note.end();
            self.app.aborts = None;
        }
    }
}

impl Aborts {
    /// Returns whether the command in this entry may run, and notes it if so.
    pub(super) fn admit(&mut self, index: Index) -> bool {
        if self.skipped.contains(&index) {
            tracing::warn!(%index, "skipped a command at the request of an operator");
            return false;
        }
        if self.watched.contains(&index) {
            self.note.set(Some(index));
        }
        true
    }

    /// Clears the note at once, so that the work on the whole state is not blamed on a command.
    pub(super) fn on_returned(&mut self) {
        self.note.set(None);
    }
}
