//! Replaces the high revisions of a snapshot by low ones.
//!
//! Invariant: any two revisions in the snapshot compare as before. So the history stays consistent, and the
//! queues of locks and elections keep their order.

use std::collections::BTreeSet;
use std::io::Read;

use super::{Incoming, Outgoing, RevisionBump};
use crate::store::error::StoreError;
use crate::store::model::format::Change;

/// The new revisions for one snapshot.
pub struct Renumbering {
    /// The revisions to replace, in order.
    high: Vec<i64>,
    /// The replacement of the first one.
    first: i64,
}

impl Renumbering {
    /// Collects the revisions from `high_min` on, in memory.
    pub fn plan(snapshot: &mut dyn Read, high_min: i64) -> Result<Self, StoreError> {
        let mut incoming = Incoming::open(snapshot)?;
        let mut high = BTreeSet::new();
        let mut kept_max = 0;
        let mut note = |revision: i64| {
            if revision < high_min {
                kept_max = revision.max(kept_max);
            } else {
                high.insert(revision);
            }
        };
        note(incoming.mark.revision);
        note(incoming.mark.compacted);
        while let Some((mut change, _)) = incoming.next()? {
            revisions(&mut change).for_each(|revision| note(*revision));
        }
        // A lost cluster may have used the revisions that follow the kept ones.
        let first = kept_max.saturating_add_unsigned(RevisionBump::default().by);
        Ok(Self { high: high.into_iter().collect(), first })
    }

    /// Returns the same snapshot with its new revisions.
    pub fn apply(self, snapshot: &mut dyn Read) -> Result<impl Read, StoreError> {
        let mut incoming = Incoming::open(snapshot)?;
        let mut mark = incoming.mark.clone();
        self.replace(&mut mark.revision);
        self.replace(&mut mark.compacted);
        let changes = std::iter::from_fn(move || {
            Some(incoming.next().transpose()?.map(|(mut change, _)| {
                revisions(&mut change).for_each(|revision| self.replace(revision));
                change
            }))
        });
        Ok(Outgoing::new(&mark, changes))
    }

    fn replace(&self, revision: &mut i64) {
        if let Ok(rank) = self.high.binary_search(revision) {
            *revision = self.first + rank as i64;
        }
    }
}

fn revisions(change: &mut Change) -> impl Iterator<Item = &mut i64> {
    let created = change.put.as_mut().map(|put| &mut put.create);
    [&mut change.at.main, &mut change.previous.main].into_iter().chain(created)
}
