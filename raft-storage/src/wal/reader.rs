//! The concurrent reader for the entries of the *root*: a node's only group, or on a host the group
//! of all hosts. Any thread may read while the log is written, and each read verifies its
//! checksums.
//!
//! The log may be converted from the single-group format to the shared one at any time, even during
//! a read. So a read tries the single-group index first. If that yields no entry and the log is
//! shared by then, the read is repeated there. One read never mixes the two.

use std::sync::Arc;

use kontiki_core::{Entry, Index, LogReader};
use parking_lot::Mutex;

use crate::error::WalError;
use crate::logs::shared::files::GroupFiles;
use crate::logs::single::map::Map;
use crate::logs::single::reader;

/// Reads persisted entries. Cheap to clone, and usable from any thread while the log is written.
/// Every read verifies the checksums of the entries it returns.
#[derive(Clone, Debug)]
pub struct WalReader {
    pub(super) map: Arc<Mutex<Map>>,
    pub(super) files: GroupFiles,
}

impl LogReader for WalReader {
    type Error = WalError;

    /// Reads from one consistent version of the log. If the log is truncated during the read,
    /// returns only the entries read before.
    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), WalError> {
        let count = entries.len();
        let read = reader::read(&self.map, first, last, bytes_max, entries);
        // The map is empty once the log has groups, which may have happened during the read.
        match self.files.root_reader() {
            Some(shared) if entries.len() == count => shared.read(first, last, bytes_max, entries),
            Some(_) | None => read,
        }
    }
}
