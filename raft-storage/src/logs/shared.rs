//! The multi-Raft write-ahead log: all groups of a host share one sequence of segments, and one
//! sync for each batch. A directory has this format once it has other groups than the *root*, the
//! group of all hosts.
//!
//! State and entries are separate. The *state* of a group is small: its vote, the range and the
//! terms of its log, its memberships and its *tombstone* (the id of its last removed replica on
//! this host). The state is always stored at least twice. *Entries* are stored once, because other
//! members have them too.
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
//! Three properties follow. Garbage collection may copy entries and remove segments in any order,
//! and may be interrupted anywhere (`collect.rs`). It never moves a vote or a tombstone, so it
//! cannot lose or reorder one. And damage can only make entries disappear, so a repair has one rule
//! (`repair/shared/replica.rs`).

pub(crate) mod catalog;
pub(crate) mod catalog_file;
pub(crate) mod collect;
pub(crate) mod convert;
pub(crate) mod files;
pub(crate) mod index;
pub(crate) mod record;
pub(crate) mod segments;
pub(crate) mod slot;
pub(crate) mod writer;

use kontiki_core::{Entry, GroupChange, GroupWrite, Write};

use crate::error::WalError;
use crate::files::store::Store;
use record::HEADER_BYTES;
use writer::SharedLog;

impl SharedLog {
    /// Writes one batch to the shared log, and collects garbage.
    pub(crate) fn persist(
        &mut self,
        store: &mut Store,
        root: &[Write],
        groups: &[GroupWrite],
    ) -> Result<(), WalError> {
        // The copies come first, because the writes may replace or remove their entries.
        if !root.is_empty() || !groups.is_empty() {
            self.add_copies(store, entry_bytes(root, groups))?;
        }
        root.iter().for_each(|write| self.write(self.files.root(), write));
        groups.iter().for_each(|write| self.add(write));
        if self.pending.is_empty() {
            return Ok(());
        }
        self.write_pending(store)?;
        store.end_reached_repair(self.root_last())?;
        self.collect(store)
    }
}

/// Returns about the size of the records for the entries of a batch.
fn entry_bytes(root: &[Write], groups: &[GroupWrite]) -> u64 {
    let others = groups.iter().filter_map(|write| match &write.change {
        GroupChange::Write(write) => Some(write),
        _ => None,
    });
    let entries = root.iter().chain(others).flat_map(|write| write.entries.iter());
    entries.map(|entry| (HEADER_BYTES + entry.size_bytes() - Entry::OVERHEAD_BYTES) as u64).sum()
}
