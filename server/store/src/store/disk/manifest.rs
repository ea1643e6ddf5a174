//! The manifest of a table, which lists its files: reads it, verifies the files, and replaces it.
//!
//! ```text
//! current     version:8  checksum of the manifest:16  0
//! v<version>  the manifest: for each file of each sorted run, its number and its checksum
//! tables/<number>
//! ```
//! This is the format of the trees of lsm-tree, with the further section `garbage`. The store uses
//! only the files of that crate: its trees do not let their user choose what is merged, and never
//! compare these checksums.
//!
//! Lsm-tree does verify each block of rows when it reads it. A start therefore needs to read only
//! the end of each file, whose number is never used for another one.

use std::fs::{self, File};
use std::io::{self, BufReader, Cursor, ErrorKind, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut};
use lsm_tree::checksum::ChecksummedWriter;
use lsm_tree::file::{CURRENT_VERSION_FILE, TABLES_FOLDER, rewrite_atomic};
use lsm_tree::{Cache, Checksum, DescriptorTable, Table};

use super::directory::{self, sync_parent};
use super::levels::{Edit, LAST, Levels, bytes_of};
use crate::store::error::{At, StoreError};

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

/// The files of a table.
#[derive(Clone, Default)]
pub(super) struct Manifest {
    /// Increases with each change of the table.
    pub version: u64,
    pub levels: Levels,
    /// An upper estimate of the bytes that merging all files would drop.
    pub garbage_bytes: u64,
}

/// A file in a manifest.
pub(super) struct Listed {
    pub number: u64,
    pub checksum: Checksum,
    /// This is added to the sequence number of each row.
    pub sequence: u64,
}

/// A durable manifest that is not the current one yet.
pub(super) struct Prepared {
    dir: PathBuf,
    version: u64,
    checksum: Checksum,
}

impl Manifest {
    /// Verifies the table in `dir`, and opens its files for reading a few rows. Changes nothing.
    pub fn verify(dir: &Path, depth: Depth) -> Result<Self, StoreError> {
        let cache = Arc::new(Cache::with_capacity_bytes(1 << 20));
        let open_files = Arc::new(DescriptorTable::new(8));
        Self::read(dir, |Listed { number, checksum, sequence }| {
            let path = dir.join(TABLES_FOLDER).join(number.to_string());
            if !is_intact(&path, checksum, depth).at(&path)? {
                return Err(StoreError::damaged(&path, "a checksum does not match"));
            }
            let (cache, files) = (Arc::clone(&cache), Some(Arc::clone(&open_files)));
            let file =
                Table::recover(path.clone(), checksum, sequence, 0, cache, files, false, true);
            let file = Some(file.at(&path)?).filter(|file| file.id() == number);
            file.ok_or_else(|| StoreError::damaged(&path, "it is a copy of another file"))
        })
    }

    /// Opens the verified table in `dir`, or creates an empty one if `dir` does not exist.
    pub fn open(
        dir: &Path,
        open_file: impl Fn(Listed) -> Result<Table, StoreError>,
    ) -> Result<Self, StoreError> {
        let is_new = !dir.try_exists().at(dir)?;
        let files = dir.join(TABLES_FOLDER);
        // A copy of a table without files may lack this folder too.
        if !files.try_exists().at(&files)? {
            fs::create_dir_all(&files).at(&files)?;
            sync_parent(&files)?;
        }
        if is_new {
            Self::default().prepare(dir)?.activate()?;
        }
        let manifest = Self::read(dir, open_file)?;
        delete_others(dir, manifest.version)?;
        Ok(manifest)
    }

    /// Returns the next version.
    pub fn edited(&self, edit: &Edit) -> Self {
        let mut levels = self.levels.clone();
        levels.apply(edit);
        let garbage_bytes =
            (self.garbage_bytes + edit.garbage_added).saturating_sub(edit.garbage_dropped);
        Self { version: self.version + 1, levels, garbage_bytes }
    }

    /// Writes this manifest beside the current one. After an error, the table is as before.
    pub fn prepare(&self, dir: &Path) -> Result<Prepared, StoreError> {
        let path = path_of(dir, self.version);
        let bytes = self.encode().at(&path)?;
        let mut file = File::create(&path).at(&path)?;
        file.write_all(&bytes).and_then(|()| file.sync_all()).at(&path)?;
        sync_parent(&path)?;
        let checksum = checksum_of(&bytes[..]).at(&path)?;
        Ok(Prepared { dir: dir.to_owned(), version: self.version, checksum })
    }

