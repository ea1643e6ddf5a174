//! Encodes and decodes commands, with a round-trip check that no data is lost. A command that would lose data
//! is refused before it is proposed.
//!
//! A *label* precedes each command: its encoding, the version of its proposer,
//! and its *usage*, a hash of the fields that hold data. Serde ignores unknown fields, so a replica
//! checks that it has decoded all data of a MessagePack command, unless the command comes from an
//! earlier version.
//!
//! A replica writes its commands with [shapes](kontiki_values::codec::shapes). A command names the
//! shapes that the group has not listed yet, and so adds them to the list. No call waits for that.
//!
//! | module | job |
//! |---|---|
//! | `response` | encodes and decodes responses |
//! | `lists` | shares the shapes that a replica knows with its callers |
//! | `sample` | shortens a command for a decode test |

pub(super) mod lists;
pub(super) mod response;
mod sample;

use crate::format::Format;
use kontiki_values::codec::Codec;
use kontiki_values::codec::Reason;
use kontiki_values::codec::{Hashes, Walk};
use kontiki_values::digest::Usage;
use kontiki_values::reading::{Loss, Reading};
use kontiki_values::round_trip::{self, Changes};
use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::Index;

use super::App;
use super::entry::key::{CommandKey, Fingerprint};
use super::entry::{Command, Contents, Label, admit_key, key_prefix};
use crate::sessions::Head;
use crate::sessions::queue::Commands;
use kontiki_values::codec::Packer;
use kontiki_values::codec::shapes::{Shapes, Table};
use kontiki_values::codec::{CodecError, Encoding};
use lists::Lists;

/// The size from which a command has shapes only if they shorten it, so that they never push it over a limit.
const LARGE_BYTES: usize = 16 << 10;
/// The usage of a command that loses data even in its own release, as with `skip_deserializing`.
/// Earlier releases of Kontiki have proposed such commands. They are not checked for completeness.
const LOSSY: u32 = u32::MAX;
/// The advice for a field that a release has added, and that an earlier one would drop.
pub(super) const NEW_FIELD_ADVICE: &str = "if a new field has a default that is not zero or empty, such as \
    a variant, leave that default out with `#[serde(default, skip_serializing_if = \"…\")]`";

/// An encoded command.
#[derive(Debug)]
pub struct Prepared {
    encoded: Commands,
    usage: Option<Arc<Usage>>,
    /// The bytes that precede the label. Empty unless the command has a key.
    key: Vec<u8>,
    /// The shapes of the replica that proposes the command. Without one, the command is written with names.
    lists: Option<Arc<Lists>>,
    /// Set if the command does not come back exactly.
    changes: Option<Box<Changes>>,
}

/// A command that was [written](Prepared::write), and still needs its check.
#[must_use]
pub struct Written {
    hashes: Hashes,
    has_shapes: bool,
}

impl Default for Prepared {
    /// Returns an empty buffer for a command.
    #[inline]
    fn default() -> Self {
        Self::with_lists(None)
    }
}

impl Prepared {
    #[inline]
    fn with_lists(lists: Option<Arc<Lists>>) -> Self {
        Self { encoded: Commands::default(), usage: None, key: Vec::new(), lists, changes: None }
    }

    /// Encodes a command; see [`encode`](Self::encode).
    pub fn new<A: App>(value: &A::Command) -> Result<Result<Self, CodecError>, CodecError> {
        let mut prepared = Self::default();
        Ok(prepared.encode::<A>(value)?.map(|()| prepared))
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
    ) -> Result<Result<(), CodecError>, CodecError> {
        let written = self.write::<A>(value)?;
        self.check::<A>(value, written)
    }

