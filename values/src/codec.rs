//! The codec: writes and reads values in MessagePack, with [shapes], or in bincode. Its encoder is the typed walk,
//! which also computes the [`Hashes`] of a value.

mod bounded;
mod erased;
mod hashes;
pub(crate) mod json;
pub(crate) mod markers;
pub mod named;
mod pack;
pub(crate) mod packer;
mod read_ahead;
pub mod shapes;
pub(crate) mod stack;
mod unpack;

use std::fmt::Display;
use std::io::{BufReader, Read};

use bytes::Bytes;
use serde::de::{DeserializeOwned, DeserializeSeed};
use serde::{Deserialize, Serialize};

pub use erased::{Decoder, Value, Walk};
pub use hashes::Hashes;
pub(crate) use hashes::{float_bits, is_decimal, mix, without_sign_of_zero};
pub use pack::Encoder;
pub use packer::Packer;
use shapes::{ReadTable, Shapes};
use stack::Stack;
use unpack::{Source, Unpacker};

/// The reason why a value cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
#[expect(clippy::box_collection, reason = "the results of serde's calls then fit into registers")]
pub struct CodecError(Box<String>);

/// The constructors of a [`CodecError`]. Kontiki exports the type, and not this trait.
pub trait Reason {
    /// Returns an error with this whole message.
    fn new(message: String) -> Self;

    /// Returns the error for a value that cannot be encoded.
    fn encoding(reason: impl Display) -> Self;

    /// Returns the error for a value that cannot be decoded.
    fn decoding(reason: impl Display) -> Self;
}

impl Reason for CodecError {
    #[cold]
    fn new(message: String) -> Self {
        Self(Box::new(message))
    }

    fn encoding(reason: impl Display) -> Self {
        Self::new(format!("the value cannot be encoded: {reason}"))
    }

    fn decoding(reason: impl Display) -> Self {
        Self::new(format!("the value cannot be decoded: {reason}"))
    }
}

/// The advice if a release cannot decode a value that its own version has written.
pub const OWN_VALUE_ADVICE: &str = "if this release has written the value, its parser depends on \
    something outside the program, as jiff does on the time zones, so put that back as it was";

impl serde::ser::Error for CodecError {
    fn custom<T: Display>(reason: T) -> Self {
        Self::encoding(reason)
    }
}

impl serde::de::Error for CodecError {
    fn custom<T: Display>(reason: T) -> Self {
        Self::decoding(reason)
    }
}

/// The encoding in which an `App` writes. Every command, response and snapshot names
/// its encoding, so a node reads both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(alias("serialization", "wire format"))]
pub enum Encoding {
    /// MessagePack with the names of fields and variants. Serde's attributes mean what they mean in
    /// JSON, so a type may get new variants, and new fields with `#[serde(default)]`.
    ///
    /// Unlike in JSON, `Some(None)` and `Some(())` stay distinct from `None`.
    MessagePack,
    /// The standard format of bincode, which is smaller and faster. Fields have no names in it, so a
    /// type may grow only by new enum variants at its end. It cannot decode `flatten`, `tag`,
    /// `untagged`, `skip_serializing_if` or `serde_json::Value`.
    Bincode,
}

/// The methods of an [`Encoding`]. Kontiki exports the type, and not this trait.
pub trait Codec: Sized {
    /// Appends the value to `bytes`. After an error or a panic, they may end with a part of it.
    fn append<T: Serialize>(self, value: &T, bytes: &mut Vec<u8>) -> Result<(), CodecError>;

    /// Encodes a value.
    fn encode<T: Serialize>(self, value: &T) -> Result<Vec<u8>, CodecError> {
        let mut bytes = Vec::with_capacity(64);
        self.append(value, &mut bytes).map(|()| bytes)
    }

    /// Decodes a value without shapes. Fails unless it takes all bytes.
    fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, CodecError>;

    /// Decodes a stored value, which may have a table with all of its names.
    fn decode_all<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, CodecError>;

    /// Returns the byte that names the encoding in a command or a response.
    fn tag(self) -> u8;

    /// Returns the encoding with this tag.
    fn from_tag(tag: u8) -> Option<Self>;
}

impl Codec for Encoding {
    #[inline(never)]
    fn append<T: Serialize>(self, value: &T, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        match self {
            Self::MessagePack => Hashes::pack(value, Some(Packer::new(bytes))).map(drop),
            Self::Bincode => {
                let config = bincode::config::standard();
                let written = bincode::serde::encode_into_std_write(value, bytes, config);
                written.map(drop).map_err(CodecError::encoding)
            }
        }
    }

