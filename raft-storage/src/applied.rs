//! [`AppliedState`] performs the effects `Apply` and `Install` for a state that lives in memory. It
//! is for programs that drive the core from an event loop of their own.
//!
//! The effects may wait in a queue while the log moves on. If the leader sends a snapshot meanwhile,
//! the log drops the entries and the snapshot that the waiting effects name. Those effects are then
//! skipped, because the core follows each such change of the log with another `Install`.

use std::io::{self, Read};

use kontiki_core::{
    Entry, Event, Index, LogPosition, LogReader, LogStore, Payload, Saved, Snapshot,
    SnapshotSource, SnapshotStore, SnapshotStoreError,
};

use crate::error::{SnapshotError, WalError};
use crate::snapshots::{SnapshotFile, Snapshots};
use crate::wal::Wal;
use crate::wal::reader::WalReader;
use crate::wal::recovered::Recovered;

/// The size of the entries that are read at once.
const READ_BYTES_MAX: usize = 1 << 20;

/// A replicated state that lives in memory. Its default is the state before the first command.
pub trait MemoryState: Default {
    /// The result of a command.
    type Response;

    /// Applies a committed command. The result may depend only on the state and the command.
    fn apply(&mut self, command: &[u8]) -> Self::Response;

    /// Decodes a state from the bytes that some member has written to a snapshot.
    ///
    /// # Errors
    /// Returns an error if the bytes cannot be read or decoded.
    fn decode(snapshot: &mut dyn Read) -> io::Result<Self>;
}

/// A state together with the index of the last entry in it.
///
/// Only [`apply`](Self::apply) and [`install`](Self::install) change the two, so the state gets each
/// command exactly once. Both block on the disk. Call them in the order of the core's effects, and
/// pass the events that they return to the core.
#[derive(Debug)]
pub struct AppliedState<S> {
    state: S,
    index: Index,
    /// The last index of the last effect. It exceeds `index` after an effect was skipped.
    requested: Index,
    log: WalReader,
    snapshots: Snapshots,
}

/// The reason why an effect was not performed. Stop the node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The effect does not follow the previous one. The state is unchanged.
    #[error(
        "the effect at index {found} does not follow the previous one, which ended at index \
         {previous}; perform each Apply and Install once, in the order in which the core returns them"
    )]
    OutOfOrder {
        /// The last index of the previous effect.
        previous: Index,
        /// The first index of an `Apply`, or the last index of an `Install` or of a snapshot.
        found: Index,
    },
    /// The log or the snapshot cannot be read.
    #[error(transparent)]
    Storage(#[from] WalError),
    /// A snapshot cannot be written.
    #[error(transparent)]
    Save(SnapshotStoreError),
    /// [`MemoryState::decode`] has failed.
    #[error("cannot decode the snapshot at index {index}; run a release that knows its encoding")]
    Decode {
        /// The last index of the snapshot.
        index: Index,
        /// The error of the state.
        source: io::Error,
    },
}

impl<S: MemoryState> AppliedState<S> {
    /// Returns the empty state, and the matching argument for
    /// [`Raft::restore`](kontiki_core::Raft::restore). The first effects of the core rebuild the state
    /// from the snapshot and the log.
    pub fn start(wal: &Wal, recovered: Recovered) -> (Self, Saved) {
        let applied = Self {
            state: S::default(),
            index: Index::ZERO,
            requested: Index::ZERO,
            log: wal.reader(),
            snapshots: wal.snapshots(),
        };
        (applied, recovered.into_saved(Index::ZERO))
    }

    /// Returns the state.
    pub fn state(&self) -> &S {
        &self.state
    }

