//! The snapshot format of an [`App`], and the checks that a release can restore a snapshot without
//! losing data.
//!
//! ```text
//!   from format 2:     ff 4b │ tag u8 │ length of the header u64, little-endian │ header │ state
//!   format 1:          the sessions, then the state, both in bincode
//! ```
//! The header is in MessagePack, and names the encoding of the state. From format 6 on, the state has
//! [shapes](kontiki_values::codec::shapes), and a table with all of their names. No value in bincode begins
//! with `ff`, so a release that knows only format 1 stops at a snapshot of a later format.
//!
//! A snapshot replaces the log, so its first byte is returned only after the state was decoded
//! from it, and was found to have all data of the state that was written. That takes the memory of the bytes and of a
//! second state. The header names the ways in which that state [differs](Normalised) without a loss.
//!
//! A release refuses a snapshot if it is below the group's active version, or does not [read](kontiki_values::reading)
//! all of its data. It may drop data only if it is later than the writer, or if it is
//! earlier and understands all commands so far. An earlier release also refuses a snapshot whose
//! writer has removed one of its fields.

mod capture;
pub(super) mod scratch;
mod stream;

use bytes::Bytes;
use kontiki_values::codec::Codec;
use kontiki_values::codec::Reason;
use kontiki_values::digest::Digest;
use kontiki_values::reading::{Loss, Reading};
use kontiki_values::survey::{Findings, Normalised, Survey};
use std::collections::BTreeMap;
use std::io::Read;
use std::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::App;
use super::any::{AnyApp, AppType};
use super::command::NEW_FIELD_ADVICE;
use super::group::Group;
use crate::format::Format;
use crate::sessions::Sessions;
use crate::tables::Tables;
use crate::tables::rows::Contents;
use crate::tables::stream::{Destination, Incoming};
pub(super) use capture::{Capture, Encoded, Metadata};
use kontiki_values::codec::shapes::Shapes;
use kontiki_values::codec::{CodecError, Encoding, OWN_VALUE_ADVICE, decode_first};
pub(super) use stream::later;

const MAGIC: [u8; 2] = [0xff, b'K'];

/// The bytes of a snapshot: those before the state, and the state.
pub(super) type Parts = [Bytes; 2];

/// A decoded snapshot.
#[doc(alias = "snapshot")]
pub struct Image<A: ?Sized = dyn AnyApp> {
    pub(super) sessions: Sessions,
    pub(super) group: Group,
    pub(super) state: Box<dyn AnyApp>,
    pub(super) survey: Survey,
    pub(super) rows: Contents,
    pub(super) normalised: Normalised,
    /// The paths of the fields with data that the release of the writer does not know.
    pub(super) added: Vec<String>,
    rows_offset: u64,
    app: PhantomData<A>,
}

#[derive(Serialize, Deserialize)]
struct Header {
    /// The version of the writer.
    version: u32,
    encoding: Encoding,
    sessions: Sessions,
    group: Group,
    /// The path of each field, and whether its data differs from the writer's initial state. `None` up to format
    /// 6, and for a recursive type with more fields than a digest has.
    #[serde(default)]
    paths: Option<BTreeMap<String, bool>>,
    /// The [hash](Survey::data_hash) of the state. A reader that gets the same one has lost nothing.
    #[serde(default)]
    data: u64,
    #[serde(default)]
    normalised: Normalised,
    /// The paths of the fields that format 6 has not compared.
    #[serde(default, skip_serializing)]
    unstable: BTreeMap<u64, String>,
    /// The [sum](Tables::sum) in the tables of the state, less the checksum of their rows.
    #[serde(default)]
    rows_offset: u64,
}

impl Header {
    /// Returns the bytes before the state.
    fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let header = Encoding::MessagePack.encode(self)?;
        let len = (header.len() as u64).to_le_bytes();
        Ok([&MAGIC[..], &[self.group.format.snapshot_tag()], &len, &header].concat())
    }

    /// Reads a snapshot up to its state. Returns `None` if the snapshot has no header.
    fn read(from: &mut dyn Read) -> Result<Option<Self>, CodecError> {
        let mut start = Vec::new();
        from.take(3).read_to_end(&mut start).map_err(CodecError::decoding)?;
        if start.first() != Some(&MAGIC[0]) {
            return Ok(None);
        }
        let known = |tag: &[u8]| Format::of_snapshot_tag(*tag.first()?);
        let Some(format) = start.strip_prefix(&MAGIC).and_then(known) else {
            let reason = "the snapshot has a format that this release of Kontiki does not know";
            return Err(CodecError::new(format!("{reason}; upgrade it")));
        };
        let mut len = [0; 8];
        from.read_exact(&mut len).map_err(CodecError::decoding)?;
        let bytes = read_all(&mut from.take(u64::from_le_bytes(len)))?;
        let mut header: Self = Encoding::MessagePack.decode_all(&bytes)?;
        header.group.format = format;
        if !header.unstable.is_empty() {
            let rounded = std::mem::take(&mut header.unstable).into_values().collect();
            header.normalised = Normalised { rounded: Some(rounded), is_reordered: true };
        }
        Ok(Some(header))
    }
}

