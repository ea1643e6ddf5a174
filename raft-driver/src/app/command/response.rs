//! Encodes and decodes responses, with a round-trip check that no data is lost. A response that would lose data is
//! replaced by an error, because its command has already taken effect.
//!
//! | form | bytes | checked by |
//! |---|---|---|
//! | *checked* | the tag of its encoding, and the value with names | each replica |
//! | *unchecked* | `fb`, the value with the shapes of its replica, and two hashes | only its reader |
//!
//! Invariant: **an unchecked response never leaves the process that has written it.** So its reader has the types
//! and the shapes of its writer. A replica [exports](super::lists::ShapeLists::export) a response before it sends it
//! to another process, or writes it into a snapshot. The form of a response is therefore a local choice, and must
//! not decide whether a command has an effect.
//!
//! A response is unchecked if a replica has proposed its command, and no key stores it.

use kontiki_values::codec::Codec;
use kontiki_values::codec::Hashes;
use kontiki_values::codec::Reason;
use kontiki_values::digest;
use kontiki_values::round_trip::{self, refusal};
use serde::Serialize;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::Index;

use super::lists::ShapeLists;
use crate::app::App;
use crate::format::Format;
use crate::panics::without_panic;
use kontiki_values::codec::Packer;
use kontiki_values::codec::named::append_named;
use kontiki_values::codec::shapes::{Shape, Table, decode_items};
use kontiki_values::codec::{CodecError, Encoding};

/// The first byte of the response to a command that panicked. Its index follows. Other responses
/// begin with the tag of their encoding, or are a [`KeyRefusal`](crate::app::entry::key::KeyRefusal).
const PANICKED: u8 = 0xff;
/// The first byte of a response that fails the round-trip check. The reason follows.
const UNREADABLE: u8 = 0xfe;
/// The first byte of a response that only its reader checks.
const UNCHECKED: u8 = 0xfb;

/// The largest response. The session of its caller keeps it, and so do snapshots.
const BYTES_MAX: usize = 16 << 20;

/// The response to a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Response<R> {
    /// The command was executed.
    Executed(R),
    /// The command at this index has panicked. The caller may be told once a
    /// [`Reject`](crate::app::entry::Control::Reject) has taken effect.
    Panicked(Index),
}

impl Response<()> {
    /// Decodes the response to a command.
    ///
    /// # Errors
    /// The bytes are not a response of this type.
    #[inline]
    pub fn decode<A: App>(bytes: &[u8]) -> Result<Response<A::Response>, CodecError> {
        match Self::panicked_at(bytes) {
            Some(index) => Ok(Response::Panicked(index)),
            None => decode_response::<A>(bytes).map(Response::Executed),
        }
    }

    /// Returns the index of the command if this is the response to one that panicked.
    #[inline]
    pub fn panicked_at(bytes: &[u8]) -> Option<Index> {
        Some(Index(u64::from_le_bytes(bytes.strip_prefix(&[PANICKED])?.try_into().ok()?)))
    }
}

pub(in crate::app) fn panic_response(index: Index) -> Bytes {
    [&[PANICKED][..], &index.0.to_le_bytes()].concat().into()
}

/// Decodes a response in format 2 or a later one.
///
/// # Errors
/// The bytes are not a response of this type, or the response would have lost data.
#[inline]
pub fn decode_response<A: App>(bytes: &[u8]) -> Result<A::Response, CodecError> {
    if let Some(reason) = bytes.strip_prefix(&[UNREADABLE]) {
        return Err(CodecError::new(String::from_utf8_lossy(reason).into()));
    }
    let encoding = bytes.first().copied().and_then(Encoding::from_tag);
    encoding.ok_or_else(|| CodecError::decoding("its encoding is unknown"))?.decode(&bytes[1..])
}

/// The data sum of a response without its floats. A copy of the state that repeats the command must get the same.
#[derive(Clone, Copy, Default, PartialEq)]
pub(in crate::app) struct ResponseSum(u64);

/// Encodes the responses of one replica.
#[derive(Default)]
pub(in crate::app) struct Responder {
    pub(in crate::app) lists: ShapeLists,
    /// The shapes of the unchecked responses. They stay for the life of the replica.
    table: Option<Box<Table>>,
    /// The copy of the shapes that the readers have.
    published: Arc<[Shape]>,
}

/// The reader of a response.
#[derive(Clone, Copy)]
pub(in crate::app) struct Addressee {
    pub(in crate::app) format: Format,
    /// True if the reader may check the response in place of the replica.
    pub(in crate::app) may_check: bool,
}

impl ResponseSum {
    /// Returns the sum of a response that no caller gets.
    pub(in crate::app) fn of<R: Serialize>(response: &R) -> Self {
        let sum =
            Encoding::MessagePack.encode(response).and_then(|bytes| Self::of_items(&bytes, &[]));
        sum.unwrap_or_default()
    }

    #[inline]
    fn of_items(items: &[u8], shapes: &[Shape]) -> Result<Self, CodecError> {
        digest::of_response(items, shapes).map(Self)
    }
}

