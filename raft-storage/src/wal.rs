//! [`Wal`], the public handle of the write-ahead log. It passes each call to the writer of the
//! log's format: [`SingleLog`] or [`SharedLog`]. A log begins with a single group, and is converted
//! to a shared log when another group is first written.
//!
//! After the first failed write, the log refuses all further writes, because a second sync could
//! succeed although the data is lost.

pub(crate) mod create;
pub(crate) mod groups;
pub(crate) mod inspect;
mod open;
pub(crate) mod reader;
pub(crate) mod recovered;
pub(crate) mod set_aside;
pub(crate) mod take_back;

use std::io;
use std::path::Path;
use std::sync::Arc;

use kontiki_core::{GroupWrite, Index, Knowledge, LogStore, Membership, RepairTarget, Write};
use parking_lot::Mutex;

use crate::disk::DiskError;
use crate::error::{OpenError, WalError};
use crate::files::meter::WriteMeter;
use crate::files::store::Store;
use crate::format::state::State;
use crate::logs::shared::files::GroupFiles;
use crate::logs::shared::writer::SharedLog;
use crate::logs::single::SingleLog;
use crate::logs::single::map::Map;
use crate::options::Identity;
use crate::repair::scrub::Scrubber;
use crate::snapshots::Snapshots;
use reader::WalReader;

/// A write-ahead log in its own directory. The directory is locked until the `Wal` is dropped.
///
/// # Guarantees
/// - If [`persist`](LogStore::persist) returns `Ok`, its writes survive any crash or power cut.
/// - Otherwise its writes are recovered completely or not at all.
/// - After the first error, nothing more is written, and every later call returns that error.
///
/// # Panics
/// `persist` panics, before writing anything, if a write does not fit the log: it leaves a gap,
/// decreases the term, truncates before the start of the log, or changes the vote within a term.
/// After a panic in a write, `persist` and `remember` panic too.
#[doc(alias("write-ahead log", "RaftLog", "LogStore"))]
#[derive(Debug)]
pub struct Wal {
    writer: Writer,
    snapshots: Snapshots,
    /// Readers get this handle in either format, so that they keep working after a conversion.
    files: GroupFiles,
    /// Declared after the other files, because dropping it releases the lock.
    store: Store,
    /// Set during a write. If the write panics, the state is invalid, and the log refuses further
    /// writes.
    is_writing: bool,
    /// The first write error. All later writes fail with it.
    poison: Option<WalError>,
}

/// The writer of the format that the log has.
#[derive(Debug)]
enum Writer {
    /// The log has only ever had the root.
    Single(Box<SingleLog>),
    Shared(Box<SharedLog>),
}

impl Wal {
    /// Returns the identity of the log.
    pub fn identity(&self) -> Identity {
        self.store.meta.identity
    }

    /// Returns the initial members of the cluster; empty on a node that joined later.
    #[doc(alias = "bootstrap")]
    pub fn founders(&self) -> &Membership {
        &self.store.meta.founders
    }

    /// Returns the end of the log before it was damaged, or `None` once the log has reached it
    /// again.
    pub fn repair_target(&self) -> Option<RepairTarget> {
        self.store.meta.repair_target
    }

    /// Returns the snapshots of this log, which are in the same directory.
    pub fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    /// Returns the write counters. They can be read from any thread, and remain valid after the log
    /// is closed.
    pub fn meter(&self) -> Arc<WriteMeter> {
        Arc::clone(&self.store.meter)
    }

    /// Returns a scrubber, which looks for damage while the log is in use.
    pub fn scrubber(&self) -> Scrubber {
        Scrubber::new(self.map(), self.groups(), self.snapshots())
    }

    /// Returns the directory of the log.
    pub fn dir(&self) -> &Path {
        &self.store.dir
    }

    /// Returns true if the log has ever had another group than the root. Releases without groups
    /// refuse its directory.
    pub fn has_groups(&self) -> bool {
        matches!(self.writer, Writer::Shared(_))
    }

