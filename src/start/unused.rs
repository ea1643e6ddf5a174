//! Tells the folder of an interrupted restore from the folder of a user's log that was lost.
//!
//! A restore writes its snapshot into the folder before it creates the user's log, so an
//! interruption leaves a folder beside an empty log. The marker file `kontiki-unused-X` says that no
//! node has run with the folder `kontiki-log-X`. The marker is durable before the folder exists, and
//! its removal is durable before the node runs. A folder without a marker counts as used.

use std::io;
use std::path::Path;

use kontiki_storage::Disk;
use kontiki_storage::internal::list_or_empty;

/// The prefix of the name of the folder for a user's log.
pub const OWN_LOG_FOLDER: &str = "kontiki-log-";
/// The prefix of the marker's name. The incarnation follows, as in the name of the folder.
const MARKER: &str = "kontiki-unused-";

/// Removes the folders of earlier attempts from `dir`, and marks the folder of a new restore.
pub(super) fn mark(disk: &dyn Disk, dir: &Path, incarnation: u64) -> io::Result<()> {
    disk.create_dir(dir)?;
    remove_folders(disk, dir, None)?;
    disk.create(&dir.join(format!("{MARKER}{incarnation:016x}")))?.sync_data()?;
    disk.sync_dir(dir)
}

/// Returns whether `names` contains the marker of `folder`.
pub(super) fn is_marked(folder: &str, names: &[String]) -> bool {
    let incarnation = folder.strip_prefix(OWN_LOG_FOLDER);
    incarnation.is_some() && names.iter().any(|name| name.strip_prefix(MARKER) == incarnation)
}

/// Removes the marked folders except `used`, and then all markers. Call this before the node runs.
pub(super) fn clear(disk: &dyn Disk, dir: &Path, used: &Path) -> io::Result<()> {
    remove_folders(disk, dir, Some(used))?;
    for marker in disk.list(dir)?.iter().filter(|name| name.starts_with(MARKER)) {
        disk.remove(&dir.join(marker))?;
    }
    // Also without a marker: the process that removed it may have died before its sync.
    disk.sync_dir(dir)
}

/// Removes the marked folders except `kept`. They contain only snapshots. Their markers stay,
/// because a [`Disk`] may leave an empty directory in place.
fn remove_folders(disk: &dyn Disk, dir: &Path, kept: Option<&Path>) -> io::Result<()> {
    let names = list_or_empty(disk, dir)?;
    let marked = names.iter().filter(|name| is_marked(name, &names)).map(|name| dir.join(name));
    for folder in marked.filter(|folder| Some(folder.as_path()) != kept) {
        disk.list(&folder)?.iter().try_for_each(|file| disk.remove(&folder.join(file)))?;
        disk.remove_dir(&folder)?;
        disk.sync_dir(dir)?;
    }
    Ok(())
}
