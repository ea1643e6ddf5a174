//! The log entry formats of an [`App`](crate::App), from format 2 on. An entry is a caller's
//! command, a request of a client session, or a *control* entry that the engine proposes, for
//! example to compare digests. An unknown entry that begins with the magic bytes `f5 4b` stops the
//! replica. Other unknown bytes have no effect.
//!
//! ```text
//!   f5 4b │ 1 │ encoding u8 │ version u32 │ usage u32 │ a frame of the sessions     a command
//!   f5 4b │ 2 │ a `Control` in bincode
//!   f5 4b │ the rest of a `SecretOpening`, from format 3 on
//!   f5 4b │ the rest of a `Closing`, from format 5 on
//!   f5 4b │ the rest of a `Correction`, in any format
//!   f5 4b │ 3 │ a `CommandKey` │ a command as above                                   from format 4 on
//!   f5 4b │ 4 │ a `Control` in bincode                                                from format 4 on
//!   f5 4b │ 5 │ a `Control` in bincode                                                from format 5 on
//!   f5 4b │ 6 │ origin u64 │ a `Control` in bincode                                   from format 5 on
//!   f5 4b │ 7 │ a `Control` in bincode                                                from format 6 on
//!   f5 4b │ 8 │ origin u64 │ a `Control` in bincode                                   from format 6 on
//!   f5 4b │ 9 │ a `Control` in bincode                                                from format 7 on
//!   f5 4b │ 10 │ origin u64 │ a `Control` in bincode                                  from format 7 on
//!   Numbers are little-endian.
//! ```
//! The kinds 2 and 4 to 8 are only read. In format 1 an entry is a bare frame of the sessions, with a command in
//! bincode, and the entries above have no effect on the state until the group is [converted](Control::Convert).
//! From format 4 on, any entry of a format begins that format.

pub(super) mod key;
pub(super) mod registration;
#[allow(missing_docs, reason = "only the engine uses these items")]
pub(super) mod skip_vote;

use bytes::{Buf, Bytes};
use kontiki_core::{Entry, Index, Membership, Payload};
use kontiki_values::codec::Codec;
use kontiki_values::codec::Reason;
use kontiki_values::digest::Digest;
use serde::{Deserialize, Serialize};

use crate::format::Format;
use crate::sessions::queue::CommandId;
use crate::sessions::{Closing, Correction, Frame, Head, Order, SecretOpening};
use crate::timers::TimerId;
use key::{CommandKey, set_verdict};
use kontiki_values::codec::{CodecError, Encoding, decode, encode};
use registration::Registration;
use skip_vote::SkipVote;

const MAGIC: [u8; 2] = [0xf5, b'K'];
const COMMAND: u8 = 1;
/// The encoding in the label of a command that has MessagePack with shapes, from format 6 on.
const WITH_SHAPES: u8 = 2;
const CONTROL: u8 = 2;
const KEYED: u8 = 3;
const CONTROL_IN_FORMAT_4: u8 = 4;
const CONTROL_IN_FORMAT_5: u8 = 5;
const CONTROL_WITH_ORIGIN: u8 = 6;
const CONTROL_IN_FORMAT_6: u8 = 7;
const CONTROL_WITH_ORIGIN_IN_FORMAT_6: u8 = 8;
const CONTROL_IN_FORMAT_7: u8 = 9;
const CONTROL_WITH_ORIGIN_IN_FORMAT_7: u8 = 10;
/// The range of the notes in a report that name a format.
const FORMAT_IDS: u64 = 1 << 8;

/// The contents of an entry.
pub(super) enum Contents<'a> {
    Command(Command<'a>),
    /// Another request of a session.
    Request(Frame),
    Control(Control),
    Opening(SecretOpening),
    Closing(Closing),
    Correction(Correction),
    SkipVote(SkipVote),
    /// Bytes that the application has proposed by itself. They have no effect.
    Foreign,
}

/// A command in a session.
#[derive(Clone, Copy)]
pub(super) struct Command<'a> {
    pub(super) key: Option<CommandKey<'a>>,
    /// `None` in format 1.
    pub(super) label: Option<Label>,
    pub(super) head: Head,
    pub(super) bytes: &'a [u8],
}

