//! Values in bincode, and frames: a length of four bytes, followed by one value.

use std::io;

use bincode::config::standard;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

const READ_BUFFER_BYTES: usize = 64 << 10;
/// Enough for an order, so that its buffer does not grow.
const VALUE_BYTES: usize = 128;

pub fn encode(value: &impl Serialize) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(VALUE_BYTES);
    encode_into(value, &mut bytes)?;
    Ok(bytes.into())
}

/// Encodes a value of about this size in MessagePack with names. Bincode cannot decode an enum with a tag, or a
/// field that is left out.
pub fn encode_named(value: &impl Serialize, size_bytes: usize) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(2 * size_bytes);
    rmp_serde::encode::write_named(&mut bytes, value).map_err(io::Error::other)?;
    Ok(bytes.into())
}

pub fn decode_named<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    rmp_serde::from_slice(bytes).map_err(io::Error::other)
}

/// Returns the number of bytes written.
pub fn encode_into(value: &impl Serialize, to: &mut impl io::Write) -> io::Result<usize> {
    bincode::serde::encode_into_std_write(value, to, standard()).map_err(io::Error::other)
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    Ok(bincode::serde::decode_from_slice(bytes, standard()).map_err(io::Error::other)?.0)
}

pub fn decode_from<T: DeserializeOwned>(from: &mut impl io::Read) -> io::Result<T> {
    bincode::serde::decode_from_std_read(from, standard()).map_err(io::Error::other)
}

pub fn split(stream: TcpStream) -> io::Result<(FrameReader, FrameWriter)> {
    stream.set_nodelay(true)?;
    let (reader, writer) = stream.into_split();
    let reader = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
    Ok((FrameReader { reader, buffer: Vec::new() }, FrameWriter { writer, buffer: Vec::new() }))
}

pub struct FrameReader {
    reader: BufReader<OwnedReadHalf>,
    buffer: Vec<u8>,
}

impl FrameReader {
    pub async fn read<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let len = self.reader.read_u32().await? as usize;
        self.buffer.resize(len.max(self.buffer.len()), 0);
        self.reader.read_exact(&mut self.buffer[..len]).await?;
        decode(&self.buffer[..len])
    }
}

pub struct FrameWriter {
    writer: OwnedWriteHalf,
    buffer: Vec<u8>,
}

impl FrameWriter {
    /// Sends a frame for each value, all in one write.
    pub async fn write<T: Serialize>(
        &mut self,
        values: impl IntoIterator<Item = T>,
    ) -> io::Result<()> {
        self.buffer.clear();
        for value in values {
            let start = self.buffer.len();
            self.buffer.extend([0; 4]);
            let len = encode_into(&value, &mut self.buffer)?;
            let len = u32::try_from(len).map_err(io::Error::other)?;
            self.buffer[start..start + 4].copy_from_slice(&len.to_be_bytes());
        }
        self.writer.write_all(&self.buffer).await
    }
}
