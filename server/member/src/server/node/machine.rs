//! The state machine of the engine: applies entries to the store, and passes on what other modules
//! need to know.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kontiki::kontiki_core::SnapshotStore;
use kontiki::machine::{Entry, StateMachine};
use kontiki::{Index, Term};

use super::corruption::Checks;
use super::lessor::Lessor;
use crate::store::{Response, Store, StoreError, Transfers};

/// The store as the engine's state machine.
pub(crate) struct Machine {
    pub(crate) store: Store,
    pub(crate) transfers: Transfers,
    pub(crate) lessor: Lessor,
    pub(crate) checks: Arc<Checks>,
    pub(crate) applied_term: AppliedTerm,
}

/// The term of the last applied entry. It changes after the store does. Clones share it.
#[derive(Clone)]
pub(crate) struct AppliedTerm(Arc<AtomicU64>);

impl AppliedTerm {
    pub(crate) fn new(term: Term) -> Self {
        Self(Arc::new(AtomicU64::new(term.0)))
    }

    pub(crate) fn get(&self) -> Term {
        Term(self.0.load(Ordering::Acquire))
    }

    fn set(&self, term: Term) {
        self.0.store(term.0, Ordering::Release);
    }
}

impl StateMachine for Machine {
    type Response = Response;
    type Error = StoreError;

    fn applied(&self) -> Index {
        self.store.applied()
    }

    fn durable(&self) -> Option<Index> {
        Some(self.store.durable_applied())
    }

    fn is_quick(&self, entries: &[Entry]) -> bool {
        self.store.is_quick(entries)
    }

    fn apply(
        &mut self,
        entries: &[Entry],
        responses: &mut Vec<Response>,
    ) -> Result<(), StoreError> {
        let before = responses.len();
        self.store.apply(entries, responses)?;
        if let Some(last) = entries.last() {
            self.applied_term.set(last.term);
        }
        self.checks.on_applied(&responses[before..]);
        let leases = responses[before..].iter().flatten().flat_map(|answer| answer.leases());
        let leases: Vec<i64> = leases.copied().collect();
        if !leases.is_empty() {
            self.lessor.on_applied(&leases);
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        self.store.snapshot()
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), StoreError> {
        self.transfers.restore(&mut self.store, applied, state)?;
        // If a newer snapshot has arrived meanwhile, the engine restores that one next.
        let newest = self.transfers.newest().ok().flatten().map(|source| source.snapshot().last);
        if let Some(last) = newest.filter(|last| last.index == applied) {
            self.applied_term.set(last.term);
        }
        Ok(())
    }
}
