//! Replaces a diverged or lost state by that of another node, while entries continue to be applied.
//!
//! ```text
//!   begin_repair          the other node takes its snapshot           finish_repair
//!        ├───────────────────────────┬──────────────────────────────────────┤
//!        backlog of entries          └─ these are applied again, to the fetched state
//! ```
//! The snapshot may also be ahead of this node. Entries are then skipped up to its index.

use kontiki_core::{Entry, Index};

use super::Replica;
use crate::app::App;
use crate::app::comparison::{Remedy, Standing};
use crate::app::format::Format;
use crate::app::group::Group;
use crate::app::image::Image;
use crate::codec::CodecError;

/// The most bytes of entries in the backlog. A repair that takes longer fails.
const BACKLOG_BYTES_MAX: usize = 512 << 20;

/// The entries since a repair began. `None` outside of one.
#[derive(Default)]
pub(super) struct Backlog {
    entries: Option<Vec<Entry>>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn extend(&mut self, entries: &[Entry]) {
        let Some(kept) = &mut self.entries else { return };
        kept.extend_from_slice(entries);
        self.bytes += entries.iter().map(Entry::size_bytes).sum::<usize>();
        if self.bytes > BACKLOG_BYTES_MAX {
            *self = Self::default();
        }
    }
}

impl<A: App> Replica<A> {
    /// Continues after `applied` without a state, until a repair or a snapshot brings one.
    ///
    /// The log stays as it is. So the node still votes and replicates, and its files can be put back.
    pub fn lose_state(&mut self, applied: Index, finding: String) {
        self.applied = applied;
        self.group = Group::new(Format::Two, 1, 0);
        self.comparison.diverge(finding, Remedy::Rebuild);
        self.is_news = true;
    }

    /// Returns whether the replica has [lost](Self::lose_state) its state, and its registry with it.
    pub fn is_lost(&self) -> bool {
        matches!(self.standing(), Standing::Diverged(it) if it.remedy == Remedy::Rebuild)
    }

    /// Begins a repair. Returns the index that the snapshot for it must have reached.
    pub fn begin_repair(&mut self) -> Index {
        self.backlog = Backlog { entries: Some(Vec::new()), bytes: 0 };
        self.applied
    }

    /// Ends a repair without a snapshot.
    pub fn cancel_repair(&mut self) {
        self.backlog = Backlog::default();
    }

    /// Ends a repair with the snapshot of a sound replica at `index`.
    ///
    /// # Errors
    /// The repair has taken too long, or the state cannot be brought up to date. The replica then
    /// remains diverged.
    pub fn finish_repair(&mut self, index: Index, image: Image<A>) -> Result<(), CodecError> {
        let late = || CodecError("too many entries were applied during the transfer".into());
        let mut backlog = std::mem::take(&mut self.backlog).entries.ok_or_else(late)?;
        backlog.retain(|entry| entry.index > index);
        let applied = self.applied;
        let had_diverged = !self.is_lost();
        self.app.changed_at = applied; // Even a first state that seems equal is replaced.
        self.restore(index, image)?;
        self.fetched = index;
        let caught_up = self.apply(&backlog, &mut Vec::new(), usize::MAX).map(drop);
        self.applied = applied;
        if let Err(error) = &caught_up {
            self.comparison.diverge(error.to_string(), Remedy::Release);
        }
        self.repairs += u64::from(had_diverged && caught_up.is_ok());
        caught_up
    }
}
