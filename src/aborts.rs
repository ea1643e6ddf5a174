//! The files in a data directory that name a command which ends the process, and that have it skipped.
//!
//! ```text
//!   executing-{group}                    the index of a watched command, while it runs
//!   skip-{group}-{term}-{index}          empty; written by `kontiki debug skip`
//! ```
//! Numbers are decimal. The first file is never synced, because it must outlive only the process. The rules
//! are in the driver's `app/replica/aborts.rs`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{GroupId, Index, LogPosition, ReplicaId, Term};
use kontiki_driver::View;
use kontiki_driver::protocol::{AbortNote, AnyApp};
use kontiki_storage::{Access, Disk, DiskFile, read_full, write_full};

const EXECUTING: &str = "executing-";
const SKIP: &str = "skip-";
/// The number of digits in a note, so that each one overwrites all of the previous one.
const DIGITS: usize = 20;

/// Those files in one data directory.
pub struct Aborts {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The files that were there at the start.
    names: Vec<String>,
}

struct NoteFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Closed between batches, because a host may watch thousands of replicas.
    open: Option<Arc<dyn DiskFile>>,
    /// True if the previous run has left the file.
    is_left_over: bool,
}

impl Aborts {
    /// Lists the files.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn find(disk: Arc<dyn Disk>, dir: &Path) -> io::Result<Self> {
        let mut names = disk.list(dir)?;
        names.retain(|name| name.starts_with(EXECUTING) || name.starts_with(SKIP));
        Ok(Self { disk, dir: dir.to_owned(), names })
    }

    /// Returns the entry in which the last run of a group's replica has ended, if that was watched.
    pub fn named(&self, group: GroupId) -> Option<Index> {
        let name = note_name(group);
        self.names.iter().find(|found| **found == name)?;
        let mut digits = [0; DIGITS];
        read_full(&*self.disk.open(&self.dir.join(name), Access::Read).ok()?, &mut digits, 0)
            .ok()?;
        str::from_utf8(&digits).ok()?.parse().ok().map(Index)
    }

    /// Lets the next starts skip the command in an entry.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn skip(&self, group: GroupId, entry: LogPosition) -> io::Result<PathBuf> {
        let path = self.dir.join(format!("{SKIP}{}-{}-{}", group.0, entry.term.0, entry.index.0));
        self.disk.create(&path)?.sync_data()?;
        self.disk.sync_dir(&self.dir).map(|()| path)
    }

    /// Prepares a replica that has not seen its log yet, and reports the note of its previous run.
    pub(crate) fn watch(&self, replica: ReplicaId, view: &View<dyn AnyApp>) {
        let ReplicaId { group, member } = replica;
        let skipped = self.skipped(group);
        let named = self.named(group);
        if let Some(index) = named.filter(|named| skipped.iter().all(|entry| entry.index != *named))
        {
            let flag = if group == GroupId::ROOT {
                String::new()
            } else {
                format!(" --group {}", group.0)
            };
            tracing::error!(
                %group,
                %index,
                remedy = format!("kontiki debug skip {} {index}{flag}", self.dir.display()),
                "the previous run ended while it executed a command; if that repeats, skip the command"
            );
        }
        let name = note_name(group);
        let note = NoteFile {
            disk: Arc::clone(&self.disk),
            path: self.dir.join(&name),
            open: None,
            is_left_over: self.names.contains(&name),
        };
        view.change(|replica| replica.watch_aborts(member.get(), Box::new(note), skipped));
    }

    fn skipped(&self, group: GroupId) -> Vec<LogPosition> {
        let parse = |name: &String| {
            let (term, index) =
                name.strip_prefix(&format!("{SKIP}{}-", group.0))?.split_once('-')?;
            Some(LogPosition { term: Term(term.parse().ok()?), index: Index(index.parse().ok()?) })
        };
        self.names.iter().filter_map(parse).collect()
    }
}

/// Errors are ignored, because a node that cannot write its note can still serve.
impl AbortNote for NoteFile {
    fn set(&mut self, index: Index) {
        if self.open.is_none() {
            self.open = self.disk.create(&self.path).ok();
        }
        if let Some(file) = &self.open {
            drop(write_full(&**file, format!("{:0DIGITS$}\n", index.0).as_bytes(), 0));
        }
    }

    fn clear(&mut self) {
        if self.open.take().is_some() {
            self.is_left_over = false;
            drop(self.disk.remove(&self.path));
        }
    }
}

impl Drop for NoteFile {
    fn drop(&mut self) {
        if self.is_left_over {
            drop(self.disk.remove(&self.path));
        }
    }
}

fn note_name(group: GroupId) -> String {
    format!("{EXECUTING}{}", group.0)
}
