//! Builds the response to a range request.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;

use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use crate::proto::mvccpb::KeyValue;
use crate::store::error::StoreError;
use crate::store::model::format::{Value, Version, kept_bytes};
use crate::store::state::base::{Base, detach};
use crate::store::state::{Rows, Selection};

/// Answers `request` from the selected versions. The response header contains only the revision.
pub(in crate::store) fn answer(
    selection: Selection,
    request: &RangeRequest,
) -> Result<RangeResponse, StoreError> {
    let header = ResponseHeader { revision: selection.revision, ..Default::default() };
    let mut response = RangeResponse { header: Some(header), ..Default::default() };
    if is_in_key_order(request) && !has_bounds(request) {
        let mut parts = RangeParts::new(selection, request);
        response.kvs = parts.next(usize::MAX)?;
        (response.count, response.more) = parts.finish()?;
        return Ok(response);
    }
    let base = Arc::clone(&selection.base);
    let mut collector = RowCollector::new(request);
    let sorts_by_value = collector.sorts_by_value();
    for row in selection.rows() {
        let (key, mut version) = row?;
        response.count += 1;
        if request.count_only || !matches_bounds(request, &version) {
            continue;
        }
        if sorts_by_value {
            version.value = Value::Loaded(base.value(&version)?);
        }
        let (key, version) = release_block((key, version), request.keys_only && !sorts_by_value);
        collector.add(key, version);
    }
    let (rows, more) = collector.finish();
    response.more = more;
    response.kvs = key_values(&base, rows, request.keys_only)?;
    Ok(response)
}

/// Returns true if the response has the keys in ascending order.
pub(super) fn is_in_key_order(request: &RangeRequest) -> bool {
    request.sort_target() == SortTarget::Key && request.sort_order() != SortOrder::Descend
}

/// A range in one state of the store, in key order. It is read in parts, so that the memory for a
/// response need not depend on its size.
pub struct RangeParts {
    revision: i64,
    base: Arc<Base>,
    rows: Peekable<Rows>,
    keys_only: bool,
    /// The number of keys that the limit still allows.
    left: usize,
    /// The number of keys returned so far.
    count: i64,
}

impl RangeParts {
    /// The request must be [in key order](is_in_key_order), without [bounds](has_bounds).
    pub(in crate::store) fn new(selection: Selection, request: &RangeRequest) -> Self {
        let (revision, base) = (selection.revision, Arc::clone(&selection.base));
        let left = if request.count_only { 0 } else { limit(request) };
        let rows = selection.rows().peekable();
        Self { revision, base, rows, keys_only: request.keys_only, left, count: 0 }
    }

    /// Returns the revision of the store when the range was selected.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns true if [`next`](Self::next) will return no more keys.
    pub fn is_complete(&mut self) -> bool {
        self.left == 0 || self.rows.peek().is_none()
    }

    /// Returns the next keys with a total size of about `bytes_max`, and at least one if there are
    /// any.
    ///
    /// # Errors
    /// Fails if the store failed.
    pub fn next(&mut self, bytes_max: usize) -> Result<Vec<KeyValue>, StoreError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while self.left > 0 && bytes < bytes_max {
            let Some(row) = self.rows.next() else { break };
            let row = release_block(row?, self.keys_only);
            bytes = bytes.saturating_add(kept_bytes(&row.0, row.1.value_len()) as usize);
            self.left -= 1;
            self.count += 1;
            rows.push(row);
        }
        key_values(&self.base, rows, self.keys_only)
    }

    /// Returns the number of keys in the range, and whether the limit excludes some of them.
    ///
    /// # Errors
    /// Fails if the store failed.
    pub fn finish(self) -> Result<(i64, bool), StoreError> {
        let mut excluded = 0;
        for row in self.rows {
            row?;
            excluded += 1;
        }
        // A request for the count only has no limit.
        Ok((self.count + excluded, excluded > 0 && self.count > 0))
    }
}

/// Copies a row out of its table block, which would otherwise stay in memory with it.
fn release_block((key, version): (Bytes, Version), keys_only: bool) -> (Bytes, Version) {
    let value = match version.value {
        _ if keys_only => Value::Loaded(Bytes::new()),
        Value::InBlock(value) => Value::Loaded(detach(&value)),
        other => other,
    };
    (detach(&key), Version { value, ..version })
}

