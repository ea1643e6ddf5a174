//! The receiving side of InstallSnapshot for a replica with tables. A stream goes straight into the
//! database, so its rows are written once. Only backups need files.
//!
//! A received state counts only once it is published. The newest snapshot is the later of that
//! state and the newest file, and the file if they end at the same index. A received state has no
//! bytes to read: the replica installs it from the database.

use std::sync::Arc;

use kontiki_core::{
    Index, LogPosition, ReplicaId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, SnapshotStoreError,
};

use super::database::{Database, Received, Space};
use super::stream::{Destination, Incoming};

type Result<T> = std::result::Result<T, SnapshotStoreError>;

struct TableSnapshots {
    database: Arc<Database>,
    id: ReplicaId,
    files: Arc<dyn SnapshotStore>,
}

/// A stream that is arriving. Dropping it deletes its rows.
struct IncomingSnapshot {
    database: Arc<Database>,
    id: ReplicaId,
    snapshot: Snapshot,
    space: Arc<Space>,
    rows: Incoming,
    image: Vec<u8>,
    offset: u64,
}

impl Database {
    /// Returns the snapshot store of a replica with tables, which keeps its files in `files`.
    pub fn snapshots(
        self: &Arc<Self>,
        id: ReplicaId,
        files: Arc<dyn SnapshotStore>,
    ) -> Arc<dyn SnapshotStore> {
        Arc::new(TableSnapshots { database: Arc::clone(self), id, files })
    }
}

impl SnapshotStore for TableSnapshots {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>> {
        let Some(received) = self.database.newest_received(self.id) else {
            return self.files.newest();
        };
        // Ignore the error: a damaged file is not needed now.
        let file = self.files.newest().ok().flatten();
        let file = file.filter(|file| file.snapshot().last.index >= received.snapshot.last.index);
        Ok(file.or(Some(received)))
    }

    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>> {
        self.files.build(snapshot)
    }

    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>> {
        self.files.receive(offer)
    }

    fn receive_stream(&self, snapshot: &Snapshot) -> Option<Result<Box<dyn SnapshotSink>>> {
        let space = self.database.new_space();
        Some(Ok(Box::new(IncomingSnapshot {
            database: Arc::clone(&self.database),
            id: self.id,
            snapshot: snapshot.clone(),
            rows: Incoming::new(Destination::Store(Arc::clone(&space))),
            space,
            image: Vec::new(),
            offset: 0,
        })))
    }

    fn retain(&self, last: LogPosition) -> Result<()> {
        self.database.retain_received(self.id, last.index)?;
        self.files.retain(last)
    }

    fn retain_with_past(&self, last: LogPosition, from: &[Index]) -> Result<()> {
        self.database.retain_received(self.id, last.index)?;
        self.files.retain_with_past(last, from)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.files.free_bytes()
    }
}

impl SnapshotSink for IncomingSnapshot {
    fn offset(&self) -> u64 {
        self.offset
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        if !bytes.is_empty() {
            self.image.extend(self.rows.push(bytes)?);
            self.offset += bytes.len() as u64;
        }
        Ok(())
    }

    fn publish(self: Box<Self>) -> Result<()> {
        let Self { database, id, snapshot, space, mut rows, mut image, .. } = *self;
        image.extend(rows.push(&[])?);
        let size = rows.finish().size;
        Ok(database.add_received(id, Received { snapshot, image, space, size })?)
    }
}

/// The replica installs a received state from the database, and reads none of its bytes.
impl SnapshotSource for Received {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.image.len() as u64 + self.size.bytes
    }

    fn check(&self) -> u32 {
        0
    }

    fn read_at(&self, _: u64, _: &mut [u8]) -> Result<usize> {
        Err("the snapshot was received into the tables, and has no file".into())
    }
}
