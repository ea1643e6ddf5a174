//! Concurrent access to a shared log: the handles with which other threads read the entries of a
//! group, and read and write its snapshots.
//!
//! A handle belongs to one replica, and never reaches a later replica of the same group. Reads see
//! only durable entries, and verify their checksums. A removed replica gets no new snapshot.

use std::cmp::Reverse;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kontiki_core::{
    Entry, GroupId, Index, LogPosition, LogReader, ReplicaId, Snapshot, SnapshotOffer,
    SnapshotSink, SnapshotSource, SnapshotStore, SnapshotStoreError,
};
use parking_lot::{Mutex, MutexGuard};

use crate::disk::Disk;
use crate::error::{Damage, WalError};
use crate::files::segment::Segment;
use crate::files::stream::{Stop, Stream};
use crate::logs::shared::index::{EntryIndex, SegmentRead};
use crate::logs::shared::record::{Record, Subject};
use crate::options::Identity;
use crate::snapshots::Snapshots;
use crate::snapshots::groups::SnapshotDirs;

/// The entries and snapshots of the groups of a log. Cheap to clone, and usable from any thread
/// while the log is written, also for a replica that is not durable yet.
#[derive(Clone, Debug)]
pub struct GroupFiles(Arc<Files>);

#[derive(Debug)]
struct Files {
    /// The identity of the log when it was created.
    identity: Identity,
    index: Mutex<EntryIndex>,
    /// Set once the index has the entries of the root.
    has_root: AtomicBool,
    /// The wrapper keeps `WalReader` unwind safe, which never uses the disk through this field.
    snapshot_dirs: AssertUnwindSafe<SnapshotDirs>,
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
        let snapshot_dirs = SnapshotDirs::new(disk, dir, identity.cluster_id);
        Self(Arc::new(Files {
            identity,
            index: Mutex::default(),
            has_root: AtomicBool::new(false),
            snapshot_dirs: AssertUnwindSafe(snapshot_dirs),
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

    pub(crate) fn root(&self) -> ReplicaId {
        ReplicaId { group: GroupId::ROOT, member: self.0.identity.node_id }
    }

    pub(crate) fn has_root(&self) -> bool {
        self.0.has_root.load(Ordering::Acquire)
    }

    pub(crate) fn serve_root(&self) {
        self.0.has_root.store(true, Ordering::Release);
    }

    pub(crate) fn index(&self) -> MutexGuard<'_, EntryIndex> {
        self.0.index.lock()
    }

    pub(crate) fn snapshot_dirs(&self) -> &SnapshotDirs {
        &self.0.snapshot_dirs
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
        let reads = self.files.index().locate(self.replica, first, last, bytes_max)?;
        reads.iter().try_for_each(|read| read.read(|_, entry| entries.push(entry)))
    }
}

impl SegmentRead {
    /// Reads the entries in order.
    pub(crate) fn read(&self, mut sink: impl FnMut(ReplicaId, Entry)) -> Result<(), WalError> {
        let mut stream = Stream::new(&self.segment, 0);
        for &(replica, index, stream_offset) in &self.entries {
            stream.seek(stream_offset);
            let entry = read_entry(&mut stream, replica, index).map_err(|stop| {
                let (offset, reason) = match stop.into_damage() {
                    Ok(damage) => damage,
                    Err(error) => return WalError::from(error),
                };
                let reason = format!("{reason}, in entry {index} of group {}", replica.group);
                Damage::new(&self.segment.path, offset, reason).into()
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

/// The snapshots of one replica.
struct GroupSnapshots {
    files: GroupFiles,
    replica: ReplicaId,
}

impl GroupSnapshots {
    /// Creates the directory, unless the replica was removed.
    fn writable(&self) -> Result<Snapshots, SnapshotStoreError> {
        let ReplicaId { group, member } = self.replica;
        if self.files.index().is_removed(self.replica) {
            return Err(
                format!("member {member} of group {group} was removed from this host").into()
            );
        }
        Ok(self.files.snapshot_dirs().writable(self.replica)?)
    }
}

impl SnapshotStore for GroupSnapshots {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        self.files.snapshot_dirs().of(self.replica).newest()
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        self.writable()?.build(snapshot)
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        self.writable()?.receive(offer)
    }

    fn receive_stream(
        &self,
        snapshot: &Snapshot,
    ) -> Option<Result<Box<dyn SnapshotSink>, SnapshotStoreError>> {
        Some(self.build(snapshot))
    }

    fn retain(&self, last: LogPosition) -> Result<(), SnapshotStoreError> {
        self.retain_with_past(last, &[])
    }

    fn retain_with_past(
        &self,
        last: LogPosition,
        from: &[Index],
    ) -> Result<(), SnapshotStoreError> {
        let retained = self.files.snapshot_dirs().of(self.replica).retain_with_past(last, from);
        // The log may be deleting the same files.
        if self.files.index().is_removed(self.replica) { Ok(()) } else { retained }
    }

    fn free_bytes(&self) -> Option<u64> {
        self.files.snapshot_dirs().free_bytes()
    }
}
