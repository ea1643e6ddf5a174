//! Moves the log of a removed member into a directory of its own, so that another log can be created.
//!
//! A marker file retires the log atomically. The next creation moves the log's files, and removes
//! the marker last.
//!
//! The logs that earlier members have left there are deleted, unless they may hold replicas of
//! other groups, which may be the last copies.

use std::path::Path;

use crate::disk::{Disk, DiskError, list_dir, remove_file, sync_dir};
use crate::files::meta;
use crate::logs::shared::{catalog_file, segments};
use crate::repair::single::repair::parse_quarantine_name;
use crate::snapshots::format::Name;
use crate::snapshots::groups;
use crate::wal::Wal;

/// The start of the directory's name. The id of the member follows.
const PREFIX: &str = "kontiki-removed-";
/// The marker's name is that of the directory, with this suffix.
const MARKER_END: &str = ".moving";
/// An empty file beside the log of a host that had no replica left.
const WITHOUT_REPLICAS: &str = "without-replicas";

/// Moves a log into a subdirectory, with the files in its directory that `others` names. Deletes
/// the logs that earlier members have left there, unless they have replicas of other groups, which
/// may be the last copies.
///
/// # Errors
/// Returns an error if the disk fails. The log is then either complete or set aside.
pub fn set_aside_log(log: Wal, others: &[&str]) -> Result<(), DiskError> {
    let disk = &*log.store.disk;
    let dir = &log.store.dir;
    let name = format!("{PREFIX}{}", log.identity().node_id.get());
    let target = dir.join(&name);
    tracing::warn!(dir = %target.display(), "setting the log of a removed member aside");
    for earlier in list_dir(disk, dir)? {
        if earlier.starts_with(PREFIX)
            && earlier != name
            && !may_have_replicas(disk, &dir.join(&earlier))
        {
            remove_tree(disk, &dir.join(earlier))?;
        }
    }
    move_files(disk, dir, &target, &|name| others.contains(&name))?;
    create_marker(disk, dir, &(name + MARKER_END))?;
    if log.has_groups() && log.saved_groups().replicas.is_empty() {
        create_marker(disk, &target, WITHOUT_REPLICAS)?;
    }
    Ok(())
}

/// Returns whether a directory has the log of a host, and is not known to be without replicas.
fn may_have_replicas(disk: &dyn Disk, dir: &Path) -> bool {
    let Ok(names) = disk.list(dir) else { return true };
    names.iter().any(|name| catalog_file::NAMES.contains(&name.as_str()))
        && !names.iter().any(|name| name == WITHOUT_REPLICAS)
}

fn create_marker(disk: &dyn Disk, dir: &Path, name: &str) -> Result<(), DiskError> {
    let marker = dir.join(name);
    let created = disk.create(&marker).and_then(|file| file.sync_data());
    created.map_err(|error| DiskError::new("create", &marker, 0, error))?;
    sync_dir(disk, dir)
}

/// Returns the name of the directory to which the log among these files is being moved.
pub(super) fn target(names: &[String]) -> Option<&str> {
    names
        .iter()
        .filter(|name| name.starts_with(PREFIX))
        .find_map(|name| name.strip_suffix(MARKER_END))
}

/// Moves the files of a log that was set aside, if there is one.
pub(super) fn finish(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let names = list_dir(disk, dir)?;
    let Some(name) = target(&names) else { return Ok(()) };
    sync_dir(disk, dir)?; // The process that wrote the marker may have died before its sync.
    move_files(disk, dir, &dir.join(name), &is_of_log)?;
    remove_file(disk, &dir.join(format!("{name}{MARKER_END}")))?;
    sync_dir(disk, dir)
}

fn is_of_log(name: &str) -> bool {
    name.ends_with(".wal")
        || name.ends_with(".undo")
        || name == groups::PARENT_NAME
        || meta::NAMES.contains(&name)
        || catalog_file::NAMES.contains(&name)
        || segments::number_in(name).is_some()
        || Name::parse(name).is_some()
        || is_quarantined(name)
}

/// Returns whether the log has quarantined this file. The next log numbers its segments and repairs
/// from the start again, so it would take the file for its own.
fn is_quarantined(name: &str) -> bool {
    parse_quarantine_name(name).is_some_and(|(segment, _)| segment.ends_with(".wal"))
        || name.strip_suffix(".damaged").is_some_and(is_of_log)
}

/// Moves the chosen files and directories. A [`Disk`] renames only files.
fn move_files(
    disk: &dyn Disk,
    from: &Path,
    to: &Path,
    is_chosen: &dyn Fn(&str) -> bool,
) -> Result<(), DiskError> {
    disk.create_dir(to).map_err(|error| DiskError::new("create", to, 0, error))?;
    for name in list_dir(disk, from)?.iter().filter(|name| is_chosen(name)) {
        let source = from.join(name);
        let moved = if disk.list(&source).is_ok() {
            move_files(disk, &source, &to.join(name), &|_| true)?;
            disk.remove_dir(&source)
        } else {
            disk.rename(&source, &to.join(name))
        };
        moved.map_err(|error| DiskError::new("move", &source, 0, error))?;
    }
    sync_dir(disk, to)?;
    sync_dir(disk, from)
}

fn remove_tree(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    let Ok(names) = disk.list(path) else { return remove_file(disk, path) };
    names.iter().try_for_each(|name| remove_tree(disk, &path.join(name)))?;
    disk.remove_dir(path).map_err(|error| DiskError::new("remove", path, 0, error))
}
