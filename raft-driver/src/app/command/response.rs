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
//! A response is unchecked only if a replica has proposed its command, and no key stores it. A replica also checks the
//! responses that it compares [in detail](crate::values::responses), and all that may be [unstable](crate::values::stability), because it finds such
//! fields by round trips.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::Index;

use super::lists::ShapeLists;
use crate::app::App;
use crate::codec::named::append_named;
use crate::codec::packer::Packer;
use crate::codec::shapes::{Shape, Table, decode_items};
use crate::codec::{CodecError, Encoding};
use crate::format::Format;
use crate::panics::without_panic;
use crate::values::fidelity::{Fidelity, Original, Seal};
use crate::values::lean::Hashes;

/// The first byte of the response to a command that panicked. Its index follows. Other responses
/// begin with the tag of their encoding, or are a [`KeyRefusal`](crate::app::entry::key::KeyRefusal).
const PANICKED: u8 = 0xff;
/// The first byte of a response that fails the round-trip check. The reason follows.
const UNREADABLE: u8 = 0xfe;
/// The first byte of a response in format 1, where it is the tag of `Ok`.
const EXECUTED_IN_FORMAT_1: u8 = 0;
/// The first byte of a response that only its reader checks.
const UNCHECKED: u8 = 0xfb;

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

/// Encodes the responses of one replica.
#[derive(Default)]
pub(in crate::app) struct Responder {
    pub(in crate::app) lists: ShapeLists,
    /// The shapes of the unchecked responses. They stay for the life of the replica.
    table: Option<Box<Table>>,
    /// The number of those shapes that the readers have.
    published: u8,
}

/// The reader of a response.
#[derive(Clone, Copy)]
pub(in crate::app) struct Addressee {
    pub(in crate::app) format: Format,
    /// The format of the group.
    pub(in crate::app) group: Format,
    /// True if the reader may check the response in place of the replica.
    pub(in crate::app) may_check: bool,
}

impl Responder {
    /// Appends a response to `buffer`, and returns its hashes. An unchecked response counts as exact.
    ///
    /// # Errors
    /// Serde cannot serialize the response.
    #[inline]
    pub(in crate::app) fn encode<A: App>(
        &mut self,
        value: &A::Response,
        to: Addressee,
        buffer: &mut Vec<u8>,
    ) -> Result<(Hashes, Fidelity), CodecError> {
        let tag_at = buffer.len();
        if to.may_check && to.format.always_packs(A::ENCODING) {
            buffer.push(UNCHECKED);
            let packer = Packer::with_shapes(buffer, self.table.get_or_insert_default());
            let hashes = Hashes::pack(value, Some(packer))?;
            if !hashes.may_change {
                buffer.extend_from_slice(&Seal::of(&hashes).to_bytes());
                self.publish();
                return Ok((hashes, Fidelity::Exact));
            }
            buffer.truncate(tag_at);
        }
        encode_checked::<A>(value, to, buffer)
    }

    #[inline]
    fn publish(&mut self) {
        if let Some(table) = self.table.as_ref().filter(|table| table.len() > self.published.into())
        {
            self.lists.set_responses(table.to_shapes());
            self.published = table.len() as u8;
        }
    }
}

fn encode_checked<A: App>(
    value: &A::Response,
    Addressee { format, group, .. }: Addressee,
    buffer: &mut Vec<u8>,
) -> Result<(Hashes, Fidelity), CodecError> {
    let tag_at = buffer.len();
    buffer.push(0);
    let is_packed = format.always_packs(A::ENCODING);
    let hashes = Hashes::pack(value, is_packed.then(|| Packer::new(buffer)))?;
    let mut encoding = format.encoding(A::ENCODING, hashes.has_some_nothing);
    loop {
        buffer[tag_at] = if format.has_labels() { encoding.tag() } else { EXECUTED_IN_FORMAT_1 };
        let original = Original { value, encoding };
        let appended = if is_packed { Ok(()) } else { encoding.append(value, buffer) };
        let bytes = &buffer[tag_at + 1..];
        let round_trip = || match encoding.decode(bytes) {
            Ok(decoded) => original.check(&hashes, || Ok(bytes.into()), &decoded, A::ENCODING),
            Err(error) => Err(original.refusal(error, A::ENCODING)),
        };
        // A replica that skips this check sees no panic, so a panic must not reject the command.
        let checked = appended
            .map(|()| if group.has_shapes() { without_panic(round_trip) } else { round_trip() });
        if let Ok(Ok(fidelity)) = checked {
            return Ok((hashes, fidelity));
        }
        buffer.truncate(tag_at + 1);
        if format.is_detour(encoding, A::ENCODING) {
            // Format 2 prefers this encoding to no response.
            encoding = A::ENCODING;
            continue;
        }
        if let Err(reason) = checked? {
            buffer[tag_at] = UNREADABLE;
            buffer.extend(reason.to_string().as_bytes());
        }
        return Ok((hashes, Fidelity::Refused));
    }
}

/// An unchecked response.
pub(super) struct Unchecked<'a> {
    items: &'a [u8],
    seal: Seal,
}

impl<'a> Unchecked<'a> {
    #[inline]
    pub(super) fn in_response(response: &'a [u8]) -> Option<Self> {
        let (items, seal) = response.strip_prefix(&[UNCHECKED])?.split_last_chunk()?;
        Some(Self { items, seal: Seal::from_bytes(*seal) })
    }

    /// Decodes the response. Fails if it has lost data.
    #[inline]
    pub(super) fn decode<A: App>(&self, table: &Arc<[Shape]>) -> Result<A::Response, CodecError> {
        let named = || {
            let mut named = Vec::new();
            append_named(table, self.items, &mut named).map(|()| named)
        };
        without_panic(|| self.seal.check(decode_items(table, self.items), named))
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
