//! Remembers through a restart that a member of an existing group has called this founder.
//!
//! The founder stops at such a call. Without the marker file, each restart by a supervisor would be another
//! chance to miss the next call, and to found a second group. The marker goes when the node has joined.

use std::io;
use std::path::Path;

use kontiki_storage::Disk;
use kontiki_storage::internal::list_or_empty;

const MARKER: &str = "kontiki-group-exists";

#[cfg(feature = "grpc-plaintext")]
pub(super) fn mark(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.create(&dir.join(MARKER))?.sync_data()?;
    disk.sync_dir(dir)
}

pub(super) fn is_marked(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    Ok(list_or_empty(disk, dir)?.iter().any(|name| name == MARKER))
}

pub(super) fn clear(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.remove(&dir.join(MARKER))?;
    disk.sync_dir(dir)
}
