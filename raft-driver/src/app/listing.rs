//! Schemaless decoding: lists the entries and snapshots of an [`App`](super::App) without its Rust
//! types, for dumps on the command line.
//!
//! An entry is only classified, and an unknown one is no error. A snapshot must be in MessagePack,
//! which describes itself; one in bincode is refused. The rows of tables are streamed one at a
//! time. A session id may be a secret, so a command shows only a hash of it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};

use bytes::Bytes;
use kontiki_core::Index;
use rmpv::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::{Command, Contents, Control, Firing, has_magic};
use super::snapshot::{read_head, read_shapes};
use crate::sessions::{Correction, Frame};
use crate::tables::key::KeyType;
use crate::tables::stream::{Records, Row};
use kontiki_values::codec::Encoding;
use kontiki_values::codec::named::Named;
use kontiki_values::codec::shapes::Shapes;

/// The meaning of an entry.
#[derive(Debug)]
pub enum Listed<'a> {
    /// The command of a caller.
    Command {
        /// A number that the repetitions of one call share. The id of its session may be a secret.
        call: u64,
        /// The key for retries.
        key: Option<&'a [u8]>,
        /// `None` in format 1, and for a state machine of the application.
        encoding: Option<Encoding>,
        /// The encoded command. In MessagePack, it may leave out names that its group has listed.
        bytes: &'a [u8],
    },
    /// The entry opens a session, or advances the clock.
    Session,
    /// The entry corrects the time of day, unless that is in its range.
    TimeOfDay(Correction),
    /// An entry of the engine.
    Control(Control),
    /// Bytes that the application has proposed by itself, or an entry of a later format.
    Other,
}

/// The names that the commands of a group leave out.
#[derive(Debug, Default)]
pub struct CommandNames(Shapes);

/// The receiver of the parts of a snapshot.
pub trait StateSink {
    /// Takes the state in memory at this replicated time. It is encoded in MessagePack.
    ///
    /// # Errors
    /// Any error ends the listing.
    fn state(&mut self, clock_ms: u64, state: &mut dyn Read) -> io::Result<()>;

    /// Takes a row of a table. Its key and its value are encoded in MessagePack.
    ///
    /// # Errors
    /// Any error ends the listing.
    fn row(&mut self, table: &str, key: &[u8], value: &[u8]) -> io::Result<()>;
}

impl<'a> Listed<'a> {
    /// Returns whether an entry shows that its group has sessions.
    pub fn implies_sessions(entry: &[u8]) -> bool {
        has_magic(entry)
    }

    /// Returns the meaning of an entry in a group with sessions, and the time that its leader gave it.
    pub fn of(entry: &'a Bytes) -> (Self, Option<u64>) {
        match Contents::decode(Index::ZERO, entry).unwrap_or(Contents::Foreign) {
            Contents::Command(Command { key, label, head, bytes }) => {
                let command = Self::Command {
                    call: xxh3_64_with_seed(&head.number.to_le_bytes(), head.session),
                    key: key.map(|key| key.name),
                    encoding: label.map(|label| label.encoding),
                    bytes,
                };
                (command, Some(head.clock_ms))
            }
            Contents::Request(Frame { clock_ms, .. }) => (Self::Session, Some(clock_ms)),
            Contents::Opening(opening) => (Self::Session, Some(opening.clock_ms)),
            Contents::Closing(_) => (Self::Session, None),
            Contents::Correction(correction) => {
                (Self::TimeOfDay(correction), Some(correction.clock_ms))
            }
            Contents::Control(
                control @ (Control::Fire { clock_ms } | Control::Timer(Firing { clock_ms, .. })),
            ) => (Self::Control(control), Some(clock_ms)),
            Contents::Control(control) => (Self::Control(control), None),
            Contents::SkipVote(_) | Contents::Foreign => (Self::Other, None),
        }
    }
}

impl CommandNames {
    /// Returns the names for all commands up to a snapshot.
    ///
    /// # Errors
    /// The snapshot cannot be read.
    pub fn in_snapshot(snapshot: &mut dyn Read) -> io::Result<Self> {
        let shapes = match Records::open(snapshot)? {
            Ok(mut records) => read_shapes(&mut &records.image()?[..]),
            Err(mut image) => read_shapes(&mut image),
        };
        shapes.map(Self).map_err(io::Error::other)
    }

    /// Adds the names in the next entry after that snapshot.
    pub fn learn(&mut self, entry: &[u8]) {
        if let Some(command) = Command::decode(entry).filter(Command::has_shapes) {
            self.0.learn(command.bytes);
        }
    }

    /// Returns a command in MessagePack with the names of all fields, if they are known.
    pub fn named<'a>(&self, command: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        self.0.named(command).ok()
    }
}

/// Passes the state in a snapshot to `sink`, and then its rows. Memory holds only one row, and the part of a
/// state with rows that is outside its tables.
///
/// # Errors
/// The snapshot cannot be read or is not in MessagePack, or the error of `sink`.
pub fn list_state(snapshot: &mut dyn Read, sink: &mut dyn StateSink) -> io::Result<()> {
    let mut records = match Records::open(snapshot)? {
        Ok(records) => records,
        Err(mut image) => {
            let clock_ms = skip_head(&mut image)?;
            return sink.state(clock_ms, &mut Named::new(BufReader::new(image))?);
        }
    };
    let image = records.image()?;
    let state = &mut &image[..];
    let clock_ms = skip_head(state)?;
    let state = Shapes::default().named(state).map_err(io::Error::other)?;
    let mut key_types = BTreeMap::new();
    find_key_types(&rmpv::decode::read_value(&mut &state[..])?, &mut key_types);
    sink.state(clock_ms, &mut &state[..])?;
    while let Some(Row { table, key, value }) = records.next_row()? {
        let decoded = key_types.get(table).and_then(|key_type| key_type.decode(key));
        let mut packed = Vec::new();
        rmpv::encode::write_value(&mut packed, &decoded.unwrap_or_else(|| key.into()))?;
        sink.row(table, &packed, value)?;
    }
    Ok(())
}

/// Reads an image up to its state, and returns its replicated time.
fn skip_head(image: &mut dyn Read) -> io::Result<u64> {
    match read_head(image).map_err(io::Error::other)? {
        Some((Encoding::MessagePack, clock_ms)) => Ok(clock_ms),
        Some(_) | None => Err(io::Error::other(
            "it is in bincode, or in the format of your own state machine, so only your program \
             can read it; for an App, use kontiki::replay",
        )),
    }
}

/// Looks for the totals of [`Tables`](crate::tables::Tables), wherever the state keeps them.
fn find_key_types(value: &Value, found: &mut BTreeMap<String, KeyType>) {
    for (name, total) in value["by_name"].as_map().into_iter().flatten() {
        let key_type = total["key_type"].as_u64().and_then(KeyType::of);
        found.extend(name.as_str().map(str::to_owned).zip(key_type));
    }
    let fields = value.as_map().into_iter().flatten().map(|(_, field)| field);
    for part in fields.chain(value.as_array().into_iter().flatten()) {
        find_key_types(part, found);
    }
}
