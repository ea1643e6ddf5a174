//! The shared log: the format of a directory that has other groups than the root.
//!
//! State and entries are separate. The *state* of a group is small: its vote, the range and the terms of
//! its log, its memberships and its tombstone. The state is always stored at least twice. *Entries*
//! are stored once, because other members have them too.
//!
//! ```text
//!   catalog.0  catalog.1      the state of every group at one position in the newest segment
//!   0000000000000007.seg      batches: entries of any groups, then one record with rows
//!   groups/GROUP-MEMBER/      the snapshots of one replica, once it has any
//! ```
//!
//! - The state is the catalog, plus the rows after its position. A row replaces the state of one
//!   group, and later batches repeat it (`catalog.rs`). Older segments contain only entries.
//! - An entry names its replica, index and term. It is *live* if the state of that replica has this
//!   term at this index. Such entries are identical (Raft §5.3), so their order in the files does
//!   not matter, and the newest copy is used.
//!
//! Three properties follow. Collection may copy entries and remove segments in any order, and may
//! be interrupted anywhere (`collect.rs`). It never moves a vote or a tombstone, so it cannot lose
//! or reorder one. And damage can only make entries disappear, so a repair has one rule
//! (`repair.rs`).

mod catalog;
mod catalog_file;
mod collect;
mod convert;
mod files;
mod index;
mod open;
mod record;
mod repair;
mod scan;
mod scrub;
pub(crate) mod segments;
mod slot;
mod snapshots;
mod survey;
mod writer;

pub use files::{GroupFiles, GroupReader};
pub use open::SavedGroups;

pub(crate) use convert::{holds_catalog, remove_leftovers};
pub(crate) use scrub::SnapshotRound;
pub(crate) use snapshots::remove_snapshots;
pub(crate) use survey::Survey;
pub(crate) use writer::SharedLog;

/// The format of the meta files, the catalog and the segments of a shared log.
pub(crate) const FORMAT_SHARED: u32 = 3;
