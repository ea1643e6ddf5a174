//! The files of etcd: a bbolt database, which in a snapshot is followed by its SHA-256.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | revision:8 `_` number of the change:8, `t` for a deletion | `KeyValue` |
//! | `meta` | `scheduledCompactRev`, `finishedCompactRev` | revision:8 `_` 0:8 |
//! | `lease` | id:8 | id, granted and remaining seconds |
//! | `auth` | `authEnabled`, `authRevision` | 0 or 1, revision:8 |
//! | `authUsers`, `authRoles` | name | `User`, `Role` |
//!
//! Numbers are big-endian.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use bytes::{Buf, Bytes};
use kontiki::Index;
use prost::Message;
use sha2::{Digest, Sha256};

use super::bolt::{Bolt, BoltError, Row};
use crate::checksum::{crc32c, crc32c_append};
use crate::proto::authpb::{self, Permission};
use crate::proto::kontiki::{AuthState, User};
use crate::proto::mvccpb::KeyValue;
use crate::store::{
    ForeignChange, ForeignState, KEY_BYTES_MAX, LEASE_TTL_MAX, Lease, LiveKeys, StoreError,
    foreign_snapshot, has_keys,
};

const HASH_BYTES: u64 = 32;
/// The size of a bbolt database is a multiple of this, so the hash is recognized by the size.
const BLOCK_BYTES: u64 = 512;
const BUFFER_BYTES: usize = 256 << 10;

/// A file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum EtcdFileError {
    /// Reading the file failed.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file has neither a hash at its end nor a complete database.
    #[error("it is truncated, or not a snapshot of etcd; take one with etcdctl snapshot save")]
    NoHash,
    /// The hash does not match the content.
    #[error("it is damaged: its hash does not match; take another snapshot")]
    Damaged,
    /// The file is a backup of Kontiki.
    #[error("it is a backup of Kontiki; restore it with kontiki snapshot restore")]
    Kontiki,
    /// The content is invalid or not supported.
    #[error("{0}")]
    Content(io::Error),
}

/// An open snapshot of etcd whose hash is valid, or the database of a stopped member.
#[derive(Debug)]
pub struct EtcdFile {
    bolt: Bolt,
    is_verified: bool,
    /// The revisions and leases. The remaining time of the leases is that of the last checkpoint.
    pub state: ForeignState,
    /// The number of keys.
    pub keys: usize,
    /// The hash that etcd's `HashKV` returns for this revision, unless there are no keys.
    pub hash: Option<u32>,
}

impl EtcdFile {
    /// Opens a snapshot or a database, and reads all of it once to verify it.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is damaged, belongs to a running etcd, or contains a key
    /// that Kontiki does not support.
    pub fn open(path: &Path) -> Result<Self, EtcdFileError> {
        let mut file = File::open(path)?;
        let len = file.metadata()?.len();
        let mut magic = [0; 8];
        if file.read_exact(&mut magic).is_ok() && magic == *b"KONTIKIV" {
            return Err(EtcdFileError::Kontiki);
        }
        let is_verified = len > HASH_BYTES && len % BLOCK_BYTES == HASH_BYTES;
        let bolt = if is_verified {
            if !has_valid_hash(&mut file, len - HASH_BYTES)? {
                return Err(EtcdFileError::Damaged);
            }
            Bolt::open(file, len - HASH_BYTES)
                .map_err(|error| EtcdFileError::Content(io::Error::other(error)))?
        } else {
            open_database(file, len)?
        };
        Self::read(bolt, is_verified).map_err(EtcdFileError::Content)
    }

    /// Returns true for a snapshot, whose hash was verified, and false for a database.
    pub fn is_verified(&self) -> bool {
        self.is_verified
    }

    fn read(bolt: Bolt, is_verified: bool) -> io::Result<Self> {
        let (compacted, leases) = (compacted(&bolt)?, leases(&bolt)?);
        // If the newest changes were compacted, the compacted revision is the newest.
        let mut revision = compacted.max(1);
        let live = LiveKeys::at(
            i64::MAX,
            changes(&bolt).inspect(|change| {
                revision = change.as_ref().map_or(revision, |it| it.revision.max(revision));
            }),
        )?;
        let hash = if live.is_empty() { None } else { Some(hash(&bolt, compacted, &live)?) };
        let state = ForeignState { revision, compacted, leases, auth: auth(&bolt)? };
        Ok(Self { bolt, is_verified, state, keys: live.len(), hash })
    }