    /// Does the first half of [`encode`](Self::encode), after which the size of the command is known.
    ///
    /// # Errors
    /// Serde cannot serialize the command.
    #[inline]
    pub fn write<A: App>(&mut self, value: &A::Command) -> Result<Written, CodecError> {
        let Self { encoded, lists, .. } = self;
        let is_packed = A::ENCODING == Encoding::MessagePack;
        let listed = lists.as_ref().and_then(|lists| lists.commands.as_ref()).filter(|_| is_packed);
        encoded.replace(&[0; Label::BYTES], usual_bytes::<A::Command>(), |bytes| {
            let start = bytes.len();
            let Some(list) = listed else {
                let hashes = Hashes::pack(value, is_packed.then(|| Packer::new(bytes)))?;
                if !is_packed {
                    A::ENCODING.append(value, bytes)?;
                }
                return Ok(Written { hashes, has_shapes: false });
            };
            let hashes = Table::borrow(|table| {
                let hashes = Hashes::pack(value, Some(Packer::with_shapes(bytes, table)))?;
                table.insert_into(bytes, start, list).map(|()| hashes)
            })?;
            let has_names = bytes.len() - start > LARGE_BYTES && prefer_names(bytes, start, list)?;
            Ok(Written { hashes, has_shapes: !has_names })
        })
    }

    /// Does the second half of [`encode`](Self::encode).
    ///
    /// # Errors
    /// The command would lose data.
    #[inline]
    pub fn check<A: App>(
        &mut self,
        value: &A::Command,
        Written { hashes, has_shapes }: Written,
    ) -> Result<Result<(), CodecError>, CodecError> {
        let encoding = A::ENCODING;
        let usage = Usage::of(value, &hashes)?;
        let label = Label { encoding, version: A::VERSION, usage: usage.hash, has_shapes };
        self.encoded.relabel(&label.encode());
        self.usage = Some(usage);
        let bytes = self.command();
        let listed = self.lists.as_ref().and_then(|lists| lists.commands.as_ref());
        let decoded = match listed.filter(|_| has_shapes) {
            Some(list) => list.decode::<A::Command>(encoding, bytes),
            None => encoding.decode(bytes),
        };
        let decoded = match decoded {
            Ok(decoded) => decoded,
            Err(error) => return Ok(Err(error)),
        };
        let named = || match encoding {
            Encoding::MessagePack => Ok(self.named_command()),
            _ => Encoding::MessagePack.encode(value).map(Cow::Owned),
        };
        self.changes = round_trip::check(&hashes, &decoded, encoding, named)?;
        Ok(Ok(()))
    }

    /// Gives the encoded command a [valid](super::entry::key::is_valid_key) key.
    ///
    /// # Errors
    /// Serde cannot serialize the command.
    pub fn set_key<A: App>(&mut self, key: &[u8], value: &A::Command) -> Result<(), CodecError> {
        // A member that gets the retry from a `Caller` has only the decoded command.
        let fingerprint = match &self.changes {
            Some(changes) => Fingerprint::of_command(&changes.marked)?,
            None => Fingerprint::of_command(&value.marked()?.1)?,
        };
        self.set_fingerprint::<A>(key, fingerprint);
        Ok(())
    }

    /// Works like [`set_key`](Self::set_key), but retries are recognised by their request.
    pub fn set_request<A: App>(&mut self, key: &[u8], request: &[u8]) {
        self.set_fingerprint::<A>(key, Fingerprint::of_request(request));
    }

    pub(super) fn set_fingerprint<A: App>(&mut self, key: &[u8], fingerprint: Fingerprint) {
        self.key = key_prefix(CommandKey::of::<A>(key, fingerprint));
    }

    /// Records whether the table of idempotency keys has space for the key.
    pub fn admit_key(&mut self, has_room: bool) {
        admit_key(&mut self.key, has_room);
    }

    /// Returns the entry of the command with this head.
    pub(super) fn entry(&self, head: Head) -> Bytes {
        [&self.key, self.label(), &head.encode(), self.command()].concat().into()
    }

    /// Returns the bytes that precede the frame of the session in the entry.
    pub fn label(&self) -> &[u8] {
        self.encoded.first().0
    }

    /// Returns the bytes of the command.
    pub fn command(&self) -> &[u8] {
        self.encoded.first().1
    }

