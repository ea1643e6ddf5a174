//! Encodes and decodes commands and responses, so that nothing in them is lost on the way.

use bytes::{BufMut, Bytes, BytesMut};
use kontiki_core::Index;

use super::completeness::check_kept;
use super::digest::{Digest, Rules, Summary, Survey};
use super::entry::{Contents, Label};
use super::fidelity::Original;
use super::format::Format;
use super::{App, Rejected};
use crate::codec::{CodecError, Encoding, decode};
use crate::sessions::client::Call;
use crate::sessions::{Frame, Request};

/// The first byte of the response to a command that panicked. Its index follows. Other responses
/// begin with the tag of their encoding.
const PANICKED: u8 = 0xff;
/// The first byte of a response that would not come back as it was. The reason follows.
const UNREADABLE: u8 = 0xfe;
/// The first byte of a response in format 1, where it is the tag of `Ok`.
const EXECUTED_IN_FORMAT_1: u8 = 0;
/// The shape of a command of which even its own release drops data, as with `skip_deserializing`.
/// Earlier releases of Kontiki have proposed such commands. They are not checked for completeness.
const LOSSY: u32 = u32::MAX;

/// An encoded command.
#[derive(Debug)]
pub struct Prepared {
    /// The bytes of the command.
    pub command: Bytes,
    /// `None` in format 1.
    label: Option<[u8; Label::BYTES]>,
    digest: Digest,
    pub(super) format: Format,
}

impl Prepared {
    /// Encodes a command, and decodes it once. The inner error is that of decoding.
    ///
    /// # Errors
    /// Serde cannot serialize the command, or it would come back changed.
    pub fn new<A: App>(
        value: &A::Command,
        format: Format,
    ) -> Result<Result<Self, CodecError>, CodecError> {
        let mut survey = Survey::without_paths(Rules::Fields);
        let summary = survey.add(0, value)?;
        let encoding = format.encoding::<A>(&summary);
        let original = Original { value, survey: &survey, summary, encoding };
        let command = encoding.append(value, Vec::with_capacity(summary.bytes as usize + 64))?;
        match encoding.decode(&command) {
            Ok(decoded) => original.check::<A>(&decoded)?,
            // The format of the group is at fault, and not the command.
            Err(error) if format == Format::Two && encoding != A::ENCODING => {
                return Err(original.refusal::<A>(error));
            }
            Err(error) => return Ok(Err(error)),
        }
        let command = command.into();
        if format == Format::One {
            return Ok(Ok(Self { command, label: None, digest: Digest::default(), format }));
        }
        let label = Label { encoding, version: A::VERSION, shape: shape(&survey.digest) };
        Ok(Ok(Self { command, label: Some(label.encode()), digest: survey.digest, format }))
    }

    /// Returns the bytes that precede the frame of the session in the entry.
    pub fn label(&self) -> &[u8] {
        self.label.as_ref().map_or(&[], |label| label)
    }

    /// Returns the input of [`decode_command`].
    pub fn labelled(&self) -> Bytes {
        [self.label(), &self.command].concat().into()
    }

    /// Returns the ids of the fields and variants that the command uses.
    pub fn fields(&self) -> impl Iterator<Item = u64> {
        self.digest.used()
    }

    /// Returns the bytes of the command, and keeps only what its [response](Self::response) needs.
    pub fn take_command(&mut self) -> Bytes {
        self.digest = Digest::default();
        std::mem::take(&mut self.command)
    }

    /// Returns the call that executes the command; see [`take_command`](Self::take_command).
    pub fn take_call(&mut self) -> Call {
        let command = self.take_command();
        Call::of_command(self.label(), command)
    }

