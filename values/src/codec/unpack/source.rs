//! The input of the deserializer: a slice or a stream.

use std::io::{self, BufRead, BufReader, Read};

use crate::codec::CodecError;
use crate::codec::Reason;

/// The bytes of a value.
pub(in crate::codec) enum Source<'de> {
    Slice(&'de [u8]),
    /// A stream, and the last text or bytes from it.
    Stream(BufReader<&'de mut dyn Read>, Vec<u8>),
}

impl<'de> Source<'de> {
    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        if let Self::Slice(slice) = self
            && let Some((bytes, rest)) = slice.split_first_chunk()
        {
            *slice = rest;
            return Ok(*bytes);
        }
        self.read_array()
    }

    /// Reads `len` bytes. A false length allocates no more than the source has.
    #[inline]
    pub(super) fn data(&mut self, len: u32) -> Result<Data<'de, '_>, CodecError> {
        let data = match self {
            Self::Slice(slice) => slice.split_off(..len as usize).map(Data::Lasting),
            Self::Stream(stream, last) => {
                fill(last, stream, len)?;
                (last.len() == len as usize).then_some(Data::Passing(last))
            }
        };
        data.ok_or_else(|| CodecError::decoding(io::ErrorKind::UnexpectedEof))
    }

    #[inline(never)]
    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        if let Self::Stream(stream, _) = self
            && let Some(&bytes) = stream.buffer().first_chunk()
        {
            stream.consume(N);
            return Ok(bytes);
        }
        let mut bytes = [0; N];
        match self {
            Self::Slice(slice) => slice.read_exact(&mut bytes),
            Self::Stream(stream, _) => stream.read_exact(&mut bytes),
        }
        .map_err(CodecError::decoding)?;
        Ok(bytes)
    }
}

/// Text or bytes, which last as long as the source, or until the next read.
pub(super) enum Data<'de, 'a> {
    Lasting(&'de [u8]),
    Passing(&'a [u8]),
}

impl Data<'_, '_> {
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Lasting(bytes) => bytes,
            Self::Passing(bytes) => bytes,
        }
    }
}

/// Replaces `bytes` by the next `len` bytes of a stream, or by fewer at its end.
fn fill(
    bytes: &mut Vec<u8>,
    stream: &mut BufReader<&mut dyn Read>,
    len: u32,
) -> Result<(), CodecError> {
    bytes.clear();
    if let Some(buffered) = stream.buffer().get(..len as usize) {
        bytes.extend_from_slice(buffered);
        stream.consume(bytes.len());
        return Ok(());
    }
    stream.take(len.into()).read_to_end(bytes).map(drop).map_err(CodecError::decoding)
}
