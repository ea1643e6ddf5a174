//! Serializes a state as a snapshot, and verifies by a round trip that a restart would get all of its
//! data.
//!
//! The check decodes the bytes as a restart would, and compares the hashes of the two states. A field that
//! has changed without a loss is noted as unstable, and the header of the checked snapshot names it.
//! `encode` builds the bytes in memory, and leaves the check to its caller. `stream` encodes and
//! checks a copy of the state on another thread.

use std::io::{Read, Write};
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, OnceLock, mpsc};

use bytes::Bytes;

use super::{Header, Image, Unreadable, stream};
use crate::app::any::{AnyApp, AppType};
use crate::app::command::lists::ShapeLists;
use crate::app::contract::host::Host;
use crate::app::group::Group;
use crate::codec::packer::Packer;
use crate::codec::shapes::{Shapes, Table};
use crate::codec::{CodecError, Encoding};
use crate::format::Format;
use crate::panics::describe;
use crate::sessions::Sessions;
use crate::threshold::Threshold;
use crate::values::digest::{Digest, Digester};
use crate::values::fidelity::{Outlined, changed, refusal};
use crate::values::stability::StateStability;

/// The size of a snapshot from which the engine [decodes](Host::decode) it.
const LARGE_BYTES: Threshold = Threshold { usual: 16 << 20, shrunk: 1 << 10 };

/// The parts of a snapshot besides the state.
pub(in crate::app) struct Capture {
    pub(in crate::app) sessions: Sessions,
    /// The shapes of the responses in those sessions.
    pub(in crate::app) lists: Option<ShapeLists>,
    pub(in crate::app) group: Group,
    /// The digest of the state with which this node was started.
    pub(in crate::app) first: Digest,
    pub(in crate::app) host: Option<Arc<dyn Host>>,
    pub(in crate::app) stability: Arc<StateStability>,
    /// False if the state must come back exactly, because a reader may compare all fields.
    pub(in crate::app) may_change: bool,
}

/// A snapshot in memory.
pub(in crate::app) struct Encoded {
    bytes: Bytes,
    written: Arc<Written>,
    host: Option<Arc<dyn Host>>,
    check: OnceLock<Result<(), CodecError>>,
}

impl Capture {
    /// Returns the parts for a state without a group.
    pub(in crate::app) fn bare(
        host: Option<Arc<dyn Host>>,
        stability: &Arc<StateStability>,
    ) -> Self {
        let group = Group::new(Format::NEWEST, 1, 0);
        Self {
            sessions: Sessions::default(),
            lists: None,
            group,
            first: Digest::default(),
            host,
            stability: Arc::clone(stability),
            may_change: true,
        }
    }

    pub(in crate::app) fn encode(self, state: &dyn AnyApp) -> Result<Encoded, CodecError> {
        let host = self.host.clone();
        let is_packed = self.group.format.always_packs(state.app_type().encoding);
        let mut bytes = Vec::new();
        let (head, written) = self.head(state, is_packed.then_some(&mut bytes))?;
        // The head depends on the digest. Moving the encoded state behind it is much quicker than a
        // second pass.
        bytes.reserve_exact(head.len());
        bytes.splice(..0, head);
        if !is_packed {
            state.append_to(written.encoding, &mut bytes)?;
        }
        let written = Arc::new(written);
        Ok(Encoded { bytes: bytes.into(), written, host, check: OnceLock::new() })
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
            encoded.check()?;
            into.write_all(&encoded.bytes()?).map_err(CodecError::encoding)
        })
    }

    /// Returns the bytes before the items of the state. Also appends those to `packed`, as MessagePack.
    fn head(
        self,
        state: &dyn AnyApp,
        packed: Option<&mut Vec<u8>>,
    ) -> Result<(Vec<u8>, Written), CodecError> {
        let Self { mut sessions, lists, group, first, stability, may_change, .. } = self;
        let format = group.format;
        let mut digester = Digester::new(group.format.fields()).outlining();
        let mut table = Table::default();
        let summary = match packed {
            Some(bytes) if group.format.has_shapes() => {
                state.add_and_pack(&mut digester, Packer::with_shapes(bytes, &mut table))?
            }
            Some(bytes) => state.add_and_pack(&mut digester, Packer::new(bytes))?,
            None => state.add_to(&mut digester)?,
        };
        let app = state.app_type();
        let encoding = format.encoding(app.encoding, summary.has_some_nothing);
        if let Some(lists) = lists {
            sessions.convert_responses(|response| (app.export)(&lists, response));
        }
        let mut head = if !format.has_labels() {
            Encoding::Bincode.encode(&sessions)?
        } else {
            let is_changed = |id: &u64| first.sum(*id) != digester.digest.sum(*id);
            let changed = digester.digest.used().filter(is_changed);
            let fields = changed.map(|id| (id, digester.path(id).to_owned())).collect();
            let digest = Some(digester.digest.clone());
            let version = app.version;
            let unstable = Default::default();
            Header { version, encoding, sessions, group, fields, digest, unstable }.encode()?
        };
        let mut packed = None;
        if encoding == Encoding::Bincode && summary.may_be_normalised {
            state.append_to(Encoding::MessagePack, packed.insert(Vec::new()))?;
        }
        let state = Outlined { digester, identity: summary.identity };
        let state_start = head.len();
        table.insert_into(&mut head, state_start, &Shapes::default())?;
        Ok((head, Written { app, encoding, state, state_start, packed, stability, may_change }))
    }
}

