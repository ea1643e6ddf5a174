//! Staging for InstallSnapshot: keeps the states that peers have sent into the store, until a
//! checkpoint replaces them.
//!
//! The rows (key-value pairs) of a received state go into a new *space*, a numbered key range of
//! the store. A *record* that points to the space then makes the state durable. A *head* is the
//! same kind of pointer for the replica's own checkpoint. The Raft log *marks* a snapshot by
//! storing its position.
//!
//! ```text
//!   rows into a new space ──▶ its record ──▶ the log marks the snapshot ──▶ the replica installs it
//!                             acknowledged                                  its next head replaces the record
//! ```
//! The log begins after the marked snapshot. So a start makes the marked record the replica's head,
//! if the replica's own checkpoint is older, and deletes all other records.

use std::collections::BTreeMap;
use std::iter;
use std::sync::{Arc, Weak};

use kontiki_core::{Index, ReplicaId, Snapshot};

use super::head::{HEADS, Head, key_of, key_of_received};
use super::{Change, Database, Space};
use crate::tables::rows::{Base, Contents, Size};

/// A complete state that a peer has sent.
pub(crate) struct Received {
    pub(crate) snapshot: Snapshot,
    pub(crate) image: Vec<u8>,
    pub(crate) space: Arc<Space>,
    pub(crate) size: Size,
}

/// The records of received states.
#[derive(Default)]
pub(super) struct Records {
    /// The records that were found at the start, until their replica is resumed.
    pub(super) found: BTreeMap<ReplicaId, Vec<(Index, Arc<Space>)>>,
    stored: BTreeMap<(ReplicaId, Index), Arc<Received>>,
    /// A replica may still install a state whose record was just deleted.
    in_use: Vec<(ReplicaId, Weak<Received>)>,
}

impl Received {
    pub(crate) fn rows(&self) -> Contents {
        Contents::stored(Base::Live(Arc::clone(&self.space)), self.size)
    }
}

impl Records {
    /// Returns the keys of a replica's records up to this index.
    pub(super) fn keys_up_to(&self, id: ReplicaId, last: Index) -> Vec<Vec<u8>> {
        let stored = self.stored.range((id, Index::ZERO)..=(id, last)).map(|((_, index), _)| index);
        let found = self.found.get(&id).into_iter().flatten().map(|(index, _)| index);
        let indexes = stored.chain(found.filter(|index| **index <= last));
        indexes.map(|index| key_of_received(id, *index)).collect()
    }

    pub(super) fn forget_up_to(&mut self, id: ReplicaId, last: Index) {
        self.stored.extract_if((id, Index::ZERO)..=(id, last), |_, _| true).for_each(drop);
        if let Some(found) = self.found.get_mut(&id) {
            found.retain(|(index, _)| *index > last);
        }
    }
}

impl Database {
    /// Lets a replica continue from the received state at `marked`, the snapshot that its log names, if
    /// its own state is older. Call this before the replica is loaded.
    ///
    /// # Errors
    /// The store has failed.
    pub fn resume(&self, id: ReplicaId, marked: Index) -> Result<(), String> {
        let _writer = self.writer();
        let Some(found) = self.state.lock().received.found.get(&id).cloned() else { return Ok(()) };
        let is_needed = |(index, _): &(Index, _)| *index == marked && self.saved_index(id) < marked;
        let adopted = found.into_iter().find(is_needed);
        let head = match adopted {
            Some(_) => self.shared.store.view()?.get(HEADS, &key_of_received(id, marked))?,
            None => None,
        };
        let key = key_of(id);
        let head = head.as_deref().map(|head| (HEADS, &key[..], Some(head)));
        self.write_without_received(id, Index(u64::MAX), head)?;
        if adopted.is_some() {
            self.state.lock().heads.insert((id.group, id.member), adopted);
        }
        Ok(())
    }

    /// Makes a state durable whose rows are in the store.
    pub(crate) fn add_received(&self, id: ReplicaId, received: Received) -> Result<(), String> {
        let _writer = self.writer();
        let index = received.snapshot.last.index;
        let head = Head { index, space: received.space.number, size: received.size }.encode();
        let row = [head, received.image.clone()].concat();
        let key = key_of_received(id, index);
        self.shared.store.write(&mut iter::once((HEADS, &key[..], Some(&row[..]))))?;

        let received = Arc::new(received);
        let mut state = self.state.lock();
        state.heads.entry((id.group, id.member)).or_default();
        state.received.in_use.retain(|(_, received)| received.strong_count() > 0);
        state.received.in_use.push((id, Arc::downgrade(&received)));
        state.received.stored.insert((id, index), received);
        Ok(())
    }

    pub(crate) fn newest_received(&self, id: ReplicaId) -> Option<Arc<Received>> {
        let state = self.state.lock();
        let mut own = state.received.stored.range((id, Index::ZERO)..=(id, Index(u64::MAX)));
        own.next_back().map(|(_, received)| Arc::clone(received))
    }

    pub(crate) fn received_at(&self, id: ReplicaId, index: Index) -> Option<Arc<Received>> {
        let state = self.state.lock();
        let own = state.received.in_use.iter().rev().filter(|(owner, _)| *owner == id);
        let mut alive = own.filter_map(|(_, received)| received.upgrade());
        alive.find(|received| received.snapshot.last.index == index)
    }

    /// Deletes the received states of a replica that end before this index.
    pub(crate) fn retain_received(&self, id: ReplicaId, first: Index) -> Result<(), String> {
        let last = Index(first.0.saturating_sub(1));
        if self.state.lock().received.keys_up_to(id, last).is_empty() {
            return Ok(());
        }
        let _writer = self.writer();
        self.write_without_received(id, last, None)
    }

    /// Deletes the records of a replica up to an index, together with one more change. Hold the writer.
    pub(super) fn write_without_received(
        &self,
        id: ReplicaId,
        last: Index,
        change: Option<Change<'_>>,
    ) -> Result<(), String> {
        let keys = self.state.lock().received.keys_up_to(id, last);
        let removals = keys.iter().map(|key| (HEADS, &key[..], None));
        self.shared.store.write(&mut removals.chain(change))?;
        self.state.lock().received.forget_up_to(id, last);
        Ok(())
    }
}
