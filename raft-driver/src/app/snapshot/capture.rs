//! Serializes a state as a snapshot, and verifies by a [round trip](kontiki_values::round_trip) that a restart would
//! get all of its data.
//!
//! Only `encode` needs the state. The check decodes the bytes as a restart would, and derives the header from the
//! decoded state, so any thread can run it. `stream` does both on another thread, with a copy of the state.

use parking_lot::Mutex;
use std::io::{Read, Write};
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, LazyLock, OnceLock, mpsc};

use bytes::Bytes;
use kontiki_values::codec::shapes::{Shapes, Table};
use kontiki_values::codec::{Codec, CodecError, Encoder, Encoding, Hashes, Packer, Reason};
use kontiki_values::digest::Digest;
use kontiki_values::round_trip::{check_changed, refusal};
use kontiki_values::survey::{Findings, Survey, Surveyor};

use super::scratch::Buffer;
use super::{Header, Parts, stream};
use crate::app::any::{AnyApp, AppType};
use crate::app::command::lists::ShapeLists;
use crate::app::contract::host::Host;
use crate::app::group::Group;
use crate::panics::describe;
use crate::sessions::Sessions;
use crate::tables::Tables;
use crate::threshold::Threshold;

/// The size of a snapshot from which the engine [decodes](Host::decode) it.
const LARGE_BYTES: Threshold = Threshold { usual: 16 << 20, shrunk: 1 << 10 };

/// The parts of a snapshot besides the state.
pub(in crate::app) struct Capture {
    /// `None` for a state without a group, which needs no header.
    pub(in crate::app) metadata: Option<Box<Metadata>>,
    pub(in crate::app) host: Option<Arc<dyn Host>>,
    pub(in crate::app) findings: Arc<Findings>,
}

/// The sources of a header.
pub(in crate::app) struct Metadata {
    pub(in crate::app) sessions: Sessions,
    /// The shapes of the responses in those sessions.
    pub(in crate::app) lists: ShapeLists,
    pub(in crate::app) group: Group,
    /// The digest of the state with which this node was started.
    pub(in crate::app) first: Digest,
    pub(in crate::app) rows_offset: u64,
}

/// A snapshot in memory.
pub(in crate::app) struct Encoded {
    written: Arc<Written>,
    host: Option<Arc<dyn Host>>,
    check: OnceLock<Result<Parts, CodecError>>,
}

/// The bytes of a state, and the hashes that the decoded state must have.
struct Written {
    app: &'static AppType,
    encoding: Encoding,
    /// The state in MessagePack, which the diff needs in any encoding. Its first use moves it out of its buffer.
    packed: LazyLock<Bytes, Box<dyn FnOnce() -> Bytes + Send>>,
    /// The state in another encoding.
    other: Option<Bytes>,
    len_bytes: usize,
    hashes: Hashes,
    metadata: Mutex<Option<Box<Metadata>>>,
    findings: Arc<Findings>,
}

type Decoded = Result<(Box<dyn AnyApp>, Parts), CodecError>;

impl Capture {
    /// Returns the parts for a state without a group.
    pub(in crate::app) fn bare(host: Option<Arc<dyn Host>>, findings: &Arc<Findings>) -> Self {
        Self { metadata: None, host, findings: Arc::clone(findings) }
    }

    pub(in crate::app) fn encode(self, state: &dyn AnyApp) -> Result<Encoded, CodecError> {
        self.encode_in(Buffer::default(), state)
    }

    /// Encodes a state in a buffer, which is frozen when the check begins.
    pub(in crate::app) fn encode_in(
        self,
        mut buffer: Buffer,
        state: &dyn AnyApp,
    ) -> Result<Encoded, CodecError> {
        let Self { metadata, host, findings } = self;
        let app = state.app_type();
        let format = metadata.as_ref().map(|metadata| metadata.group.format);
        let encoding = format.map_or(app.encoding, |format| format.encoding(app.encoding));
        let mut table = Table::default();
        let encoder = Encoder::new(Some(Packer::with_shapes(&mut buffer.bytes, &mut table)));
        // A survey names the part that is nested too deeply.
        let explain = |error| Survey::of(state.value(), 0, &findings).err().unwrap_or(error);
        let hashes = state.value().walk(encoder).map_err(explain)?;
        let mut names = Vec::new();
        table.insert_into(&mut names, 0, &Shapes::default())?;
        let other: Option<Bytes> = match encoding {
            Encoding::MessagePack => None,
            _ => Some(state.value().encoded(encoding)?.into_boxed_slice().into()),
        };
        let len_bytes = other.as_ref().map_or(names.len() + buffer.bytes.len(), Bytes::len);
        let packed = LazyLock::new(Box::new(move || buffer.freeze(&names)) as _);
        let metadata = metadata.into();
        let written =
            Written { app, encoding, packed, other, len_bytes, hashes, metadata, findings };
        Ok(Encoded { written: Arc::new(written), host, check: OnceLock::new() })
    }