    /// Returns the content as a snapshot of Kontiki.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn snapshot(&self) -> Result<impl Read, StoreError> {
        foreign_snapshot(&self.state, || changes(&self.bolt))
    }
}

/// Opens the file `member/snap/db`. A running etcd holds an exclusive lock on it.
fn open_database(file: File, len: u64) -> Result<Bolt, EtcdFileError> {
    let refused = |reason| EtcdFileError::Content(io::Error::other(reason));
    file.try_lock_shared().map_err(|error| match error {
        TryLockError::WouldBlock => {
            refused("etcd is running on it; stop etcd, or copy it with --endpoints instead")
        }
        TryLockError::Error(error) => error.into(),
    })?;
    let bolt = match Bolt::open(file, len) {
        Err(BoltError::Read(error)) => return Err(error.into()),
        Ok(bolt) if bolt.is_complete() && len.is_multiple_of(BLOCK_BYTES) => bolt,
        Ok(_) | Err(_) => return Err(EtcdFileError::NoHash),
    };
    // Another program's database would give an empty store.
    match bolt
        .has_bucket(b"key")
        .map_err(|error| EtcdFileError::Content(io::Error::other(error)))?
    {
        true => Ok(bolt),
        false => Err(refused("it is a bbolt database, but not one of etcd")),
    }
}

/// Compares the hash at the end of a snapshot with that of the first `len` bytes.
fn has_valid_hash(file: &mut File, len: u64) -> io::Result<bool> {
    file.seek(SeekFrom::Start(0))?;
    let (mut sha256, mut chunk, mut left) = (Sha256::new(), vec![0; BUFFER_BYTES], len);
    while left > 0 {
        let part = chunk.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        file.read_exact(&mut chunk[..part])?;
        sha256.update(&chunk[..part]);
        left -= part as u64;
    }
    let mut hash = [0; HASH_BYTES as usize];
    file.read_exact(&mut hash)?;
    Ok(sha256.finalize()[..] == hash)
}

/// Returns the rows of a bucket.
fn rows(bolt: &Bolt, bucket: &str) -> impl Iterator<Item = io::Result<Row>> {
    let (rows, missing) = match bolt.bucket(bucket.as_bytes()) {
        Ok(rows) => (Some(rows), None),
        Err(error) => (None, Some(Err(error))),
    };
    let rows = missing.into_iter().chain(rows.into_iter().flatten());
    rows.map(|row: Result<Row, BoltError>| row.map_err(io::Error::other))
}

/// Returns the retained changes, ordered by revision.
fn changes(bolt: &Bolt) -> impl Iterator<Item = io::Result<ForeignChange>> {
    rows(bolt, "key").map(|row| change(&row?))
}

fn change(row: &Row) -> io::Result<ForeignChange> {
    let damaged = || io::Error::other("a revision is damaged");
    let is_deletion = match row.key.get(17..) {
        Some([]) => false,
        Some(b"t") => true,
        _ => return Err(damaged()),
    };
    let mut revision = &row.key[..];
    let (main, _, sub) = (revision.get_i64(), revision.get_u8(), revision.get_u64());
    let sub = u32::try_from(sub).map_err(|_| damaged())?;
    let kv = KeyValue::decode(row.value.clone()).map_err(|_| damaged())?;
    if main < 1 || kv.key.is_empty() {
        return Err(damaged());
    }
    if kv.key.len() > KEY_BYTES_MAX {
        let (start, len) = (kv.key[..40].escape_ascii(), kv.key.len());
        return Err(io::Error::other(format!(
            "the key {start}… has {len} bytes, and Kontiki supports {KEY_BYTES_MAX}; delete it, and \
             compact etcd"
        )));
    }
    Ok(ForeignChange { revision: main, sub, kv, is_deletion })
}

/// Returns the compacted revision, or −1.
fn compacted(bolt: &Bolt) -> io::Result<i64> {
    let mut compacted = -1;
    for row in rows(bolt, "meta") {
        let Row { key, mut value, .. } = row?;
        if matches!(&key[..], b"scheduledCompactRev" | b"finishedCompactRev") {
            let damaged = |_| io::Error::other("the compacted revision is damaged");
            compacted = compacted.max(value.try_get_i64().map_err(damaged)?);
        }
    }
    Ok(compacted)
}

