//! Implements redb's `StorageBackend` on top of the checksummed pages.
//!
//! Any byte range can be read, and new space reads as zeros. A partial page write is refused,
//! because after a crash the rest of the page might not match its sum. Redb 5.0 makes no such
//! write, except to its header.

use std::io;
use std::sync::Arc;

use redb::{BackendError, StorageBackend};

use super::{Fault, PAGE, PAGE_BYTES, Pages, REDB_HEADER_BYTES};
use crate::database::file::Health;

#[derive(Debug)]
pub(in crate::database) struct Backend {
    pub(in crate::database) pages: Arc<Pages>,
    pub(in crate::database) health: Arc<Health>,
}

impl Backend {
    fn read_bytes(&self, mut offset: u64, mut into: &mut [u8]) -> Result<(), Fault> {
        while !into.is_empty() {
            let skipped = (offset % PAGE) as usize;
            let (part, rest) = into.split_at_mut((PAGE_BYTES - skipped).min(into.len()));
            if part.len() == PAGE_BYTES {
                self.pages.read_page(offset / PAGE, part)?;
            } else {
                let mut page = [0; PAGE_BYTES];
                self.pages.read_page(offset / PAGE, &mut page)?;
                part.copy_from_slice(&page[skipped..][..part.len()]);
            }
            offset += part.len() as u64;
            into = rest;
        }
        Ok(())
    }

    fn write_bytes(&self, offset: u64, bytes: &[u8]) -> Result<(), Fault> {
        let refusal = || unsupported(&format!("writes {} bytes at offset {offset}", bytes.len()));
        let (first, rest) = bytes.split_at(bytes.len().min(PAGE.saturating_sub(offset) as usize));
        let room = (REDB_HEADER_BYTES as u64).saturating_sub(offset) as usize;
        let (header, padding) = first.split_at(first.len().min(room));
        let start = offset + first.len() as u64;
        let is_whole = start.is_multiple_of(PAGE) && rest.len().is_multiple_of(PAGE_BYTES);
        if padding.iter().any(|byte| *byte != 0) || !(rest.is_empty() || is_whole) {
            return Err(refusal());
        }
        if !header.is_empty() {
            self.pages.write_header(offset as usize, header);
        }
        let mut pages = (start / PAGE..).zip(rest.chunks(PAGE_BYTES));
        pages.try_for_each(|(number, page)| self.pages.write_page(number, page))
    }

    /// Records a fault before redb sees it, because redb ignores some errors and converts others.
    fn report<T>(&self, result: Result<T, Fault>) -> Result<T, BackendError> {
        result.map_err(|fault| BackendError::Other(self.health.fail(fault).into()))
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        self.report(self.pages.count().map(|count| count * PAGE))
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.report(if len.is_multiple_of(PAGE) {
            self.pages.resize(len / PAGE)
        } else {
            Err(unsupported(&format!("asks for a length of {len} bytes")))
        })
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        // The header is in memory. Any other page is missing in the file, which counts as damage.
        if offset < PAGE && offset + out.len() as u64 > self.len()? {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.report(self.read_bytes(offset, out))
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.report(self.write_bytes(offset, data))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        // A sync that follows a failed one may succeed, although the kernel has dropped the pages.
        self.health.check().map_err(|message| BackendError::Other(message.into()))?;
        self.report(self.pages.sync())
    }
}

fn unsupported(access: &str) -> Fault {
    Fault::Failed(format!(
        "this version of redb {access}, which Kontiki cannot store safely; upgrade Kontiki, or run \
         `cargo update redb --precise 5.0.1`"
    ))
}
