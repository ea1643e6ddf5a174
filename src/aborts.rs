//! The files in a data directory that name a command which ends the process, and that have it skipped.
//!
//! ```text
//!   executing-{group}              the index of a watched command while it runs, and zero in between
//!   aborted-{group}                the index in which earlier runs have ended, and their number
//!   skip-{group}-{index}           empty; written by `kontiki debug skip`
//! ```
//! Numbers are decimal. The first two files are never synced, because they must outlive only the process. The
//! rules are in the driver's `app/replica/aborts.rs`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, mem};

use kontiki_core::{GroupId, Index, ReplicaId};
use kontiki_driver::View;
use kontiki_driver::protocol::{AbortNote, AnyApp};
use kontiki_storage::{Access, Disk, DiskFile, read_full, write_full};

const EXECUTING: &str = "executing-";
const ABORTED: &str = "aborted-";
const SKIP: &str = "skip-";

/// The notes about aborts in one data directory.
pub struct Aborts {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The files that were there at the start.
    names: Vec<String>,
}

/// The entry in which the last runs of a replica have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Named {
    /// The index of the entry.
    pub index: Index,
    /// The number of those runs.
    pub runs: u64,
}

struct NoteFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Closed between batches, because a host may watch thousands of replicas.
    open: Option<Arc<dyn DiskFile>>,
    is_set: bool,
    /// The file with the notes of earlier runs, if there is one.
    earlier: Option<PathBuf>,
}

impl Named {
    /// Returns whether the command is the probable cause. A kill, or a lack of memory, may hit any command
    /// once.
    pub fn is_repeated(self) -> bool {
        self.runs >= 2
    }
}

impl Aborts {
    /// Lists the files.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn find(disk: Arc<dyn Disk>, dir: &Path) -> io::Result<Self> {
        let mut names = disk.list(dir)?;
        names.retain(|name| [EXECUTING, ABORTED, SKIP].iter().any(|start| name.starts_with(start)));
        Ok(Self { disk, dir: dir.to_owned(), names })
    }

    /// Returns the entry in which the last runs of a group's replica have ended, if that was watched.
    pub fn named(&self, group: GroupId) -> Option<Named> {
        let earlier =
            self.read(ABORTED, group).map(|[index, runs]| Named { index: Index(index), runs });
        let Some([index @ (1..)]) = self.read(EXECUTING, group) else { return earlier };
        let runs =
            earlier.filter(|earlier| earlier.index.0 == index).map_or(0, |earlier| earlier.runs);
        Some(Named { index: Index(index), runs: runs.saturating_add(1) })
    }

    /// Lets the next starts skip the command in an entry.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn skip(&self, group: GroupId, index: Index) -> io::Result<PathBuf> {
        let path = self.dir.join(format!("{}-{index}", name(SKIP, group)));
        self.disk.create(&path)?.sync_data()?;
        self.disk.sync_dir(&self.dir).map(|()| path)
    }

    /// Prepares a replica that has not seen its log yet, and reports the notes of its earlier runs.
    pub(crate) fn watch(&self, ReplicaId { group, member }: ReplicaId, view: &View<dyn AnyApp>) {
        let skipped = self.skipped(group);
        let named = self.named(group);
        let [path, earlier] = [EXECUTING, ABORTED].map(|start| self.dir.join(name(start, group)));
        // Ignore errors: a node that cannot write its notes can still serve.
        if self.names.contains(&name(EXECUTING, group)) {
            drop(self.disk.remove(&path));
        }
        if let Some(named @ Named { index, runs }) = named {
            let text = format!("{index} {runs}\n");
            drop(
                self.disk.create(&earlier).and_then(|file| write_full(&*file, text.as_bytes(), 0)),
            );
            if !skipped.contains(&index) {
                self.report(group, named);
            }
        }
        let earlier = named.map(|_| earlier);
        let note =
            NoteFile { disk: Arc::clone(&self.disk), path, open: None, is_set: false, earlier };
        view.change(|replica| replica.watch_aborts(member.get(), Box::new(note), skipped));
    }

    fn report(&self, group: GroupId, named @ Named { index, runs }: Named) {
        if !named.is_repeated() {
            return tracing::warn!(%group, %index, "an earlier run ended while it executed a command");
        }
        let flag =
            if group == GroupId::ROOT { String::new() } else { format!(" --group {}", group.0) };
        let remedy = format!("kontiki debug skip {} {index}{flag}", self.dir.display());
        tracing::error!(%group, %index, runs, remedy, "a command ends the process at each start");
    }

    fn read<const COUNT: usize>(&self, start: &str, group: GroupId) -> Option<[u64; COUNT]> {
        let name = self.names.iter().find(|found| **found == name(start, group))?;
        let mut text = [0; 64];
        let len =
            read_full(&*self.disk.open(&self.dir.join(name), Access::Read).ok()?, &mut text, 0)
                .ok()?;
        let numbers = str::from_utf8(&text[..len]).ok()?.split_whitespace().map(str::parse);
        numbers.collect::<Result<Vec<u64>, _>>().ok()?.try_into().ok()
    }

    fn skipped(&self, group: GroupId) -> Vec<Index> {
        let start = name(SKIP, group) + "-";
        self.names
            .iter()
            .filter_map(|file| file.strip_prefix(&start)?.parse().ok().map(Index))
            .collect()
    }
}

/// Errors are ignored, because a node that cannot write its note can still serve.
impl AbortNote for NoteFile {
    fn set(&mut self, index: Option<Index>) {
        if !mem::replace(&mut self.is_set, index.is_some()) && index.is_none() {
            return;
        }
        if self.open.is_none() {
            self.open = self.disk.create(&self.path).ok();
        }
        if let Some(file) = &self.open {
            // Each note has the same length, so that it overwrites all of the previous one.
            drop(write_full(
                &**file,
                format!("{:020}\n", index.unwrap_or_default().0).as_bytes(),
                0,
            ));
        }
    }

    fn pause(&mut self) {
        if self.open.take().is_some() {
            drop(self.disk.remove(&self.path));
        }
    }

    fn end(&mut self) {
        if let Some(earlier) = self.earlier.take() {
            drop(self.disk.remove(&earlier));
        }
    }
}

fn name(start: &str, group: GroupId) -> String {
    format!("{start}{}", group.0)
}