/// The header of a command, which precedes the frame of its session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Label {
    pub(super) encoding: Encoding,
    /// The version of the node that proposed the command.
    pub(super) version: u32,
    /// A hash of the fields in which the command has data.
    pub(super) usage: u32,
    /// True if a replica has encoded the command with the [shapes](kontiki_values::codec::shapes) of its group. A replica then also
    /// reads the response.
    pub(super) has_shapes: bool,
}

/// An entry that the engine proposes. Variants may be added only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
#[doc(alias("control entry", "internal command"))]
pub enum Control {
    /// Founds (bootstraps) a group in format 2. It is only read.
    Found(FirstPart),
    /// Ends format 1. In any later format it only begins the format of its entry.
    Convert,
    /// Raises the active version.
    Activate { version: u32 },
    /// Starts a consistency check: every member computes its digests, and proposes a report.
    /// `is_start` is set if the proposer has just started.
    Check { roster: Roster, unix_ms: u64, is_start: bool },
    /// The digests of a node at a check, and the version that it runs.
    Report { node: u64, version: u32, check: u64, digests: Digests },
    /// Makes the rejection of the command at this index final.
    Reject { index: u64 },
    /// Advances the clock, and executes the first timer if it is due, or drops it after a panic. It is only read.
    Fire { clock_ms: u64 },
    /// Declares the state of this node to be the state of the group.
    Force { node: u64 },
    /// Changes the registry of a root of hosts.
    Register(Registration),
    /// Founds a group in format 3, or in the later format of its entry.
    FoundInFormat3(FirstPart),
    /// Ends format 2. It is only read.
    BeginFormat3,
    /// Advances the clock, and executes the named timer if it is the first that is due.
    Timer(Firing),
    /// Declares that a node relays an outbox.
    Relay(Announcement),
}

/// The entry by which a node begins to deliver to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The node.
    pub node: u64,
    /// The hash of the consumer's name.
    pub consumer: u64,
    /// The index of the state from which the node has rebuilt the consumer, or zero.
    pub rebuilt_at: u64,
    /// The [origin](Control::encode_with_origin) of the group.
    pub origin: u64,
    /// The id that the group takes, unless it has one for that origin.
    pub random: u64,
}

/// The entry of a timer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Firing {
    /// The replicated clock.
    pub clock_ms: u64,
    /// The timer.
    pub timer: TimerId,
    /// Its command in MessagePack, unless that is long. Only a listing of the log reads this copy.
    pub command: Option<Bytes>,
}

/// A chunk of the snapshot with the initial state of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FirstPart {
    pub(super) attempt: u64,
    pub(super) offset: u64,
    pub(super) is_last: bool,
    pub(super) version: u32,
    /// A hash of the whole state.
    pub(super) state: u64,
    pub(super) part: Bytes,
}

/// The members at a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub struct Roster {
    /// The voters, of which a majority decides.
    pub voters: Vec<u64>,
    /// The other members.
    pub learners: Vec<u64>,
}

/// The digest of a replica at a check. An empty one agrees with any other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Hash))]
pub struct Digests {
    /// From format 3 on, the first pair is the newest format that the node knows, and the index of its last repair.
    /// Up to format 6, the digest of the responses follows.
    notes: Vec<(u64, u64)>,
    pub(super) state: Digest,
}

impl Digests {
    /// Returns the report of a node whose last repair was at this index, or zero.
    pub(super) fn new(state: Digest, repaired_at: Index) -> Self {
        Self { notes: vec![(Format::NEWEST as u64, repaired_at.0)], state }
    }

    pub(super) fn repaired_at(&self) -> Index {
        Index(self.notes.first().filter(|(id, _)| *id < FORMAT_IDS).map_or(0, |(_, index)| *index))
    }
}

/// Returns the position of the head in the entry of a command, and that head.
#[inline]
pub(crate) fn head_in(entry: &[u8]) -> Option<(usize, Head)> {
    let Command { head, bytes, .. } = Command::decode(entry)?;
    Some((entry.len() - bytes.len() - Head::BYTES, head))
}

/// Returns whether an entry begins like those from format 2 on.
pub(super) fn has_magic(entry: &[u8]) -> bool {
    entry.starts_with(&MAGIC)
}

/// Returns whether an entry is a command of a session.
pub fn is_command(entry: &[u8]) -> bool {
    Command::decode(entry).is_some()
}

/// Returns the id of the command in an entry of format 4, and the id of the command that it must follow.
pub fn ids_in(entry: &[u8]) -> Option<(CommandId, Option<CommandId>)> {
    let (_, head) = head_in(entry).filter(|(_, head)| head.order != Order::Untracked)?;
    let id = |number| CommandId { session: head.session, number };
    Some((id(head.number), head.predecessor().map(id)))
}

