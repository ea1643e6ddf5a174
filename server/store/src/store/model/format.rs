//! The byte layout of the rows in the three tables.
//!
//! ```text
//! keys       'k' key              -> 0  create  main sub  version  lease  value
//!                                    1  create  main sub  version  lease  value length
//!            'm'                  -> StoreMark (proto/kontiki.proto)
//! revisions  main:8 sub:4         -> 0  previous main sub  its bytes  create version lease
//!                                       key length  key  value
//!                                    1  previous main sub  its bytes  key length  key
//! index      key' 0 0 !main:8 !sub:4 -> 0 or 1
//! ```
//! Numbers in keys are big-endian, so that rows sort by them. Numbers in values are varints.
//!
//! A row of `keys` starts with 1 if the value is long and therefore stored only in `revisions`. In
//! the other two tables, 0 is a put and 1 is a deletion. `key'` is the key with each zero byte
//! written as `0 255`, so that `index` sorts in the order of the keys.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{decode_varint, encode_varint};

use crate::store::error::StoreError;

/// The maximum length of a key. Its row in `index` must fit into 65,535 bytes.
pub const KEY_BYTES_MAX: usize = 32_760;

/// Longer values are stored only in `revisions`, not in `keys`.
pub(in crate::store) const INLINE_BYTES_MAX: usize = 1024;

/// The key of the row in `keys` that holds the mark.
pub(in crate::store) const MARK: &[u8] = b"m";

const PUT: u8 = 0;
const DELETION: u8 = 1;

/// The position of a change in the history: the revision of its request, and the number of the
/// change within the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::store) struct Revision {
    pub main: i64,
    pub sub: u32,
}

impl Revision {
    /// The absent revision. The first change has revision 2.
    pub const NONE: Self = Self { main: 0, sub: 0 };

    pub fn is_none(self) -> bool {
        self == Self::NONE
    }

    pub fn row(self) -> [u8; 12] {
        let mut row = [0; 12];
        row[..8].copy_from_slice(&self.main.to_be_bytes());
        row[8..].copy_from_slice(&self.sub.to_be_bytes());
        row
    }

    pub fn from_row(mut row: &[u8]) -> Result<Self, StoreError> {
        if row.len() != 12 {
            return Err(StoreError::Corrupt("a revision is not 12 bytes long"));
        }
        let revision = Self { main: row.get_i64(), sub: row.get_u32() };
        if revision.main < 0 {
            return Err(StoreError::Corrupt("a revision is negative"));
        }
        Ok(revision)
    }
}

/// The value of a version, and whether it is loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) enum Value {
    Loaded(Bytes),
    /// A slice of a block, from a table or from the changes in memory. It keeps the whole block
    /// allocated.
    InBlock(Bytes),
    /// Not loaded: the value is in the row of `revisions` for this version, and has this length.
    Unloaded(u64),
}

/// A version of a key, as written by a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Version {
    pub create: i64,
    pub modified: Revision,
    pub version: i64,
    pub lease: i64,
    pub value: Value,
}

impl Version {
    pub fn value_len(&self) -> u64 {
        match &self.value {
            Value::Loaded(value) | Value::InBlock(value) => value.len() as u64,
            Value::Unloaded(len) => *len,
        }
    }
}

/// Returns the size of a version or deletion in the reported store size.
pub(in crate::store) fn kept_bytes(key: &[u8], value_len: u64) -> u64 {
    32 + key.len() as u64 + value_len
}

/// The data of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Put {
    pub create: i64,
    pub version: i64,
    pub lease: i64,
    pub value: Bytes,
}

/// A change of one key: a put, or a deletion if `put` is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::store) struct Change {
    pub key: Bytes,
    pub at: Revision,
    /// The version that was replaced or deleted.
    pub previous: Revision,
    /// The [size](kept_bytes) of the previous version, or 0 if there was none.
    pub previous_bytes: u64,
    pub put: Option<Put>,
}

impl Change {
    /// Returns the [size](kept_bytes) of this change.
    pub fn kept_bytes(&self) -> u64 {
        kept_bytes(&self.key, self.put.as_ref().map_or(0, |put| put.value.len() as u64))
    }

    /// Returns the size of the previous version in `keys`, or 0 if there was none.
    pub fn previous_key_bytes(&self) -> u64 {
        let without_value = kept_bytes(&self.key, 0);
        let is_inline = self.previous_bytes <= without_value + INLINE_BYTES_MAX as u64;
        if is_inline { self.previous_bytes } else { without_value }
    }

