//! Type erasure for values, so that the checks are compiled once, and not for each type of an app.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Codec, CodecError, Encoder, Encoding, Hashes, Packer};

/// A value that serde can write.
pub trait Walk {
    /// Passes the value to an encoder.
    fn walk(&self, encoder: Encoder<'_>) -> Result<Hashes, CodecError>;

    /// Returns the hashes of the value, and its MessagePack with marks; see `markers`.
    fn marked(&self) -> Result<(Hashes, Vec<u8>), CodecError> {
        let mut bytes = Vec::with_capacity(256);
        Ok((self.append_marked(&mut bytes)?, bytes))
    }

    /// Works like [`marked`](Self::marked), and appends to a buffer.
    fn append_marked(&self, bytes: &mut Vec<u8>) -> Result<Hashes, CodecError> {
        self.walk(Encoder::new(Some(Packer::with_marks(bytes))))
    }
}

/// A value that serde can also read.
pub trait Value: Walk {
    /// Encodes the value without shapes.
    fn encoded(&self, encoding: Encoding) -> Result<Vec<u8>, CodecError>;

    /// Returns the function that decodes further values of this type.
    fn decoder(&self) -> Decoder;
}

/// Decodes a value, and lends it to a function.
pub type Decoder = fn(Encoding, &[u8], &mut Borrower<'_>) -> Result<(), CodecError>;

type Borrower<'a> = dyn FnMut(&dyn Value) -> Result<(), CodecError> + 'a;

impl<T: Serialize> Walk for T {
    fn walk(&self, mut encoder: Encoder<'_>) -> Result<Hashes, CodecError> {
        encoder.pack(self)
    }
}

impl<T: Serialize + DeserializeOwned> Value for T {
    fn encoded(&self, encoding: Encoding) -> Result<Vec<u8>, CodecError> {
        encoding.encode(self)
    }

    fn decoder(&self) -> Decoder {
        |encoding, bytes, borrower| borrower(&encoding.decode::<T>(bytes)?)
    }
}