/// Returns the format to which this entry upgrades its group. Only entries from format 4 on do
/// that.
pub(super) fn format_begun_by(entry: &[u8]) -> Option<Format> {
    match entry.strip_prefix(&MAGIC)? {
        [CONTROL_IN_FORMAT_4, ..] => Some(Format::Four),
        [CONTROL_IN_FORMAT_5 | CONTROL_WITH_ORIGIN, ..] => Some(Format::Five),
        [CONTROL_IN_FORMAT_6 | CONTROL_WITH_ORIGIN_IN_FORMAT_6, ..] => Some(Format::Six),
        [CONTROL_IN_FORMAT_7 | CONTROL_WITH_ORIGIN_IN_FORMAT_7, ..] => Some(Format::Seven),
        _ => (head_in(entry)?.1.order != Order::Untracked).then_some(Format::Four),
    }
}

/// Returns the bytes that precede the label of a command with this key.
pub(super) fn key_prefix(key: CommandKey<'_>) -> Vec<u8> {
    key.encode_after(&[MAGIC[0], MAGIC[1], KEYED])
}

/// Returns the [origin](Control::encode_with_origin) that an entry names.
pub(super) fn origin_in(entry: &Entry) -> Option<u64> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    let [
        CONTROL_WITH_ORIGIN | CONTROL_WITH_ORIGIN_IN_FORMAT_6 | CONTROL_WITH_ORIGIN_IN_FORMAT_7,
        rest @ ..,
    ] = bytes.strip_prefix(&MAGIC)?
    else {
        return None;
    };
    rest.first_chunk().copied().map(u64::from_le_bytes)
}

/// Returns whether an entry is a command with a key.
pub fn has_key(entry: &[u8]) -> bool {
    entry.starts_with(&[MAGIC[0], MAGIC[1], KEYED])
}

/// Writes into the entry of a command whether the table of keys has space for its key, if it has
/// one.
pub fn admit_key(entry: &mut [u8], has_room: bool) {
    if has_key(entry) {
        set_verdict(&mut entry[MAGIC.len() + 1..], has_room);
    }
}

/// Returns the control entry in an entry, with its index.
pub(super) fn control_in(entry: &Entry) -> Option<(Index, Control)> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    Some((entry.index, Contents::control(bytes)?))
}

/// Decodes an entry if it fires a timer.
#[inline]
pub(crate) fn firing_in(entry: &[u8]) -> Option<Firing> {
    let Control::Timer(firing) = Contents::control(entry)? else { return None };
    Some(firing)
}

impl Roster {
    /// Returns the members of a configuration.
    pub fn of(membership: &Membership) -> Self {
        let ids = membership.members().iter().map(|member| member.id);
        let (voters, learners): (Vec<_>, Vec<_>) = ids.partition(|id| membership.is_voter(*id));
        let numbers = |ids: Vec<kontiki_core::NodeId>| ids.into_iter().map(|id| id.get()).collect();
        Self { voters: numbers(voters), learners: numbers(learners) }
    }

    /// Returns all members.
    pub fn members(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// Returns whether `counts` returns true for more than half of the voters.
    pub(super) fn is_majority(&self, counts: impl Fn(u64) -> bool) -> bool {
        2 * self.voters.iter().filter(|id| counts(**id)).count() > self.voters.len()
    }
}

impl Control {
    /// Returns the entry. It begins the newest format.
    pub fn encode(&self) -> Bytes {
        self.encode_after(&[CONTROL_IN_FORMAT_7])
    }

    /// Returns an entry that also names the *origin* of the group: a number on which all members agree, and
    /// which each restore or recovery changes.
    pub fn encode_with_origin(&self, origin: u64) -> Bytes {
        self.encode_after(&[&[CONTROL_WITH_ORIGIN_IN_FORMAT_7][..], &origin.to_le_bytes()].concat())
    }

    fn encode_after(&self, head: &[u8]) -> Bytes {
        let control = encode(self).expect("bincode encodes numbers and lists");
        [&MAGIC[..], head, &control].concat().into()
    }
}

impl Label {
    pub(super) const BYTES: usize = 12;

