//! Encodes and decodes commands and responses, with a round-trip check that no data is lost.
//!
//! A command that would lose data is refused before it is proposed. A response that would
//! lose data is replaced by an error, because its command has already taken effect.
//!
//! From format 2 on, a *label* precedes each command: its encoding, the version of its proposer,
//! and its *shape*, a hash of the fields that hold data. Serde ignores unknown fields, so a replica
//! checks that it has decoded all data of a MessagePack command, unless the command comes from an
//! earlier version.

mod sample;

use bytes::Bytes;
use kontiki_core::Index;

use super::App;
use super::entry::format::Format;
use super::entry::key::{CommandKey, Fingerprint};
use super::entry::{Command, Contents, Label, admit_key, key_prefix};
use crate::codec::{CodecError, Encoding, decode};
use crate::outcome::Rejected;
use crate::sessions::Head;
use crate::sessions::queue::Commands;
use crate::values::completeness::{check_kept, check_numbers};
use crate::values::digest::{Digest, Digester, Rules, Summary};
use crate::values::fidelity::{Fidelity, Original};

/// The first byte of the response to a command that panicked. Its index follows. Other responses
/// begin with the tag of their encoding, or are a [`KeyRefusal`](super::entry::key::KeyRefusal).
const PANICKED: u8 = 0xff;
/// The first byte of a response that fails the round-trip check. The reason follows.
const UNREADABLE: u8 = 0xfe;
/// The first byte of a response in format 1, where it is the tag of `Ok`.
const EXECUTED_IN_FORMAT_1: u8 = 0;
/// The [shape] of a command that loses data even in its own release, as with `skip_deserializing`.
/// Earlier releases of Kontiki have proposed such commands. They are not checked for completeness.
const LOSSY: u32 = u32::MAX;
/// The advice for a field that a release has added, and that an earlier one would drop.
pub(super) const NEW_FIELD_ADVICE: &str = "if a new field has a default that is not zero or empty, such as \
    a variant, leave that default out with `#[serde(default, skip_serializing_if = \"…\")]`";

/// An encoded command.
#[derive(Debug)]
pub struct Prepared {
    encoded: Commands,
    digester: Digester,
    pub(super) format: Format,
    /// The bytes that precede the label. Empty unless the command has a key.
    key: Vec<u8>,
}

impl Default for Prepared {
    /// Returns an empty buffer for a command.
    #[inline]
    fn default() -> Self {
        let digester = Digester::without_paths(Rules::Fields);
        Self { encoded: Commands::default(), digester, format: Format::NEWEST, key: Vec::new() }
    }
}

impl Prepared {
    /// Encodes a command; see [`encode`](Self::encode).
    pub fn new<A: App>(
        value: &A::Command,
        format: Format,
    ) -> Result<Result<Self, CodecError>, CodecError> {
        let mut prepared = Self::default();
        Ok(prepared.encode::<A>(value, format)?.map(|()| prepared))
    }

