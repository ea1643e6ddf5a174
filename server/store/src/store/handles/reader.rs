//! Concurrent reads.
//!
//! Every response reflects one state of the store between two log entries, and its header contains
//! the revision of that state.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kontiki::Index;
use tokio::sync::watch;

use super::hash;
use crate::proto::etcdserverpb::{
    AlarmMember, LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use crate::proto::kontiki::SetMember;
use crate::proto::kontiki::command::Action;
use crate::proto::mvccpb::{Event, KeyValue, event::EventType};
use crate::store::background::flusher::{Progress, Shared};
use crate::store::background::meter::StoreMeter;
use crate::store::disk::folder;
use crate::store::error::{At, Failure, KvError, StoreError};
use crate::store::model::auth::{Auth, Caller};
use crate::store::model::format::{Change, Revision};
use crate::store::model::lease::{Lease, Leases};
use crate::store::requests::range::{self, RangeParts, key_value};
use crate::store::requests::txn;
use crate::store::requests::write::header;
use crate::store::snapshot::Outgoing;
use crate::store::state::base::detach;
use crate::store::state::{Selection, State};

pub use super::hash::StateHash;

/// A read handle of the store. Clones are cheap.
///
/// Methods that read keys, events or leases may block, on the disk or while entries are applied, so
/// call them from a thread that may block. Those that return figures and metadata never do.
#[derive(Clone)]
pub struct StoreReader(pub(in crate::store) Arc<Shared>);

// The tables hide their locks behind trait objects. A reader that panics changes none of them.
impl std::panic::UnwindSafe for StoreReader {}
impl std::panic::RefUnwindSafe for StoreReader {}

impl StoreReader {
    /// Answers a range request. The request must be [valid](crate::store::validate_range).
    ///
    /// # Errors
    /// Fails if the caller may not read the keys, if the revision is compacted or in the future, or
    /// if the store failed.
    pub fn range(&self, caller: &Caller, request: &RangeRequest) -> Result<RangeResponse, Failure> {
        self.0.meter.ranges.inc();
        Ok(range::answer(self.select(caller, request)?, request)?)
    }

    /// Opens a range to read it in parts. The request must be [valid](crate::store::validate_range_parts).
    ///
    /// The parts reflect one state of the store. It stays on disk until they are dropped.
    ///
    /// # Errors
    /// Fails if the caller may not read the keys, if the revision is compacted or in the future, or
    /// if the store failed.
    pub fn range_parts(
        &self,
        caller: &Caller,
        request: &RangeRequest,
    ) -> Result<RangeParts, Failure> {
        self.0.meter.ranges.inc();
        Ok(RangeParts::new(self.select(caller, request)?, request))
    }

    /// Answers a read-only transaction. The request must be [valid](crate::store::validate_txn) and must
    /// [only read](crate::store::only_reads).
    ///
    /// # Errors
    /// Fails if the caller may not read the keys, if a revision is compacted or in the future, or if
    /// the store failed.
    pub fn txn(&self, caller: &Caller, request: TxnRequest) -> Result<TxnResponse, Failure> {
        let state = self.0.checked()?;
        state.check_txn_access(state.mark.auth.access(caller)?, &request)?;
        // The transaction may scan all keys. Writes continue meanwhile.
        let view = state.view_of(&txn::selections(&request));
        drop(state);
        txn::read_only(&view, request)
    }

    /// Checks that the caller may perform an action.
    ///
    /// # Errors
    /// Fails if a permission is missing.
    pub fn authorize(&self, caller: &Caller, action: &Action) -> Result<(), KvError> {
        self.glance().authorize(caller, action)
    }

    /// Returns the users and roles.
    pub fn auth(&self) -> Arc<Auth> {
        Arc::clone(&self.0.auth.borrow())
    }

    /// Returns a channel that holds the users and roles.
    pub fn auth_changes(&self) -> watch::Receiver<Arc<Auth>> {
        self.0.auth.subscribe()
    }

    fn select(&self, caller: &Caller, request: &RangeRequest) -> Result<Selection, Failure> {
        self.0.checked()?.select_for(caller, request)
    }

    /// Returns the newest revision. It is 1 in an empty store.
    pub fn revision(&self) -> i64 {
        self.0.summary().revision
    }

    /// Returns the compacted revision, or −1 before the first compaction.
    pub fn compacted(&self) -> i64 {
        self.0.summary().compacted
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> Index {
        self.0.summary().applied
    }

    /// Returns the published attributes of the members, by id.
    pub fn members(&self) -> Arc<BTreeMap<u64, SetMember>> {
        Arc::clone(&self.0.summary().members)
    }

    /// Returns the leases by id.
    pub fn leases(&self) -> Arc<Leases> {
        Arc::clone(&self.0.read().mark.leases)
    }

    /// Returns a lease, or `None` if it does not exist.
    pub fn lease(&self, id: i64) -> Option<Lease> {
        self.glance().lease(id)
    }

    /// Returns the replicated state of a lease: `ttl` is the granted time to live, or −1 if the
    /// lease does not exist. Only the leader knows the remaining time.
    ///
    /// # Errors
    /// Fails if the caller is no user, or requests the keys and may not read them.
    pub fn lease_time_to_live(
        &self,
        caller: &Caller,
        request: &LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, KvError> {
        let LeaseTimeToLiveRequest { id, keys } = *request;
        let state = self.0.read();
        let access = state.mark.auth.access(caller)?;
        let header = header(state.mark.revision);
        let Some(Lease { ttl, .. }) = state.mark.leases.get(&id).copied() else {
            return Ok(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() });
        };
        let mut response =
            LeaseTimeToLiveResponse { header, id, ttl, granted_ttl: ttl, keys: Vec::new() };
        if keys {
            state.check_lease_read(access, id)?;
            response.keys.extend(state.attached.keys(id).cloned());
        }
        Ok(response)
    }

    /// Returns all leases.
    ///
    /// # Errors
    /// Fails if the caller may not read the keys of all leases.
    pub fn lease_leases(&self, caller: &Caller) -> Result<LeaseLeasesResponse, KvError> {
        let state = self.0.read();
        let access = state.mark.auth.access(caller)?;
        let ids = state.mark.leases.keys();
        ids.clone().try_for_each(|id| state.check_lease_read(access, *id))?;
        let leases = ids.map(|id| LeaseStatus { id: *id }).collect();
        Ok(LeaseLeasesResponse { header: header(state.mark.revision), leases })
    }

    /// Checks that the caller may renew a lease.
    ///
    /// # Errors
    /// Fails if the caller may not write the keys of the lease.
    pub fn check_renewal(&self, caller: &Caller, id: i64) -> Result<(), KvError> {
        self.glance().check_renewal(caller, id)
    }

    /// Returns the progress of flushes and of the deletion of compacted versions.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.0.progress.subscribe()
    }

    /// Returns the counters for metrics.
    pub fn meter(&self) -> &StoreMeter {
        &self.0.meter
    }

    /// Returns the active alarms of all members, ordered by type and member.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.0.summary().alarms.all()
    }

    /// Returns true if the store stays below `bytes_max` after adding `more` bytes.
    pub fn has_room(&self, more: u64, bytes_max: u64) -> bool {
        let known = {
            let summary = self.0.summary();
            summary.base.disk_bytes + summary.unflushed_bytes
        };
        // The size at the last flush is an upper bound, so read the current size only if that is
        // too large.
        let fits = |bytes: u64| bytes.saturating_add(more) < bytes_max;
        fits(known) || fits(self.size().bytes)
    }

    /// Deletes compacted versions and rewrites the tables, so that [`Size::bytes`] shrinks to the
    /// size of the retained data. Blocks until all data has been read and written once. Reads and
    /// writes continue in the meantime.
    ///
    /// # Errors
    /// Fails if the store failed, or if the disk is nearly full. In the second case, the store
    /// continues.
    pub fn defragment(&self) -> Result<(), StoreError> {
        let (applied, compacted, local) = {
            let state = self.0.read();
            (state.mark.applied, state.mark.compacted, state.base.local.clone())
        };
        // Do not begin with a flush if the rest is bound to fail.
        if local.sweep.done >= compacted {
            let path = &self.0.directory.path;
            folder::check_space(path, local.kept_bytes).at(path)?;
        }
        self.0.request_flush_up_to(applied);
        self.0.wait_until(|state| {
            let (mark, sweep) = (&state.base.mark, &state.base.local.sweep);
            mark.applied >= applied && sweep.done >= compacted
        })?;
        let tables = self.0.read().base.tables.clone();
        tables.rewrite(|| self.0.renew_base())
    }

    /// Ends the defragmentation in progress and later ones, because writes may be waiting for it.
    pub fn stop_defragmenting(&self) {
        self.0.directory.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Blocks until everything applied so far is durable.
    pub fn flush(&self) -> Result<(), StoreError> {
        self.0.flush()
    }

    /// Returns the size of the store.
    pub fn size(&self) -> Size {
        let (base, unflushed) = {
            let summary = self.0.summary();
            (Arc::clone(&summary.base), summary.unflushed_bytes)
        };
        Size {
            bytes: base.tables.disk_bytes() + unflushed,
            bytes_in_use: base.local.kept_bytes + base.tables.lookup_bytes() + unflushed,
        }
    }

    /// Returns the size of the retained versions, which is about that of a backup.
    pub fn version_bytes(&self) -> u64 {
        let summary = self.0.summary();
        summary.base.local.kept_bytes + summary.unflushed_bytes
    }

    /// Returns the number of keys.
    pub fn keys(&self) -> u64 {
        self.0.summary().keys
    }

    /// Returns a channel that holds the newest revision.
    pub fn newest(&self) -> watch::Receiver<i64> {
        self.0.newest.subscribe()
    }

    /// Returns the changes from revision `from` on, oldest first. Stops after the first complete
    /// revision that reaches `limits`.
    ///
    /// # Errors
    /// Fails if `from` is older than the compacted revision, or if the store failed.
    pub fn events(&self, from: i64, limits: HistoryLimits) -> Result<Events, Failure> {
        let base = {
            let state = self.0.checked()?;
            if let Some(events) = unflushed_events(&state, from, limits)? {
                return Ok(events);
            }
            Arc::clone(&state.base)
        };
        // Read the tables without holding the lock. The caller calls again for later changes.
        let complete = complete_revisions(base.changes(first_of(from)), limits)?;
        let until = complete.until.unwrap_or(base.mark.revision);
        let events = complete.changes.iter().map(event).collect();
        Ok(Events { events, until })
    }

    /// Like [`events`](Self::events), but returns `None` if the changes must be read from disk.
    ///
    /// # Errors
    /// Fails if `from` is older than the compacted revision.
    pub fn events_in_memory(
        &self,
        from: i64,
        limits: HistoryLimits,
    ) -> Result<Option<Events>, Failure> {
        unflushed_events(&*self.0.checked()?, from, limits)
    }

    /// Returns a snapshot of the current state, for [`Store::restore`](crate::store::Store::restore). The
    /// byte layout is described in `snapshot.rs`.
    ///
    /// The snapshot is consistent and does not block reads or writes. Until it is dropped, its data
    /// stays on disk, and the store cannot be reopened.
    ///
    /// # Errors
    /// Fails if the store failed.
    pub fn snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        let view = self.0.checked()?.view();
        Ok(Box::new(Outgoing::of_view(view)))
    }

    /// Stops the store because its data cannot be read. Further reads and entries fail with this
    /// error.
    pub fn fail(&self, error: StoreError) {
        self.0.directory.fail(&error);
    }

    /// Returns the error that has stopped the store, if any.
    pub fn failure(&self) -> Option<StoreError> {
        self.0.check().err()
    }

    /// Waits until the store has failed, and returns the error.
    pub async fn failed(&self) -> StoreError {
        self.0.directory.failed().await
    }

    /// Returns a backup: a snapshot without the secret that signs tokens.
    ///
    /// # Errors
    /// Fails if the store failed.
    pub fn backup(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        let mut view = self.0.checked()?.view();
        view.mark.auth = Arc::new(view.mark.auth.without_token_secret());
        Ok(Box::new(Outgoing::of_view(view)))
    }

    /// Returns a hash of all versions at the newest revision or at `at`, and a hash of the current
    /// leases. The hashes are equal on all members that applied the same entries.
    ///
    /// # Errors
    /// Fails if `at` is compacted or in the future, or if the store failed.
    pub fn hash(&self, at: Option<i64>) -> Result<StateHash, Failure> {
        hash::hash(&self.0, at)
    }
}