/// A lease as etcd stores it.
#[derive(Message)]
struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
    /// Zero if there was no checkpoint.
    #[prost(int64, tag = "3")]
    remaining: i64,
}

fn leases(bolt: &Bolt) -> io::Result<BTreeMap<i64, Lease>> {
    let lease = |row: io::Result<Row>| {
        let lease = StoredLease::decode(row?.value);
        let StoredLease { id, ttl, remaining } = lease.map_err(io::Error::other)?;
        let ttl = ttl.clamp(1, LEASE_TTL_MAX);
        let remaining = if remaining > 0 { remaining.min(ttl) } else { ttl };
        Ok((id, Lease { ttl, remaining, granted_at: Index::ZERO }))
    };
    rows(bolt, "lease").map(lease).collect()
}

/// Returns the users and roles.
fn auth(bolt: &Bolt) -> io::Result<AuthState> {
    let mut auth = AuthState { revision: 1, ..AuthState::default() };
    for row in rows(bolt, "auth") {
        let Row { key, mut value, .. } = row?;
        match &key[..] {
            b"authEnabled" => auth.enabled = value[..] == [1],
            b"authRevision" => auth.revision = value.try_get_u64().map_err(io::Error::other)?,
            _ => {}
        }
    }
    // Like etcd, accept only tokens of the newest revision: the age of the passwords is unknown.
    let credentials_at = auth.revision;
    let user = |row: io::Result<Row>| {
        let user = authpb::User::decode(row?.value).map_err(io::Error::other)?;
        Ok::<_, io::Error>(User {
            name: String::from_utf8(user.name.into()).map_err(io::Error::other)?,
            password: Some(user.password).filter(|hash| !hash.is_empty()),
            roles: user.roles,
            credentials_at,
            limits: None,
        })
    };
    auth.users = rows(bolt, "authUsers").map(user).collect::<Result<_, _>>()?;
    let role = |row: io::Result<Row>| {
        let mut role = authpb::Role::decode(row?.value).map_err(io::Error::other)?;
        role.key_permission.retain_mut(correct);
        Ok::<_, io::Error>(role)
    };
    auth.roles = rows(bolt, "authRoles").map(role).collect::<Result<_, _>>()?;
    Ok(auth)
}

/// Corrects a permission of an early release, which accepted ranges from the empty key. Returns false
/// if the range contains no keys.
fn correct(permission: &mut Permission) -> bool {
    if permission.key.is_empty() && !permission.range_end.is_empty() {
        permission.key = Bytes::from_static(b"\0");
    }
    has_keys(permission)
}

/// Computes the result of etcd's `HashKV` at the newest revision: the CRC-32C of the rows in `key`.
/// Of the versions up to the compacted revision, it covers only those that are still the newest of
/// their key, however far the deletion of the others is.
fn hash(bolt: &Bolt, compacted: i64, live: &LiveKeys) -> io::Result<u32> {
    let mut hash = crc32c(b"key");
    for row in rows(bolt, "key") {
        let row = row?;
        let change = change(&row)?;
        if change.revision > compacted || live.is_newest(&change) {
            let append = |hash, bytes: &Bytes| crc32c_append(hash, bytes);
            hash = append(append(hash, &row.key), &row.value);
        }
    }
    Ok(hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corrects_permissions_that_only_early_releases_accept() {
        let corrected = |key: &str, range_end: &str| {
            let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
            let mut permission = Permission { perm_type: 0, key, range_end };
            correct(&mut permission).then_some((permission.key, permission.range_end))
        };
        let range = |key: &'static str, end: &'static str| Some((key.into(), end.into()));
        assert_eq!(corrected("a", "b"), range("a", "b"));
        assert_eq!(corrected("a", "\0"), range("a", "\0"));
        assert_eq!(corrected("", "\0"), range("\0", "\0"));
        assert_eq!(corrected("", "b"), range("\0", "b"));
        assert_eq!(corrected("b", "a"), None);
        assert_eq!(corrected("", ""), None);
    }
}