    /// Returns true if a compaction at `compacted` keeps the previous version: it was still current
    /// at that revision, or it was written at exactly that revision.
    pub fn keeps_previous(&self, compacted: i64) -> bool {
        let is_kept = self.at.main > compacted || self.previous.main == compacted;
        is_kept && !self.previous.is_none()
    }

    /// Returns the new version, or `None` for a deletion.
    pub fn version(&self) -> Option<Version> {
        self.put.as_ref().map(|put| Version {
            create: put.create,
            modified: self.at,
            version: put.version,
            lease: put.lease,
            value: Value::InBlock(put.value.clone()),
        })
    }

    /// Encodes the row of `revisions`.
    pub fn encode(&self) -> Vec<u8> {
        let value_len = self.put.as_ref().map_or(0, |put| put.value.len());
        let mut row = Vec::with_capacity(48 + self.key.len() + value_len);
        self.append_to(&mut row);
        row
    }

    /// Appends the row of `revisions` to other bytes.
    pub fn append_to(&self, row: &mut Vec<u8>) {
        row.push(if self.put.is_some() { PUT } else { DELETION });
        encode_varint(self.previous.main.cast_unsigned(), row);
        encode_varint(self.previous.sub.into(), row);
        encode_varint(self.previous_bytes, row);
        if let Some(put) = &self.put {
            for number in [put.create, put.version, put.lease] {
                encode_varint(number.cast_unsigned(), row);
            }
        }
        encode_varint(self.key.len() as u64, row);
        row.put_slice(&self.key);
        if let Some(put) = &self.put {
            row.put_slice(&put.value);
        }
    }

    /// Decodes a row of `revisions`.
    pub fn decode(at: Revision, mut row: Bytes) -> Result<Self, StoreError> {
        let kind = byte(&mut row)?;
        let previous = revision(&mut row)?;
        let previous_bytes = number(&mut row)?.cast_unsigned();
        let numbers = match kind {
            PUT => Some([number(&mut row)?, number(&mut row)?, number(&mut row)?]),
            DELETION => None,
            _ => return Err(StoreError::Corrupt("unknown kind of change")),
        };
        let key_len = usize::try_from(number(&mut row)?).unwrap_or(usize::MAX);
        if key_len > row.len() {
            return Err(StoreError::Corrupt("a key is longer than its row"));
        }
        let key = row.split_to(key_len);
        let put =
            numbers.map(|[create, version, lease]| Put { create, version, lease, value: row });
        Ok(Self { key, at, previous, previous_bytes, put })
    }
}

/// Encodes the row of `keys` for the newest version of a key.
pub(in crate::store) fn encode_version(at: Revision, put: &Put) -> Vec<u8> {
    let inline = put.value.len() <= INLINE_BYTES_MAX;
    let mut row = Vec::with_capacity(40 + if inline { put.value.len() } else { 0 });
    row.push(u8::from(!inline));
    encode_varint(put.create.cast_unsigned(), &mut row);
    encode_varint(at.main.cast_unsigned(), &mut row);
    encode_varint(at.sub.into(), &mut row);
    encode_varint(put.version.cast_unsigned(), &mut row);
    encode_varint(put.lease.cast_unsigned(), &mut row);
    if inline {
        row.put_slice(&put.value);
    } else {
        encode_varint(put.value.len() as u64, &mut row);
    }
    row
}

/// Decodes a row of `keys`.
pub(in crate::store) fn decode_version(mut row: Bytes) -> Result<Version, StoreError> {
    let place = byte(&mut row)?;
    let create = number(&mut row)?;
    let modified = revision(&mut row)?;
    let version = number(&mut row)?;
    let lease = number(&mut row)?;
    let value = match place {
        0 => Value::InBlock(row),
        1 => Value::Unloaded(number(&mut row)?.cast_unsigned()),
        _ => return Err(StoreError::Corrupt("unknown value location")),
    };
    Ok(Version { create, modified, version, lease, value })
}

/// Returns the key of a row in `keys`.
pub(in crate::store) fn key_row(key: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(1 + key.len());
    row.push(b'k');
    row.extend_from_slice(key);
    row
}

/// Returns the common prefix of all rows of `index` for one key. No other key has this prefix.
pub(in crate::store) fn index_prefix(key: &[u8]) -> Vec<u8> {
    // The exact size of most rows, because spare capacity costs `Bytes` another allocation.
    let mut row = Vec::with_capacity(key.len() + 14);
    for part in key.split_inclusive(|byte| *byte == 0) {
        row.extend_from_slice(part);
        if part.last() == Some(&0) {
            row.push(255);
        }
    }
    row.extend_from_slice(&[0, 0]);
    row
}

