//! Reads the values that events have replaced.
//!
//! A small event can replace a large value, and a revision can have any number of events. So events
//! wait in queues without their previous values, and each stream reads them for one message at a
//! time. The hub only reads a limited amount ahead for new events, which many watches may share.

use super::queue::{Change, Previous};
use crate::proto::etcdserverpb::RangeRequest;
use crate::store::{Caller, Failure, KvError, StoreReader};

/// Returns the previous value of an event, or [`Previous::Unread`] if the event itself has been
/// compacted. May block.
///
/// # Errors
/// Fails if the store failed.
pub(super) fn read(reader: &StoreReader, change: &Change) -> Result<Previous, Failure> {
    let Some(kv) = &change.event.kv else { return Ok(Previous::Missing) };
    let (key, revision) = (kv.key.clone(), kv.mod_revision - 1);
    match reader.range(&Caller::Node, &RangeRequest { key, revision, ..RangeRequest::default() }) {
        Ok(found) => Ok(found.kvs.into_iter().next().map_or(Previous::Missing, Previous::Found)),
        // A watch may start at the compacted revision, whose previous values are gone.
        Err(Failure::Refused(KvError::Compacted)) if reader.compacted() == kv.mod_revision => {
            Ok(Previous::Missing)
        }
        Err(Failure::Refused(KvError::Compacted)) => Ok(Previous::Unread),
        Err(failure) => Err(failure),
    }
}