/// The size of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// Total size in bytes, including data that will be merged or swept.
    pub bytes: u64,
    /// Size of the retained versions and of the rows that find them by key, in bytes. A
    /// defragmentation frees about the rest of `bytes`.
    pub bytes_in_use: u64,
}

/// Limits for one read of the history. The last revision is always complete, so a read can exceed
/// them.
#[derive(Clone, Copy, Debug)]
pub struct HistoryLimits {
    /// Maximum number of events.
    pub events: usize,
    /// Maximum size of keys and values in bytes.
    pub bytes: usize,
}

/// A part of the history, made of complete revisions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Events {
    /// The changes, oldest first.
    pub events: Vec<Event>,
    /// The last revision covered by this part.
    pub until: i64,
}

pub(super) fn first_of(revision: i64) -> Revision {
    Revision { main: revision.max(0), sub: 0 }
}

/// Returns the history from `from` on, or `None` if it begins in the tables.
pub(super) fn unflushed_events(
    state: &State,
    from: i64,
    limits: HistoryLimits,
) -> Result<Option<Events>, Failure> {
    if from < state.mark.compacted {
        return Err(KvError::Compacted.into());
    }
    if from.max(2) <= state.base.mark.revision {
        return Ok(None);
    }
    let changes = state.unflushed_changes(first_of(from)).map(|change| Ok(change.clone()));
    let complete = complete_revisions(changes, limits)?;
    let until = complete.until.unwrap_or(state.mark.revision);
    Ok(Some(Events { events: complete.changes.iter().map(event).collect(), until }))
}

