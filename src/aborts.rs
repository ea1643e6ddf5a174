//! Crash-loop diagnosis: the marker files that identify a poison command, which aborts the process,
//! and that let an operator skip it.
//!
//! ```text
//!   executing-{group}      the index of a watched command while it runs, and zero in between;
//!                          `X` follows an abort
//!   aborted-{group}        the index at which earlier processes have died, and how many have
//!   skip-{group}-{index}   empty; written by `kontiki debug skip`
//! ```
//! Numbers are decimal. The first two files are never synced, because they only have to survive a
//! crash of the process. The rules are in the driver's `app/replica/poison.rs`.
//!
//! A process may also die during an innocent command: from an external signal, or from a command of
//! another group. Such a command is therefore only a *suspect*. After the restart, the node
//! executes the suspects one at a time, and records whether the process aborts meanwhile. Only that
//! record makes the node log the advice to skip the command.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, mem};

use kontiki_core::{GroupId, Index, ReplicaId};
use kontiki_driver::View;
use kontiki_driver::protocol::{AbortNote, AnyApp};
use kontiki_platform::AbortWatch;
use kontiki_storage::internal::{read_full, write_full};
use kontiki_storage::{Access, Disk, DiskFile};

const EXECUTING: &str = "executing-";
const ABORTED: &str = "aborted-";
const SKIP: &str = "skip-";

/// The marker files of one data directory.
pub struct Aborts {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The files that existed at the start, with their contents.
    files: BTreeMap<String, String>,
}

/// A suspect: the entry that a replica was executing when its last processes died.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Named {
    /// The index of the entry.
    pub index: Index,
    /// The number of processes that have died at this entry.
    pub crashes: u64,
    /// True if the last process aborted in this command, and no other command is as likely a cause.
    pub has_aborted: bool,
}

struct NoteFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Closed between batches, because a host may watch thousands of replicas.
    open: Option<Arc<dyn DiskFile>>,
    running: Option<Index>,
    /// The entry at which earlier processes have died, and the file that names it.
    suspect: Option<(Index, PathBuf)>,
    /// Set while the suspect runs.
    watch: Option<AbortWatch>,
}

impl Named {
    /// Returns whether the command may be the cause. One crash proves nothing, because a kill or a
    /// lack of memory may hit any command.
    pub fn is_repeated(self) -> bool {
        self.crashes >= 2
    }
}

impl Aborts {
    /// Reads the marker files in `dir`.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn find(disk: Arc<dyn Disk>, dir: &Path) -> io::Result<Self> {
        let mut names = disk.list(dir)?;
        names.retain(|name| [EXECUTING, ABORTED, SKIP].iter().any(|start| name.starts_with(start)));
        let files = names.into_iter().map(|name| {
            let text = read_text(&*disk, &dir.join(&name)).unwrap_or_default();
            (name, text)
        });
        Ok(Self { files: files.collect(), dir: dir.to_owned(), disk })
    }

    /// Returns the entry at which the last processes of a group's replica have died, if that entry
    /// was watched.
    pub fn named(&self, group: GroupId) -> Option<Named> {
        let text = |start| self.files.get(&name(start, group)).map_or("", String::as_str);
        let earlier = numbers(text(ABORTED));
        let earlier = earlier.map(|[index, crashes]| Named {
            index: Index(index),
            crashes,
            has_aborted: false,
        });
        let Some(index) = running(text(EXECUTING)) else { return earlier };
        let crashes =
            earlier.filter(|earlier| earlier.index == index).map_or(0, |earlier| earlier.crashes);
        // A concurrent command is a suspect too. After the restart, the suspects run one at a time.
        let is_alone = self.files.values().filter_map(|text| running(text)).count() == 1;
        let has_aborted = text(EXECUTING).ends_with('X') && (is_alone || crashes >= 2);
        Some(Named { index, crashes: crashes.saturating_add(1), has_aborted })
    }

    /// Makes all later starts skip the command in an entry.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn skip(&self, group: GroupId, index: Index) -> io::Result<PathBuf> {
        let path = self.dir.join(format!("{}-{index}", name(SKIP, group)));
        self.disk.create(&path)?.sync_data()?;
        self.disk.sync_dir(&self.dir).map(|()| path)
    }

    /// Enables the watch on a replica that has not read its log yet, and logs its earlier crashes.
    pub(crate) fn watch(&self, ReplicaId { group, member }: ReplicaId, view: &View<dyn AnyApp>) {
        let skipped = self.skipped(group);
        let named = self.named(group);
        let [path, earlier] = [EXECUTING, ABORTED].map(|start| self.dir.join(name(start, group)));
        // Ignore errors: a node that cannot write its markers can still serve.
        if self.files.contains_key(&name(EXECUTING, group)) {
            drop(self.disk.remove(&path));
        }
        if let Some(named @ Named { index, crashes, .. }) = named {
            let text = format!("{index} {crashes}\n");
            drop(
                self.disk.create(&earlier).and_then(|file| write_full(&*file, text.as_bytes(), 0)),
            );
            if !skipped.contains(&index) {
                self.report(group, named);
            }
        }
        let suspect = named.map(|named| (named.index, earlier));
        let note = NoteFile {
            disk: Arc::clone(&self.disk),
            path,
            open: None,
            running: None,
            suspect,
            watch: None,
        };
        view.change(|replica| {
            replica.watch_aborts(member.get(), Box::new(note), skipped);
            replica.name_group(group);
        });
    }

    fn report(&self, group: GroupId, Named { index, crashes, has_aborted }: Named) {
        if !has_aborted {
            return tracing::warn!(%group, %index, runs = crashes,
                "an earlier process died while it executed a command");
        }
        let flag =
            if group == GroupId::ROOT { String::new() } else { format!(" --group {}", group.0) };
        let remedy = format!("kontiki debug skip {} {index}{flag}", self.dir.display());
        tracing::error!(%group, %index, runs = crashes, remedy, "a command ends the process at each start");
    }

    fn skipped(&self, group: GroupId) -> Vec<Index> {
        let start = name(SKIP, group) + "-";
        self.files
            .keys()
            .filter_map(|file| file.strip_prefix(&start)?.parse().ok().map(Index))
            .collect()
    }
}

