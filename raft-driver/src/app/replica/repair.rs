//! State transfer as a repair: replaces a diverged or lost state by a snapshot from another node.
//! The Raft log stays as it is, so the node still votes and replicates meanwhile.
//!
//! A fetched state that is behind this replica is refused. A newer one is installed, and the
//! replica then skips the entries up to its index. The engine holds further entries back while it
//! fetches the state, so they wait in the log, however many there are.

use kontiki_core::Index;
use kontiki_values::codec::Reason;

use super::Replica;
use crate::app::any::AnyApp;
use crate::app::group::Group;
use crate::app::snapshot::Image;
use crate::app::supervisor::standing::{Divergence, Remedy, Standing};
use crate::app::supervisor::{Replacement, Supervisor};
use crate::format::Format;
use kontiki_values::codec::CodecError;

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Continues after `applied` without a state, until a repair or a snapshot brings one.
    ///
    /// The log stays as it is. So the node still votes and replicates, and its files can be put back.
    pub fn lose_state(&mut self, applied: Index, finding: String) {
        self.applied = applied;
        self.found(Group::new(Format::Two, 1, 0));
        self.tell(|supervisor| {
            supervisor.end_batch(applied);
            supervisor.on_difference(Divergence::new(finding, Remedy::Rebuild));
        });
    }

    /// Returns whether the replica has [lost](Self::lose_state) its state, and its registry with it.
    pub fn is_lost(&self) -> bool {
        matches!(self.standing(), Standing::Diverged(it) if it.remedy == Remedy::Rebuild)
    }

    /// Takes the state of a sound replica at `index`.
    ///
    /// # Errors
    /// That state is behind this replica, or cannot be used. The replica then remains as it is.
    pub fn repair(&mut self, index: Index, image: Image<A>) -> Result<(), CodecError> {
        let applied = self.applied;
        if index < applied {
            return Err(CodecError::new("a later snapshot has arrived during the transfer".into()));
        }
        let had_diverged = !self.is_lost();
        self.app.changed_at = applied; // Even an initial state that seems equal is replaced.
        self.install(index, image.cast(), Replacement::Repair)?;
        self.fetched = index;
        self.repairs += u64::from(had_diverged);
        Ok(())
    }

    /// Keeps the state of an overruled replica, because no member has a better one. Returns whether it has.
    pub fn keep_state(&mut self) -> bool {
        let Some(index) = self.tell(Supervisor::keep_state) else { return false };
        self.fetched = index; // A snapshot follows, as after a repair.
        true
    }
}