    fn read(
        dir: &Path,
        open_file: impl Fn(Listed) -> Result<Table, StoreError>,
    ) -> Result<Self, StoreError> {
        let (version, checksum) = current(dir)?;
        let path = path_of(dir, version);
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
        let listed = section(&bytes, "tables").and_then(decode_levels);
        let listed =
            listed.ok_or_else(|| StoreError::damaged(&path, "its list of files is invalid"))?;
        let open_run = |run: Vec<Listed>| run.into_iter().map(&open_file).collect();
        let levels = listed.into_iter().map(|runs| runs.into_iter().map(open_run).collect());
        let levels = Levels::new(levels.collect::<Result<_, StoreError>>()?);
        let counted = section(&bytes, "garbage").and_then(|mut bytes| bytes.try_get_u64_le().ok());
        // Older releases did not count. Any row above the last level may hide any other.
        let is_merged = levels.bytes() == bytes_of(levels.level(LAST));
        let garbage_bytes = counted.unwrap_or(if is_merged { 0 } else { levels.bytes() });
        Ok(Self { version, levels, garbage_bytes })
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let sections: [(&str, &[u8]); 8] = [
            ("format_version", &[3]),
            ("tree_type", &[0]),
            ("level_count", &[LAST as u8 + 1]),
            ("filter_hash_type", &[0]),
            ("tables", &encode_levels(&self.levels)),
            ("blob_files", &[0; 4]),
            ("blob_gc_stats", &[0; 4]),
            ("garbage", &self.garbage_bytes.to_le_bytes()),
        ];
        let mut archive = sfa::Writer::from_writer(Cursor::new(Vec::new()));
        for (name, content) in sections {
            archive.start(name)?;
            archive.write_all(content)?;
        }
        Ok(archive.into_inner().map_err(io::Error::other)?.into_inner())
    }
}

impl Prepared {
    /// Makes the manifest the current one, durably. After an error, either one may be.
    pub fn activate(self) -> Result<(), StoreError> {
        let mut bytes = Vec::new();
        bytes.put_u64_le(self.version);
        bytes.put_u128_le(self.checksum.into_u128());
        bytes.put_u8(0);
        let path = self.dir.join(CURRENT_VERSION_FILE);
        rewrite_atomic(&path, &bytes).at(&path)?;
        delete_others(&self.dir, self.version)
    }
}

/// Deletes all manifests but one. An older `current` then cannot pass for the right one.
fn delete_others(dir: &Path, version: u64) -> Result<(), StoreError> {
    let version_of =
        |path: &Path| path.file_name()?.to_str()?.strip_prefix('v')?.parse::<u64>().ok();
    let mut paths = directory::list(dir)?;
    paths.retain(|path| version_of(path).is_some_and(|other| other != version));
    paths.iter().try_for_each(|path| fs::remove_file(path).at(path))
}

fn path_of(dir: &Path, version: u64) -> PathBuf {
    dir.join(format!("v{version}"))
}

/// Returns the version of the table in `dir`, and the checksum of its manifest.
fn current(dir: &Path) -> Result<(u64, Checksum), StoreError> {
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

fn section<'a>(manifest: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let archive = sfa::Reader::from_reader(&mut Cursor::new(manifest)).ok()?;
    let section = archive.toc().section(name.as_bytes())?;
    let start = usize::try_from(section.pos()).ok()?;
    manifest.get(start..)?.get(..usize::try_from(section.len()).ok()?)
}

fn encode_levels(levels: &Levels) -> Vec<u8> {
    let mut bytes = vec![LAST as u8 + 1];
    for runs in levels.listed() {
        bytes.put_u8(u8::try_from(runs.len()).expect("writers wait for merges"));
        for run in runs {
            bytes.put_u32_le(u32::try_from(run.len()).expect("files are large"));
            for file in run {
                bytes.put_u64_le(file.id());
                bytes.put_u8(0);
                bytes.put_u128_le(file.checksum().into_u128());
                bytes.put_u64_le(file.global_seqno());
            }
        }
    }
    bytes
}

/// Returns the sorted runs of each level, newest first.
fn decode_levels(mut rest: &[u8]) -> Option<Vec<Vec<Vec<Listed>>>> {
    let mut levels = Vec::new();
    for _level in 0..rest.try_get_u8().ok()? {
        let mut runs = Vec::new();
        for _run in 0..rest.try_get_u8().ok()? {
            let files = (0..rest.try_get_u32_le().ok()?).map(|_| {
                let number = rest.try_get_u64_le().ok()?;
                rest.try_get_u8().ok().filter(|checksum_kind| *checksum_kind == 0)?;
                let checksum = Checksum::from_raw(rest.try_get_u128_le().ok()?);
                Some(Listed { number, checksum, sequence: rest.try_get_u64_le().ok()? })
            });
            runs.push(files.collect::<Option<_>>()?);
        }
        levels.push(runs);
    }
    rest.is_empty().then_some(levels)
}
