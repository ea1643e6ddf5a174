//! The mark with which `kontiki recover` asks the next start to raise the revision; see `continuation`.
//!
//! The mark is an empty file whose name has the id of the lost cluster. It is durable before the log
//! changes, and counts only once the log has another id. So a recovery that fails or is interrupted
//! neither raises the revision of the old cluster, nor leaves that of the new one low.

use std::fs::{self, File};
use std::io;
use std::path::Path;

const PREFIX: &str = "recovered-from-";

/// Marks the data directory of a member of the cluster `lost_id`, durably.
pub fn mark(dir: &Path, lost_id: u64) -> io::Result<()> {
    File::create(dir.join(name(lost_id)))?;
    File::open(dir)?.sync_all()
}

/// Returns whether the cluster `cluster_id` comes from a recovery, and has not served yet.
pub(crate) fn is_pending(dir: &Path, cluster_id: u64) -> io::Result<bool> {
    Ok(marks(dir)?.iter().any(|mark| *mark != name(cluster_id)))
}

/// Removes the marks, durably.
pub(crate) fn clear(dir: &Path) -> io::Result<()> {
    marks(dir)?.iter().try_for_each(|mark| fs::remove_file(dir.join(mark)))?;
    File::open(dir)?.sync_all()
}

fn name(cluster_id: u64) -> String {
    format!("{PREFIX}{cluster_id:x}")
}

fn marks(dir: &Path) -> io::Result<Vec<String>> {
    let names =
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name.starts_with(PREFIX));
    Ok(names)
}