    /// Returns the bytes of the command with the names of all fields.
    pub(super) fn named_command(&self) -> Cow<'_, [u8]> {
        let has_shapes = Label::decode(self.label()).is_some_and(|label| label.has_shapes);
        match self.lists.as_ref().and_then(|lists| lists.commands.as_ref()).filter(|_| has_shapes) {
            Some(list) => {
                list.named(self.command()).expect("the command was decoded with this list")
            }
            None => self.command().into(),
        }
    }

    /// Returns the input of [`decode_command`]. It has names, so that its reader needs no list.
    pub fn labelled(&self) -> Bytes {
        let named = |label| Label { has_shapes: false, ..label }.encode();
        let label = Label::decode(self.label()).map(named);
        [label.as_ref().map_or(&[][..], |label| label), &self.named_command()].concat().into()
    }

    /// Returns the entry that another host has made for this command, with shapes if they abbreviate the very
    /// bytes that the host has sent. Another release may have meant more than this one has decoded.
    pub fn abbreviate(&self, entry: Bytes) -> Bytes {
        let Some((sent, own)) = Command::decode(&entry).zip(Label::decode(self.label())) else {
            return entry;
        };
        let is_packed = |label: &Label| label.encoding == Encoding::MessagePack;
        let Some(label) = sent.label.filter(is_packed) else { return entry };
        if !own.has_shapes || *self.named_command() != *sent.bytes {
            return entry;
        }
        let head_at = entry.len() - sent.bytes.len() - Head::BYTES;
        let key = &entry[..head_at - Label::BYTES];
        let label = Label { has_shapes: true, ..label }.encode();
        [key, &label, &entry[head_at..][..Head::BYTES], self.command()].concat().into()
    }

    /// Returns the [facts](Usage::facts) of the command.
    #[inline]
    pub fn facts(&self) -> &[u64] {
        self.usage.as_ref().map_or(&[], |usage| &usage.facts)
    }

    /// Returns the command, for its session to take.
    #[inline]
    pub fn encoded(&mut self) -> &mut Commands {
        if !self.key.is_empty() {
            self.encoded.prepend(&std::mem::take(&mut self.key));
        }
        &mut self.encoded
    }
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
    check_complete::<A>(label, Format::NEWEST, bytes, &command).map(|()| command)
}

/// Checks that `command` has all data of the bytes from which it was decoded, which are of this format.
pub(super) fn check_complete<A: App>(
    label: Label,
    format: Format,
    bytes: &[u8],
    command: &A::Command,
) -> Result<(), CodecError> {
    let is_strict = format.has_strict_values();
    if label.encoding != Encoding::MessagePack || label.usage == LOSSY && !is_strict {
        return Ok(());
    }
    // With the same usage, all variants and all fields with data are still there.
    if Usage::of(command, &Hashes::of(command)?)?.hash == label.usage {
        return Ok(());
    }
    let reading = Reading::of(bytes, command)?;
    if label.version < A::VERSION {
        return Ok(()); // A later release removes a field on purpose.
    }
    // The usages of an earlier format always differ.
    check_reading(&reading, format, is_strict)
}

/// Fails if a command of this format has lost a part. If it `has_other_usage` now, a zero in an unknown field was
/// a `Some`.
pub(super) fn check_reading(
    reading: &Reading,
    format: Format,
    has_other_usage: bool,
) -> Result<(), CodecError> {
    let mut losses = reading.losses(|_, shows_data| shows_data || has_other_usage);
    match losses.find(|loss| format.has_strict_values() || matches!(loss, Loss::Field(_))) {
        Some(loss @ Loss::Field(_)) => Err(CodecError::new(format!("{loss}; {NEW_FIELD_ADVICE}"))),
        Some(loss) => Err(CodecError::new(loss.to_string())),
        None => Ok(()),
    }
}

/// Replaces the command from `start` on by its form with names, if that is shorter. Returns whether it has.
#[cold]
fn prefer_names(bytes: &mut Vec<u8>, start: usize, list: &Shapes) -> Result<bool, CodecError> {
    let Cow::Owned(named) = list.named(&bytes[start..])? else { return Ok(false) };
    let is_shorter = named.len() < bytes.len() - start;
    if is_shorter {
        bytes.truncate(start);
        bytes.extend(named);
    }
    Ok(is_shorter)
}

/// Guesses the size of an encoded command. The log may keep the unused capacity in memory.
fn usual_bytes<T>() -> usize {
    (3 * size_of::<T>()).clamp(80, 512)
}
