//! Verifies the files of one table without changing them.
//!
//! ```text
//! current     version:8  checksum of the manifest:16  0
//! v<version>  the manifest: for each file of each sorted run, its number and its checksum
//! tables/<number>
//! ```
//! The crate lsm-tree writes these checksums, but never compares them. It also takes a table without
//! `current` for a new one, and deletes the files that a damaged manifest does not list. So it opens
//! only tables that were verified here.
//!
//! Lsm-tree does verify each block of rows when it reads it. A start therefore needs to read only
//! the end of each file, whose number is never used for another one.

use std::fs::{self, File};
use std::io::{self, BufReader, Cursor, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf;
use lsm_tree::checksum::ChecksummedWriter;
use lsm_tree::file::{CURRENT_VERSION_FILE, TABLES_FOLDER};
use lsm_tree::{Cache, Checksum, DescriptorTable, Table};

use super::error::StoreError;
use super::fault::At;
use super::runs::Runs;

const READ_BYTES: usize = 256 << 10;
/// The end of a file: magic:4 version:1 0, and the checksum:16 position:8 length:8 of its contents.
const TRAILER_BYTES: usize = 38;
/// A table of contents lists a few sections.
const CONTENTS_BYTES_MAX: u64 = 4096;

/// The extent to which each file is verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Metadata,
    EveryByte,
}

/// The verified files of a table.
pub(super) struct Manifest {
    /// Increases with each change of the table.
    pub version: u64,
    pub runs: Runs,
}

struct Listed {
    number: u64,
    checksum: Checksum,
    sequence: u64,
}

impl Manifest {
    /// Verifies the table in `dir`, and opens its files for reading a few rows.
    pub fn verify(dir: &Path, depth: Depth) -> Result<Self, StoreError> {
        let (version, checksum) = current(dir)?;
        let path = dir.join(format!("v{version}"));
        // Either of the two files can be the damaged one.
        let mismatch = |problem: &str| {
            let current = dir.join(CURRENT_VERSION_FILE);
            StoreError::damaged(&path, format!("{problem}, or {} is wrong", current.display()))
        };
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(mismatch("it is missing"));
            }
            bytes => bytes.at(&path)?,
        };
        if checksum_of(&bytes[..]).at(&path)? != checksum {
            return Err(mismatch("its content has changed"));
        }
        let runs = decode(&bytes);
        let runs =
            runs.ok_or_else(|| StoreError::damaged(&path, "its list of files is invalid"))?;
        let cache = Arc::new(Cache::with_capacity_bytes(1 << 20));
        let open_files = Arc::new(DescriptorTable::new(8));
        let open = |Listed { number, checksum, sequence }| {
            let path = dir.join(TABLES_FOLDER).join(number.to_string());
            if !is_intact(&path, checksum, depth).at(&path)? {
                return Err(StoreError::damaged(&path, "a checksum does not match"));
            }
            let (cache, files) = (Arc::clone(&cache), Some(Arc::clone(&open_files)));
            let file =
                Table::recover(path.clone(), checksum, sequence, 0, cache, files, false, true);
            let file = Some(file.at(&path)?).filter(|file| file.id() == number);
            file.ok_or_else(|| StoreError::damaged(&path, "it is a copy of another file"))
        };
        let runs = runs.into_iter().map(|run| run.into_iter().map(open).collect());
        Ok(Self { version, runs: Runs(runs.collect::<Result<_, _>>()?) })
    }
}

/// Returns the version of the table in `dir`, and the checksum of its manifest.
pub(super) fn current(dir: &Path) -> Result<(u64, Checksum), StoreError> {
    let path = dir.join(CURRENT_VERSION_FILE);
    let bytes = fs::read(&path).at(&path)?;
    let mut rest = &bytes[..];
    match (rest.try_get_u64_le(), rest.try_get_u128_le(), rest) {
        (Ok(version), Ok(checksum), [0]) => Ok((version, Checksum::from_raw(checksum))),
        _ => Err(StoreError::damaged(&path, "its content is invalid")),
    }
}

/// Checks the table of contents of a file. Lsm-tree allocates memory for it before it does so.
fn is_intact(path: &Path, checksum: Checksum, depth: Depth) -> io::Result<bool> {
    let file = File::open(path)?;
    let Some(end) = file.metadata()?.len().checked_sub(TRAILER_BYTES as u64) else {
        return Ok(false);
    };
    let mut trailer = [0; TRAILER_BYTES];
    file.read_exact_at(&mut trailer, end)?;
    let mut fields = &trailer[6..];
    let (expected, start) = (Checksum::from_raw(fields.get_u128_le()), fields.get_u64_le());
    let Some(len) = end.checked_sub(start).filter(|len| *len <= CONTENTS_BYTES_MAX) else {
        return Ok(false);
    };
    let mut contents = vec![0; len as usize];
    file.read_exact_at(&mut contents, start)?;
    Ok(checksum_of(&contents[..])? == expected
        && (depth == Depth::Metadata
            || checksum_of(BufReader::with_capacity(READ_BYTES, file))? == checksum))
}

fn checksum_of(mut source: impl Read) -> io::Result<Checksum> {
    let mut sum = ChecksummedWriter::new(io::sink());
    io::copy(&mut source, &mut sum)?;
    Ok(sum.checksum())
}

/// Returns the sorted runs in a manifest, newest first.
fn decode(manifest: &[u8]) -> Option<Vec<Vec<Listed>>> {
    let archive = sfa::Reader::from_reader(&mut Cursor::new(manifest)).ok()?;
    let section = archive.toc().section(b"tables")?;
    let start = usize::try_from(section.pos()).ok()?;
    let mut rest = manifest.get(start..)?.get(..usize::try_from(section.len()).ok()?)?;
    let mut runs = Vec::new();
    for _level in 0..rest.try_get_u8().ok()? {
        for _run in 0..rest.try_get_u8().ok()? {
            let files = (0..rest.try_get_u32_le().ok()?).map(|_| {
                let number = rest.try_get_u64_le().ok()?;
                rest.try_get_u8().ok().filter(|checksum_kind| *checksum_kind == 0)?;
                let checksum = Checksum::from_raw(rest.try_get_u128_le().ok()?);
                Some(Listed { number, checksum, sequence: rest.try_get_u64_le().ok()? })
            });
            runs.push(files.collect::<Option<_>>()?);
        }
    }
    rest.is_empty().then_some(runs)
}
