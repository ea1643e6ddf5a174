//! A retransmission buffer for a snapshot that has no file: reads a captured state once, while it
//! is sent, and keeps the bytes that the receiver may still lack.
//!
//! A read may repeat the kept bytes or continue after them. It fails if it skips ahead, or asks for
//! bytes that the sender has *released* after their acknowledgement. An error of the state is
//! final, because a later read could skip bytes, or look like the end.

use std::collections::VecDeque;
use std::io::Read;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use kontiki_core::{Snapshot, SnapshotSource, SnapshotStoreError};

/// A state that is encoded while it is sent.
pub struct Stream {
    reader: Mutex<Reader>,
    /// The offset before which no byte is read again.
    released: AtomicU64,
    /// The number of bytes that were encoded so far.
    len_bytes: AtomicU64,
}

struct Reader {
    /// The state, or the reason why it cannot be read further.
    state: Result<Box<dyn Read + Send>, String>,
    /// The offsets and the bytes of the chunks that are not released.
    kept: VecDeque<(u64, Vec<u8>)>,
}

/// A stream as the snapshot for a peer.
pub struct StreamSource {
    /// The description of the captured state.
    pub snapshot: Snapshot,
    /// The captured state.
    pub stream: Stream,
}

impl Stream {
    /// Creates the stream of a captured state.
    pub fn new(state: Box<dyn Read + Send>) -> Self {
        let reader = Mutex::new(Reader { state: Ok(state), kept: VecDeque::new() });
        Self { reader, released: 0.into(), len_bytes: 0.into() }
    }

    /// Fills `into` with the bytes from `offset` on, unless the state ends. Returns their number.
    ///
    /// # Errors
    /// The state cannot be read, or the offset is released or lies ahead of the bytes read so far.
    pub fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, String> {
        let mut reader = self.reader.lock().map_err(|_| "reading the state has panicked")?;
        let released = self.released.load(Relaxed);
        let is_released =
            |(start, chunk): &mut (u64, Vec<u8>)| *start + chunk.len() as u64 <= released;
        while reader.kept.pop_front_if(is_released).is_some() {}

        let len = self.len_bytes.load(Relaxed);
        if !(released..=len).contains(&offset) {
            return Err(format!("the stream has no byte {offset}"));
        }
        let missing = (offset + into.len() as u64).saturating_sub(len);
        let chunk = reader.read(missing as usize)?;
        self.len_bytes.fetch_add(chunk.len() as u64, Relaxed);
        if !chunk.is_empty() {
            reader.kept.push_back((len, chunk));
        }
        Ok(reader.copy(offset, into))
    }

    /// Lets the stream forget the bytes before `offset`. Does not block.
    pub fn release(&self, offset: u64) {
        self.released.fetch_max(offset, Relaxed);
    }
}

impl Reader {
    fn read(&mut self, bytes: usize) -> Result<Vec<u8>, String> {
        let state = self.state.as_mut().map_err(|reason| reason.clone())?;
        let mut chunk = Vec::with_capacity(bytes);
        match state.take(bytes as u64).read_to_end(&mut chunk) {
            Ok(_) => Ok(chunk),
            // A later read could skip the bytes of this one, or look like the end.
            Err(error) => {
                self.state = Err(error.to_string());
                Err(error.to_string())
            }
        }
    }

    fn copy(&self, offset: u64, into: &mut [u8]) -> usize {
        let mut count = 0;
        for (start, chunk) in &self.kept {
            let skipped = (offset + count as u64).saturating_sub(*start) as usize;
            let rest = chunk.get(skipped..).unwrap_or_default();
            let len = rest.len().min(into.len() - count);
            into[count..count + len].copy_from_slice(&rest[..len]);
            count += len;
        }
        count
    }
}

impl SnapshotSource for StreamSource {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.stream.len_bytes.load(Relaxed)
    }

    fn check(&self) -> u32 {
        0
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError> {
        Ok(self.stream.read_at(offset, into)?)
    }

    fn is_stream(&self) -> bool {
        true
    }

    fn release(&self, offset: u64) {
        self.stream.release(offset);
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    fn read(stream: &Stream, offset: u64, bytes: usize) -> Result<String, String> {
        let mut chunk = vec![0; bytes];
        let count = stream.read_at(offset, &mut chunk)?;
        Ok(String::from_utf8_lossy(&chunk[..count]).into())
    }

    #[test]
    fn bytes_can_be_read_again_until_they_are_released() {
        let stream = Stream::new(Box::new(&b"0123456789"[..]));
        assert_eq!(read(&stream, 0, 3), Ok("012".into()));
        assert_eq!(read(&stream, 3, 3), Ok("345".into()));
        assert_eq!(read(&stream, 1, 7), Ok("1234567".into()));
        assert_eq!(read(&stream, 9, 1), Err("the stream has no byte 9".into()));
        stream.release(4);
        assert_eq!(read(&stream, 3, 1), Err("the stream has no byte 3".into()));
        assert_eq!(read(&stream, 4, 9), Ok("456789".into()));
        assert_eq!(read(&stream, 10, 9), Ok(String::new()));
        assert_eq!(stream.reader.lock().expect("no panic").kept[0].0, 3);
    }

    #[test]
    fn a_failed_state_never_looks_complete() {
        struct FailsOnce(bool);

        impl Read for FailsOnce {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                if std::mem::take(&mut self.0) { Err(io::Error::other("bad")) } else { Ok(0) }
            }
        }

        let stream = Stream::new(Box::new(FailsOnce(true)));
        assert_eq!(read(&stream, 0, 3), Err("bad".into()));
        assert_eq!(read(&stream, 0, 3), Err("bad".into()));
    }
}
