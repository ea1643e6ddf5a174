//! Errors of the store.
//!
//! A [`KvError`] rejects a request, and is the same on every replica. A [`StoreError`] is a failure
//! of this machine's store, and stops the node.

mod auth;
pub(super) mod fault;

use std::path::PathBuf;
use std::sync::Arc;

use kontiki::Index;
use tonic::{Code, Status};

pub use auth::AuthError;
pub use fault::At;
use fault::describe;

/// The request was rejected. Codes and messages are those of etcd, because clients match on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub enum KvError {
    /// An operation or a compare has no key.
    EmptyKey,
    /// `ignore_value` or `ignore_lease` on a missing key, or an empty operation.
    KeyNotFound,
    /// `ignore_value` together with a value.
    ValueProvided,
    /// `ignore_lease` together with a lease.
    LeaseProvided,
    /// The transaction has too many operations.
    TooManyOperations,
    /// The transaction writes a key twice.
    DuplicateKey,
    /// Unknown sort order or sort target.
    InvalidSortOption,
    /// A range in another order than that of the keys cannot be streamed.
    StreamOrder,
    /// A range with revision bounds cannot be streamed.
    StreamBounds,
    /// The request or one of its keys is too long.
    RequestTooLarge,
    /// The requested revision has been compacted.
    Compacted,
    /// The requested revision does not exist yet.
    FutureRevision,
    /// The lease does not exist.
    LeaseNotFound,
    /// The lease id is already in use.
    LeaseExists,
    /// The requested time to live exceeds [`LEASE_TTL_MAX`](crate::store::LEASE_TTL_MAX).
    LeaseTtlTooLarge,
    /// A decision of a leader was appended to the log in a later term.
    Superseded,
    /// The space quota is exceeded. Compact, defragment, then clear the alarm.
    NoSpace,
    /// A member's data differs from that of the other members.
    CorruptCluster,
    /// The command in the log entry is empty or malformed.
    NotCapable,
    /// Users, roles or permissions do not allow the request.
    Auth(AuthError),
}

impl KvError {
    fn parts(self) -> (Code, &'static str) {
        use Code::{
            DataLoss, FailedPrecondition, InvalidArgument, NotFound, OutOfRange, ResourceExhausted,
            Unimplemented,
        };
        match self {
            Self::EmptyKey => (InvalidArgument, "etcdserver: key is not provided"),
            Self::KeyNotFound => (InvalidArgument, "etcdserver: key not found"),
            Self::ValueProvided => (InvalidArgument, "etcdserver: value is provided"),
            Self::LeaseProvided => (InvalidArgument, "etcdserver: lease is provided"),
            Self::TooManyOperations => {
                (InvalidArgument, "etcdserver: too many operations in txn request")
            }
            Self::DuplicateKey => {
                (InvalidArgument, "etcdserver: duplicate key given in txn request")
            }
            Self::InvalidSortOption => (InvalidArgument, "etcdserver: invalid sort option"),
            Self::StreamOrder => (Unimplemented, "RangeStream does not support custom sort orders"),
            Self::StreamBounds => (Unimplemented, "RangeStream does not support revision filters"),
            Self::RequestTooLarge => (InvalidArgument, "etcdserver: request is too large"),
            Self::Compacted => {
                (OutOfRange, "etcdserver: mvcc: required revision has been compacted")
            }
            Self::FutureRevision => {
                (OutOfRange, "etcdserver: mvcc: required revision is a future revision")
            }
            Self::LeaseNotFound => (NotFound, "etcdserver: requested lease not found"),
            Self::LeaseExists => (FailedPrecondition, "etcdserver: lease already exists"),
            Self::LeaseTtlTooLarge => (OutOfRange, "etcdserver: too large lease TTL"),
            Self::Superseded => (FailedPrecondition, "etcdserver: not leader"),
            Self::NoSpace => (ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
            Self::CorruptCluster => (DataLoss, "etcdserver: corrupt cluster"),
            Self::NotCapable => (FailedPrecondition, "etcdserver: not capable"),
            Self::Auth(error) => error.parts(),
        }
    }

    /// Returns the gRPC status code.
    pub fn code(self) -> Code {
        self.parts().0
    }

    /// Returns the gRPC status message.
    pub fn message(self) -> &'static str {
        self.parts().1
    }
}

