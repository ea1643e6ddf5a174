//! A bounded pipe between the thread that encodes a snapshot and its reader.
//!
//! The producer starts on another thread at the first read. The reader sees the end only if the
//! producer has succeeded, so a truncated snapshot is always an error. `later` defers a producer in
//! the same way, but runs it on the reader's thread.

use super::Parts;
use kontiki_values::codec::Reason;
use std::io::{self, BufWriter, Cursor, Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use bytes::Buf;

use crate::app::contract::host::Host;
use kontiki_values::codec::CodecError;

/// The size of the chunks between the threads, and the number of them that may wait.
const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_MAX: usize = 4;

/// A chunk, or the reason why there are no more. An empty chunk is the end.
type Chunk = Result<Vec<u8>, CodecError>;

/// The destination of a producer.
pub(super) type Sink = BufWriter<Sender>;

/// Returns the bytes that `produce` writes on another thread, which starts at the first read. Its
/// writes fail once the reader is dropped.
pub(super) fn produced(
    host: Arc<dyn Host>,
    produce: impl FnOnce(&mut Sink) -> Result<(), CodecError> + Send + 'static,
) -> Box<dyn Read + Send> {
    let (sender, chunks) = sync_channel(CHUNKS_MAX);
    let job = move || {
        let mut sink = BufWriter::with_capacity(CHUNK_BYTES, Sender(sender.clone()));
        let done = produce(&mut sink).and_then(|()| sink.flush().map_err(CodecError::encoding));
        // Ignore the error: the reader was dropped.
        let _ = sender.send(done.map(|()| Vec::new()));
    };
    let start = Box::new(move || host.spawn(Box::new(job)));
    Box::new(Chunks { start: Some(start), chunks, current: Cursor::default(), is_complete: false })
}

pub(super) struct Sender(SyncSender<Chunk>);

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        if !chunk.is_empty() {
            self.0.send(Ok(chunk.to_vec())).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Chunks {
    start: Option<Box<dyn FnOnce() -> io::Result<()> + Send>>,
    chunks: Receiver<Chunk>,
    current: Cursor<Vec<u8>>,
    is_complete: bool,
}

impl Read for Chunks {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.start.take().map_or(Ok(()), |start| start())?;
        if self.current.position() == self.current.get_ref().len() as u64 && !self.is_complete {
            let chunk = self.chunks.recv().map_err(|_| io::Error::other("the encoder panicked"))?;
            self.current = Cursor::new(chunk.map_err(io::Error::other)?);
            self.is_complete = self.current.get_ref().is_empty();
        }
        self.current.read(into)
    }
}

/// Returns the bytes that `produce` returns at the first read.
pub(in crate::app) fn later(
    produce: impl FnOnce() -> Result<Parts, CodecError> + Send + 'static,
) -> Box<dyn Read + Send> {
    Box::new(Later { produce: Some(produce), bytes: Ok(Parts::default()) })
}

struct Later<F> {
    produce: Option<F>,
    bytes: Result<Parts, CodecError>,
}

impl<F: FnOnce() -> Result<Parts, CodecError>> Read for Later<F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(produce) = self.produce.take() {
            self.bytes = Err(CodecError::encoding("it has panicked"));
            self.bytes = produce();
        }
        let [head, state] = self.bytes.as_mut().map_err(|error| io::Error::other(error.clone()))?;
        Buf::chain(head, state).reader().read(into)
    }
}
