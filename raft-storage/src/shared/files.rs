//! The handles with which other threads use the files of the groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kontiki_core::{Entry, GroupId, Index, LogPosition, LogReader, ReplicaId, SnapshotStore};

use super::index::{EntryIndex, Wanted};
use super::record::{Record, Subject};
use super::snapshots::GroupSnapshots;
use crate::disk::Disk;
use crate::error::{Damage, WalError};
use crate::options::Identity;
use crate::segment::Segment;
use crate::snapshots::WeakSnapshots;
use crate::stream::{Stop, Stream};

/// The entries and snapshots of the groups of a log. Cheap to clone, and usable from any thread
/// while the log is written, also for a replica that is not durable yet.
#[derive(Clone, Debug)]
pub struct GroupFiles(pub(super) Arc<Files>);

#[derive(Debug)]
pub(super) struct Files {
    /// The wrapper keeps `WalReader` unwind safe, which never uses the disk through this field.
    pub(super) disk: AssertUnwindSafe<Arc<dyn Disk>>,
    pub(super) dir: PathBuf,
    /// The identity of the log when it was created.
    identity: Identity,
    index: Mutex<EntryIndex>,
    /// Set once the index has the entries of the root.
    has_root: AtomicBool,
    /// The snapshot directories that are in use.
    snapshots: Mutex<BTreeMap<ReplicaId, WeakSnapshots>>,
}

impl GroupFiles {
    /// Returns a reader of the entries of one replica. Before the replica is created and after it
    /// is removed, every read fails with [`WalError::Absent`].
    pub fn reader(&self, replica: ReplicaId) -> GroupReader {
        GroupReader { files: self.clone(), replica }
    }

    /// Returns the snapshots of one replica. Their directory is created with the first snapshot,
    /// and deleted after the replica is removed. New snapshots are refused from then on.
    pub fn snapshots(&self, replica: ReplicaId) -> Arc<dyn SnapshotStore> {
        Arc::new(GroupSnapshots { files: self.clone(), replica })
    }

    /// Returns the size on disk of the entries of all groups, including the root: 48 bytes and the
    /// payload for each. Returns zero until the log [has groups](crate::Wal::has_groups).
    pub fn live_bytes(&self) -> u64 {
        self.index().space().live_bytes
    }

    /// Returns up to `count` replicas with their live bytes, the largest first. Leaves out the root
    /// and replicas without entries. Takes time in proportion to the number of replicas.
    pub fn largest(&self, count: usize) -> Vec<(ReplicaId, u64)> {
        let sizes = self.largest_with_root(count.saturating_add(1)).into_iter();
        sizes.filter(|(id, _)| id.group != GroupId::ROOT).take(count).collect()
    }

    /// Works like [`largest`](Self::largest), but treats the root like any other replica.
    pub fn largest_with_root(&self, count: usize) -> Vec<(ReplicaId, u64)> {
        let mut sizes: Vec<_> = self.index().sizes().filter(|(_, bytes)| *bytes > 0).collect();
        let rank = |(replica, bytes): &(ReplicaId, u64)| (Reverse(*bytes), *replica);
        if count < sizes.len() {
            sizes.select_nth_unstable_by_key(count, rank);
            sizes.truncate(count);
        }
        sizes.sort_unstable_by_key(rank);
        sizes
    }

    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, identity: Identity) -> Self {
        Self(Arc::new(Files {
            disk: AssertUnwindSafe(disk),
            dir: dir.to_owned(),
            identity,
            index: Mutex::default(),
            has_root: AtomicBool::new(false),
            snapshots: Mutex::default(),
        }))
    }

    /// Returns the identity that segments and snapshots contain.
    pub(crate) fn identity(&self) -> Identity {
        self.0.identity
    }

    /// Returns the reader of the root, once its entries are in the shared log.
    pub(crate) fn root_reader(&self) -> Option<GroupReader> {
        self.has_root().then(|| self.reader(self.root()))
    }

    /// Returns the first full segment whose number is at least `number`.
    pub(crate) fn full_segment(&self, number: u64) -> Option<Arc<Segment>> {
        let mut index = self.index();
        let found = index.space().full().find(|(_, usage)| usage.segment.number >= number);
        found.map(|(_, usage)| Arc::clone(&usage.segment))
    }

    pub(super) fn root(&self) -> ReplicaId {
        ReplicaId { group: GroupId::ROOT, member: self.0.identity.node_id }
    }

    pub(super) fn has_root(&self) -> bool {
        self.0.has_root.load(Ordering::Acquire)
    }

    pub(super) fn serve_root(&self) {
        self.0.has_root.store(true, Ordering::Release);
    }

    pub(super) fn index(&self) -> MutexGuard<'_, EntryIndex> {
        self.0.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn open_snapshots(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, WeakSnapshots>> {
        self.0.snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads the persisted entries of one replica, never those of another generation. Cheap to clone.
/// Every read verifies the checksums of the entries it returns.
#[derive(Clone, Debug)]
pub struct GroupReader {
    files: GroupFiles,
    replica: ReplicaId,
}

impl LogReader for GroupReader {
    type Error = WalError;

    /// Reads from one consistent version of the log.
    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), WalError> {
        let runs = self.files.index().locate(self.replica, first, last, bytes_max)?;
        runs.iter().try_for_each(|run| run.read(|_, entry| entries.push(entry)))
    }
}

impl Wanted {
    /// Reads the entries in order.
    pub(super) fn read(&self, mut sink: impl FnMut(ReplicaId, Entry)) -> Result<(), WalError> {
        let mut stream = Stream::new(&self.segment, 0);
        for &(replica, index, stream_offset) in &self.entries {
            stream.seek(stream_offset);
            let entry = read_entry(&mut stream, replica, index).map_err(|stop| {
                let (offset, reason) = match stop.into_damage() {
                    Ok(damage) => damage,
                    Err(error) => return WalError::from(error),
                };
                let reason = format!("{reason}, in entry {index} of group {}", replica.group);
                let file = self.segment.path.clone();
                Damage { file, offset, reason, intact: LogPosition::ZERO }.into()
            })?;
            sink(replica, entry);
        }
        Ok(())
    }
}

fn read_entry(stream: &mut Stream<'_>, replica: ReplicaId, index: Index) -> Result<Entry, Stop> {
    let offset = stream.offset();
    let record = Record::read(stream)?;
    if record.subject != Subject::Entry(replica) || record.frame.position.index != index {
        return Err(Stop::Bad { offset, reason: "the record is not the expected entry" });
    }
    record.read_entry(stream)
}
