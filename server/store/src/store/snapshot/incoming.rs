//! Reads snapshots and validates their content.

use std::io::Read;

use bytes::Bytes;
use kontiki::Index;

use super::blocks::BlockReader;
use super::{FORMAT, Totals};
use crate::proto::kontiki::SetMember;
use crate::store::error::{SnapshotError, StoreError};
use crate::store::model::format::{Change, KEY_BYTES_MAX, Revision};
use crate::store::model::mark::{Mark, decode_mark};

/// A summary of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// The snapshot format.
    pub format: u32,
    /// The last log entry whose effects are included.
    pub applied: Index,
    /// The newest revision.
    pub revision: i64,
    /// The compacted revision, or −1 before the first compaction. Older versions are not included.
    pub compacted: i64,
    /// The number of keys at the newest revision.
    pub keys: u64,
    /// The number of versions and deletions.
    pub changes: u64,
    /// The size in bytes.
    pub bytes: u64,
    /// The [hash](crate::store::StateHash::hash) of the store from which the snapshot was taken.
    pub hash: u32,
}

/// Reads and verifies a whole snapshot, using a small constant amount of memory.
///
/// # Errors
/// Fails if the data cannot be read, is corrupt, truncated or in a newer format, or is not a
/// snapshot.
pub fn snapshot_status(mut source: impl Read) -> Result<SnapshotStatus, StoreError> {
    let mut incoming = Incoming::open(&mut source)?;
    while incoming.next()?.is_some() {}
    Ok(incoming.status())
}

/// Returns the attributes that the members had published.
pub fn read_members(snapshot: &mut dyn Read) -> Result<Vec<SetMember>, StoreError> {
    Ok(Incoming::open(snapshot)?.mark.members.values().cloned().collect())
}

/// A snapshot that is being read.
pub(in crate::store) struct Incoming<'a> {
    blocks: BlockReader<'a>,
    pub mark: Mark,
    totals: Totals,
    newest: Revision,
}

impl<'a> Incoming<'a> {
    /// Reads the header.
    pub fn open(source: &'a mut dyn Read) -> Result<Self, StoreError> {
        let mut blocks = BlockReader::open(source)?;
        let len = blocks.u32()? as usize;
        let (mark, _) = decode_mark(&blocks.take(len)?).map_err(|error| match error {
            StoreError::NewerFormat { found, known } => SnapshotError::NewerFormat { found, known },
            _ => blocks.corrupt(),
        })?;
        if mark.revision < 1 || !(-1..=mark.revision).contains(&mark.compacted) {
            return Err(blocks.corrupt().into());
        }
        Ok(Self { blocks, mark, totals: Totals::default(), newest: Revision::NONE })
    }

    /// Returns the next change and its row, or `None` after the end of the snapshot has been verified.
    pub fn next(&mut self) -> Result<Option<(Change, Bytes)>, StoreError> {
        let at = self.blocks.take(Revision::NONE.row().len())?;
        let at = Revision::from_row(&at).map_err(|_| self.blocks.corrupt())?;
        if at.is_none() {
            let (changes, keys) = (self.blocks.u64()?, self.blocks.u64()?);
            let totals = Totals { changes, keys, hash: self.blocks.u32()? };
            if totals != self.totals {
                return Err(self.blocks.corrupt().into());
            }
            self.blocks.end()?;
            return Ok(None);
        }
        let len = self.blocks.u32()? as usize;
        let row = self.blocks.take(len)?;
        let change = Change::decode(at, row.clone()).map_err(|_| self.blocks.corrupt())?;
        let is_in_order = self.newest < at && at.main <= self.mark.revision;
        if !is_in_order || !(1..=KEY_BYTES_MAX).contains(&change.key.len()) {
            return Err(self.blocks.corrupt().into());
        }
        self.newest = at;
        self.totals.add(&change, &row, self.mark.compacted);
        Ok(Some((change, row)))
    }

    /// Returns the summary. Call this after [`next`](Self::next) has returned `None`.
    pub fn status(&self) -> SnapshotStatus {
        SnapshotStatus {
            format: FORMAT,
            applied: self.mark.applied,
            revision: self.mark.revision,
            compacted: self.mark.compacted,
            keys: self.totals.keys,
            changes: self.totals.changes,
            bytes: self.blocks.read,
            hash: self.totals.hash,
        }
    }
}
