//! The blocks of a snapshot. Each ends with a checksum of all preceding data.

use std::io::{ErrorKind, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::{FORMAT, MAGIC};
use crate::checksum::crc32c_append;
use crate::store::error::SnapshotError;

/// The maximum size of a block.
pub(super) const BLOCK_BYTES: usize = 64 << 10;

/// Writes blocks with their checksums.
#[derive(Default)]
pub(in crate::store) struct BlockWriter {
    sum: u32,
}

impl BlockWriter {
    /// Writes the magic number and the format.
    pub fn start(&mut self, out: &mut Vec<u8>) {
        self.add(MAGIC, out);
        self.add(&FORMAT.to_be_bytes(), out);
    }

    /// Writes a block. An empty block ends the stream.
    pub fn block(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        let length = u32::try_from(bytes.len()).expect("a block is small");
        self.add(&length.to_be_bytes(), out);
        self.add(bytes, out);
        out.extend_from_slice(&self.sum.to_be_bytes());
    }

    /// Returns the checksum of everything written so far.
    pub fn sum(&self) -> u32 {
        self.sum
    }

    fn add(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        self.sum = crc32c_append(self.sum, bytes);
        out.extend_from_slice(bytes);
    }
}

/// Reads blocks, and returns their bytes only after verifying the checksum.
pub(in crate::store) struct BlockReader<'a> {
    source: &'a mut dyn Read,
    /// The number of bytes read from the stream.
    pub read: u64,
    sum: u32,
    block: Bytes,
}

impl<'a> BlockReader<'a> {
    /// Reads the magic number and the format.
    pub fn open(source: &'a mut dyn Read) -> Result<Self, SnapshotError> {
        let mut blocks = Self { source, read: 0, sum: 0, block: Bytes::new() };
        let magic: [u8; 8] = blocks.read_array().map_err(|error| match error {
            SnapshotError::Truncated { .. } => SnapshotError::NotASnapshot,
            error => error,
        })?;
        if magic != *MAGIC {
            return Err(SnapshotError::NotASnapshot);
        }
        match u32::from_be_bytes(blocks.read_array()?) {
            FORMAT => Ok(blocks),
            0 => Err(blocks.corrupt()),
            found => Err(SnapshotError::NewerFormat { found, known: FORMAT }),
        }
    }

    /// Returns the next `len` bytes.
    pub fn take(&mut self, len: usize) -> Result<Bytes, SnapshotError> {
        if self.block.is_empty() && len > 0 {
            self.next_block()?;
        }
        if len <= self.block.len() {
            return Ok(self.block.split_to(len));
        }
        // Do not allocate `len` bytes up front: the length may be corrupt.
        let mut bytes = Vec::new();
        while bytes.len() < len {
            if self.block.is_empty() {
                self.next_block()?;
            }
            let part = self.block.split_to(self.block.len().min(len - bytes.len()));
            bytes.extend_from_slice(&part);
        }
        Ok(bytes.into())
    }

    pub fn u32(&mut self) -> Result<u32, SnapshotError> {
        Ok(self.take(4)?.get_u32())
    }

    pub fn u64(&mut self) -> Result<u64, SnapshotError> {
        Ok(self.take(8)?.get_u64())
    }

    /// Reads the end marker, and fails if there is more data before or after it.
    pub fn end(&mut self) -> Result<(), SnapshotError> {
        if !self.block.is_empty() || self.length()? != 0 {
            return Err(self.corrupt());
        }
        self.verify_checksum()?;
        match self.fill(&mut [0])? {
            0 => Ok(()),
            _ => Err(self.corrupt()),
        }
    }

    /// Returns the error for data that is invalid at the current position.
    pub fn corrupt(&self) -> SnapshotError {
        SnapshotError::Corrupt { at: self.read }
    }

    fn next_block(&mut self) -> Result<(), SnapshotError> {
        let length = self.length()?;
        if length == 0 {
            return Err(self.corrupt());
        }
        let mut block = vec![0; length];
        self.read_exact(&mut block)?;
        self.sum = crc32c_append(self.sum, &block);
        self.verify_checksum()?;
        self.block = block.into();
        Ok(())
    }

    fn length(&mut self) -> Result<usize, SnapshotError> {
        match u32::from_be_bytes(self.read_array()?) as usize {
            length if length <= BLOCK_BYTES => Ok(length),
            _ => Err(self.corrupt()),
        }
    }

    fn verify_checksum(&mut self) -> Result<(), SnapshotError> {
        let mut sum = [0; 4];
        self.read_exact(&mut sum)?;
        if sum == self.sum.to_be_bytes() { Ok(()) } else { Err(self.corrupt()) }
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        self.sum = crc32c_append(self.sum, &bytes);
        Ok(bytes)
    }

    fn read_exact(&mut self, bytes: &mut [u8]) -> Result<(), SnapshotError> {
        if self.fill(bytes)? < bytes.len() {
            return Err(SnapshotError::Truncated { at: self.read });
        }
        Ok(())
    }

    /// Reads until `bytes` is full or the source ends. Returns the number of bytes read.
    fn fill(&mut self, bytes: &mut [u8]) -> Result<usize, SnapshotError> {
        let mut filled = 0;
        while filled < bytes.len() {
            match self.source.read(&mut bytes[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(SnapshotError::Read(Arc::new(error))),
            }
        }
        self.read += filled as u64;
        Ok(filled)
    }
}