impl Responder {
    /// Appends a response to `buffer`, or else the reason why its caller cannot have it.
    ///
    /// # Errors
    /// Serde cannot serialize a response in format 1, where that rejects the command.
    #[inline]
    pub(in crate::app) fn encode<A: App>(
        &mut self,
        value: &A::Response,
        to: Addressee,
        buffer: &mut Vec<u8>,
    ) -> Result<ResponseSum, CodecError> {
        let tag_at = buffer.len();
        let encoding = to.format.encoding(A::ENCODING);
        let encoded = if to.may_check && encoding == Encoding::MessagePack {
            self.encode_unchecked(value, buffer)
        } else {
            encode_checked::<A>(value, encoding, buffer)
        };
        let (sum, reason) = match encoded {
            Ok((sum, None)) => return Ok(sum),
            Ok((sum, Some(reason))) => (sum, reason),
            Err(error) if to.format.has_labels() => (ResponseSum::default(), error),
            Err(error) => return Err(error),
        };
        buffer.truncate(tag_at);
        buffer.push(UNREADABLE);
        buffer.extend(reason.to_string().as_bytes());
        Ok(sum)
    }

    #[inline]
    fn encode_unchecked<R: Serialize>(&mut self, value: &R, buffer: &mut Vec<u8>) -> Encoded {
        buffer.push(UNCHECKED);
        let start = buffer.len();
        let table = self.table.get_or_insert_default();
        let hashes = Hashes::pack(value, Some(Packer::with_shapes(buffer, table)))?;
        if table.len() > self.published.len() {
            self.published = table.to_shapes();
            self.lists.set_responses(Arc::clone(&self.published));
        }
        let items = &buffer[start..];
        let encoded = (ResponseSum::of_items(items, &self.published)?, check_size(items).err());
        buffer.extend_from_slice(&hashes.to_bytes());
        Ok(encoded)
    }
}

/// The sum of a response that was encoded, and the reason why its caller cannot have it.
type Encoded = Result<(ResponseSum, Option<CodecError>), CodecError>;

fn encode_checked<A: App>(
    value: &A::Response,
    encoding: Encoding,
    buffer: &mut Vec<u8>,
) -> Encoded {
    buffer.push(encoding.tag());
    let start = buffer.len();
    let is_packed = encoding == Encoding::MessagePack;
    let mut packed = Vec::new();
    let packer = Packer::new(if is_packed { &mut *buffer } else { &mut packed });
    let hashes = Hashes::pack(value, Some(packer))?;
    if !is_packed {
        encoding.append(value, buffer)?;
    }
    let bytes = &buffer[start..];
    let named = if is_packed { bytes } else { &packed };
    // A replica that skips this check sees no panic, so a panic must not reject the command.
    let checked = without_panic(|| {
        check_size(bytes)?;
        let decoded: A::Response =
            encoding.decode(bytes).map_err(|error| refusal(encoding, &error))?;
        round_trip::check(&hashes, &decoded, encoding, || Ok(named.into()))
    });
    Ok((ResponseSum::of_items(named, &[])?, checked.err()))
}

#[inline]
fn check_size(response: &[u8]) -> Result<(), CodecError> {
    if response.len() <= BYTES_MAX {
        return Ok(());
    }
    Err(CodecError::new(format!("the response exceeds {BYTES_MAX} bytes; read such data in parts")))
}

/// An unchecked response.
pub(super) struct Unchecked<'a> {
    items: &'a [u8],
    hashes: Hashes,
}

impl<'a> Unchecked<'a> {
    #[inline]
    pub(super) fn in_response(response: &'a [u8]) -> Option<Self> {
        let (items, hashes) = response.strip_prefix(&[UNCHECKED])?.split_last_chunk()?;
        Some(Self { items, hashes: Hashes::from_bytes(*hashes) })
    }

    /// Decodes the response. Fails if it has lost data.
    #[inline]
    pub(super) fn decode<A: App>(&self, table: &Arc<[Shape]>) -> Result<A::Response, CodecError> {
        let encoding = Encoding::MessagePack;
        let named = || {
            let mut named = Vec::new();
            append_named(table, self.items, &mut named).map(|()| named.into())
        };
        without_panic(|| {
            let decoded =
                decode_items(table, self.items).map_err(|error| refusal(encoding, &error))?;
            round_trip::check(&self.hashes, &decoded, encoding, named).map(|_| decoded)
        })
    }

    /// Returns the checked form of the response, from the result of [`decode`](Self::decode).
    pub(super) fn to_checked(
        &self,
        table: &Arc<[Shape]>,
        decoded: Result<(), CodecError>,
    ) -> Bytes {
        let mut checked = Vec::with_capacity(3 * self.items.len());
        checked.push(Encoding::MessagePack.tag());
        match decoded.and_then(|()| append_named(table, self.items, &mut checked)) {
            Ok(()) => checked.into(),
            Err(reason) => [&[UNREADABLE], reason.to_string().as_bytes()].concat().into(),
        }
    }
}