/// Converts versions to protobuf messages. Values that are not stored with their keys are read in
/// the order in which they were written, so that each table block is read only once.
fn key_values(
    base: &Base,
    mut rows: Vec<(Bytes, Version)>,
    keys_only: bool,
) -> Result<Vec<KeyValue>, StoreError> {
    let versions = rows.iter_mut().map(|(_, version)| version);
    let mut unloaded: Vec<_> =
        versions.filter(|version| matches!(version.value, Value::Unloaded(_))).collect();
    unloaded.sort_unstable_by_key(|version| version.modified);
    for version in unloaded {
        version.value = Value::Loaded(base.value(version)?);
    }
    let key_value = |(key, version): (Bytes, Version)| {
        let value = match &version.value {
            Value::Loaded(value) if !keys_only => value.clone(),
            _ => Bytes::new(),
        };
        key_value(key, &version, value)
    };
    Ok(rows.into_iter().map(key_value).collect())
}

/// Converts a version to its protobuf message.
pub(in crate::store) fn key_value(key: Bytes, version: &Version, value: Bytes) -> KeyValue {
    KeyValue {
        key,
        create_revision: version.create,
        mod_revision: version.modified.main,
        version: version.version,
        value,
        lease: version.lease,
    }
}

fn matches_bounds(request: &RangeRequest, version: &Version) -> bool {
    let within = |number: i64, min: i64, max: i64| {
        (min == 0 || number >= min) && (max == 0 || number <= max)
    };
    within(version.modified.main, request.min_mod_revision, request.max_mod_revision)
        && within(version.create, request.min_create_revision, request.max_create_revision)
}

/// Returns the maximum number of keys in the response. Zero or less means no limit.
fn limit(request: &RangeRequest) -> usize {
    let limit = usize::try_from(request.limit).unwrap_or(0);
    if limit == 0 { usize::MAX } else { limit }
}

/// Returns true if the request has any revision bounds.
pub(super) fn has_bounds(request: &RangeRequest) -> bool {
    let mod_revision = request.min_mod_revision != 0 || request.max_mod_revision != 0;
    mod_revision || request.min_create_revision != 0 || request.max_create_revision != 0
}

/// Collects the first `limit` rows in the requested order. Holds at most twice that many rows, or
/// 64 if that is more.
struct RowCollector {
    rows: Vec<(Bytes, Version)>,
    limit: usize,
    order: SortOrder,
    target: SortTarget,
    /// The number of rows to sort, in key order. Later rows are ignored.
    sort_rows_max: usize,
    more: bool,
}

impl RowCollector {
    fn new(request: &RangeRequest) -> Self {
        let target = request.sort_target();
        let order = match (request.sort_order(), target) {
            // Rows arrive ordered by key.
            (SortOrder::None | SortOrder::Ascend, SortTarget::Key) => SortOrder::None,
            (SortOrder::None, _) => SortOrder::Ascend,
            (order, _) => order,
        };
        let limit = limit(request);
        // As in etcd: without a sort order and filters, only the first `limit + 1` rows by key are
        // sorted. Otherwise all matching rows are sorted.
        let is_short = request.sort_order() == SortOrder::None && !has_bounds(request);
        let sort_rows_max = if is_short { limit.saturating_add(1) } else { usize::MAX };
        Self { rows: Vec::new(), limit, order, target, sort_rows_max, more: false }
    }

    fn sorts_by_value(&self) -> bool {
        self.order != SortOrder::None && self.target == SortTarget::Value
    }

    fn add(&mut self, key: Bytes, version: Version) {
        if self.order == SortOrder::None && self.rows.len() == self.limit {
            self.more = true;
            return;
        }
        if self.rows.len() == self.sort_rows_max {
            return;
        }
        self.rows.push((key, version));
        if self.rows.len() >= self.limit.saturating_mul(2).max(64) {
            self.trim();
        }
    }

    fn finish(mut self) -> (Vec<(Bytes, Version)>, bool) {
        self.trim();
        (self.rows, self.more)
    }

    fn trim(&mut self) {
        let target = self.target;
        // Both sorts are stable, so rows with equal targets stay ordered by key.
        match self.order {
            SortOrder::None => {}
            SortOrder::Ascend => self.rows.sort_by(|a, b| compare(target, a, b)),
            SortOrder::Descend => self.rows.sort_by(|a, b| compare(target, b, a)),
        }
        self.more |= self.rows.len() > self.limit;
        self.rows.truncate(self.limit);
    }
}

fn compare(target: SortTarget, a: &(Bytes, Version), b: &(Bytes, Version)) -> Ordering {
    match target {
        SortTarget::Key => a.0.cmp(&b.0),
        SortTarget::Version => a.1.version.cmp(&b.1.version),
        SortTarget::Create => a.1.create.cmp(&b.1.create),
        SortTarget::Mod => a.1.modified.main.cmp(&b.1.modified.main),
        SortTarget::Value => value(&a.1).cmp(value(&b.1)),
    }
}

fn value(version: &Version) -> &[u8] {
    match &version.value {
        Value::Loaded(value) | Value::InBlock(value) => value,
        Value::Unloaded(_) => &[],
    }
}
