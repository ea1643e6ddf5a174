//! Stateless validation of requests, done before they are proposed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::range::{has_bounds, is_in_key_order};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use crate::store::error::KvError;
use crate::store::model::format::KEY_BYTES_MAX;

/// The maximum nesting depth of transactions. It is well below the recursion limit of the protobuf
/// decoder.
const DEPTH_MAX: usize = 32;

/// Validates a range request.
///
/// # Errors
/// Returns etcd's error for an invalid request.
pub fn validate_range(request: &RangeRequest) -> Result<(), KvError> {
    if request.key.is_empty() {
        return Err(KvError::EmptyKey);
    }
    let order = SortOrder::try_from(request.sort_order);
    let target = SortTarget::try_from(request.sort_target);
    if order.is_err() || target.is_err() {
        return Err(KvError::InvalidSortOption);
    }
    Ok(())
}

/// Validates a range request whose response is read in parts.
///
/// # Errors
/// Returns etcd's error for an invalid or unsupported request.
pub fn validate_range_parts(request: &RangeRequest) -> Result<(), KvError> {
    validate_range(request)?;
    if !is_in_key_order(request) {
        return Err(KvError::StreamOrder);
    }
    if has_bounds(request) { Err(KvError::StreamBounds) } else { Ok(()) }
}

/// Validates a put.
///
/// # Errors
/// Returns etcd's error for an invalid request. Also rejects keys longer than [`KEY_BYTES_MAX`].
pub fn validate_put(request: &PutRequest) -> Result<(), KvError> {
    if request.key.is_empty() {
        return Err(KvError::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(KvError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(KvError::LeaseProvided);
    }
    if request.key.len() > KEY_BYTES_MAX {
        return Err(KvError::RequestTooLarge);
    }
    Ok(())
}

/// Validates a range deletion.
///
/// # Errors
/// Returns etcd's error for an invalid request.
pub fn validate_delete_range(request: &DeleteRangeRequest) -> Result<(), KvError> {
    if request.key.is_empty() { Err(KvError::EmptyKey) } else { Ok(()) }
}

/// Validates a transaction of at most `operations_max` operations.
///
/// # Errors
/// Returns etcd's error for an invalid request. Also rejects transactions that are nested more than
/// 32 levels deep.
pub fn validate_txn(request: &TxnRequest, operations_max: usize) -> Result<(), KvError> {
    validate_operations(request, operations_max, DEPTH_MAX)?;
    Writes::of(&request.success)?;
    Writes::of(&request.failure)?;
    Ok(())
}

/// Checks the number of operations. The longest of the three lists counts towards `max`, and nested
/// transactions share what remains.
fn validate_operations(request: &TxnRequest, max: usize, depth: usize) -> Result<(), KvError> {
    let lists = [request.compare.len(), request.success.len(), request.failure.len()];
    let longest = lists.into_iter().max().unwrap_or(0);
    let Some(max) = max.checked_sub(longest) else { return Err(KvError::TooManyOperations) };
    let Some(depth) = depth.checked_sub(1) else { return Err(KvError::TooManyOperations) };
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(KvError::EmptyKey);
    }
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            None => return Err(KvError::KeyNotFound),
            Some(Request::RequestRange(range)) => validate_range(range)?,
            Some(Request::RequestPut(put)) => validate_put(put)?,
            Some(Request::RequestDeleteRange(delete)) => validate_delete_range(delete)?,
            Some(Request::RequestTxn(nested)) => validate_operations(nested, max, depth)?,
        }
    }
    Ok(())
}

/// The keys that a list of operations may write. Only one branch of a nested transaction is
/// performed, but both count for the enclosing list.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    deletions: Intervals,
}

impl Writes {
    /// Collects the written keys, and fails if a key is put twice, or both put and deleted. As in
    /// etcd, a nested transaction is checked against the deletions of earlier nested transactions,
    /// but not of later ones.
    fn of(operations: &[RequestOp]) -> Result<Self, KvError> {
        let mut all = Self::default();
        for operation in operations {
            if let Some(Request::RequestDeleteRange(delete)) = &operation.request {
                all.deletions.insert(&delete.key, &delete.range_end);
            }
        }
        for operation in operations {
            if let Some(Request::RequestTxn(nested)) = &operation.request {
                all.add_nested(Self::of(&nested.success)?, Self::of(&nested.failure)?)?;
            }
        }
        for operation in operations {
            if let Some(Request::RequestPut(put)) = &operation.request {
                all.add_put(put.key.clone(), None)?;
            }
        }
        Ok(all)
    }

    fn add_nested(&mut self, success: Self, failure: Self) -> Result<(), KvError> {
        for key in &success.puts {
            self.add_put(key.clone(), None)?;
        }
        for key in failure.puts {
            self.add_put(key, Some(&success.puts))?;
        }
        self.deletions.extend(success.deletions);
        self.deletions.extend(failure.deletions);
        Ok(())
    }

    fn add_put(&mut self, key: Bytes, other: Option<&BTreeSet<Bytes>>) -> Result<(), KvError> {
        let is_new = !self.puts.contains(&key);
        let is_excluded = other.is_some_and(|other| other.contains(&key));
        if !(is_new || is_excluded) || self.deletions.contains(&key) {
            return Err(KvError::DuplicateKey);
        }
        self.puts.insert(key);
        Ok(())
    }
}

/// A set of keys as disjoint half-open intervals. Maps the start of each interval to its end.
#[derive(Default)]
struct Intervals(BTreeMap<Bytes, Bytes>);

impl Intervals {
    /// Adds the range of a deletion. As in etcd's check, a `range_end` of one zero byte does not
    /// mean "all keys from `key` on": the interval is empty.
    fn insert(&mut self, key: &Bytes, range_end: &Bytes) {
        let end = match &range_end[..] {
            [] => [key, &b"\0"[..]].concat().into(),
            _ => range_end.clone(),
        };
        self.add(key.clone(), end);
    }

    fn extend(&mut self, other: Self) {
        other.0.into_iter().for_each(|(start, end)| self.add(start, end));
    }

    fn contains(&self, key: &Bytes) -> bool {
        self.0.range(..=key.clone()).next_back().is_some_and(|(_, end)| key < end)
    }

    fn add(&mut self, mut start: Bytes, mut end: Bytes) {
        if start >= end {
            return;
        }
        while let Some((left, right)) = self.0.range(..=end.clone()).next_back() {
            if *right < start {
                break;
            }
            let left = left.clone();
            start = start.min(left.clone());
            if let Some(right) = self.0.remove(&left) {
                end = end.max(right);
            }
        }
        self.0.insert(start, end);
    }
}