    /// Returns the snapshot of a copy. Another thread encodes and checks it at the first read.
    pub(in crate::app) fn stream(
        self,
        copy: Box<dyn AnyApp>,
        host: &Arc<dyn Host>,
    ) -> Box<dyn Read + Send> {
        stream::produced(Arc::clone(host), move |into| {
            let encoded = Self { host: None, ..self }.encode(&*copy)?;
            drop(copy);
            let mut parts = encoded.checked()?.into_iter();
            parts.try_for_each(|part| into.write_all(&part).map_err(CodecError::encoding))
        })
    }
}

impl Written {
    fn bytes(&self) -> &Bytes {
        let packed = &*self.packed;
        self.other.as_ref().unwrap_or(packed)
    }

    fn decode(&self) -> Decoded {
        let Self { app, encoding, findings, .. } = self;
        let bytes = self.bytes();
        let metadata = self.metadata.lock().take();
        let mut state = (app.decode)(*encoding, bytes)
            .map_err(|error| not_restorable(&refusal(*encoding, &error)))?;
        state.tables().into_iter().for_each(Tables::detach);
        let mut surveyor = Surveyor::default();
        let hashes = match metadata {
            Some(_) => surveyor.read(state.value())?,
            None => state.value().walk(Encoder::new(None))?,
        };
        if !hashes.is_exactly(&self.hashes) {
            let named = Shapes::default().named(&self.packed)?;
            let changes = check_changed(&self.hashes, &named, state.value(), *encoding);
            findings.add(*changes.map_err(|error| not_restorable(&error))?);
        }
        let head = match metadata {
            Some(metadata) => {
                self.head(*metadata, &surveyor.finish(app.version, &Findings::default())?)?
            }
            None => Vec::new(),
        };
        Ok((state, [head.into(), bytes.clone()]))
    }

    /// Returns the bytes before a state with this survey.
    fn head(&self, metadata: Metadata, state: &Survey) -> Result<Vec<u8>, CodecError> {
        let Metadata { mut sessions, lists, group, first, rows_offset } = metadata;
        sessions.convert_responses(|response| (self.app.export)(&lists, response));
        if !group.format.has_labels() {
            return Encoding::Bincode.encode(&sessions);
        }
        Header {
            version: self.app.version,
            encoding: self.encoding,
            sessions,
            group,
            paths: state.has_all_fields.then(|| state.paths(&first)),
            data: state.data_hash(),
            normalised: self.findings.normalised(),
            unstable: Default::default(),
            rows_offset,
        }
        .encode()
    }
}

fn not_restorable(reason: &CodecError) -> CodecError {
    CodecError::new(format!("the state could not be restored from its snapshot: {reason}"))
}

impl Encoded {
    /// Returns the state that a restart would get, and the whole snapshot. Fails unless that state has all data of
    /// the encoded one.
    pub(in crate::app) fn decode(self) -> Decoded {
        self.decode_once()
    }

    /// Returns the whole snapshot. Decodes the state once, however many threads ask.
    pub(in crate::app) fn checked(&self) -> Result<Parts, CodecError> {
        self.check.get_or_init(|| self.decode_once().map(|(_, parts)| parts)).clone()
    }

    pub(in crate::app) fn check(&self) -> Result<(), CodecError> {
        self.checked().map(drop)
    }

    pub(in crate::app) fn state(&self) -> (&'static AppType, Encoding, Bytes) {
        (self.written.app, self.written.encoding, self.written.bytes().clone())
    }

    pub(in crate::app) fn len_bytes(&self) -> usize {
        self.written.len_bytes
    }

    fn decode_once(&self) -> Decoded {
        let written = Arc::clone(&self.written);
        let decode = move || {
            panic::catch_unwind(AssertUnwindSafe(|| written.decode()))
                .unwrap_or_else(|panic| Err(CodecError::decoding(describe(&*panic))))
        };
        let Some(host) = self.host.as_ref().filter(|_| self.len_bytes() >= LARGE_BYTES.get())
        else {
            return decode();
        };
        let (sender, decoded) = mpsc::channel();
        host.decode(Box::new(move || drop(sender.send(decode()))));
        decoded.recv().map_err(CodecError::decoding)?
    }
}
