//! The segment files of a *shared log*, which holds all groups of a host. A segment is named
//! `{number:016x}.seg`, and is created from preallocated space like that of a single log
//! (`segment.rs`). Its header is sector 0:
//!
//! ```text
//!    0  preamble, magic "KONTWAL\0"       32  first cluster id   u64
//!   16  length of the file   u64          40  node id            u64
//!   24  segment number       u64          48  disk incarnation   u64, then zeros
//! ```
//!
//! The header has no state: a reader knows all of these values, and only compares them. So a
//! segment with a damaged header can still be opened and read. Opening refuses only a newer format.

use std::io;
use std::path::{Path, PathBuf};

use crate::disk::{Access, Disk, DiskError, OnDevice, read_stored};
use crate::error::OpenError;
use crate::files::segment::{MAGIC, PreallocatedFile, Segment, hex_number, publish_as};
use crate::format::frame::NUMBER_MAX;
use crate::format::preamble::{self, FORMAT_SHARED, Preamble};
use crate::format::sector::{SECTOR_BYTES, Salt};
use crate::options::Identity;

/// Returns the segment number in a file name, or `None` if it is not the name of a segment.
pub(crate) fn number_in(name: &str) -> Option<u64> {
    hex_number(name.strip_suffix(".seg")?).filter(|number| *number <= NUMBER_MAX)
}

/// Turns preallocated space into a segment.
pub(crate) fn publish(
    disk: &dyn Disk,
    dir: &Path,
    space: PreallocatedFile,
    identity: Identity,
    number: u64,
) -> Result<Segment, DiskError> {
    let header = header(identity, number, space.bytes);
    publish_as(disk, dir, space, &name(number), &header, identity, number)
}

/// Opens a segment. Returns `None` if it does not exist.
pub(crate) fn open(
    disk: &dyn Disk,
    dir: &Path,
    identity: Identity,
    number: u64,
    access: Access,
) -> Result<Option<Segment>, OpenError> {
    open_at(disk, dir.join(name(number)), identity, number, access)
}

/// Works like [`open`], for a segment that may have been renamed.
pub(crate) fn open_at(
    disk: &dyn Disk,
    path: PathBuf,
    identity: Identity,
    number: u64,
    access: Access,
) -> Result<Option<Segment>, OpenError> {
    let failed = |error| DiskError::new("read", &path, 0, error);
    let file = match disk.open(&path, access) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    let mut bytes = [0; SECTOR_BYTES];
    read_stored(&*file, &mut bytes, 0).map_err(failed)?;
    if let Preamble::Newer(found) = preamble::read(&bytes, MAGIC)
        && found > FORMAT_SHARED
    {
        return Err(OpenError::NewerFormat { file: path, found, known: FORMAT_SHARED });
    }
    let sectors = file.len().map_err(failed)? / SECTOR_BYTES as u64;
    let salt = Salt::new(identity.incarnation, number);
    Ok(Some(Segment { file, path, number, salt, start: 1, sectors }))
}

/// Returns true if the segment has the header and the length with which it was created.
pub(crate) fn has_header(segment: &Segment, identity: Identity) -> Result<bool, DiskError> {
    let failed = |error| segment.error("read", 0, error);
    let mut bytes = [0; SECTOR_BYTES];
    read_stored(&OnDevice(&*segment.file), &mut bytes, 0).map_err(failed)?;
    let length = segment.file.len().map_err(failed)?;
    Ok(bytes == header(identity, segment.number, length))
}

pub(crate) fn name(number: u64) -> String {
    format!("{number:016x}.seg")
}

fn header(identity: Identity, number: u64, length: u64) -> [u8; SECTOR_BYTES] {
    let mut bytes = [0; SECTOR_BYTES];
    preamble::put_format(&mut bytes, MAGIC, FORMAT_SHARED);
    let Identity { cluster_id, node_id, incarnation } = identity;
    let numbers = [length, number, cluster_id, node_id.get(), incarnation];
    bytes[16..56].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    bytes
}