    /// Returns the entries and snapshots of the other groups.
    pub fn groups(&self) -> GroupFiles {
        self.files.clone()
    }

    /// Writes the writes of the root and those of the other groups, in order, as one batch (group
    /// commit). After a crash, the log contains either all or none of them. Changes of a removed
    /// replica are ignored. Most calls take one sync, and [some take more](crate#syncs). The root's
    /// knowledge is stored after the batch.
    ///
    /// Unlike [`persist`](LogStore::persist), this removes no snapshot. Call
    /// [`retain`](kontiki_core::SnapshotStore::retain) when you no longer need the older ones.
    ///
    /// The first write of another group converts the directory, which copies the entries of the
    /// root. A call that leaves more than half of the log unused also copies entries, until the log
    /// is within twice its [live bytes](GroupFiles::live_bytes) plus two segments.
    ///
    /// # Errors
    /// Returns an error if the disk fails now or failed earlier, or an entry to copy is damaged.
    ///
    /// # Panics
    /// Panics if a write does not fit its log, if a replica is written before it is created, or if
    /// it is created after its removal or beside another replica of its group.
    #[doc(alias("group commit", "multi-raft"))]
    pub fn persist_groups(
        &mut self,
        root: &[Write],
        groups: &[GroupWrite],
    ) -> Result<(), WalError> {
        self.check_usable()?;
        self.is_writing = true;
        let written = self.write(root, groups);
        self.is_writing = false;
        self.poison_on_error(written)?;
        match root.iter().rev().find_map(|write| write.knowledge.as_deref()) {
            Some(knowledge) => self.remember(knowledge),
            None => Ok(()),
        }
    }

    /// Records that the whole log is synced, and closes it. Dropping a `Wal` also closes it and
    /// loses nothing, but only `close` makes a later loss of whole sectors at the end of the log
    /// detectable.
    ///
    /// # Errors
    /// Returns an error if the disk fails now or failed earlier, or if an earlier write has
    /// panicked. Acknowledged writes are durable in each case.
    pub fn close(mut self) -> Result<(), WalError> {
        if let Some(error) = self.poison.take() {
            return Err(error);
        }
        // `check_usable` would panic again, which aborts the process if the caller is unwinding.
        if self.is_writing {
            let cause = io::Error::other("an earlier write has panicked; open the log again");
            return Err(DiskError::new("close", self.dir(), 0, cause).into());
        }
        match &mut self.writer {
            Writer::Single(log) => Ok(self.store.mark_synced(log.state.batch)?),
            Writer::Shared(log) => Ok(log.close(&mut self.store)?),
        }
    }

    /// Returns the error of an earlier write.
    fn check_usable(&self) -> Result<(), WalError> {
        self.poison.clone().map_or(Ok(()), Err)?;
        assert!(!self.is_writing, "the log cannot be used after an earlier panic");
        Ok(())
    }

    fn poison_on_error<T>(&mut self, written: Result<T, WalError>) -> Result<T, WalError> {
        written.inspect_err(|error| {
            // The state on disk is unknown now. A second sync could succeed although the kernel has
            // dropped the dirty pages.
            tracing::error!(%error, "the log accepts no more writes");
            self.poison = Some(error.clone());
        })
    }

    /// Makes the log a part of another cluster.
    pub(crate) fn set_cluster_id(&mut self, cluster_id: u64) -> Result<(), OpenError> {
        self.store.meta.identity.cluster_id = cluster_id;
        *self.store.meta.knowledge = Knowledge::default(); // It describes the old cluster.
        Ok(self.store.write_meta()?)
    }