/// Returns the key of a row in `index`. Newer versions sort first.
pub(in crate::store) fn index_row(key: &[u8], at: Revision) -> Vec<u8> {
    let mut row = index_prefix(key);
    row.put_i64(!at.main);
    row.put_u32(!at.sub);
    row
}

/// Returns the value of a row in `index`.
pub(in crate::store) fn index_value(change: &Change) -> &'static [u8] {
    if change.put.is_some() { &[PUT] } else { &[DELETION] }
}

/// The value of a row in `index` for a put.
pub(in crate::store) const INDEX_PUT: &[u8] = &[PUT];

/// A decoded row of `index`.
pub(in crate::store) struct IndexEntry {
    pub key: Bytes,
    pub at: Revision,
    pub is_put: bool,
}

/// Decodes a row of `index`.
pub(in crate::store) fn decode_index(row: &[u8], value: &[u8]) -> Result<IndexEntry, StoreError> {
    let bad = StoreError::Corrupt("invalid row in the index");
    let Some(end) = row.len().checked_sub(14) else { return Err(bad) };
    let (escaped, mut rest) = row.split_at(end);
    if rest.get_u16() != 0 {
        return Err(bad);
    }
    let at = Revision { main: !rest.get_i64(), sub: !rest.get_u32() };
    let mut key = Vec::with_capacity(end);
    let mut bytes = escaped.iter();
    while let Some(&byte) = bytes.next() {
        key.push(byte);
        if byte == 0 && bytes.next() != Some(&255) {
            return Err(bad);
        }
    }
    match value {
        [PUT] => Ok(IndexEntry { key: key.into(), at, is_put: true }),
        [DELETION] => Ok(IndexEntry { key: key.into(), at, is_put: false }),
        _ => Err(bad),
    }
}

fn byte(row: &mut Bytes) -> Result<u8, StoreError> {
    row.try_get_u8().map_err(|_| StoreError::Corrupt("a row is too short"))
}

fn number(row: &mut Bytes) -> Result<i64, StoreError> {
    let number = decode_varint(row).map_err(|_| StoreError::Corrupt("invalid number in a row"))?;
    Ok(number.cast_signed())
}

fn revision(row: &mut Bytes) -> Result<Revision, StoreError> {
    let main = number(row)?;
    let sub = u32::try_from(number(row)?);
    Ok(Revision { main, sub: sub.map_err(|_| StoreError::Corrupt("invalid number in a row"))? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_rows_sort_by_key_then_newest_version_first() {
        let keys: [&[u8]; 8] = [b"\0", b"\0\0", b"\0\x01", b"\0\xff", b"a", b"a\0", b"a\0b", b"ab"];
        let mut rows = Vec::new();
        for key in keys {
            for main in [9, 8, 2] {
                rows.push(index_row(key, Revision { main, sub: 1 }));
                rows.push(index_row(key, Revision { main, sub: 0 }));
            }
        }
        assert!(rows.is_sorted(), "{rows:?}");
        for (row, expected) in rows.iter().zip(keys.iter().flat_map(|key| [key; 6])) {
            assert!(row.starts_with(&index_prefix(expected)));
            assert_eq!(decode_index(row, INDEX_PUT).expect("a row").key, *expected);
        }
    }

    #[test]
    fn rows_round_trip_and_truncated_rows_are_errors() {
        let put = Put { create: 3, version: 300, lease: -1, value: Bytes::from_static(b"v") };
        let at = Revision { main: i64::MAX, sub: 7 };
        let previous = Revision { main: 4, sub: 1 };
        for put in [Some(put), None] {
            let key = Bytes::from_static(b"k\0");
            let change = Change { key, at, previous, previous_bytes: 1 << 40, put };
            let row = Bytes::from(change.encode());
            assert_eq!(Change::decode(at, row.clone()).expect("a change"), change);
            for len in 0..row.len() - usize::from(change.put.is_some()) {
                Change::decode(at, row.slice(..len)).expect_err("a truncated row");
            }
            if let Some(put) = &change.put {
                let row = Bytes::from(encode_version(at, put));
                let version = decode_version(row.clone()).expect("a version");
                assert_eq!(version.value, Value::InBlock(put.value.clone()));
                assert_eq!(Some(version), change.version());
                for len in 0..row.len() - 1 {
                    decode_version(row.slice(..len)).expect_err("a truncated row");
                }
            }
        }
    }
}