    /// Returns the index of the last entry in the state. Compare the index of a read with this one.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Performs [`Effect::Apply`](kontiki_core::Effect::Apply), and passes the index and the response
    /// of each command to `respond`. Commands that a snapshot has replaced get no response.
    ///
    /// # Errors
    /// Returns an error if `first` does not follow the previous effect, or if the log cannot be read.
    pub fn apply(
        &mut self,
        first: Index,
        last: Index,
        mut respond: impl FnMut(Index, S::Response),
    ) -> Result<Event, ApplyError> {
        if first != self.requested.next() || last < first {
            return Err(ApplyError::OutOfOrder { previous: self.requested, found: first });
        }
        self.requested = last;
        while self.index < last {
            let entries = self.read(self.index.next(), last)?;
            if entries.is_empty() {
                break; // A snapshot has replaced the entries.
            }
            for entry in entries {
                if let Payload::Command(command) = &entry.payload {
                    respond(entry.index, self.state.apply(command));
                }
                self.index = entry.index;
            }
        }
        Ok(Event::Applied(self.index))
    }

    /// Performs [`Effect::Install`](kontiki_core::Effect::Install): replaces the state by the snapshot
    /// that ends at `last`, even if a newer snapshot exists.
    ///
    /// # Errors
    /// Returns an error if an earlier effect has reached `last`, or if the snapshot is missing or
    /// cannot be read or decoded. The state is unchanged then.
    pub fn install(&mut self, last: LogPosition) -> Result<Event, ApplyError> {
        if last.index <= self.requested {
            return Err(ApplyError::OutOfOrder { previous: self.requested, found: last.index });
        }
        match self.snapshots.at(last) {
            Ok(file) => {
                self.state = decode(&file)?;
                self.index = last.index;
            }
            Err(SnapshotError::Missing { .. }) if self.is_compacted(last.index.next()) => {}
            Err(error) => return Err(WalError::from(error).into()),
        }
        self.requested = last.index;
        Ok(Event::Applied(self.index))
    }

    /// Writes a snapshot of the state, so that the core can compact the log. Get `snapshot` from
    /// [`Raft::snapshot_at`](kontiki_core::Raft::snapshot_at), with the last index of the last effect, and pass
    /// the bytes that [`MemoryState::decode`] reads.
    ///
    /// Returns `None` if a snapshot from the leader has replaced the entries of that effect.
    ///
    /// # Errors
    /// Returns an error if the last effect has ended at another index, or if the disk fails.
    pub fn save(&self, snapshot: Snapshot, encoded: &[u8]) -> Result<Option<Event>, ApplyError> {
        if snapshot.last.index != self.requested {
            let found = snapshot.last.index;
            return Err(ApplyError::OutOfOrder { previous: self.requested, found });
        }
        if self.index < self.requested {
            return Ok(None);
        }
        let written = self.snapshots.build(&snapshot).and_then(|mut sink| {
            sink.write(encoded)?;
            sink.publish()
        });
        written.map_err(ApplyError::Save)?;
        Ok(Some(Event::SnapshotTaken(snapshot)))
    }

    fn read(&self, first: Index, last: Index) -> Result<Vec<Entry>, WalError> {
        let mut entries = Vec::new();
        self.log.read(first, last, READ_BYTES_MAX, &mut entries)?;
        Ok(entries)
    }

    fn is_compacted(&self, index: Index) -> bool {
        self.read(index, index).is_ok_and(|entries| entries.is_empty())
    }
}

fn decode<S: MemoryState>(file: &SnapshotFile) -> Result<S, ApplyError> {
    // Verified first, so that damage is not blamed on the encoding, and a decoder cannot overlook it.
    file.verify().map_err(WalError::from)?;
    let index = file.snapshot().last.index;
    S::decode(&mut FileReader { file, offset: 0 })
        .map_err(|source| ApplyError::Decode { index, source })
}

/// Reads a snapshot from its beginning.
struct FileReader<'a> {
    file: &'a SnapshotFile,
    offset: u64,
}

impl Read for FileReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(self.offset, into).map_err(io::Error::other)?;
        self.offset += count as u64;
        Ok(count)
    }
}
