//! Reversible repairs: an undo file describes the logs as they were before a repair truncated them.
//!
//! A repair cannot know whether a read error is permanent. So it overwrites and deletes nothing
//! that the former log needs, and first writes an undo file. Each start then tries to read the
//! former log again (`wal/take_back.rs`). The files are deleted once no replica has a *repair
//! target*: a former end of its log that it has yet to reach again.
//!
//! Only a repair after a read error or a lost snapshot gets an undo file, because wrong bytes in a
//! segment stay wrong.
//!
//! ```text
//!   {sequence:016x}-{segment:016x}.undo      a shared log keeps its segments up to that one
//!
//!    0  preamble, magic "KONTUNDO"
//!   16  disk incarnation   u64
//!   24  for each log:  group, member, cause (0 entries, 1 snapshot), format (0 single, 1 shared): u64 each;
//!                      then the number of the repair as u64, or the state after its length as u32
//!       a CRC-32C of all preceding bytes
//! ```

use std::path::{Path, PathBuf};

use kontiki_core::{GroupId, NodeId, ReplicaId};

use crate::disk::{Disk, DiskError, list_dir, read_file, sync_dir, write_full};
use crate::files::outage::OutageAwareDisk;
use crate::files::segment::hex_number;
use crate::format::checksum::crc;
use crate::format::preamble::{self, FORMAT, PREAMBLE_BYTES, Preamble};
use crate::format::state::State;
use crate::logs::shared::slot::{put_part, take_number, take_part};

const MAGIC: [u8; 8] = *b"KONTUNDO";

/// The log of a replica before a repair.
#[derive(Debug)]
pub(crate) struct FormerLog {
    pub(crate) replica: ReplicaId,
    /// Set if the log was discarded because its snapshot was unusable.
    pub(crate) needs_snapshot: bool,
    pub(crate) content: FormerEntries,
}

/// The location of the entries of a former log.
#[derive(Debug)]
pub(crate) enum FormerEntries {
    /// The repair with this number has quarantined their segments.
    Single(u64),
    /// They are the entries of any segment that match this state.
    Shared(State),
}

#[derive(Debug)]
pub(crate) struct UndoFile {
    pub(crate) path: PathBuf,
    sequence: u64,
    /// The newest segment of a shared log at the time of the repair. It is in the name, so that the segments
    /// are kept even while the file is unreadable.
    pub(crate) segment: u64,
}

impl UndoFile {
    /// Returns the files in `dir`, oldest first.
    pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<Self>, DiskError> {
        let parse = |name: &String| {
            let (sequence, segment) = name.strip_suffix(".undo")?.split_once('-')?;
            let path = dir.join(name);
            Some(Self { path, sequence: hex_number(sequence)?, segment: hex_number(segment)? })
        };
        let mut files: Vec<_> = list_dir(disk, dir)?.iter().filter_map(parse).collect();
        files.sort_unstable_by_key(|file| file.sequence);
        Ok(files)
    }

    /// Writes and syncs a new file.
    pub(crate) fn write(
        disk: &dyn Disk,
        dir: &Path,
        incarnation: u64,
        segment: u64,
        logs: &[FormerLog],
    ) -> Result<Self, DiskError> {
        let mut bytes = vec![0; PREAMBLE_BYTES];
        preamble::put_format(&mut bytes, MAGIC, FORMAT);
        bytes.extend(incarnation.to_le_bytes());
        logs.iter().for_each(|log| log.put(&mut bytes));
        bytes.extend(crc(&bytes).to_le_bytes());

        let sequence =
            Self::list(disk, dir)?.last().map_or(1, |file| file.sequence.wrapping_add(1));
        let path = dir.join(format!("{sequence:016x}-{segment:016x}.undo"));
        let failed = |error| DiskError::new("write", &path, 0, error);
        let file = disk.create(&path).map_err(failed)?;
        write_full(&*file, &bytes, 0).and_then(|()| file.sync_data()).map_err(failed)?;
        sync_dir(disk, dir)?;
        Ok(Self { path, sequence, segment })
    }

    /// Returns `None` if the file is unreadable, is incomplete, or belongs to another log.
    pub(crate) fn read(&self, disk: &dyn Disk, incarnation: u64) -> Option<Vec<FormerLog>> {
        let bytes = read_file(disk, &self.path, u64::MAX).ok()?;
        let (checked, check) = bytes.split_last_chunk()?;
        let mut rest = checked.get(PREAMBLE_BYTES..)?;
        if crc(checked).to_le_bytes() != *check
            || preamble::read(checked, MAGIC) != Preamble::Known
            || take_number(&mut rest)? != incarnation
        {
            return None;
        }
        let mut logs = Vec::new();
        while !rest.is_empty() {
            logs.push(FormerLog::take(&mut rest)?);
        }
        Some(logs)
    }
}

impl FormerLog {
    /// Returns whether the cause of the repair may be transient. A read error may be, but wrong
    /// bytes in a segment stay wrong. A snapshot may have been quarantined before the log was
    /// opened, for any reason.
    pub(crate) fn may_be_transient(&self, disk: &OutageAwareDisk) -> bool {
        self.needs_snapshot || disk.has_failed()
    }

    fn put(&self, bytes: &mut Vec<u8>) {
        let ReplicaId { group, member } = self.replica;
        let is_shared = matches!(self.content, FormerEntries::Shared(_));
        let numbers = [group.0, member.get(), self.needs_snapshot.into(), is_shared.into()];
        bytes.extend(numbers.map(u64::to_le_bytes).as_flattened());
        match &self.content {
            FormerEntries::Single(repair) => bytes.extend(repair.to_le_bytes()),
            FormerEntries::Shared(state) => put_part(&state.encode(), bytes),
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let group = GroupId(take_number(bytes)?);
        let member = NodeId::new(take_number(bytes)?)?;
        let needs_snapshot = take_number(bytes)? != 0;
        let content = match take_number(bytes)? {
            0 => FormerEntries::Single(take_number(bytes)?),
            _ => FormerEntries::Shared(State::decode(take_part(bytes)?)?),
        };
        Some(Self { replica: ReplicaId { group, member }, needs_snapshot, content })
    }
}
