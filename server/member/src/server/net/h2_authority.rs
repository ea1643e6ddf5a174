//! Replaces malformed `:authority` headers.
//!
//! `etcdctl` 3.4 sends `http://127.0.0.1:2379` as `:authority` for commands such as
//! `endpoint status`, and etcd's Go client 3.5.0 sends `#initially=[http://127.0.0.1:2379]`.
//! Neither is a valid authority (RFC 3986 §3.2). Clients on the C core of gRPC, such as Python's,
//! send the escaped path of a Unix socket, like `run%2Fetcd.sock`. Go servers accept such requests,
//! but the HTTP/2 library used here rejects them as malformed. This module replaces the value by a
//! valid placeholder before the library reads it.
//!
//! ```text
//!   preface ──▶ frames ──▶ first HEADERS: valid authority? ──yes──▶ PassThrough
//!                                                          ──no───▶ rewrite each HEADERS frame
//! ```
//! Nothing else is changed, and at most one frame of headers is buffered. Connections of
//! well-behaved clients are checked only once.

mod hpack;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The preface that starts an HTTP/2 connection (RFC 9113 §3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size of a frame header (RFC 9113 §4.1): 3 bytes of length, type, flags, 4 bytes of stream
/// id.
const HEAD: usize = 9;
const HEADERS: u8 = 1;
const PADDED: u8 = 8;
const PRIORITY: u8 = 32;
/// The default maximum frame size for clients.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// The read size while frames are inspected.
const READ_BYTES: usize = 4 << 10;

/// A connection that replaces malformed `:authority` headers.
pub(crate) struct WithValidAuthority<C> {
    inner: C,
    rewriter: Rewriter,
    /// Processed bytes for the reader.
    ready: BytesMut,
}

impl<C> WithValidAuthority<C> {
    pub(crate) fn new(inner: C) -> Self {
        Self { inner, rewriter: Rewriter::default(), ready: BytesMut::new() }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for WithValidAuthority<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while this.ready.is_empty() {
            if this.rewriter.stage == Stage::PassThrough {
                return Pin::new(&mut this.inner).poll_read(context, buffer);
            }
            let mut space = [0; READ_BYTES];
            let mut read = ReadBuf::new(&mut space);
            ready!(Pin::new(&mut this.inner).poll_read(context, &mut read))?;
            if read.filled().is_empty() {
                this.rewriter.stage = Stage::PassThrough;
                this.ready = std::mem::take(&mut this.rewriter.held);
            } else {
                this.rewriter.process(read.filled(), &mut this.ready);
            }
        }
        let len = buffer.remaining().min(this.ready.len());
        buffer.put_slice(&this.ready[..len]);
        this.ready.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for WithValidAuthority<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

/// The state of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// Waiting for the preface.
    #[default]
    Preface,
    /// Waiting for the first request.
    FirstHeaders,
    /// The authority is malformed. Later requests will repeat it.
    Rewriting,
    /// No further inspection.
    PassThrough,
}

/// Rewrites the byte stream of a client.
#[derive(Default)]
struct Rewriter {
    stage: Stage,
    /// The number of bytes left in a frame that is forwarded unchanged.
    forward_bytes: usize,
    /// Incomplete input: less than a preface or a frame of headers.
    held: BytesMut,
}

impl Rewriter {
    /// Processes input, and appends the output to `out`.
    fn process(&mut self, bytes: &[u8], out: &mut BytesMut) {
        self.held.extend_from_slice(bytes);
        while let Some(len) = self.step(out) {
            out.extend_from_slice(&self.held.split_to(len));
        }
    }

    /// Returns the number of held bytes that can be forwarded unchanged, or `None` if more input is
    /// needed. Appends rewritten frames to `out`.
    fn step(&mut self, out: &mut BytesMut) -> Option<usize> {
        if self.held.is_empty() {
            return None;
        }
        match self.stage {
            Stage::PassThrough => return Some(self.held.len()),
            Stage::Preface if self.held.starts_with(PREFACE) => {
                self.stage = Stage::FirstHeaders;
                return Some(PREFACE.len());
            }
            Stage::Preface if PREFACE.starts_with(&self.held) => return None,
            Stage::Preface => return self.pass_through(),
            Stage::FirstHeaders | Stage::Rewriting => {}
        }
        if self.forward_bytes > 0 {
            let len = self.forward_bytes.min(self.held.len());
            self.forward_bytes -= len;
            return Some(len);
        }
        let head = self.held.first_chunk::<HEAD>()?;
        let len = HEAD
            + usize::from(head[0]) * 0x1_0000
            + usize::from(head[1]) * 0x100
            + usize::from(head[2]);
        if head[3] != HEADERS {
            self.forward_bytes = len;
            return self.step(out);
        }
        if len > HEAD + FRAME_BYTES_MAX {
            return self.pass_through();
        }
        if self.held.len() < len {
            return None;
        }
        match rewrite_authority(&self.held[..len]) {
            Some(frame) => {
                self.stage = Stage::Rewriting;
                self.held.advance(len);
                out.extend_from_slice(&frame);
                Some(0)
            }
            None if self.stage == Stage::FirstHeaders => self.pass_through(),
            None => Some(len),
        }
    }

    fn pass_through(&mut self) -> Option<usize> {
        self.stage = Stage::PassThrough;
        Some(self.held.len())
    }
}

/// Returns a frame of headers with a valid authority, or `None` if the frame needs no change.
fn rewrite_authority(frame: &[u8]) -> Option<Vec<u8>> {
    let flags = frame[4];
    let padding = if flags & PADDED == 0 { 0 } else { 1 + usize::from(*frame.get(HEAD)?) };
    let start = HEAD + usize::from(flags & PADDED != 0) + if flags & PRIORITY == 0 { 0 } else { 5 };
    let end = (frame.len() + usize::from(flags & PADDED != 0)).checked_sub(padding)?;
    let literal = hpack::authority(frame.get(start..end)?)?;
    let text = literal.text()?;
    if text.is_empty() || http::uri::Authority::try_from(&text[..]).is_ok() {
        return None;
    }
    // Keep the length. The HPACK tables of both ends refer to such values by index and evict them
    // by size (RFC 7541 §4), so they must stay in sync.
    let name: Vec<u8> = text.into_iter().map(replace_invalid).collect();
    let (value, mut proper) = (literal.place, frame[..start].to_vec());
    proper.extend_from_slice(&frame[start..start + value.start]);
    hpack::write(&name, &mut proper);
    proper.extend_from_slice(&frame[start + value.end..]);
    let len = u32::try_from(proper.len() - HEAD).ok()?.to_be_bytes();
    proper[..3].copy_from_slice(&len[1..]);
    Some(proper)
}

/// Replaces characters that are not allowed in a host name by dashes.
fn replace_invalid(byte: u8) -> u8 {
    if byte.is_ascii_alphanumeric() || byte == b'.' { byte } else { b'-' }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `:method POST`, `:scheme http`, `:path`, and then `:authority`, as etcdctl writes them.
    const BEFORE: &[u8] = b"\x83\x86\x45\x97\x60\xa9\x24\x88\x2d\x9d\xcb\x65\x71\xaf\xa0\x66\xa9\
        \x25\xa8\x75\x10\xac\x6e\x48\xd3\x6a\x3f";
    /// `http://127.0.0.1:31999` and `127.0.0.1:31999`, Huffman-encoded.
    const MALFORMED: &[u8] = b"\x41\x90\x9d\x29\xae\xe3\x0c\x04\x4e\xae\x05\xc0\xb8\x6e\x32\x17\
        \xdf\x7f";
    const VALID: &[u8] = b"\x41\x8b\x08\x9d\x5c\x0b\x81\x70\xdc\x64\x2f\xbe\xff";
    const REPLACED: &[u8] = b"\x41\x16http---127.0.0.1-31999";
    /// `content-type` and other headers by index.
    const AFTER: &[u8] = b"\xbf\x82\xc0";

    fn frame(kind: u8, flags: u8, parts: &[&[u8]]) -> Vec<u8> {
        let payload = parts.concat();
        let len = u32::try_from(payload.len()).expect("short").to_be_bytes();
        [&len[1..], &[kind, flags, 0, 0, 0, 1], &payload].concat()
    }

    /// Returns the output for input in chunks of `piece` bytes, and the final state.
    fn process(bytes: &[u8], piece: usize) -> (Vec<u8>, Stage) {
        let (mut rewriter, mut out) = (Rewriter::default(), BytesMut::new());
        bytes.chunks(piece).for_each(|piece| rewriter.process(piece, &mut out));
        assert!(rewriter.held.is_empty(), "unprocessed input: {:?}", rewriter.held);
        (out.to_vec(), rewriter.stage)
    }

    #[test]
    fn forwards_everything_after_a_valid_authority_unchanged() {
        let request = frame(HEADERS, 4, &[BEFORE, VALID, AFTER]);
        let malformed = frame(HEADERS, 4, &[BEFORE, MALFORMED, AFTER]);
        let bytes = [PREFACE, &frame(4, 0, &[]), &request, &malformed].concat();
        for piece in [1, 7, bytes.len()] {
            assert_eq!(process(&bytes, piece), (bytes.clone(), Stage::PassThrough));
        }
    }

    #[test]
    fn replaces_every_malformed_authority() {
        let data = frame(0, 1, &[&[HEADERS; 5000]]);
        let by_index = frame(HEADERS, 4, &[b"\x83\x86\xbe", AFTER]);
        let frames = |name: &[u8]| {
            let first = frame(HEADERS, 4, &[BEFORE, name, AFTER]);
            let padded = frame(HEADERS, 12, &[b"\x02", BEFORE, name, AFTER, b"\0\0"]);
            let priority = frame(HEADERS, 36, &[b"\0\0\0\0\x10", BEFORE, name]);
            [PREFACE, &first, &data, &by_index, &padded, &data, &priority].concat()
        };
        let (bytes, expected) = (frames(MALFORMED), frames(REPLACED));
        for piece in [1, 13, 4096, bytes.len()] {
            assert_eq!(process(&bytes, piece), (expected.clone(), Stage::Rewriting));
        }
    }

    #[test]
    fn forwards_http_1_and_invalid_input_unchanged() {
        for bytes in [
            &b"GET /version HTTP/1.1\r\n\r\n"[..],
            &[PREFACE, &frame(HEADERS, 12, &[b"\xff", BEFORE])].concat(),
            &[PREFACE, &frame(HEADERS, 4, &[BEFORE, &MALFORMED[..9]])].concat(),
            &[PREFACE, &frame(HEADERS, 4, &[])].concat(),
            &[PREFACE, &frame(HEADERS, 36, &[b"\0"])].concat(),
            &[PREFACE, &frame(HEADERS, 4, &[&[0x7f; 40]])].concat(),
            &[PREFACE, &frame(HEADERS, 4, &[&[0xff; 20_000]])].concat(),
        ] {
            assert_eq!(process(bytes, 3), (bytes.to_vec(), Stage::PassThrough));
        }
    }
}