/// Reads a stream to its end. A `Deserialize` may borrow from its input, so states are decoded from memory.
fn read_all(from: &mut dyn Read) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).map_err(CodecError::decoding)?;
    Ok(bytes)
}

/// Reads a snapshot up to its state. Returns the shapes to which the commands in the log may refer.
pub(super) fn read_shapes(from: &mut dyn Read) -> Result<Shapes, CodecError> {
    Ok(Header::read(from)?.map(|header| header.group.listed).unwrap_or_default())
}

/// Reads a snapshot up to its state. Returns the encoding and the time of the state, except in format 1.
pub(super) fn read_head(from: &mut dyn Read) -> Result<Option<(Encoding, u64)>, CodecError> {
    Ok(Header::read(from)?.map(|header| (header.encoding, header.sessions.clock_ms())))
}

/// The reason why a snapshot is not read.
enum Unreadable {
    Snapshot(CodecError),
    /// The state does not fit this release. The version of the writer is unknown in format 1.
    State {
        version: Option<u32>,
        problem: String,
        advice: String,
    },
}

impl From<CodecError> for Unreadable {
    fn from(error: CodecError) -> Self {
        Self::Snapshot(error)
    }
}

impl<A: App> Image<A> {
    /// Calls [`AppType::read_image`].
    ///
    /// # Errors
    /// The same as [`AppType::read_image`].
    pub fn read(from: &mut dyn Read) -> Result<Self, CodecError> {
        AppType::of::<A>().read_image(from).map(Image::cast)
    }

    /// Calls [`AppType::verify_image`].
    ///
    /// # Errors
    /// The same as [`AppType::verify_image`].
    pub fn verify(from: &mut dyn Read) -> Result<(), CodecError> {
        AppType::of::<A>().verify_image(from)
    }
}

impl<A: ?Sized> Image<A> {
    /// Adds the rows that came with this image.
    ///
    /// # Errors
    /// The rows do not belong to the state's tables.
    pub fn with_rows(mut self, mut rows: Contents) -> Result<Self, CodecError> {
        rows.size.compared = rows.size.sum.wrapping_add(self.rows_offset);
        if self.state.tables().map_or(0, |tables| tables.sum()) != rows.size.compared {
            return Err(CodecError::new(
                "the rows do not belong to the tables of the state; start the release that wrote \
                 them, and keep the name of the field with the `Tables`"
                    .into(),
            ));
        }
        Ok(Self { rows, ..self })
    }

    pub(super) fn cast<B: ?Sized>(self) -> Image<B> {
        let Self { sessions, group, state, survey, rows, normalised, added, rows_offset, .. } =
            self;
        Image {
            sessions,
            group,
            state,
            survey,
            rows,
            normalised,
            added,
            rows_offset,
            app: PhantomData,
        }
    }
}

/// Reading snapshots.
impl AppType {
    /// Reads a snapshot without rows.
    ///
    /// # Errors
    /// The snapshot cannot be decoded, needs a later version, or has data that this release would
    /// lose.
    pub fn read_image(&self, from: &mut dyn Read) -> Result<Image, CodecError> {
        self.try_decode(&read_all(from)?).map_err(|reason| match reason {
            Unreadable::Snapshot(error) => error,
            Unreadable::State { version: None, problem, advice } => {
                CodecError::new(format!("{problem}; {advice}"))
            }
            Unreadable::State { version: Some(version), problem, advice } => CodecError::new(format!(
                "the snapshot was written by version {version}, and this node, which runs version \
                 {}, cannot restore it: {problem}; {advice}",
                self.version
            )),
        })
    }

    /// Reads a snapshot like a restart, but keeps none of its rows.
    ///
    /// # Errors
    /// See [`read_image`](Self::read_image).
    pub fn verify_image(&self, from: &mut dyn Read) -> Result<(), CodecError> {
        self.read_with_rows(from, Incoming::new(Destination::Nowhere)).map(drop)
    }

    pub(super) fn read_with_rows(
        &self,
        from: &mut dyn Read,
        mut rows: Incoming,
    ) -> Result<Image, CodecError> {
        let mut reader = rows.image_in(from);
        let image = self
            .read_image(&mut reader)
            .map_err(|error| reader.failure.map_or(error, CodecError::new))?;
        image.with_rows(rows.finish())
    }

