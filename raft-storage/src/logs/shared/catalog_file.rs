//! The checkpoint of a shared log: two copies of the *catalog* file, which has the state of every
//! group (one *row* each) without its entries. They are written when a segment is added, and when
//! the log is opened or closed. Each is replaced by a rename, so a power cut damages neither. The
//! valid copy with the higher generation is used. Without a valid copy the votes are unknown, and
//! the log cannot be opened.
//!
//! ```text
//!    0  preamble, magic "KONTCATA"      48  length of the segment   u64, in sectors
//!   16  disk incarnation   u64          56  sector after the batch  u64
//!   24  generation         u64          64  closed                  u64: 0 or 1
//!   32  last batch         u64          72  a row for each group; see catalog.rs
//!   40  newest segment     u64              a CRC-32C of all preceding bytes
//! ```

use std::io;
use std::path::Path;

use kontiki_core::GroupId;

use crate::disk::{Disk, DiskError, read_file, sync_dir, write_full};
use crate::error::{Damage, OpenError};
use crate::format::checksum::crc;
use crate::format::frame::{NUMBER_MAX, u64_at};
use crate::format::preamble::{self, FORMAT_SHARED, PREAMBLE_BYTES, Preamble};
use crate::logs::shared::catalog::Catalog;

const MAGIC: [u8; 8] = *b"KONTCATA";
const ROWS_OFFSET: usize = 72;

pub(crate) const NAMES: [&str; 2] = ["catalog.0", "catalog.1"];
pub(crate) const TEMPORARY_NAME: &str = "catalog.tmp";

/// The position in the log at which a catalog file was written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Checkpoint {
    /// The number of times the file was written. The copy with the higher number is used.
    pub(crate) generation: u64,
    pub(crate) segment: u64,
    pub(crate) sectors: u64,
    /// The first sector of the next batch.
    pub(crate) end: u64,
    /// Set if the log was closed here, so that no batch follows.
    pub(crate) is_closed: bool,
}

/// Writes and syncs both copies. Returns the size of one in bytes.
pub(crate) fn write(
    disk: &dyn Disk,
    dir: &Path,
    incarnation: u64,
    checkpoint: Checkpoint,
    catalog: &mut Catalog,
) -> Result<u64, DiskError> {
    let Checkpoint { generation, segment, sectors, end, is_closed } = checkpoint;
    let mut bytes = vec![0; PREAMBLE_BYTES];
    preamble::put_format(&mut bytes, MAGIC, FORMAT_SHARED);
    let numbers = [incarnation, generation, catalog.batch, segment, sectors, end, is_closed.into()];
    bytes.extend(numbers.map(u64::to_le_bytes).as_flattened());
    catalog.put_all(&mut bytes);
    bytes.extend(crc(&bytes).to_le_bytes());

    let path = &dir.join(TEMPORARY_NAME);
    let error = |verb| move |error| DiskError::new(verb, path, 0, error);
    for name in NAMES {
        let file = disk.create(path).map_err(error("create"))?;
        write_full(&*file, &bytes, 0).map_err(error("write"))?;
        file.sync_data().map_err(error("sync"))?;
        disk.rename(path, &dir.join(name)).map_err(error("rename"))?;
    }
    sync_dir(disk, dir)?;
    Ok(bytes.len() as u64)
}

/// Reads the newest valid copy, and describes the invalid ones in `faults`.
pub(crate) fn read(
    disk: &dyn Disk,
    dir: &Path,
    incarnation: u64,
    faults: &mut Vec<(&'static str, &'static str)>,
) -> Result<(Checkpoint, Catalog), OpenError> {
    let mut newest: Option<(Checkpoint, Vec<u8>)> = None;
    for name in NAMES {
        let file = dir.join(name);
        let bytes = match read_file(disk, &file, u64::MAX) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                faults.push((name, "missing"));
                continue;
            }
            Err(error) => return Err(DiskError::new("read", file, 0, error).into()),
        };
        if let Preamble::Newer(found) = preamble::read(&bytes, MAGIC)
            && found > FORMAT_SHARED
        {
            return Err(OpenError::NewerFormat { file, found, known: FORMAT_SHARED });
        }
        match checkpoint_of(&bytes, incarnation) {
            Some(checkpoint) => {
                let copy = (checkpoint, bytes);
                newest = newest.into_iter().chain([copy]).max_by_key(|(it, _)| it.generation);
            }
            None => faults.push((name, "damaged")),
        }
    }
    let decoded = newest.and_then(|(checkpoint, bytes)| Some((checkpoint, catalog_of(&bytes)?)));
    decoded.ok_or_else(|| {
        OpenError::VoteLost(Damage::new(dir.join(NAMES[0]), 0, "no copy of the catalog is valid"))
    })
}

/// Returns `None` if the file is damaged.
fn checkpoint_of(bytes: &[u8], incarnation: u64) -> Option<Checkpoint> {
    let (checked, check) = bytes.split_last_chunk()?;
    let head = checked.get(..ROWS_OFFSET)?;
    let numbers = [24, 32, 40, 48, 56, 64].map(|offset| u64_at(head, offset));
    let [generation, _, segment, sectors, end, closed] = numbers;
    let is_valid = crc(checked) == u32::from_le_bytes(*check)
        && preamble::read(head, MAGIC) == Preamble::Newer(FORMAT_SHARED)
        && u64_at(head, 16) == incarnation
        && numbers.iter().all(|number| *number <= NUMBER_MAX)
        && (1..=sectors).contains(&end);
    is_valid.then_some(Checkpoint { generation, segment, sectors, end, is_closed: closed != 0 })
}

/// Decodes the rows of a file that has a valid checkpoint.
fn catalog_of(bytes: &[u8]) -> Option<Catalog> {
    let mut catalog = Catalog::default();
    catalog.apply(u64_at(bytes, 32), &bytes[ROWS_OFFSET..bytes.len() - 4])?;
    catalog.replica(GroupId::ROOT)?;
    Some(catalog)
}
