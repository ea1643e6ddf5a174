//! Multi-Raft backups: an *archive* holds the states of the root group and of all other groups of
//! the hosts, in format 1.
//!
//! An archive is a backup file with the snapshot metadata of the root, the group of all hosts. A
//! *founding* is a group's bootstrap arguments. The data of the file has this layout:
//!
//! ```text
//!   MAGIC │ format u32 │ the states, the root's first │ cluster id u64 │ a record for each state │
//!   the offset of the cluster id u64
//!
//!   a record: group, term, index, length of the state, its CRC-32C, length of the founding, length
//!   of the members, all u64 │ the founding, empty for the root │ the members
//! ```
//!
//! Numbers are little-endian. An `App` of an earlier release reads the magic as a later format of
//! its own state.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut};
use kontiki_core::{
    Founding, GroupId, Index, LogPosition, Membership, Snapshot, SnapshotSource,
    SnapshotStoreError, Term,
};

use crate::backup::{Backup, BackupError, BackupWriter, open_verified};
use crate::disk::Disk;
use crate::format::checksum::Crc32c;
use crate::snapshots::SnapshotFile;

const MAGIC: [u8; 12] = *b"\xffKall groups";
const FORMAT: u32 = 1;
const HEAD_BYTES: u64 = 16;

/// A verified archive.
pub struct Archive {
    /// The id of the cluster that has written it.
    pub cluster: u64,
    pub(super) path: PathBuf,
    pub(super) whole: Backup,
    pub(super) root: Part,
    pub(super) groups: Vec<(GroupId, Founding, Part)>,
}

/// The state of one group.
pub(super) struct Part {
    file: Arc<SnapshotFile>,
    offset: u64,
    backup: Backup,
}

impl Archive {
    /// The name of an archive that waits in a data directory for the first start.
    pub const STAGED: &str = "kontiki-staged.backup";

    /// Returns whether a file begins like an archive.
    pub fn is_at(disk: &dyn Disk, path: &Path) -> bool {
        let file = SnapshotFile::open_on(disk, path).ok();
        file.and_then(|it| read(&it, 0, MAGIC.len() as u64)).is_some_and(|it| it == MAGIC)
    }

    /// Opens an archive, and verifies all of it.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Self, BackupError> {
        let file = Arc::new(open_verified(disk, path)?);
        let invalid = || BackupError::NotBackup { file: path.to_owned() };
        let head = read(&file, 0, HEAD_BYTES).ok_or_else(invalid)?;
        match head.strip_prefix(&MAGIC).ok_or_else(invalid)?.get_u32_le() {
            FORMAT => Self::decode(path, &file).ok_or_else(invalid),
            found => Err(BackupError::NewerFormat { file: path.to_owned(), found }),
        }
    }

    /// Returns the state of the root or of another group.
    pub fn state_of(&self, group: GroupId) -> Option<&dyn SnapshotSource> {
        let other = || self.groups.iter().find(|it| it.0 == group).map(|it| &it.2);
        Some(if group == GroupId::ROOT { &self.root } else { other()? })
    }

    /// Returns the states of all groups.
    pub(crate) fn into_states(self) -> Vec<(GroupId, Arc<dyn SnapshotSource>)> {
        let others = self.groups.into_iter().map(|(group, _, state)| (group, state));
        let all = [(GroupId::ROOT, self.root)].into_iter().chain(others);
        all.map(|(group, state)| (group, Arc::new(state) as _)).collect()
    }

    /// Returns the number of groups besides the root.
    pub fn groups(&self) -> usize {
        self.groups.len()
    }

    fn decode(path: &Path, file: &Arc<SnapshotFile>) -> Option<Self> {
        let end = file.len_bytes().checked_sub(8)?;
        let start = read(file, end, 8)?.as_slice().get_u64_le();
        let table = read(file, start, end.checked_sub(start)?)?;
        let table = &mut table.as_slice();
        let cluster = table.try_get_u64_le().ok()?;
        let mut offset = HEAD_BYTES;
        let mut part = |backup: Backup| {
            let part = Part { file: Arc::clone(file), offset, backup };
            offset = offset.saturating_add(part.backup.len_bytes);
            part
        };
        let (mut previous, _, root) = decode_record(table).filter(|it| it.0 == GroupId::ROOT)?;
        let root = part(root);
        let mut groups = Vec::new();
        while !table.is_empty() {
            let (group, founding, backup) = decode_record(table).filter(|it| it.0 > previous)?;
            groups.push((group, founding?, part(backup)));
            previous = group;
        }
        let whole = Backup::of(&**file);
        (offset == start).then(|| Self { cluster, path: path.to_owned(), whole, root, groups })
    }
}

