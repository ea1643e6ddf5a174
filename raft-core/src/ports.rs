//! The storage and network traits of an engine: log store, snapshot store and transport. The core
//! itself never calls them. They are defined here so that implementations depend on this crate
//! only.
//!
//! Storage must be reliable, and the network need not be. Each log write is atomic and durable when
//! it returns, and after an error every later write must fail. A snapshot counts only once it is
//! published, and older data may be removed only once the log's record of that snapshot is durable.
//! A transport never blocks, and drops the messages that it cannot send.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::error::Error;
use core::fmt::{Debug, Display};

use crate::{Entry, Envelope, Index, Knowledge, LogPosition, NodeId, Snapshot, Term, Write};

/// A durable log. One thread owns and writes it; readers work concurrently.
#[doc(alias("WAL", "Storage", "RaftLogStorage"))]
pub trait LogStore: Send + 'static {
    /// The error type. Its message names the file, the position and the cause.
    type Error: Display + Debug + Send + Sync + 'static;
    /// The type of the concurrent readers.
    type Reader: LogReader<Error = Self::Error>;

    /// Writes `writes` in order and makes them durable with one sync (group commit). Each write is
    /// atomic.
    ///
    /// After an error, every later call must fail. Entries before the base of a
    /// [`SnapshotMark`](crate::SnapshotMark) may be removed only once the mark is durable.
    ///
    /// The engine takes [`Write::knowledge`] out of the writes, and passes it to
    /// [`remember`](Self::remember).
    #[doc(alias("group commit", "fsync"))]
    fn persist(&mut self, writes: &[Write]) -> Result<(), Self::Error>;

    /// Returns whether every call takes only microseconds, as for a log in memory. The engine then
    /// writes on its own thread, which saves two thread switches. It asks once, at the start. If this
    /// is wrong, heartbeats are late. Always `false` by default.
    fn is_quick(&self) -> bool {
        false
    }

    /// Makes `knowledge` durable, and replaces the previous one. The default implementation
    /// discards it. A node that was restored from an old copy is then protected only until its next
    /// start, and the settings for [leases](crate::Config::lease) must not change across a restart.
    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), Self::Error> {
        let _ = knowledge;
        Ok(())
    }

    /// Returns the knowledge that was last [remembered](Self::remember), also before a restart.
    fn knowledge(&self) -> Knowledge {
        Knowledge::default()
    }

    /// Fails if a restart would no longer find this log, for example because its files were removed.
    /// The engine calls this about once a second, and stops after an error.
    fn check_presence(&mut self) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Takes a short step towards erasing the entries that were compacted or truncated, but still share
    /// a file with others. Returns whether that is complete. The engine calls this a few times within
    /// the greatest age of the log, and then about once a second until it returns true. It stops
    /// after an error. Does nothing by default.
    fn erase_dead_entries(&mut self) -> Result<bool, Self::Error> {
        Ok(true)
    }

    /// Returns a reader of the durable entries.
    fn reader(&self) -> Self::Reader;

    /// Closes the log. The default implementation drops it.
    fn close(self) -> Result<(), Self::Error>
    where
        Self: Sized,
    {
        Ok(())
    }
}

/// Reads durable entries.
pub trait LogReader: Clone + Send + Sync + 'static {
    /// The error type. Its message names the file, the position and the cause.
    type Error: Display + Debug + Send + Sync + 'static;

    /// Appends the entries `first..=last` to `entries`, up to `bytes_max` but at least one. Appends
    /// none if `first` is before the base of the log, where a snapshot has replaced the entries.
    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), Self::Error>;
}

/// The connections to the other nodes.
#[doc(alias("RaftNetwork", "RPC"))]
pub trait Transport: Send + Sync + 'static {
    /// Sends these messages and leaves `envelopes` empty. Keeps the order within each
    /// [`Lane`](crate::Lane) of each peer, although replies to appends need it only among themselves.
    /// Never blocks: messages that cannot be sent are dropped, because Raft tolerates message loss.
    fn send(&self, envelopes: &mut Vec<Envelope>);

    /// Returns whether `peer` is connected. Proposals are refused rather than forwarded to a peer
    /// that is not. A transport that cannot know returns true.
    fn is_reachable(&self, peer: NodeId) -> bool {
        let _ = peer;
        true
    }
}

