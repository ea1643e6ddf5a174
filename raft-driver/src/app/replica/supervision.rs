//! Shares the [`Supervisor`] between a replica and its engine.
//!
//! The supervisor has its own lock, so that polls and responses do not wait for a long command. The replica may take that
//! lock while it holds the lock of its state, but no thread takes them in the other order.

use std::sync::Arc;

use kontiki_core::Index;
use parking_lot::RwLock;

use super::Replica;
use crate::app::group::Phase;
use crate::app::supervisor::Supervisor;
use crate::app::supervisor::gate::{Claim, Closed};

/// The lock around a supervisor. Clones share it.
#[derive(Clone, Default)]
pub struct Supervision(Arc<RwLock<Supervisor>>);

impl Supervision {
    pub fn look<T>(&self, look: impl FnOnce(&Supervisor) -> T) -> T {
        look(&self.0.read())
    }

    pub fn change<T>(&self, change: impl FnOnce(&mut Supervisor) -> T) -> T {
        change(&mut self.0.write())
    }
}

impl<A: ?Sized> Replica<A> {
    pub fn supervision(&self) -> &Supervision {
        &self.app.supervision
    }

    /// Returns the replica for a read that must see the entries up to an index, or else for a stale read.
    ///
    /// # Errors
    /// The gate is closed.
    pub fn for_read(&self, at_least: Option<Index>) -> Result<&Self, Closed> {
        // The state that was passed to `start` is not the group's: a node that has lost its disk would show no data.
        if self.group.phase == Phase::New {
            return Err(Closed::Behind);
        }
        // The state also shows the commands that were executed after that index.
        let read = |index: Index| Claim::Read { through: index.max(self.app.executed_at) };
        self.admits(at_least.map_or(Claim::StaleRead { through: self.app.executed_at }, read))
            .map(|()| self)
    }

    pub(super) fn admits(&self, claim: Claim) -> Result<(), Closed> {
        self.supervision().look(|supervisor| supervisor.admits(claim))
    }

    /// Passes an event to the supervisor.
    pub(super) fn tell<T>(&mut self, event: impl FnOnce(&mut Supervisor) -> T) -> T {
        self.app.supervision.change(|supervisor| {
            let result = event(supervisor);
            if self.standing != *supervisor.standing() {
                self.standing = supervisor.standing().clone();
                self.is_news = true;
            }
            result
        })
    }
}
