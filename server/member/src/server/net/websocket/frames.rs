//! The frames of a WebSocket (RFC 6455 §5). Errors are the codes with which to close it.
//!
//! `tungstenite` handles only the headers. Its sockets collect whole messages, and keep buffers
//! of the largest size that they have seen, outside of all budgets.

use std::io::Cursor;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

const READ_BYTES: usize = 4 << 10;
/// The maximum payload of a control frame (RFC 6455 §5.5).
const CONTROL_BYTES_MAX: u64 = 125;

/// The input of a client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// A part of a text or binary message.
    Data {
        data: Bytes,
        ends_message: bool,
    },
    Ping(Bytes),
}

pub(super) struct Reader<R> {
    socket: R,
    buffer: BytesMut,
    /// The number of bytes of the current frame that have not been taken.
    left: u64,
    /// The mask of the next four bytes.
    mask: [u8; 4],
    /// True if the message continues in another frame.
    is_continued: bool,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(socket: R) -> Self {
        Self { socket, buffer: BytesMut::new(), left: 0, mask: [0; 4], is_continued: false }
    }

    pub(super) async fn next(&mut self) -> Result<Received, CloseCode> {
        while self.left == 0 {
            let FrameHeader { opcode, is_final, .. } = self.header().await?;
            match opcode {
                OpCode::Data(kind) if (kind == Data::Continue) == self.is_continued => {
                    self.is_continued = !is_final;
                    break;
                }
                OpCode::Control(kind) if is_final && self.left <= CONTROL_BYTES_MAX => {
                    while (self.buffer.len() as u64) < self.left {
                        self.fill().await?;
                    }
                    match (kind, self.take()) {
                        (Control::Ping, data) => return Ok(Received::Ping(data)),
                        (Control::Pong, _) => {}
                        (Control::Close | Control::Reserved(_), _) => {
                            return Err(CloseCode::Normal);
                        }
                    }
                }
                OpCode::Data(_) | OpCode::Control(_) => return Err(CloseCode::Protocol),
            }
        }
        if self.left > 0 && self.buffer.is_empty() {
            self.fill().await?;
        }
        let data = self.take();
        Ok(Received::Data { data, ends_message: self.left == 0 && !self.is_continued })
    }

    /// Reads until the client closes its side.
    pub(super) async fn discard(&mut self) {
        // Ignore the error: the connection is closed either way.
        let _ = copy(&mut self.socket, &mut sink()).await;
    }

    /// Begins the next frame.
    async fn header(&mut self) -> Result<FrameHeader, CloseCode> {
        loop {
            let mut cursor = Cursor::new(&self.buffer[..]);
            let parsed = FrameHeader::parse(&mut cursor).map_err(|_| CloseCode::Protocol)?;
            if let Some((header, len)) = parsed {
                let header_len = cursor.position() as usize;
                self.buffer.advance(header_len);
                let has_extension = header.rsv1 || header.rsv2 || header.rsv3;
                self.mask = header.mask.filter(|_| !has_extension).ok_or(CloseCode::Protocol)?;
                self.left = len;
                return Ok(header);
            }
            self.fill().await?;
        }
    }

    /// Returns the part of the current frame that has arrived.
    fn take(&mut self) -> Bytes {
        let len = self.left.min(self.buffer.len() as u64);
        let mut data = self.buffer.split_to(len as usize);
        data.iter_mut().zip(self.mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
        self.mask.rotate_left(data.len() % 4);
        self.left -= len;
        data.freeze()
    }

    async fn fill(&mut self) -> Result<(), CloseCode> {
        self.buffer.reserve(READ_BYTES);
        match self.socket.read_buf(&mut self.buffer).await {
            Ok(1..) => Ok(()),
            Ok(0) | Err(_) => Err(CloseCode::Away),
        }
    }
}

pub(super) struct Writer<W> {
    socket: W,
    /// True if a frame was only partly written, so that no other can follow.
    is_torn: bool,
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    pub(super) fn new(socket: W) -> Self {
        Self { socket, is_torn: false }
    }

    pub(super) async fn send(&mut self, opcode: OpCode, payload: &[u8]) -> Result<(), CloseCode> {
        let mut header = Vec::new();
        // Ignore the error: writing to memory cannot fail.
        let _ = FrameHeader { opcode, ..FrameHeader::default() }
            .format(payload.len() as u64, &mut header);
        self.is_torn = true;
        let mut frame = Buf::chain(&header[..], payload);
        self.socket.write_all_buf(&mut frame).await.map_err(|_| CloseCode::Away)?;
        self.is_torn = false;
        self.socket.flush().await.map_err(|_| CloseCode::Away)
    }

    pub(super) async fn close(mut self, code: CloseCode) {
        // Ignore errors: the client has left.
        if !self.is_torn {
            let _ =
                self.send(OpCode::Control(Control::Close), &u16::from(code).to_be_bytes()).await;
        }
        let _ = self.socket.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    const MASK: [u8; 4] = [1, 2, 4, 8];

    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let masked = payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        [first, 0x80 | payload.len() as u8].into_iter().chain(MASK).chain(masked).collect()
    }

    /// Reads `input` in pieces. Returns its data, with `|` after each message and pings in brackets.
    async fn read(input: Vec<u8>, piece: usize) -> (String, CloseCode) {
        let (mut client, server) = duplex(piece);
        tokio::spawn(async move { client.write_all(&input).await });
        let (mut reader, mut text) = (Reader::new(server), String::new());
        loop {
            text += &match reader.next().await {
                Ok(Received::Data { data, ends_message: false }) => data.escape_ascii().to_string(),
                Ok(Received::Data { data, .. }) => format!("{}|", data.escape_ascii()),
                Ok(Received::Ping(data)) => format!("[{}]", data.escape_ascii()),
                Err(code) => return (text, code),
            };
        }
    }

    #[tokio::test]
    async fn reads_fragments_and_control_frames_in_pieces_of_any_size() {
        let frames: [(u8, &[u8]); 7] = [
            (0x01, b"first "),
            (0x89, b"ping"),
            (0x00, b"message"),
            (0x8a, b"pong"),
            (0x80, b""),
            (0x82, b"second"),
            (0x88, b"\x03\xe8"),
        ];
        let input: Vec<u8> = frames.iter().flat_map(|(first, data)| frame(*first, data)).collect();
        for piece in [1, 3, 7, 1000] {
            let expected = ("first [ping]message|second|".to_owned(), CloseCode::Normal);
            assert_eq!(read(input.clone(), piece).await, expected, "in pieces of {piece}");
        }
    }

    #[tokio::test]
    async fn rejects_invalid_frames() {
        for (input, fault) in [
            (vec![0x81, 1, b'a'], "no mask"),
            (frame(0xc1, b"a"), "an extension"),
            (frame(0x83, b"a"), "a reserved kind"),
            (frame(0x80, b"a"), "a continuation without a beginning"),
            ([frame(0x01, b""), frame(0x81, b"a")].concat(), "a message within a message"),
            (frame(0x09, b"a"), "a fragmented ping"),
            (vec![0x89, 0xfe, 0, 126, 0, 0, 0, 0], "a long ping"),
        ] {
            assert_eq!(read(input, 100).await, (String::new(), CloseCode::Protocol), "{fault}");
        }
    }
}
