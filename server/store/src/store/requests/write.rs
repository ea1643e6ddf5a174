//! Puts and deletions.

use bytes::Bytes;

use super::range::key_value;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, ResponseHeader,
};
use crate::proto::mvccpb::KeyValue;
use crate::store::error::{Failure, KvError, StoreError};
use crate::store::model::format::{Change, KEY_BYTES_MAX, Put, Revision, Version, kept_bytes};
use crate::store::model::span::Span;
use crate::store::state::base::{detach, is_small};
use crate::store::state::{NEWEST, State};

/// Returns a response header with only the revision. The server fills in the other fields.
pub(in crate::store) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}

/// Writes the changes of one request. All of them share one revision, which is allocated by the
/// first change.
pub(in crate::store) struct Writer<'a> {
    pub state: &'a mut State,
    /// The size of the log entry that contains the request.
    entry_len: usize,
    changes: u32,
}

impl<'a> Writer<'a> {
    pub fn new(state: &'a mut State, entry_len: usize) -> Self {
        Self { state, entry_len, changes: 0 }
    }

    /// Returns the current revision, including the changes of this request.
    pub fn revision(&self) -> i64 {
        self.state.mark.revision
    }

    pub fn put(&mut self, request: PutRequest) -> Result<PutResponse, StoreError> {
        let newest = self.state.find(&request.key, NEWEST)?;
        let mut response = PutResponse::default();
        if let Some(version) = &newest
            && request.prev_kv
        {
            response.prev_kv = Some(self.key_value(&request.key, version)?);
        }
        let at = self.next();
        let (create, version) = match &newest {
            Some(newest) => (newest.create, newest.version + 1),
            None => (at.main, 1),
        };
        let value = match &newest {
            Some(newest) if request.ignore_value => self.value(newest)?,
            _ => self.own_value(request.value),
        };
        let lease = match &newest {
            Some(newest) if request.ignore_lease => newest.lease,
            _ => request.lease,
        };
        let key = request.key;
        self.state.attached.detach(&key, newest.as_ref().map_or(0, |newest| newest.lease));
        self.state.attached.attach(&key, lease);
        self.state.claims.on_put(&key, &value, lease);
        self.state.active.push(Change {
            at,
            previous: newest.as_ref().map_or(Revision::NONE, |newest| newest.modified),
            previous_bytes: newest.map_or(0, |newest| kept_bytes(&key, newest.value_len())),
            key,
            put: Some(Put { create, version, lease, value }),
        });
        response.header = header(self.revision());
        Ok(response)
    }

    pub fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, StoreError> {
        let mut response = DeleteRangeResponse::default();
        let selection = self.state.select(Span::new(&request.key, &request.range_end), NEWEST);
        for row in selection.rows() {
            let (key, version) = row?;
            if request.prev_kv {
                response.prev_kvs.push(self.key_value(&key, &version)?);
            }
            self.delete(&key, &version);
            response.deleted += 1;
        }
        response.header = header(self.revision());
        Ok(response)
    }

    /// Deletes existing keys in the given order.
    pub fn delete_keys(&mut self, keys: impl IntoIterator<Item = Bytes>) -> Result<(), StoreError> {
        for key in keys {
            let missing = StoreError::Corrupt("a lease refers to a missing key");
            let version = self.state.find(&key, NEWEST)?.ok_or(missing)?;
            self.delete(&key, &version);
        }
        Ok(())
    }

    fn delete(&mut self, key: &Bytes, version: &Version) {
        let at = self.next();
        self.state.attached.detach(key, version.lease);
        self.state.claims.on_delete(key);
        self.state.active.push(Change {
            key: key.clone(),
            at,
            previous: version.modified,
            previous_bytes: kept_bytes(key, version.value_len()),
            put: None,
        });
    }

    fn next(&mut self) -> Revision {
        if self.changes == 0 {
            self.state.mark.revision += 1;
        }
        let at = Revision { main: self.state.mark.revision, sub: self.changes };
        self.changes += 1;
        at
    }

    fn key_value(&self, key: &Bytes, version: &Version) -> Result<KeyValue, StoreError> {
        Ok(key_value(detach(key), version, self.value(version)?))
    }

    fn value(&self, version: &Version) -> Result<Bytes, StoreError> {
        self.state.base.value(version)
    }

    /// Copies a value that would keep a much larger log entry in memory. The delta copies small
    /// values itself.
    fn own_value(&self, value: Bytes) -> Bytes {
        let is_most = value.len() >= 4096 && value.len() >= self.entry_len / 2;
        if is_most || is_small(&value) { value } else { Bytes::copy_from_slice(&value) }
    }
}

/// Checks a put against the state before the request.
pub(in crate::store) fn check_put(state: &State, request: &PutRequest) -> Result<(), Failure> {
    if request.lease != 0 && !state.mark.leases.contains_key(&request.lease) {
        return Err(KvError::LeaseNotFound.into());
    }
    if request.key.is_empty() {
        return Err(KvError::EmptyKey.into());
    }
    if request.key.len() > KEY_BYTES_MAX {
        return Err(KvError::RequestTooLarge.into());
    }
    let ignores = request.ignore_value || request.ignore_lease;
    if ignores && state.find(&request.key, NEWEST)?.is_none() {
        return Err(KvError::KeyNotFound.into());
    }
    Ok(())
}