/// An error of a snapshot store. Its message names the file, the position and the cause.
pub type SnapshotStoreError = Box<dyn Error + Send + Sync>;

/// The snapshots of one node. The newest [`SnapshotMark`](crate::SnapshotMark) in the log
/// determines which of them is valid.
pub trait SnapshotStore: Send + Sync + 'static {
    /// Returns the newest durable snapshot, or `None` if there is none.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the snapshot is damaged.
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError>;

    /// Starts writing a snapshot of this node's state, under a temporary name.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    fn build(&self, snapshot: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError>;

    /// Starts writing a snapshot from a peer, or resumes it if it is the same transfer. Drops any
    /// other incomplete transfer.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    fn receive(&self, offer: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError>;

    /// Starts writing a [stream](SnapshotSource::is_stream) from a peer. Its sink stays open while the
    /// transfer is resumed, and must delete its bytes if it is dropped before it is published.
    ///
    /// Returns `None` by default. The peer then writes a file, and sends that.
    fn receive_stream(
        &self,
        snapshot: &Snapshot,
    ) -> Option<Result<Box<dyn SnapshotSink>, SnapshotStoreError>> {
        let _ = snapshot;
        None
    }

    /// Removes all snapshots older than `last` and all incomplete ones. Call this only once the
    /// log's mark of the snapshot at `last` is durable.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    fn retain(&self, last: LogPosition) -> Result<(), SnapshotStoreError>;

    /// Works like [`retain`](Self::retain), but may keep for a replay the oldest snapshot at or after each
    /// index in `from`. The node never uses those snapshots again, and `retain` removes them.
    fn retain_with_past(
        &self,
        last: LogPosition,
        from: &[Index],
    ) -> Result<(), SnapshotStoreError> {
        let _ = from;
        self.retain(last)
    }

    /// Returns the free space on the disk of the log, in bytes. A leader keeps all new entries
    /// during a snapshot transfer, and aborts the transfer before they fill that space.
    ///
    /// Returns `None` by default, so that no transfer is aborted for lack of space.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// A durable snapshot of a state machine.
pub trait SnapshotSource: Send + Sync + 'static {
    /// Returns the description of the snapshot.
    fn snapshot(&self) -> &Snapshot;

    /// Returns the size in bytes.
    fn len_bytes(&self) -> u64;

    /// Returns the CRC-32C of all bytes.
    fn check(&self) -> u32;

    /// Reads bytes from `offset` into `into`, and returns their number.
    ///
    /// # Errors
    /// Returns an error if the disk fails or the data is damaged.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError>;

    /// Returns whether the state is encoded while it is read. A stream is read in order, and ends with a
    /// read of no bytes. Its length is that of the bytes read so far, and it has no checksum. A transport
    /// gets a stream only if it asks for streams. `false` by default.
    fn is_stream(&self) -> bool {
        false
    }

    /// Tells a stream that the receiver has the bytes before `offset`. The later ones can be read again.
    fn release(&self, offset: u64) {
        let _ = offset;
    }
}

/// A snapshot that is being written. If it is dropped before it is published, a received snapshot
/// is kept so that the transfer can resume, and any other is removed.
pub trait SnapshotSink: Send + 'static {
    /// Returns the number of bytes written so far.
    fn offset(&self) -> u64;

    /// Appends bytes.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotStoreError>;

    /// Makes the snapshot durable under its final name: syncs the file, renames it, and syncs the
    /// directory.
    ///
    /// # Errors
    /// Returns an error, and publishes nothing, if the disk fails or the bytes do not match the
    /// offer.
    fn publish(self: Box<Self>) -> Result<(), SnapshotStoreError>;
}

/// The description of a snapshot that precedes its transfer.
#[doc(alias = "InstallSnapshot")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOffer {
    /// The sender.
    pub from: NodeId,
    /// The term in which the sender leads.
    pub term: Term,
    /// The number of the transfer. A resumed transfer keeps its number.
    pub transfer: u64,
    /// The description of the snapshot.
    pub snapshot: Snapshot,
    /// The size in bytes.
    pub len_bytes: u64,
    /// The CRC-32C of all bytes.
    pub check: u32,
}