    fn try_decode(&self, snapshot: &[u8]) -> Result<Image, Unreadable> {
        let mut bytes = snapshot;
        let Some(header) = Header::read(&mut bytes)? else {
            return self.decode_format_1(snapshot);
        };
        let Header { version, encoding, sessions, group, paths, data, .. } = header;
        check_version(self.version, group.active_version)?;
        let refuse =
            |problem, advice| Unreadable::State { version: Some(version), problem, advice };
        let state = (self.decode)(encoding, bytes).map_err(|error| {
            let advice = match (encoding, self.encoding) {
                (Encoding::MessagePack, _) => ", or give new fields a default",
                (Encoding::Bincode, Encoding::Bincode) => "; bincode allows no new fields",
                _ => {
                    "; this snapshot is in bincode, which allows no new fields, so first upgrade \
                     Kontiki without changing your types, and take a snapshot in MessagePack"
                }
            };
            let advice = format!("start the release that wrote it{advice}");
            if version == self.version {
                return refuse(
                    error.to_string(),
                    format!("{OWN_VALUE_ADVICE}; otherwise {advice}"),
                );
            }
            refuse(error.to_string(), advice)
        })?;
        let image = Image::of(sessions, group, state)?;
        let own_paths = image.survey.paths(&Digest::default()).into_iter();
        let is_added = |path: &String| paths.as_ref().is_some_and(|paths| lacks(paths, path));
        let added = Vec::from_iter(own_paths.filter(|(path, _)| is_added(path)));
        // Serde has given a default to a field that a later release has removed, with its data.
        if let Some((path, _)) = added.first().filter(|_| version > self.version) {
            let problem = format!("it has removed `{path}`");
            return Err(refuse(problem, format!("start version {version} again")));
        }
        // A later release removes a field on purpose. An earlier one loses nothing that was
        // acknowledged if it understands all commands that have led to the state.
        let may_drop = version < self.version
            || (version > self.version && image.group.version_of_commands() <= self.version);
        if !may_drop && encoding == Encoding::MessagePack && data != image.survey.data_hash() {
            let reading = Reading::of(&Shapes::default().named(bytes)?, image.state.value())?;
            if let Some(problem) = loss_in(&reading, paths.as_ref(), image.group.format) {
                let advice = format!(
                    "start the release that wrote it, or raise `App::VERSION` above {version} to \
                     remove the field; {NEW_FIELD_ADVICE}, and take a snapshot before you roll back"
                );
                return Err(refuse(problem, advice));
            }
        }
        let added = added.into_iter().filter_map(|(path, has_data)| has_data.then_some(path));
        let Header { normalised, rows_offset, .. } = header;
        Ok(Image { normalised, added: added.collect(), rows_offset, ..image })
    }

    fn decode_format_1(&self, snapshot: &[u8]) -> Result<Image, Unreadable> {
        let decoded = decode_first(snapshot)
            .and_then(|(sessions, rest)| Ok((sessions, (self.decode)(Encoding::Bincode, rest)?)));
        let (sessions, state) = decoded.map_err(|error| Unreadable::State {
            version: None,
            problem: error.to_string(),
            advice: CONVERT_FIRST.into(),
        })?;
        Ok(Image::of(sessions, Group::new(Format::One, 1, 0), state)?)
    }
}

impl Image {
    fn of(
        sessions: Sessions,
        group: Group,
        mut state: Box<dyn AnyApp>,
    ) -> Result<Self, CodecError> {
        state.tables().into_iter().for_each(Tables::detach);
        let survey = Survey::of(state.value(), state.app_type().version, &Findings::default())?;
        Ok(Self {
            sessions,
            group,
            state,
            survey,
            rows: Contents::default(),
            normalised: Normalised::default(),
            added: Vec::new(),
            rows_offset: 0,
            app: PhantomData,
        })
    }
}

/// Returns whether the writer with these paths has a struct in which it lacks this field.
fn lacks(written: &BTreeMap<String, bool>, path: &str) -> bool {
    let parent = path.rsplit_once('.').map_or("", |(parent, _)| parent);
    !written.contains_key(path) && written.contains_key(parent) && !path.ends_with('*')
}

/// Describes a part of a snapshot that this release would lose. The writer has had these paths.
fn loss_in(
    reading: &Reading,
    written: Option<&BTreeMap<String, bool>>,
    format: Format,
) -> Option<String> {
    let holds_data = |path: &str, shows_data| match written {
        Some(written) if written.contains_key(path) => {
            let is_inside = |other: &str| {
                other
                    .strip_prefix(path)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            written.iter().any(|(other, is_changed)| *is_changed && is_inside(other))
        }
        _ => shows_data,
    };
    reading.losses(holds_data).find_map(|loss| match loss {
        Loss::Field(path) => Some(format!("the data in `{path}` would be lost")),
        // An earlier release of Kontiki has let a parser change a value, and its snapshot must still open.
        Loss::Value(_) => format.has_strict_values().then(|| loss.to_string()),
    })
}

/// The advice for data of format 1 that cannot be decoded.
pub(super) const CONVERT_FIRST: &str = "this group still stores its data in bincode, which allows \
    no new fields: first upgrade Kontiki on all members without changing your types";

/// Fails if the version of this release is below the active one.
pub(super) fn check_version(own: u32, active: u32) -> Result<(), CodecError> {
    if active <= own {
        return Ok(());
    }
    Err(CodecError::new(format!(
        "the group has activated version {active}, but this node runs version {own}; start it \
         with version {active} or later"
    )))
}