impl From<AuthError> for KvError {
    fn from(error: AuthError) -> Self {
        Self::Auth(error)
    }
}

impl From<AuthError> for Status {
    fn from(error: AuthError) -> Self {
        KvError::Auth(error).into()
    }
}

impl From<AuthError> for Failure {
    fn from(error: AuthError) -> Self {
        Self::Refused(error.into())
    }
}

impl From<KvError> for Status {
    fn from(error: KvError) -> Self {
        Self::new(error.code(), error.message())
    }
}

/// The local store failed. No more entries can be applied.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// Reading or writing the tables failed, or a file is [damaged](Self::is_damage).
    #[error("{}", describe(.0))]
    Tables(Arc<std::io::Error>),
    /// Another process has the store open.
    #[error(
        "the key-value store is in use by another process: stop it or choose another data directory"
    )]
    InUse,
    /// The store was closed while a caller waited for it.
    #[error("the key-value store is closed: retry after the node has restarted")]
    Closed,
    /// The directory is not in a known format.
    #[error("the key-value store has an unknown format: upgrade kontiki or restore a backup")]
    UnknownFormat,
    /// The tables contain invalid data.
    #[error("the key-value store is corrupt: {0}")]
    Corrupt(&'static str),
    /// A newer version wrote the store.
    #[error("the key-value store has format {found}, newest supported is {known}: upgrade kontiki")]
    NewerFormat {
        /// The format on disk.
        found: u32,
        /// The newest supported format.
        known: u32,
    },
    /// An entry was skipped or repeated.
    #[error("cannot apply entry {found:?}: expected entry {expected:?}")]
    OutOfOrder {
        /// The next entry to apply.
        expected: Index,
        /// The entry passed to `apply`.
        found: Index,
    },
    /// The snapshot is invalid.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// A background thread could not be started, or has panicked.
    #[error("a thread of the key-value store failed: {0}")]
    Thread(Arc<std::io::Error>),
}

impl StoreError {
    /// Returns the error for a panic during this work.
    pub fn panicked(work: &str) -> Self {
        let error = std::io::Error::other(format!("{work} panicked; restart the node"));
        Self::Thread(Arc::new(error))
    }
}

/// A snapshot was rejected. The store is unchanged.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The data does not start with the magic number of a snapshot.
    #[error(
        "not a snapshot of the key-value store: choose a file written by kontiki, or convert one of \
         etcd with kontiki import"
    )]
    NotASnapshot,
    /// A newer version wrote the snapshot.
    #[error("the snapshot has format {found}, newest supported is {known}: upgrade kontiki")]
    NewerFormat {
        /// The format of the snapshot.
        found: u32,
        /// The newest supported format.
        known: u32,
    },
    /// The snapshot ends early.
    #[error("the snapshot is truncated after {at} bytes: copy it again or use another one")]
    Truncated {
        /// The length of the available data, in bytes.
        at: u64,
    },
    /// A checksum does not match, or the content is inconsistent.
    #[error("the snapshot is corrupt at or before byte {at}: copy it again or use another one")]
    Corrupt {
        /// The number of bytes read when the error was detected.
        at: u64,
    },
    /// Reading the snapshot failed.
    #[error("cannot read the snapshot: {0}")]
    Read(Arc<std::io::Error>),
    /// The snapshot was taken at another log index than its metadata says.
    #[error("the snapshot contains entries up to {found:?}, but its metadata says {expected:?}")]
    IndexMismatch {
        /// The index in the metadata.
        expected: Index,
        /// The index in the snapshot.
        found: Index,
    },
    /// The bump would leave too few revisions before the limit of 2⁶³.
    #[error("cannot raise revision {from} that far: choose a smaller bump with --bump-revision")]
    BumpTooFar {
        /// The newest revision in the snapshot.
        from: i64,
    },
    /// The target directory is not empty.
    #[error("{0} is not empty: choose a directory that does not exist")]
    NotEmpty(PathBuf),
}

/// A request failed: it was rejected, or the store failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// The request was rejected.
    #[error(transparent)]
    Refused(#[from] KvError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(error) => error.into(),
            Failure::Store(error) => Self::internal(error.to_string()),
        }
    }
}