    #[inline]
    fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, CodecError> {
        match self {
            Self::MessagePack => Unpacker::new(Source::Slice(bytes)).read(),
            Self::Bincode => decode_whole(bytes, Some(Stack::default())),
        }
    }

    fn decode_all<T: DeserializeOwned>(self, mut bytes: &[u8]) -> Result<T, CodecError> {
        if self == Self::Bincode {
            return self.decode(bytes);
        }
        let table = Shapes::default().take_table(&mut bytes)?;
        Unpacker::new(Source::Slice(bytes)).with_shapes(ReadTable::Owned(&table)).read()
    }

    #[inline]
    fn tag(self) -> u8 {
        match self {
            Self::Bincode => 0,
            Self::MessagePack => 1,
        }
    }

    #[inline]
    fn from_tag(tag: u8) -> Option<Self> {
        [Self::Bincode, Self::MessagePack].into_iter().find(|encoding| encoding.tag() == tag)
    }
}

/// Decodes the value in MessagePack with which a stream begins.
///
/// # Errors
/// The stream cannot be read or decoded, or the error of `seed`.
pub fn unpack<'de, S: DeserializeSeed<'de>>(
    from: &'de mut dyn Read,
    seed: S,
) -> Result<S::Value, CodecError> {
    seed.deserialize(&mut Unpacker::new(Source::Stream(BufReader::new(from), Vec::new())))
}

/// Encodes a value in bincode.
///
/// # Errors
/// Serde cannot serialize the value.
pub fn encode<T: Serialize>(value: &T) -> Result<Bytes, CodecError> {
    let mut bytes = Vec::with_capacity(64); // Most values are small messages.
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard())
        .map_err(CodecError::encoding)?;
    Ok(bytes.into())
}

/// Decodes a value from bincode. The memory that this takes is bounded by the number of bytes.
///
/// # Errors
/// The bytes are not a value of this type, or more bytes follow it.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_whole(bytes, None)
}

/// Decodes the value in bincode with which `bytes` begin. Also returns the bytes after it.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), CodecError> {
    bounded::read(bytes, None)
}

fn decode_whole<T: DeserializeOwned>(bytes: &[u8], stack: Option<Stack>) -> Result<T, CodecError> {
    match bounded::read(bytes, stack)? {
        (value, []) => Ok(value),
        (_, rest) => Err(CodecError::decoding(format!("{} bytes follow it", rest.len()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_false_length_allocates_no_memory() {
        // The length of the text, in eight bytes.
        let mut bytes = vec![253];
        bytes.extend((u64::MAX >> 1).to_le_bytes());
        for fill in [0, 1 << 16, 1 << 24] {
            bytes.resize(9 + fill, b'a');
            assert!(decode::<String>(&bytes).expect_err("too long").0.contains("decoded"));
            assert!(decode::<Bytes>(&bytes).expect_err("too long").0.contains("decoded"));

            // The same text and bytes, inside an option and a variant.
            let nested = [&[1, 0], &bytes[..]].concat();
            assert!(decode::<Option<Result<String, ()>>>(&nested).is_err());
            assert!(Encoding::Bincode.decode::<Option<Result<Bytes, ()>>>(&nested).is_err());
        }
    }

    #[test]
    fn decodes_values_that_are_16_times_larger_than_their_encoding() {
        for count in [1 << 10, 0xfffb, 0x1_0000, 0x11_0000] {
            let numbers = vec![7u128; count];
            let bytes = encode(&numbers).expect("encodes");
            assert_eq!(decode::<Vec<u128>>(&bytes), Ok(numbers), "{count}");
        }
    }

    #[test]
    fn rejects_missing_and_trailing_bytes() {
        let bytes = encode(&(7u64, "seven")).expect("encodes");
        let back: (u64, String) = decode(&bytes).expect("decodes");
        assert_eq!(back, (7, "seven".into()));

        let short = decode::<(u64, String)>(&bytes[..bytes.len() - 1]);
        assert!(short.expect_err("too short").0.contains("decoded"));
        let longer = [&bytes[..], b"!"].concat();
        let error = decode::<(u64, String)>(&longer).expect_err("too long");
        assert_eq!(error.to_string(), "the value cannot be decoded: 1 bytes follow it");
    }
}