/// The digest that the decoded snapshot must have.
struct Written {
    app: &'static AppType,
    encoding: Encoding,
    state: Outlined,
    /// The position of the state in the snapshot.
    state_start: usize,
    /// The state in MessagePack, if its check needs to see texts and floats that bincode does not mark.
    packed: Option<Vec<u8>>,
    stability: Arc<StateStability>,
    may_change: bool,
}

impl Written {
    fn decode(&self, snapshot: &[u8]) -> Result<Box<dyn AnyApp>, CodecError> {
        let Image { state, digester, identity, .. } =
            self.app.try_decode(snapshot).map_err(|reason| match reason {
                Unreadable::Snapshot(error) => self.refusal(&error.to_string()),
                Unreadable::State { problem, .. } => self.refusal(&problem),
            })?;
        if identity == self.state.identity {
            return Ok(state);
        }
        let decoded = Outlined { digester, identity };
        let written = &snapshot[self.state_start..];
        let (encoding, bytes) = match &self.packed {
            Some(packed) => (Encoding::MessagePack, packed.into()),
            None if self.encoding == Encoding::Bincode => (self.encoding, written.into()),
            None => (self.encoding, Shapes::default().named(written)?),
        };
        let has_kept_data = || (self.app.has_kept_data)(encoding, &bytes, &*state);
        self.state.check(&decoded, has_kept_data).map_err(|reason| self.refusal(&reason))?;
        if !self.may_change {
            return Err(CodecError::new(format!(
                "the state gets no snapshot yet: {}; upgrade Kontiki on all members",
                changed(&self.state.digester, &decoded.digester)
            )));
        }
        self.stability.add(self.state.digester.changed_places(&decoded.digester));
        Ok(state)
    }

    fn refusal(&self, reason: &str) -> CodecError {
        let reason = format!("the state could not be restored from its snapshot: {reason}");
        refusal(self.encoding, self.app.encoding, &reason)
    }
}

impl Encoded {
    /// Returns the state that a restart would get. Fails unless it has all data of the encoded one.
    pub(in crate::app) fn decode(&self) -> Result<Box<dyn AnyApp>, CodecError> {
        let written = Arc::clone(&self.written);
        let bytes = self.bytes.clone();
        let decode = move || {
            panic::catch_unwind(AssertUnwindSafe(|| written.decode(&bytes)))
                .unwrap_or_else(|panic| Err(CodecError::decoding(describe(&*panic))))
        };
        let Some(host) = self.host.as_ref().filter(|_| self.bytes.len() >= LARGE_BYTES.get())
        else {
            return decode();
        };
        let (sender, decoded) = mpsc::channel();
        host.decode(Box::new(move || drop(sender.send(decode()))));
        decoded.recv().map_err(CodecError::decoding)?
    }

    /// Decodes the state once, however many threads ask.
    pub(in crate::app) fn check(&self) -> Result<(), CodecError> {
        self.check.get_or_init(|| self.decode().map(drop)).clone()
    }

    /// Returns the whole snapshot. Its header names the fields that are known to be unstable, so it must have
    /// been checked.
    pub(in crate::app) fn bytes(&self) -> Result<Bytes, CodecError> {
        let unstable = self.written.stability.fields();
        let mut state = &self.bytes[..];
        let header = if unstable.is_empty() { None } else { Header::read(&mut state)? };
        match header.filter(|header| header.group.format.names_unstable_fields()) {
            Some(header) => Ok([&Header { unstable, ..header }.encode()?, state].concat().into()),
            None => Ok(self.bytes.clone()),
        }
    }

    pub(in crate::app) fn state(&self) -> (&'static AppType, Encoding, Bytes) {
        (self.written.app, self.written.encoding, self.bytes.slice(self.written.state_start..))
    }

    pub(in crate::app) fn len_bytes(&self) -> usize {
        self.bytes.len() - self.written.state_start
    }
}
