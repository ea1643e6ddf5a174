//! A buffered `Read` over a stored snapshot, from which a state machine is restored.
//!
//! A snapshot that ends before its stated length is an error, not the end of the data. The reader
//! also remembers each error, so that a fault of the disk is not mistaken for one of the state
//! machine.

use std::io::{self, Read};
use std::sync::Arc;

use kontiki_core::SnapshotSource;

use crate::threshold::Threshold;

/// The size of the read buffer. State machines often read only a few bytes at a time.
const BUFFER_BYTES: Threshold = Threshold { usual: 256 << 10, shrunk: 1000 };

/// Reads a snapshot from beginning to end. Remembers disk errors, so that they are not mistaken for
/// errors of the state machine.
pub struct SourceReader {
    source: Arc<dyn SnapshotSource>,
    offset: u64,
    buffer: Vec<u8>,
    /// The number of bytes of the buffer that were consumed.
    used: usize,
    error: Option<String>,
}

impl SourceReader {
    /// Begins with the first byte.
    pub fn new(source: Arc<dyn SnapshotSource>) -> Self {
        Self { source, offset: 0, buffer: Vec::new(), used: 0, error: None }
    }

    pub(crate) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    fn fill(&mut self) -> io::Result<()> {
        self.buffer.resize(BUFFER_BYTES.get(), 0);
        let left = self.source.len_bytes() - self.offset;
        let read = match self.source.read_at(self.offset, &mut self.buffer) {
            Ok(0) if left > 0 => Err(format!("the last {left} bytes are missing")),
            Ok(read) => Ok(read),
            Err(error) => Err(error.to_string()),
        };
        self.used = 0;
        match read {
            Ok(read) => {
                self.buffer.truncate(read);
                self.offset += read as u64;
                Ok(())
            }
            Err(reason) => {
                self.buffer.clear();
                self.error = Some(reason.clone());
                Err(io::Error::other(reason))
            }
        }
    }
}

impl Read for SourceReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.used == self.buffer.len() {
            self.fill()?;
        }
        let count = into.len().min(self.buffer.len() - self.used);
        into[..count].copy_from_slice(&self.buffer[self.used..self.used + count]);
        self.used += count;
        Ok(count)
    }
}