    /// Decodes the response to this command.
    ///
    /// # Errors
    /// The bytes are not a response of this type.
    pub fn response<A: App>(&self, bytes: &[u8]) -> Result<Response<A::Response>, CodecError> {
        if self.label.is_none() && bytes.first() != Some(&UNREADABLE) {
            let response: Result<A::Response, Rejected> = decode(bytes)?;
            return Ok(response.map_or_else(Response::Rejected, Response::Executed));
        }
        match Response::panicked_at(bytes) {
            Some(index) => Ok(Response::Panicked(index)),
            None => decode_response::<A>(bytes).map(Response::Executed),
        }
    }
}

/// The response to a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Response<R> {
    /// The command was executed.
    Executed(R),
    /// The command was rejected, in format 1.
    Rejected(Rejected),
    /// The command at this index has panicked. The caller may hear of it once a
    /// [`Reject`](super::entry::Control::Reject) has taken effect.
    Panicked(Index),
}

impl Response<()> {
    /// Returns the index of the command if this is the response to one that panicked.
    pub fn panicked_at(bytes: &[u8]) -> Option<Index> {
        Some(Index(u64::from_le_bytes(bytes.strip_prefix(&[PANICKED])?.try_into().ok()?)))
    }
}

pub(super) fn panic_response(index: Index) -> Bytes {
    [&[PANICKED][..], &index.0.to_le_bytes()].concat().into()
}

/// Encodes a response in the unused part of `buffer`. `survey` is the one that has made `summary`.
///
/// # Errors
/// Serde cannot serialize the response.
pub(super) fn encode_response<A: App>(
    value: &A::Response,
    (survey, summary): (&Survey, Summary),
    format: Format,
    buffer: &mut BytesMut,
) -> Result<Bytes, CodecError> {
    let encoding = format.encoding::<A>(&summary);
    buffer.clear(); // The last response may have panicked halfway.
    buffer.put_u8(if format == Format::One { EXECUTED_IN_FORMAT_1 } else { encoding.tag() });
    let original = Original { value, survey, summary, encoding };
    let checked = encoding.write(value, &mut buffer.writer()).map(|()| {
        let decoded = encoding.decode(&buffer[1..]).map_err(|it| original.refusal::<A>(it))?;
        original.check::<A>(&decoded)
    });
    match checked {
        Ok(Ok(())) => Ok(buffer.split().freeze()),
        // Only a caller of an earlier release cannot read this, which is better than none.
        _ if format == Format::Two && encoding != A::ENCODING => {
            encode_response::<A>(value, (survey, summary), Format::Three, buffer)
        }
        Ok(Err(reason)) => Ok([&[UNREADABLE], reason.0.as_bytes()].concat().into()),
        Err(error) => Err(error),
    }
}

/// Decodes a response in format 2 or 3.
///
/// # Errors
/// The bytes are not a response of this type, or the response would have come back changed.
pub fn decode_response<A: App>(bytes: &[u8]) -> Result<A::Response, CodecError> {
    if let Some(reason) = bytes.strip_prefix(&[UNREADABLE]) {
        return Err(CodecError(String::from_utf8_lossy(reason).into()));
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
        Contents::Request(label, Frame { request: Request::Execute { command, .. }, .. }) => {
            let label = label.ok_or_else(|| CodecError::decoding("its format is unknown"))?;
            decode_labelled::<A>(label, &command).map(Some)
        }
        Contents::Request(..) | Contents::Control(_) | Contents::Opening(_) | Contents::Foreign => {
            Ok(None)
        }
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
    if label.encoding != Encoding::MessagePack || label.version < A::VERSION || label.shape == LOSSY
    {
        return Ok(());
    }
    // In the same shape, all fields with data are still there.
    let mut survey = Survey::without_paths(Rules::Fields);
    survey.add(0, command)?;
    if shape(&survey.digest) == label.shape {
        return Ok(());
    }
    check_kept(bytes, &label.encoding.encode(command)?)
}

/// Returns a hash of the fields in which a command has data.
fn shape(digest: &Digest) -> u32 {
    digest.used().fold(0, |shape, id| shape ^ id as u32)
}