/// Complete revisions of changes. `until` is the last revision, or `None` if the input was
/// exhausted.
#[derive(Default)]
struct CompleteRevisions {
    changes: Vec<Change>,
    until: Option<i64>,
}

fn complete_revisions(
    changes: impl Iterator<Item = Result<Change, StoreError>>,
    limits: HistoryLimits,
) -> Result<CompleteRevisions, StoreError> {
    let (mut complete, mut bytes) = (CompleteRevisions::default(), 0);
    for change in changes {
        let change = change?;
        let last = complete.changes.last().map(|last| last.at.main);
        let is_enough = complete.changes.len() >= limits.events || bytes >= limits.bytes;
        if is_enough && last != Some(change.at.main) {
            complete.until = Some(last.unwrap_or(change.at.main - 1));
            break;
        }
        bytes += change.key.len() + change.put.as_ref().map_or(0, |put| put.value.len());
        complete.changes.push(change);
    }
    Ok(complete)
}

/// Converts a change to an event, which can wait in a queue without keeping a block in memory.
fn event(change: &Change) -> Event {
    let key = detach(&change.key);
    let kv = match change.version().zip(change.put.as_ref()) {
        Some((version, put)) => key_value(key, &version, detach(&put.value)),
        None => KeyValue { key, mod_revision: change.at.main, ..KeyValue::default() },
    };
    let kind = if change.put.is_some() { EventType::Put } else { EventType::Delete };
    Event { r#type: kind.into(), kv: Some(kv), prev_kv: None }
}