    /// Encodes a command in place of the previous one, and decodes it once. The inner error is that of
    /// decoding.
    ///
    /// # Errors
    /// Serde cannot serialize the command, or it would lose data.
    #[inline]
    pub fn encode<A: App>(
        &mut self,
        value: &A::Command,
        format: Format,
    ) -> Result<Result<(), CodecError>, CodecError> {
        self.format = format;
        let Self { encoded, digester, .. } = self;
        digester.clear();
        let label = if format == Format::One { &[][..] } else { &[0; Label::BYTES] };
        let is_packed = format.always_packs(A::ENCODING);
        let (summary, encoding) = encoded.replace(label, usual_bytes::<A::Command>(), |bytes| {
            let summary = digester.add_and_pack(0, value, is_packed.then_some(bytes))?;
            let encoding = format.encoding(A::ENCODING, &summary);
            if !is_packed {
                bytes.reserve(summary.bytes as usize + 64);
                encoding.append(value, bytes)?;
            }
            Ok::<_, CodecError>((summary, encoding))
        })?;
        if format != Format::One {
            encoded.relabel(
                &Label { encoding, version: A::VERSION, shape: shape(&digester.digest) }.encode(),
            );
        }
        let original = Original { value, digester, summary, encoding };
        match encoding.decode(encoded.first().1) {
            Ok(decoded) => original.check(encoded.first().1, &decoded, A::ENCODING).map(|_| Ok(())),
            // The format of the group is at fault, and not the command.
            Err(error) if format == Format::Two && encoding != A::ENCODING => {
                Err(original.refusal(error, A::ENCODING))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    /// Gives the command a [valid](super::entry::key::is_valid_key) key. Its group must have format 4.
    ///
    /// # Errors
    /// Serde cannot serialize the command.
    pub fn set_key<A: App>(&mut self, key: &[u8], value: &A::Command) -> Result<(), CodecError> {
        self.set_fingerprint::<A>(key, Fingerprint::of_command::<A>(value)?);
        Ok(())
    }

    /// Works like [`set_key`](Self::set_key), but retries are recognised by their request.
    #[doc(hidden)]
    pub fn set_request<A: App>(&mut self, key: &[u8], request: &[u8]) {
        self.set_fingerprint::<A>(key, Fingerprint::of_request(request));
    }

    pub(super) fn set_fingerprint<A: App>(&mut self, key: &[u8], fingerprint: Fingerprint) {
        self.key = key_prefix(CommandKey::of::<A>(key, fingerprint));
    }

    /// Records whether the table of idempotency keys has space for the key.
    #[doc(hidden)]
    pub fn admit_key(&mut self, has_room: bool) {
        admit_key(&mut self.key, has_room);
    }

    /// Returns the entry of the command with this head.
    pub(super) fn entry(&self, head: Head) -> Bytes {
        [&self.key, self.label(), &head.encode(), self.command()].concat().into()
    }

    /// Returns the bytes that precede the frame of the session in the entry. Format 1 has none.
    pub fn label(&self) -> &[u8] {
        self.encoded.first().0
    }

    /// Returns the bytes of the command.
    pub fn command(&self) -> &[u8] {
        self.encoded.first().1
    }

    /// Returns the input of [`decode_command`].
    pub fn labelled(&self) -> Bytes {
        [self.label(), self.command()].concat().into()
    }

    /// Returns the ids of the fields and variants that the command uses. Format 1 names none.
    #[inline]
    pub fn fields(&self) -> impl Iterator<Item = u64> {
        self.digester.digest.used().take_while(|_| self.format != Format::One)
    }

    /// Returns the command, for its session to take.
    #[inline]
    pub fn encoded(&mut self) -> &mut Commands {
        if !self.key.is_empty() {
            self.encoded.prepend(&std::mem::take(&mut self.key));
        }
        &mut self.encoded
    }

    /// Returns the format of the command, in which its response is decoded.
    #[inline]
    pub fn format(&self) -> Format {
        self.format
    }

    /// Decodes the response to this command; see [`Response::decode`].
    pub fn response<A: App>(&self, bytes: &[u8]) -> Result<Response<A::Response>, CodecError> {
        Response::decode::<A>(self.format, bytes)
    }
}

/// The response to a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Response<R> {
    /// The command was executed.
    Executed(R),
    /// The command was rejected, in format 1.
    Rejected(Rejected),
    /// The command at this index has panicked. The caller may be told once a
    /// [`Reject`](super::entry::Control::Reject) has taken effect.
    Panicked(Index),
}

impl Response<()> {
    /// Decodes the response to a command that was encoded in this format.
    ///
    /// # Errors
    /// The bytes are not a response of this type.
    #[inline]
    pub fn decode<A: App>(
        format: Format,
        bytes: &[u8],
    ) -> Result<Response<A::Response>, CodecError> {
        if format == Format::One && bytes.first() != Some(&UNREADABLE) {
            let response: Result<A::Response, Rejected> = decode(bytes)?;
            return Ok(response.map_or_else(Response::Rejected, Response::Executed));
        }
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

pub(super) fn panic_response(index: Index) -> Bytes {
    [&[PANICKED][..], &index.0.to_le_bytes()].concat().into()
}

/// Adds the response to the command at `index` to a digester, and appends it to `buffer`. A response that is
/// replaced by an error counts as exact.
///
/// # Errors
/// Serde cannot serialize the response.
#[inline]
pub(super) fn encode_response<A: App>(
    value: &A::Response,
    index: Index,
    digester: &mut Digester,
    format: Format,
    buffer: &mut Vec<u8>,
) -> Result<(Summary, Fidelity), CodecError> {
    let tag_at = buffer.len();
    buffer.push(0);
    let is_packed = format.always_packs(A::ENCODING);
    let summary = digester.add_and_pack(index.0, value, is_packed.then_some(buffer))?;
    let mut encoding = format.encoding(A::ENCODING, &summary);
    loop {
        buffer[tag_at] = if format == Format::One { EXECUTED_IN_FORMAT_1 } else { encoding.tag() };
        let original = Original { value, digester, summary, encoding };
        let appended = if is_packed { Ok(()) } else { encoding.append(value, buffer) };
        let checked = appended.map(|()| match encoding.decode(&buffer[tag_at + 1..]) {
            Ok(decoded) => original.check(&buffer[tag_at + 1..], &decoded, A::ENCODING),
            Err(error) => Err(original.refusal(error, A::ENCODING)),
        });
        if let Ok(Ok(fidelity)) = checked {
            return Ok((summary, fidelity));
        }
        buffer.truncate(tag_at + 1);
        if format == Format::Two && encoding != A::ENCODING {
            // Only a caller of an earlier release cannot read this encoding, which is better than
            // no response.
            encoding = A::ENCODING;
            continue;
        }
        if let Err(reason) = checked? {
            buffer[tag_at] = UNREADABLE;
            buffer.extend(reason.to_string().as_bytes());
        }
        return Ok((summary, Fidelity::Exact));
    }
}

/// Decodes a response in format 2 or 3.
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

/// Decodes a command of another node: its label, then its bytes.
///
/// # Errors
/// The command cannot be decoded, or not completely.
pub fn decode_command<A: App>(labelled: &Bytes) -> Result<A::Command, CodecError> {
    let unknown = || CodecError::decoding("its format is unknown");
    decode_labelled::<A>(Label::decode(labelled).ok_or_else(unknown)?, &labelled[Label::BYTES..])
}

/// Decodes the command in an entry that another host has made. `None` if the entry has none.
///
/// # Errors
/// This release could not apply the entry.
pub fn command_of<A: App>(entry: &Bytes) -> Result<Option<A::Command>, CodecError> {
    match Contents::decode(Index::ZERO, entry)? {
        Contents::Command(Command { label, bytes, .. }) => {
            let label = label.ok_or_else(|| CodecError::decoding("its format is unknown"))?;
            decode_labelled::<A>(label, bytes).map(Some)
        }
        _ => Ok(None),
    }
}

fn decode_labelled<A: App>(label: Label, bytes: &[u8]) -> Result<A::Command, CodecError> {
    let command = label.encoding.decode(bytes)?;
    check_complete::<A>(label, bytes, &command).map(|()| command)
}

/// Checks that `command` has all data of the bytes from which it was decoded. Serde ignores unknown
/// fields, which is intended only if this release is later than the command's and has removed them.
pub(super) fn check_complete<A: App>(
    label: Label,
    bytes: &[u8],
    command: &A::Command,
) -> Result<(), CodecError> {
    if label.encoding != Encoding::MessagePack || label.shape == LOSSY {
        return Ok(());
    }
    // In the same shape, all fields with data are still there.
    let mut digester = Digester::without_paths(Rules::Fields);
    digester.add(0, command)?;
    if shape(&digester.digest) == label.shape {
        return Ok(());
    }
    check_numbers(bytes, command)?;
    if label.version < A::VERSION {
        return Ok(());
    }
    check_kept(bytes, &label.encoding.encode(command)?)
        .map_err(|error| CodecError::new(format!("{error}; {NEW_FIELD_ADVICE}")))
}

/// Guesses the size of an encoded command. The log may keep the unused capacity in memory.
fn usual_bytes<T>() -> usize {
    (3 * size_of::<T>()).clamp(80, 512)
}

/// Returns the *shape* of a command: a hash of the fields in which it has data.
#[inline]
fn shape(digest: &Digest) -> u32 {
    digest.used().fold(0, |shape, id| shape ^ id as u32)
}