/// Errors are ignored, because a node that cannot write its marker can still serve.
impl AbortNote for NoteFile {
    fn set(&mut self, index: Option<Index>) {
        let returned = mem::replace(&mut self.running, index);
        if returned == index {
            return;
        }
        let suspect = self.suspect.as_ref().map(|(index, _)| *index);
        if self.open.is_none() {
            self.open = self.disk.create(&self.path).ok();
        }
        if index.is_some() && index == suspect {
            self.watch = AbortWatch::begin(&self.path).ok();
        }
        if let Some(file) = &self.open {
            // Each record has the same length, so that it overwrites all of the previous one.
            let note = format!("{:020}\n", index.unwrap_or_default().0);
            drop(write_full(&**file, note.as_bytes(), 0));
        }
        if returned == suspect {
            self.end();
        }
    }

    fn pause(&mut self) {
        if self.open.take().is_some() {
            drop(self.disk.remove(&self.path));
        }
    }

    fn end(&mut self) {
        if let Some((_, file)) = self.suspect.take() {
            drop(self.disk.remove(&file));
        }
        self.watch = None;
    }
}

fn name(start: &str, group: GroupId) -> String {
    format!("{start}{}", group.0)
}

fn read_text(disk: &dyn Disk, path: &Path) -> io::Result<String> {
    let mut text = [0; 64];
    let len = read_full(&*disk.open(path, Access::Read)?, &mut text, 0)?;
    Ok(String::from_utf8_lossy(&text[..len]).into_owned())
}

/// Returns the index of the running command, if `text` is the content of an `executing-*` file.
fn running(text: &str) -> Option<Index> {
    let [index] = numbers(text)?;
    (index > 0).then_some(Index(index))
}

/// Parses the first line of a marker file.
fn numbers<const COUNT: usize>(text: &str) -> Option<[u64; COUNT]> {
    let numbers = text.lines().next()?.split_whitespace().map(str::parse);
    numbers.collect::<Result<Vec<u64>, _>>().ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_abort_blames_a_command() {
        let is_blamed = |earlier: &str, own: &str, other: &str| {
            let files = [("aborted-1", earlier), ("executing-1", own), ("executing-2", other)];
            let files = files.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
            let aborts =
                Aborts { disk: Arc::new(kontiki_storage::RealDisk), dir: PathBuf::new(), files };
            aborts.named(GroupId(1)).expect("it is a suspect").has_aborted
        };
        assert!(is_blamed("7 1\n", "7\nX", "0\n"));
        assert!(!is_blamed("7 5\n", "7\n", "0\n"), "a signal from outside");
        assert!(!is_blamed("7 1\n", "7\nX", "9\n"), "another group may have aborted");
        assert!(is_blamed("7 2\n", "7\nX", "9\n"), "a busy host always runs another command");
    }
}
