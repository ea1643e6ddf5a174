//! Serializes a state as a snapshot, and verifies by a round trip that a restart would get the same
//! state.
//!
//! The check decodes the bytes as a restart would, and compares the hashes of the two states.
//! `encode` builds the bytes in memory, and leaves the check to its caller. `stream` encodes and
//! checks a copy of the state on other threads, and fails before its last bytes if the check does.

use std::io::{Read, Write};
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, OnceLock, mpsc};

use bytes::Bytes;

use super::{Header, MAGIC, Unreadable, stream, tag_of};
use crate::app::any::{AnyApp, AppType};
use crate::app::contract::host::Host;
use crate::app::entry::format::Format;
use crate::app::group::Group;
use crate::codec::{CodecError, Encoding};
use crate::panics::describe;
use crate::sessions::Sessions;
use crate::threshold::Threshold;
use crate::values::digest::{Digest, Digester, Identity};
use crate::values::fidelity::{changed, refusal};

/// The size of a snapshot from which the engine [decodes](Host::decode) it.
const LARGE_BYTES: Threshold = Threshold { usual: 16 << 20, shrunk: 1 << 10 };

/// The parts of a snapshot besides the state.
pub(in crate::app) struct Capture {
    pub(in crate::app) sessions: Sessions,
    pub(in crate::app) group: Group,
    /// The digest of the state with which this node was started.
    pub(in crate::app) first: Digest,
    pub(in crate::app) host: Option<Arc<dyn Host>>,
}

/// A snapshot in memory.
pub(in crate::app) struct Encoded {
    bytes: Bytes,
    /// The position of the state in those bytes.
    state_start: usize,
    written: Arc<Written>,
    host: Option<Arc<dyn Host>>,
    check: OnceLock<Result<(), CodecError>>,
}

impl Capture {
    /// Returns the parts for a state without a group.
    pub(in crate::app) fn bare(host: Option<Arc<dyn Host>>) -> Self {
        let group = Group::new(Format::NEWEST, 1, 0);
        Self { sessions: Sessions::default(), group, first: Digest::default(), host }
    }

    pub(in crate::app) fn encode(self, state: &dyn AnyApp) -> Result<Encoded, CodecError> {
        let host = self.host.clone();
        let is_packed = self.group.format.values().always_packs(state.app_type().encoding);
        let mut bytes = Vec::new();
        let (head, written) = self.head(state, is_packed.then_some(&mut bytes))?;
        let state_start = head.len();
        // The head depends on the digest. Moving the encoded state behind it is much quicker than a
        // second pass.
        bytes.reserve_exact(head.len());
        bytes.splice(..0, head);
        if !is_packed {
            state.append_to(written.encoding, &mut bytes)?;
        }
        let written = Arc::new(written);
        Ok(Encoded { bytes: bytes.into(), state_start, written, host, check: OnceLock::new() })
    }

    /// Returns the snapshot of a copy. Other threads encode and check it while it is read.
    pub(in crate::app) fn stream(
        self,
        copy: Box<dyn AnyApp>,
        host: &Arc<dyn Host>,
    ) -> Box<dyn Read + Send> {
        let threads = Arc::clone(host);
        stream::produced(Arc::clone(host), move |into| {
            let (head, written) = self.head(&*copy, None)?;
            let encoding = written.encoding;
            let encoded = stream::produced(threads, move |into| {
                into.write_all(&head).map_err(CodecError::encoding)?;
                copy.write_to(encoding, into)
            });
            written.decode(&mut stream::copying(encoded, into)).map(drop)
        })
    }

    /// Returns the bytes before the state. Also appends the state to `packed`, as MessagePack.
    fn head(
        self,
        state: &dyn AnyApp,
        packed: Option<&mut Vec<u8>>,
    ) -> Result<(Vec<u8>, Written), CodecError> {
        let Self { sessions, group, first, .. } = self;
        let format = group.format.values();
        let tag = tag_of(group.format);
        let mut digester = Digester::new(format.fields());
        let summary = match packed {
            Some(bytes) => state.add_and_pack(&mut digester, bytes)?,
            None => state.add_to(&mut digester)?,
        };
        let app = state.app_type();
        let encoding = format.encoding(app.encoding, &summary);
        let head = if format == Format::One {
            Encoding::Bincode.encode(&sessions)?
        } else {
            let is_changed = |id: &u64| first.sum(*id) != digester.digest.sum(*id);
            let changed = digester.digest.used().filter(is_changed);
            let fields = changed.map(|id| (id, digester.path(id).to_owned())).collect();
            let digest = Some(digester.digest.clone());
            let header = Header { version: app.version, encoding, sessions, group, fields, digest };
            let header = Encoding::MessagePack.encode(&header)?;
            let len = (header.len() as u64).to_le_bytes();
            [&MAGIC[..], &[tag], &len, &header].concat()
        };
        Ok((head, Written { app, encoding, digester, identity: summary.identity }))
    }
}

/// The digest that the decoded snapshot must have.
struct Written {
    app: &'static AppType,
    encoding: Encoding,
    digester: Digester,
    identity: Identity,
}

impl Written {
    fn decode(&self, snapshot: &mut dyn Read) -> Result<Box<dyn AnyApp>, CodecError> {
        let reason = match self.app.try_read(snapshot) {
            Ok(image) if image.identity == self.identity => return Ok(image.state),
            Ok(image) => changed(&self.digester, &image.digester),
            Err(Unreadable::Snapshot(error)) => error.to_string(),
            Err(Unreadable::State { problem, .. }) => problem,
        };
        let reason = format!("the state could not be restored from its snapshot: {reason}");
        Err(refusal(self.encoding, self.app.encoding, &reason))
    }
}

impl Encoded {
    /// Returns the state that a restart would get. Fails unless it equals the one that was encoded.
    pub(in crate::app) fn decode(&self) -> Result<Box<dyn AnyApp>, CodecError> {
        let written = Arc::clone(&self.written);
        let bytes = self.bytes();
        let decode = move || {
            panic::catch_unwind(AssertUnwindSafe(|| written.decode(&mut &bytes[..])))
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

    /// Returns the whole snapshot, whether or not it was checked.
    pub(in crate::app) fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    pub(in crate::app) fn state(&self) -> (&'static AppType, Encoding, Bytes) {
        (self.written.app, self.written.encoding, self.bytes.slice(self.state_start..))
    }

    pub(in crate::app) fn len_bytes(&self) -> usize {
        self.bytes.len() - self.state_start
    }
}
