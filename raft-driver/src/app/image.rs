//! The snapshots of an [`App`].
//!
//! ```text
//!   format 2:   ff 4b │ 2 │ length of the header u64, little-endian │ header │ state
//!   format 1:   the sessions, then the state, both in bincode
//! ```
//! The header is in MessagePack, and names the encoding of the state. No value in bincode begins
//! with `ff`, so a release that knows only format 1 stops at a snapshot of format 2.

mod stream;

use std::io::{self, BufReader, Cursor, Read, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::App;
use super::digest::{Digest, Survey};
use super::group::{Group, Phase};
use super::runner::Host;
use crate::codec::{CodecError, Encoding, decode};
use crate::sessions::Sessions;

const MAGIC: [u8; 3] = [0xff, b'K', 2];
/// The size up to which an encoded state is decoded before it is written, and the same for one that
/// is streamed. Decoding all of a large state would take as much memory as the state itself.
const VERIFIED_BYTES_MAX: usize = 64 << 20;
const STREAM_VERIFIED_BYTES_MAX: usize = 4 << 20;

/// The contents of a snapshot.
pub struct Image<A> {
    pub(super) sessions: Sessions,
    pub(super) group: Group,
    pub(super) state: A,
    pub(super) survey: Survey,
}

#[derive(Serialize, Deserialize)]
struct Header {
    /// The version of the writer.
    version: u32,
    encoding: Encoding,
    sessions: Sessions,
    group: Group,
    /// The id and the path of each field whose data differs from the writer's first state.
    fields: Vec<(u64, String)>,
    /// The digest of the state, which names all fields that the writer has.
    #[serde(default)]
    digest: Option<Digest>,
}

/// Returns the encoding that keeps all of a state.
pub(super) fn encoding_for<A: App>(survey: &Survey) -> Encoding {
    if survey.has_some_nothing { Encoding::Bincode } else { A::ENCODING }
}

/// The parts of a snapshot besides the state.
pub(super) struct Capture {
    pub(super) sessions: Sessions,
    pub(super) group: Group,
    /// The digest of the state with which this node was started.
    pub(super) first: Digest,
}

impl Capture {
    /// Returns the snapshot of a state. Reading it fails unless the state can be decoded again.
    ///
    /// A cheap copy is encoded on another thread while the snapshot is read. Any other state is
    /// encoded now, and decoded at the first read.
    pub(super) fn snapshot<A: App>(
        self,
        state: &A,
        host: Option<&Arc<dyn Host>>,
    ) -> Result<Box<dyn Read + Send>, CodecError> {
        if let Some(host) = host
            && let Some(copy) = state.cheap_copy()
        {
            return stream::produced(&**host, move |into| {
                let (head, encoding) = self.head(&copy)?;
                verify_start(&copy, encoding)?;
                into.write_all(&head).map_err(CodecError::encoding)?;
                encoding.write(&copy, into)
            });
        }
        let (mut bytes, encoding) = self.head(state)?;
        let start = bytes.len();
        encoding.write(state, &mut bytes)?;
        let check = move |bytes: &[u8]| verify::<A>(&bytes[start..], VERIFIED_BYTES_MAX, encoding);
        Ok(stream::checked(bytes, check))
    }

    /// Returns the bytes before the state, and the encoding of the state.
    fn head<A: App>(self, state: &A) -> Result<(Vec<u8>, Encoding), CodecError> {
        let Self { sessions, group, first } = self;
        if group.phase == Phase::Unconverted {
            return Ok((Encoding::Bincode.encode(&sessions)?, Encoding::Bincode));
        }
        let survey = Survey::of(state)?;
        let encoding = encoding_for::<A>(&survey);
        let changed = survey.digest.used().filter(|id| first.sum(*id) != survey.digest.sum(*id));
        let fields = changed.map(|id| (id, survey.path(id).to_owned())).collect();
        let digest = Some(survey.digest);
        let header = Header { version: A::VERSION, encoding, sessions, group, fields, digest };
        let header = Encoding::MessagePack.encode(&header)?;
        Ok(([&MAGIC[..], &(header.len() as u64).to_le_bytes(), &header].concat(), encoding))
    }
}

/// Encodes and decodes the first [`STREAM_VERIFIED_BYTES_MAX`] of a state.
pub(super) fn verify_start<A: App>(state: &A, encoding: Encoding) -> Result<(), CodecError> {
    let mut start = Start(Vec::new());
    let written = encoding.write(state, &mut start);
    if start.0.len() < STREAM_VERIFIED_BYTES_MAX {
        written?;
    }
    verify::<A>(&start.0, STREAM_VERIFIED_BYTES_MAX, encoding)
}

/// Takes the first [`STREAM_VERIFIED_BYTES_MAX`] of a stream, and refuses the rest.
struct Start(Vec<u8>);

impl Write for Start {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(&bytes[..bytes.len().min(STREAM_VERIFIED_BYTES_MAX - self.0.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes a state, as far as its first `bytes_max`.
fn verify<A: App>(bytes: &[u8], bytes_max: usize, encoding: Encoding) -> Result<(), CodecError> {
    let mut rest = &bytes[..bytes.len().min(bytes_max)];
    match encoding.read::<A>(&mut rest) {
        Err(error) if bytes.len() < bytes_max || !rest.is_empty() => {
            Err(CodecError(format!("the state could not be restored from {encoding:?}: {error}")))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

impl<A: App> Image<A> {
    /// Reads a snapshot.
    ///
    /// # Errors
    /// The snapshot cannot be decoded, needs a later version, or has data that this release would
    /// lose.
    pub fn read(from: &mut dyn Read) -> Result<Self, CodecError> {
        let mut from = BufReader::with_capacity(64 << 10, from);
        let mut magic = Vec::new();
        from.by_ref().take(3).read_to_end(&mut magic).map_err(CodecError::decoding)?;
        if magic.first() != Some(&MAGIC[0]) {
            return Self::read_format_1(Cursor::new(magic).chain(from));
        }
        if magic != MAGIC {
            let reason = "the snapshot has a format that this release of Kontiki does not know";
            return Err(CodecError(format!("{reason}; upgrade it")));
        }
        let mut len = [0; 8];
        from.read_exact(&mut len).map_err(CodecError::decoding)?;
        let header = from.by_ref().take(u64::from_le_bytes(len));
        let Header { version, encoding, sessions, group, fields, digest } =
            Encoding::MessagePack.read(header)?;
        check_version::<A>(group.active_version)?;
        let refuse = |reason: String| {
            CodecError(format!(
                "the snapshot was written by version {version}, and this node, which runs version \
                 {}, cannot restore it: {reason}",
                A::VERSION
            ))
        };
        let state: A = encoding.read(from).map_err(|error| {
            let advice = match (encoding, A::ENCODING) {
                (Encoding::MessagePack, _) => ", or give new fields a default".into(),
                (Encoding::Bincode, Encoding::Bincode) => "; bincode allows no new fields".into(),
                (Encoding::Bincode, _) => format!(
                    ", and take a snapshot in MessagePack; this one allows no new fields, because \
                     that release chose bincode, or because {SOME_NOTHING}"
                ),
            };
            refuse(format!("{error}; start the release that wrote it{advice}"))
        })?;
        let survey = Survey::of(&state)?;
        // Serde has given a default to a field that a later release has removed, with its data.
        let written = digest.filter(|_| version > A::VERSION);
        if let Some(id) = written.and_then(|it| survey.digest.ids().find(|id| it.lacks(*id))) {
            let path = survey.path(id);
            return Err(refuse(format!("it has removed `{path}`; start version {version} again")));
        }
        // A later release removes a field on purpose. An earlier one loses nothing that was
        // acknowledged if it understands all commands that have led to the state.
        let may_drop = version < A::VERSION
            || (version > A::VERSION && group.version_of_commands() <= A::VERSION);
        if let Some((_, path)) = fields.iter().find(|(id, _)| !may_drop && survey.digest.lacks(*id))
        {
            return Err(refuse(format!(
                "the data in `{path}` would be lost; start the release that wrote it, or raise \
                 `App::VERSION` above {version} to remove the field"
            )));
        }
        Ok(Self { sessions, group, state, survey })
    }

    fn read_format_1(mut from: impl Read) -> Result<Self, CodecError> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes).map_err(CodecError::decoding)?;
        let (sessions, state): (Sessions, A) =
            decode(&bytes).map_err(|error| CodecError(format!("{error}; {CONVERT_FIRST}")))?;
        let survey = Survey::of(&state)?;
        Ok(Self { sessions, group: Group::new(Phase::Unconverted, 1, 0), state, survey })
    }
}

/// The reason why a value is written in bincode although its app prefers MessagePack.
pub(super) const SOME_NOTHING: &str = "it contains `Some(None)` or the like, which needs bincode";

/// The advice for data of format 1 that cannot be decoded.
pub(super) const CONVERT_FIRST: &str = "this group still stores its data in bincode, which allows \
    no new fields: first upgrade Kontiki on all members without changing your types";

/// Fails if this release is below the active version.
pub(super) fn check_version<A: App>(active: u32) -> Result<(), CodecError> {
    if active <= A::VERSION {
        return Ok(());
    }
    Err(CodecError(format!(
        "the group has activated version {active}, but this node runs version {}; start it with \
         version {active} or later",
        A::VERSION
    )))
}
