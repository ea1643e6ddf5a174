//! Converts the history of another store with etcd's data model into a snapshot, and back.

use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;

use super::{Incoming, Outgoing};
use crate::proto::kontiki::AuthState;
use crate::proto::mvccpb::KeyValue;
use crate::store::error::{SnapshotError, StoreError};
use crate::store::model::auth::Auth;
use crate::store::model::format::{Change, Put, Revision, kept_bytes};
use crate::store::model::lease::Leases;
use crate::store::model::mark::Mark;

/// A change of one key in another store.
#[derive(Clone, Debug, PartialEq)]
pub struct ForeignChange {
    /// The revision of the request.
    pub revision: i64,
    /// The number of the change within the request.
    pub sub: u32,
    /// The new version, or for a deletion only the key.
    pub kv: KeyValue,
    /// Whether the key was deleted.
    pub is_deletion: bool,
}

impl ForeignChange {
    fn at(&self) -> Revision {
        Revision { main: self.revision, sub: self.sub }
    }
}

/// Returns the changes in a snapshot, by revision. Stop at the first error.
pub fn read_changes(
    snapshot: &mut dyn Read,
) -> Result<impl Iterator<Item = Result<ForeignChange, StoreError>>, StoreError> {
    let mut incoming = Incoming::open(snapshot)?;
    let convert = |(Change { key, at, put, .. }, _)| {
        let is_deletion = put.is_none();
        let mut kv = KeyValue { key, mod_revision: at.main, ..KeyValue::default() };
        if let Some(Put { create, version, lease, value }) = put {
            kv = KeyValue { create_revision: create, version, lease, value, ..kv };
        }
        ForeignChange { revision: at.main, sub: at.sub, kv, is_deletion }
    };
    Ok(std::iter::from_fn(move || Some(incoming.next().transpose()?.map(convert))))
}

/// The metadata of another store.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignState {
    /// The newest revision.
    pub revision: i64,
    /// The compacted revision, or −1. Older versions may still be in the history.
    pub compacted: i64,
    /// The leases by id.
    pub leases: Leases,
    /// The users and roles, with the hashes of the passwords.
    pub auth: AuthState,
}

/// The position and size of the newest version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Newest {
    at: Revision,
    bytes: u64,
}

/// The keys that exist at one revision.
#[derive(Clone, Debug, Default)]
pub struct LiveKeys(HashMap<Bytes, Newest>);

impl LiveKeys {
    /// Reads a history, ordered by revision, up to and including `revision`.
    ///
    /// # Errors
    /// Fails if the history cannot be read.
    pub fn at(
        revision: i64,
        history: impl Iterator<Item = io::Result<ForeignChange>>,
    ) -> io::Result<Self> {
        let mut keys = Self::default();
        for change in history {
            let change = change?;
            if change.revision > revision {
                break;
            }
            keys.replace(&change);
        }
        Ok(keys)
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if there are no keys.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if the change wrote the version that is the newest of its key.
    pub fn is_newest(&self, change: &ForeignChange) -> bool {
        self.0.get(&change.kv.key).is_some_and(|newest| newest.at == change.at())
    }

    /// Applies a change, and returns the version that it replaces or deletes.
    fn replace(&mut self, change: &ForeignChange) -> Option<Newest> {
        let KeyValue { key, value, .. } = &change.kv;
        if change.is_deletion {
            return self.0.remove(key);
        }
        let newest = Newest { at: change.at(), bytes: kept_bytes(key, value.len() as u64) };
        match self.0.get_mut(key) {
            Some(known) => Some(std::mem::replace(known, newest)),
            // The key is a slice of a page. Copy it to release the page.
            None => self.0.insert(Bytes::copy_from_slice(key), newest),
        }
    }
}

/// Returns a snapshot with the content of another store, which can only be restored as a new
/// cluster. `history` is called twice, and returns all changes ordered by revision.
///
/// Holds the names of all keys in memory.
///
/// # Errors
/// Fails if the history cannot be read.
pub fn foreign_snapshot<H: Iterator<Item = io::Result<ForeignChange>>>(
    state: &ForeignState,
    history: impl Fn() -> H,
) -> Result<impl Read, StoreError> {
    let &ForeignState { revision, compacted, .. } = state;
    let live = LiveKeys::at(compacted, history()).map_err(unreadable)?;
    let (leases, auth) = (Arc::new(state.leases.clone()), Auth::decode(Some(state.auth.clone()))?);
    let mark = Mark { revision, compacted, leases, auth: Arc::new(auth), ..Mark::empty() };
    let changes =
        Retained { history: history(), compacted, live, of_compacted: LiveKeys::default() };
    Ok(Outgoing::new(&mark, changes))
}

fn unreadable(error: io::Error) -> StoreError {
    SnapshotError::Read(Arc::new(error)).into()
}

/// The changes that a compaction keeps.
struct Retained<H> {
    history: H,
    compacted: i64,
    /// The keys before the next change, but not before the compacted revision.
    live: LiveKeys,
    /// The keys written at exactly the compacted revision so far.
    of_compacted: LiveKeys,
}

impl<H: Iterator<Item = io::Result<ForeignChange>>> Iterator for Retained<H> {
    type Item = Result<Change, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let change = match self.history.next()? {
                Ok(change) => change,
                Err(error) => return Some(Err(unreadable(error))),
            };
            // The versions before the compacted revision are not retained, or are the first ones.
            let previous = match change.revision.cmp(&self.compacted) {
                std::cmp::Ordering::Less if self.live.is_newest(&change) => None,
                std::cmp::Ordering::Less => continue,
                std::cmp::Ordering::Equal => self.of_compacted.replace(&change),
                std::cmp::Ordering::Greater => self.live.replace(&change),
            };
            let at = change.at();
            let KeyValue { key, create_revision: create, version, value, lease, .. } = change.kv;
            return Some(Ok(Change {
                key,
                at,
                previous: previous.map_or(Revision::NONE, |previous| previous.at),
                previous_bytes: previous.map_or(0, |previous| previous.bytes),
                put: (!change.is_deletion).then_some(Put { create, version, lease, value }),
            }));
        }
    }
}