    fn new(store: Store, writer: Writer) -> Self {
        let Store { disk, dir, meta, .. } = &store;
        let snapshots = Snapshots::new(Arc::clone(disk), dir, meta.first_cluster_id);
        let files = match &writer {
            Writer::Single(_) => GroupFiles::new(Arc::clone(disk), dir, meta.first_identity()),
            Writer::Shared(log) => log.files.clone(),
        };
        Self { writer, snapshots, files, store, is_writing: false, poison: None }
    }

    fn write(&mut self, root: &[Write], groups: &[GroupWrite]) -> Result<(), WalError> {
        match &mut self.writer {
            Writer::Shared(log) => log.persist(&mut self.store, root, groups),
            Writer::Single(log) if groups.is_empty() => log.persist(&mut self.store, root),
            Writer::Single(log) => {
                let shared = SharedLog::convert(&mut self.store, log, &self.files)?;
                self.writer = Writer::Shared(Box::new(shared));
                self.write(root, groups)
            }
        }
    }

    /// Returns the durable state of the root.
    pub(crate) fn root_state(&self) -> State {
        match &self.writer {
            Writer::Single(log) => log.state.clone(),
            Writer::Shared(log) => log.root_state(),
        }
    }

    /// Returns the map of the segments in format 1, of which a shared log has none.
    fn map(&self) -> Arc<Mutex<Map>> {
        match &self.writer {
            Writer::Single(log) => Arc::clone(&log.map),
            Writer::Shared(_) => Arc::new(Mutex::new(Map::starting_after(Index::ZERO))),
        }
    }
}

impl LogStore for Wal {
    type Error = WalError;
    type Reader = WalReader;

    /// Writes all of `writes` as one batch. After a crash, the log contains either all or none of
    /// them. Most calls take one sync, and [some take more](crate#syncs).
    ///
    /// The knowledge of a write is stored too. Once the mark of a snapshot is durable, the older snapshots
    /// are removed in the background.
    fn persist(&mut self, writes: &[Write]) -> Result<(), WalError> {
        self.persist_groups(writes, &[])?;
        if let Some(mark) = writes.iter().rev().find_map(|write| write.snapshot.as_deref()) {
            let (snapshots, mark) = (self.snapshots(), mark.clone());
            self.store.preallocator.remove_with(move || snapshots.remove_replaced(&mark));
        }
        Ok(())
    }

    /// Writes the knowledge to the meta files. Keeps an earlier repair target that is further.
    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), WalError> {
        self.check_usable()?;
        *self.store.meta.knowledge = knowledge.clone();
        let targets =
            [self.store.meta.repair_target, self.store.meta.knowledge.repair_target.take()];
        let target = targets.into_iter().flatten().max_by_key(|target| target.last);
        self.store.meta.repair_target =
            target.filter(|target| target.last > self.root_state().log.last());
        let written = self.store.write_meta().map_err(WalError::from);
        self.poison = written.clone().err();
        written
    }

    fn knowledge(&self) -> Knowledge {
        let mut knowledge = Knowledge::clone(&self.store.meta.knowledge);
        knowledge.repair_target = self.store.meta.repair_target;
        knowledge
    }

    fn check_presence(&mut self) -> Result<(), WalError> {
        let checked = self.store.check_presence().map_err(WalError::from);
        self.poison_on_error(checked)
    }

    /// Begins a new segment, so that the earlier ones can be removed. A log with groups then copies the
    /// live entries out of those, about 4 MiB in each call. A log of one group leaves them until
    /// all their entries are compacted.
    fn erase_dead_entries(&mut self) -> Result<bool, WalError> {
        self.check_usable()?;
        self.is_writing = true;
        let purged = match &mut self.writer {
            Writer::Single(log) => log.purge(&mut self.store).map(|()| true),
            Writer::Shared(log) => log.purge(&mut self.store),
        };
        self.is_writing = false;
        self.poison_on_error(purged)
    }

    fn close(self) -> Result<(), WalError> {
        Self::close(self)
    }

    fn reader(&self) -> WalReader {
        WalReader { map: self.map(), files: self.groups() }
    }
}
