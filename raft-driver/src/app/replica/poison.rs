//! Crash-loop diagnosis: identifies a poison command that aborts the process, and
//! [skips](crate::app::supervisor) it at the request of an operator.
//!
//! Such a command, for example a huge allocation, runs again at each start. It follows the last
//! check (an entry at which replicas compare digests) for which this node has reported its digest,
//! so only the replay of those commands is *watched*: the index of each is recorded before it runs,
//! and that record survives a crash.

use std::ops::RangeInclusive;

use kontiki_core::{GroupId, Index};

use super::Replica;
use crate::app::supervisor::Supervisor;

/// A record of the running command, which survives a crash of the process.
#[doc(alias("poison command", "poison pill", "crash loop"))]
pub trait AbortNote: Send + Sync {
    /// Notes the entry whose command is executed next, or that none is.
    fn set(&mut self, index: Option<Index>);

    /// Frees the resources of the note until it is set again.
    fn pause(&mut self);

    /// Forgets the notes of earlier processes, because the replica has passed their entries.
    fn end(&mut self);
}

/// The range of the replay in which each command is recorded before it runs.
pub(super) struct PoisonWatch {
    member: u64,
    note: Box<dyn AbortNote>,
    watched: RangeInclusive<Index>,
}

impl<A: ?Sized> Replica<A> {
    /// Watches the replay of this member, and skips these entries. Call this before the replica sees its log.
    pub fn watch_aborts(&mut self, member: u64, note: Box<dyn AbortNote>, skipped: Vec<Index>) {
        let watched = Index::ZERO..=Index::ZERO;
        self.app.poison_watch = Some(Box::new(PoisonWatch { member, note, watched }));
        self.tell(|supervisor| supervisor.request_skips(skipped));
    }

    /// Names the group in the advice to skip a command.
    pub fn name_group(&mut self, group: GroupId) {
        self.app.group = (group != GroupId::ROOT).then_some(group);
    }

    /// Begins the watch, once the replica has seen its log up to `last`.
    pub(super) fn begin_watch(&mut self, last: Index) {
        if let Some(poison_watch) = &mut self.app.poison_watch {
            let member = poison_watch.member;
            let reported =
                self.app.supervision.look(|supervisor| supervisor.last_report_ahead(member));
            poison_watch.watched = reported..=last;
        }
        self.pause_watch();
    }

    /// Returns the last entry that this or another member has skipped at the request of an operator, or zero.
    pub fn last_skipped(&self) -> Index {
        self.supervision().look(Supervisor::last_skipped)
    }

    /// Pauses the watch between batches, and ends it after its last entry.
    pub(super) fn pause_watch(&mut self) {
        let Some(poison_watch) = &mut self.app.poison_watch else { return };
        poison_watch.note.pause();
        if *poison_watch.watched.end() <= self.applied {
            poison_watch.note.end();
            self.app.poison_watch = None;
        }
    }
}

impl PoisonWatch {
    /// Notes the command that runs next, if it is watched.
    pub(super) fn on_begun(&mut self, index: Index) {
        if self.watched.contains(&index) {
            self.note.set(Some(index));
        }
    }

    /// Clears the note at once, so that the work on the whole state is not blamed on a command.
    pub(super) fn on_returned(&mut self) {
        self.note.set(None);
    }
}
