//! Crash recovery and protocol-aware recovery: replays the files of a log when it is opened,
//! repairs damage so that peers can replicate the lost entries again, and scrubs the log while it
//! is in use.
//!
//! # Why a repair is safe
//!
//! The damaged part may contain acknowledged entries, so truncating the log is not enough: the node
//! could then vote for a candidate that lacks them, and committed entries would be lost. If the
//! *end* of the log is intact, three facts are known that make a safe repair possible:
//! - The newest term and vote. Each commit frame and each segment header repeats them.
//! - The last entry, which becomes the *repair target*. Until the log reaches it again, the node
//!   does not campaign, and votes only for candidates whose log reaches it. The node thus behaves
//!   as if it still had all acknowledged entries, while its peers replicate them again.
//! - Which entries before the damage are still valid and were not replaced later.
//!
//! If the end of the log is damaged, the newest vote may be lost, and the log cannot be repaired.
//!
//! A repair can be undone until it is complete, because a read error may be transient (`undo.rs`).

pub(crate) mod scrub;
pub(crate) mod shared;
pub(crate) mod single;
pub(crate) mod tail;
pub(crate) mod undo;

use kontiki_core::LogPosition;

use crate::error::{Damage, OpenError, SnapshotError};
use crate::files::store::Store;
use crate::format::state::State;
use crate::snapshots::Snapshots;

/// A log that is verified, repaired and ready for writing.
pub(crate) struct Opened<L> {
    pub(crate) log: L,
    pub(crate) store: Store,
    /// The number of segments that were replayed.
    pub(crate) segments: usize,
}

/// Returns the damage of the snapshot that the log needs, if any.
fn snapshot_damage(snapshots: &Snapshots, state: &State) -> Result<Option<Damage>, OpenError> {
    if state.snapshot == LogPosition::ZERO {
        return Ok(None);
    }
    match snapshots.verify(state.snapshot) {
        Ok(()) => Ok(None),
        Err(SnapshotError::Damaged(damage)) => Ok(Some(damage)),
        Err(SnapshotError::Missing { file }) => {
            Ok(Some(Damage::new(file, 0, "the snapshot that the log starts after is missing")))
        }
        Err(ref foreign @ SnapshotError::Foreign { ref file, .. }) => {
            Ok(Some(Damage::new(file, 0, foreign.to_string())))
        }
        Err(other) => Err(other.into()),
    }
}
