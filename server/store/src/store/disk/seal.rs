//! The file `seal`, which reveals a table that was replaced by an older version of itself.
//!
//! ```text
//! (table id:8  version:8)*  CRC-32C:4      big-endian
//! ```
//! Each table can be intact by itself, and still not belong to the others. The seal lists a version
//! that each one has reached durably. It is only a lower bound, so it needs no sync: a seal that is
//! old, incomplete or missing is never wrong.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{Buf, BufMut};

use crate::checksum::crc32c;
use crate::store::error::{At, StoreError};

const FILE: &str = "seal";

/// The ids of tables, each with the version that it has at least.
pub(super) struct Seal(pub Vec<(u64, u64)>);

impl Seal {
    /// Reads the seal of a store. It is empty if the file is missing or invalid.
    pub fn read(store: &Path) -> Result<Self, StoreError> {
        let path = store.join(FILE);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes.at(&path)?,
        };
        let content = bytes.split_last_chunk();
        let content = content.filter(|(rest, sum)| crc32c(rest).to_be_bytes() == **sum);
        let (pairs, _) = content.map_or(&[][..], |(rest, _)| rest).as_chunks::<16>();
        let pairs = pairs.iter().map(|pair| pair.as_slice());
        Ok(Self(pairs.map(|mut pair| (pair.get_u64(), pair.get_u64())).collect()))
    }

    /// Writes the seal of a store. It must always list the same number of tables.
    pub fn write(&self, store: &Path) -> Result<(), StoreError> {
        let mut bytes = Vec::new();
        for (id, version) in &self.0 {
            bytes.put_u64(*id);
            bytes.put_u64(*version);
        }
        bytes.put_u32(crc32c(&bytes));
        let path = store.join(FILE);
        let file = File::options().write(true).create(true).truncate(false).open(&path);
        file.and_then(|file| file.write_all_at(&bytes, 0)).at(&path)
    }

    /// Fails if the table `id` in `path` is older than it once was.
    pub fn check(&self, id: u64, version: u64, path: &Path) -> Result<(), StoreError> {
        match self.0.iter().find(|(sealed, reached)| *sealed == id && *reached > version) {
            None => Ok(()),
            Some((_, reached)) => {
                let reason = format!("it has gone back from version {reached} to {version}");
                Err(StoreError::damaged(path, reason))
            }
        }
    }
}
