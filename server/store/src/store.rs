//! The replicated key-value state machine: etcd's data model on LSM trees.
//!
//! ```text
//!            Store (one thread applies)            StoreReader (any thread reads)
//!                 | apply                             | range, txn, events
//!        +--------v-----------------------------------v--------+
//! memory |  active changes      frozen changes                 |  one lock, held for a batch
//!        +----------------------------|------------------------+
//!                                     | flush: sorted runs, synced, the mark last
//! disk      revisions   index   keys  v     (written by the flusher, merged by the merger)
//! ```
//! The Raft log is the journal, so applying an entry writes nothing to disk. Changes collect in
//! memory until a flush writes them to the tables, together with the index of the last applied
//! entry (the *mark*) in one atomic step. After a crash, the entries after the mark are applied
//! again.
//!
//! A snapshot holds every version that compaction keeps, at one log index. Restoring a snapshot
//! replaces all three tables at once.
//!
//! Opening a store verifies that its files belong together. A failed read, flush or merge stops the
//! store: every later call returns that error.
//!
//! Memory holds at most two sets of changes of [`Options::flush_bytes`] each, plus the changes of
//! one call of [`Store::apply`]. The older set stays after its flush, as a cache, and the next set
//! reuses its memory.
//!
//! Each layer uses only those below it:
//!
//! | layer | job |
//! |---|---|
//! | `handles` | opens the store, applies entries, and serves reads |
//! | `background` | shares the state between threads, and flushes and sweeps it |
//! | `requests` | executes etcd's requests on a state |
//! | `snapshot` | turns a state into a stream of bytes, and back |
//! | `state` | looks a key up in the changes in memory, and in the tables |
//! | `disk` | keeps the tables in files |
//! | `model` | defines versions, leases, users and their encodings |
//! | `error` | tells refused requests, damage and failures apart |

mod background;
mod disk;
mod error;
mod handles;
mod model;
mod requests;
mod snapshot;
mod state;

#[cfg(test)]
mod tests;

pub use background::flusher::Progress;
pub use background::meter::StoreMeter;
pub use error::{AuthError, Failure, KvError, SnapshotError, StoreError};
pub use handles::reader::{Events, HistoryLimits, Size, StateHash, StoreReader};
pub use handles::writer::Store;
pub use model::alarm::cost;
pub use model::auth::{Access, Auth, Caller, ROOT, User, UserId, has_keys};
pub use model::format::KEY_BYTES_MAX;
pub use model::lease::{LEASE_TTL_MAX, Lease, Leases};
pub use model::options::Options;
pub use requests::apply::{Answer, Response, encode};
pub use requests::range::RangeParts;
pub use requests::txn::{is_serializable, only_reads};
pub use requests::validate::{
    validate_delete_range, validate_put, validate_range, validate_range_parts, validate_txn,
};
pub use requests::view::StateView;
pub use snapshot::{
    ForeignChange, ForeignState, LiveKeys, RevisionBump, SnapshotStatus, foreign_snapshot,
    snapshot_status,
};

pub use disk::directory::{is_missing_or_empty, list, remove, sync_parent};
pub use disk::tables::{is_open, verify};
pub use error::At;
pub use handles::glance::{Glance, Lookup};
pub use handles::holders::{Holders, Holding, LOCK_MARK};
pub use handles::transfers::Transfers;
pub use snapshot::{Renumbering, read_changes, read_members};