fn decode_record(table: &mut &[u8]) -> Option<(GroupId, Option<Founding>, Backup)> {
    let mut numbers = table.split_off(..7 * 8)?;
    let [group, term, index, len_bytes, check, founding, members] =
        [(); 7].map(|()| numbers.get_u64_le());
    let founding = Founding::decode(table.split_off(..usize::try_from(founding).ok()?)?);
    let membership = Membership::decode(table.split_off(..usize::try_from(members).ok()?)?).ok()?;
    let snapshot = Snapshot {
        last: LogPosition { term: Term(term), index: Index(index) },
        membership: Arc::new(Some(membership).filter(|it| it.voters().len() > 0)?),
        membership_index: Index::ZERO,
    };
    Some((GroupId(group), founding, Backup { snapshot, len_bytes, check: check.try_into().ok()? }))
}

fn read(file: &SnapshotFile, offset: u64, len: u64) -> Option<Vec<u8>> {
    let mut bytes = vec![0; len.try_into().ok()?];
    let mut done = 0;
    while done < bytes.len() {
        done += file.read_at(offset + done as u64, &mut bytes[done..]).ok().filter(|it| *it > 0)?;
    }
    Some(bytes)
}

impl SnapshotSource for Part {
    fn snapshot(&self) -> &Snapshot {
        &self.backup.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.backup.len_bytes
    }

    fn check(&self) -> u32 {
        self.backup.check
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError> {
        match self.len_bytes().saturating_sub(offset).min(into.len() as u64) as usize {
            0 => Ok(0),
            len => self.file.read_at(self.offset + offset, &mut into[..len]),
        }
    }
}

/// Writes an archive from the states of the groups, by ascending id.
pub struct ArchiveWriter {
    writer: BackupWriter,
    table: Vec<u8>,
    /// The offset and the checksum of the state that is being written.
    start: u64,
    check: Crc32c,
}

impl ArchiveWriter {
    /// Begins an archive in a backup that has the snapshot metadata of the root.
    pub fn new(mut writer: BackupWriter, cluster: u64) -> Result<Self, BackupError> {
        writer.write(&MAGIC)?;
        writer.write(&FORMAT.to_le_bytes())?;
        Ok(Self {
            writer,
            table: cluster.to_le_bytes().into(),
            start: HEAD_BYTES,
            check: Crc32c::new(),
        })
    }

    /// Appends bytes of a state.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.check.update(bytes);
        self.writer.write(bytes)
    }

    /// Ends the state of a group, which has this encoded founding and these encoded members.
    pub fn end_group(
        &mut self,
        group: GroupId,
        last: LogPosition,
        founding: &[u8],
        members: &[u8],
    ) {
        let len = self.writer.len_bytes - self.start;
        let state = [group.0, last.term.0, last.index.0, len, self.check.finish().into()];
        for number in state.into_iter().chain([founding.len() as u64, members.len() as u64]) {
            self.table.put_u64_le(number);
        }
        self.table.put_slice(founding);
        self.table.put_slice(members);
        self.start = self.writer.len_bytes;
        self.check = Crc32c::new();
    }

    /// Makes the archive durable at its path.
    pub fn finish(mut self) -> Result<Backup, BackupError> {
        self.table.put_u64_le(self.start);
        self.writer.write(&self.table)?;
        self.writer.finish()
    }
}