    #[inline]
    pub(super) fn encode(self) -> [u8; Self::BYTES] {
        let [v0, v1, v2, v3] = self.version.to_le_bytes();
        let [u0, u1, u2, u3] = self.usage.to_le_bytes();
        let tag = if self.has_shapes { WITH_SHAPES } else { self.encoding.tag() };
        [MAGIC[0], MAGIC[1], COMMAND, tag, v0, v1, v2, v3, u0, u1, u2, u3]
    }

    /// Decodes the label with which the bytes begin.
    #[inline]
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut label = bytes.strip_prefix(&MAGIC)?.strip_prefix(&[COMMAND])?;
        let tag = label.try_get_u8().ok()?;
        let has_shapes = tag == WITH_SHAPES;
        let encoding = if has_shapes { Encoding::MessagePack } else { Encoding::from_tag(tag)? };
        let version = label.try_get_u32_le().ok()?;
        let usage = label.try_get_u32_le().ok()?;
        Some(Self { encoding, version, usage, has_shapes })
    }
}

impl<'a> Command<'a> {
    #[inline]
    pub(super) fn has_shapes(&self) -> bool {
        self.label.is_some_and(|label| label.has_shapes)
    }

    #[inline]
    pub(super) fn encoding(&self) -> Encoding {
        self.label.map_or(Encoding::Bincode, |label| label.encoding)
    }

    /// Decodes an entry if it is a command.
    #[inline(always)] // Returning the whole through memory takes longer than decoding it.
    pub(super) fn decode(entry: &'a [u8]) -> Option<Self> {
        let (key, entry) = match entry.strip_prefix(&[MAGIC[0], MAGIC[1], KEYED]) {
            Some(rest) => CommandKey::decode(rest).map(|(key, rest)| (Some(key), rest))?,
            None => (None, entry),
        };
        let label = Label::decode(entry);
        let (head, bytes) = match label {
            Some(_) => Head::decode_of_app(&entry[Label::BYTES..])?,
            None => Head::decode(entry)?,
        };
        let is_valid = key.is_none() || head.order != Order::Untracked;
        is_valid.then_some(Self { key, label, head, bytes })
    }
}

impl<'a> Contents<'a> {
    /// Decodes the entry at `index`.
    ///
    /// # Errors
    /// The entry is of a later format.
    pub(super) fn decode(index: Index, bytes: &'a Bytes) -> Result<Self, CodecError> {
        if let Some(command) = Command::decode(bytes) {
            return Ok(Self::Command(command));
        }
        if !bytes.starts_with(&MAGIC) {
            let vote = || SkipVote::decode(bytes).map_or(Self::Foreign, Self::SkipVote);
            return Ok(Frame::decode(bytes).map_or_else(vote, Self::Request));
        }
        let request = || {
            Label::decode(bytes).and(Frame::decode_after(bytes, Label::BYTES)).map(Self::Request)
        };
        let control = || Self::control(bytes).map(Self::Control);
        let opening = || SecretOpening::decode(bytes).map(Self::Opening);
        let closing = || Closing::decode(bytes).map(Self::Closing);
        let correction = || Correction::decode(bytes).map(Self::Correction);
        request().or_else(control).or_else(opening).or_else(closing).or_else(correction).ok_or_else(|| {
            CodecError::new(format!(
                "entry {index} has a format that this release of Kontiki does not know; upgrade it"
            ))
        })
    }

    /// Returns whether an entry is a command in format 2 or a later one.
    pub(super) fn is_command(entry: &Entry) -> bool {
        let Payload::Command(bytes) = &entry.payload else { return false };
        matches!(bytes.strip_prefix(&MAGIC), Some([COMMAND | KEYED, ..]))
    }

    /// Decodes an entry if it is a control entry.
    #[inline]
    pub(super) fn control(bytes: &[u8]) -> Option<Control> {
        let control = match bytes.strip_prefix(&MAGIC)? {
            [
                CONTROL | CONTROL_IN_FORMAT_4 | CONTROL_IN_FORMAT_5 | CONTROL_IN_FORMAT_6
                | CONTROL_IN_FORMAT_7,
                control @ ..,
            ] => control,
            [
                CONTROL_WITH_ORIGIN
                | CONTROL_WITH_ORIGIN_IN_FORMAT_6
                | CONTROL_WITH_ORIGIN_IN_FORMAT_7,
                rest @ ..,
            ] => rest.get(size_of::<u64>()..)?,
            _ => return None,
        };
        decode(control).ok()
    }
}
