//! Snapshots: the state as a stream of bytes, for members that fell behind and for backups.
//!
//! ```text
//! magic:8 "KONTIKIV"   format:4
//! block*    length:4 (1 to 65,536)   bytes   checksum:4
//! end       length:4 = 0             checksum:4
//!
//! the concatenated bytes of the blocks:
//!   header    length:4   StoreMark (proto/kontiki.proto): applied index, revision, compacted
//!                        revision, members, leases
//!   change*   main:8 sub:4   length:4   row as in `revisions` (format.rs)
//!   totals    0:12   changes:8 keys:8 hash:4
//! ```
//! Numbers are big-endian. A checksum is the CRC-32C of all preceding bytes of the stream except
//! the checksums, so it also detects missing, repeated and reordered blocks. Each block is verified
//! before it is used.
//!
//! The changes are those that compaction keeps, ordered by revision. The tables can be rebuilt from
//! them. Members with equal states write identical snapshots, in every release with this format.

mod blocks;
mod foreign;
mod incoming;
mod load;
mod outgoing;
mod renumber;

pub use foreign::read_changes;
pub use foreign::{ForeignChange, ForeignState, LiveKeys, foreign_snapshot};
pub use incoming::read_members;
pub use incoming::{SnapshotStatus, snapshot_status};
pub use load::RevisionBump;
pub use renumber::Renumbering;

#[cfg(test)]
pub(super) use blocks::BlockWriter;
pub(super) use incoming::Incoming;
pub(super) use load::{load, load_beside};
pub(super) use outgoing::Outgoing;

use crate::store::model::format::Change;
use crate::store::state::history::append_hash;

const MAGIC: &[u8; 8] = b"KONTIKIV";

/// The newest snapshot format that this version reads, and the one that it writes.
const FORMAT: u32 = 1;

/// Totals that the writer and the reader compute independently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Totals {
    changes: u64,
    /// The number of keys at the newest revision.
    keys: u64,
    hash: u32,
}

impl Totals {
    fn add(&mut self, change: &Change, row: &[u8], compacted: i64) {
        self.changes += 1;
        self.hash = append_hash(self.hash, change, row);
        // If the previous version is in the snapshot, its key has been counted already.
        match (&change.put, change.keeps_previous(compacted)) {
            (Some(_), false) => self.keys += 1,
            (None, true) => self.keys = self.keys.saturating_sub(1),
            (Some(_), true) | (None, false) => {}
        }
    }

    fn encode(&self) -> [u8; 20] {
        let mut bytes = [0; 20];
        bytes[..8].copy_from_slice(&self.changes.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.keys.to_be_bytes());
        bytes[16..].copy_from_slice(&self.hash.to_be_bytes());
        bytes
    }
}
