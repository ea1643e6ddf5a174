//! The reads whose work does not grow with the store. Only these may run on the thread that carries
//! heartbeats.
//!
//! No scan is among them, however few keys it returns: it counts the keys beyond its limit, and the
//! tables step over any number of deleted rows within a single call.

use std::sync::RwLockReadGuard;

use super::reader::{Events, HistoryLimits, StoreReader, first_of, unflushed_events};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse};
use crate::proto::kontiki::command::Action;
use crate::store::background::flusher::Shared;
use crate::store::error::{Failure, KvError};
use crate::store::model::auth::Caller;
use crate::store::model::lease::Lease;
use crate::store::requests::range;
use crate::store::state::State;

/// The locked state, for reads of bounded work.
pub struct Glance<'a> {
    shared: &'a Shared,
    state: RwLockReadGuard<'a, State>,
}

/// A range request for the newest version of a single key.
pub struct Lookup(RangeRequest);

impl Lookup {
    /// Returns `None` if the request needs a scan, of keys or of the versions of one key.
    pub fn of(request: &RangeRequest) -> Option<Self> {
        (request.range_end.is_empty() && request.revision <= 0).then(|| Self(request.clone()))
    }
}

impl StoreReader {
    /// Locks the state. Blocks while entries are applied.
    pub fn glance(&self) -> Glance<'_> {
        Glance { shared: &self.0, state: self.0.read() }
    }

    /// Locks the state, unless that would block.
    pub fn try_glance(&self) -> Option<Glance<'_>> {
        Some(Glance { shared: &self.0, state: self.0.try_read()? })
    }
}

impl Glance<'_> {
    /// See [`StoreReader::range`].
    pub fn lookup(self, caller: &Caller, lookup: &Lookup) -> Result<RangeResponse, Failure> {
        self.shared.meter.ranges.inc();
        self.shared.check()?;
        let selection = self.state.select_for(caller, &lookup.0)?;
        drop(self);
        Ok(range::answer(selection, &lookup.0)?)
    }

    /// See [`StoreReader::authorize`].
    pub fn authorize(&self, caller: &Caller, action: &Action) -> Result<(), KvError> {
        Ok(self.state.authorize(caller, action)?)
    }

    /// See [`StoreReader::check_renewal`].
    pub fn check_renewal(&self, caller: &Caller, id: i64) -> Result<(), KvError> {
        Ok(self.state.check_lease_write(self.state.mark.auth.access(caller)?, id)?)
    }

    /// See [`StoreReader::lease`].
    pub fn lease(&self, id: i64) -> Option<Lease> {
        self.state.mark.leases.get(&id).copied()
    }

    /// Like [`StoreReader::events`], but returns `None` if the changes must be read from disk, or
    /// if a revision has more events than `limits` allow for all.
    pub fn events(&self, from: i64, limits: HistoryLimits) -> Result<Option<Events>, Failure> {
        self.shared.check()?;
        let revision = |number| {
            self.state.unflushed_changes(first_of(from)).nth(number).map(|change| change.at.main)
        };
        let beyond = revision(limits.events.saturating_mul(2));
        if beyond.is_some() && beyond == revision(limits.events.saturating_sub(1)) {
            return Ok(None);
        }
        unflushed_events(&self.state, from, limits)
    }
}
