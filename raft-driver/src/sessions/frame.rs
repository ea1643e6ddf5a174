//! The commands of a state machine with sessions.
//!
//! ```text
//!   kind u8 │ clock ms u64 │ 1 Open: lifetime ms u64
//!           │              │ 2 Tick
//!           │              │ 3 Execute: session u64, number u64, answered u64, then the command
//!   All little-endian.
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// One command of a state machine with sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The replicated clock, as the caller estimates it.
    pub clock_ms: u64,
    /// The request.
    pub request: Request,
}

/// A request to a state machine with sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Opens a session.
    Open {
        /// The session expires when it was not used for this long.
        lifetime_ms: u64,
    },
    /// Advances the clock.
    Tick,
    /// Executes a command, unless it was executed before.
    Execute {
        /// The session.
        session: u64,
        /// The number of the command. Each command of a session has its own.
        number: u64,
        /// The caller does not wait for any command with a number below this one.
        answered: u64,
        /// The command.
        command: Bytes,
    },
}

impl Frame {
    /// Encodes the frame.
    pub fn encode(&self) -> Bytes {
        self.encode_after(&[])
    }

    /// Encodes the frame after a prefix, which the state machine must remove.
    pub fn encode_after(&self, prefix: &[u8]) -> Bytes {
        let command_len = match &self.request {
            Request::Execute { command, .. } => 24 + command.len(),
            Request::Open { .. } => 8,
            Request::Tick => 0,
        };
        let mut bytes = BytesMut::with_capacity(prefix.len() + 9 + command_len);
        bytes.put_slice(prefix);
        let kind = match self.request {
            Request::Open { .. } => 1,
            Request::Tick => 2,
            Request::Execute { .. } => 3,
        };
        bytes.put_u8(kind);
        bytes.put_u64_le(self.clock_ms);
        match &self.request {
            Request::Open { lifetime_ms } => bytes.put_u64_le(*lifetime_ms),
            Request::Tick => {}
            Request::Execute { session, number, answered, command } => {
                bytes.put_u64_le(*session);
                bytes.put_u64_le(*number);
                bytes.put_u64_le(*answered);
                bytes.put_slice(command);
            }
        }
        bytes.freeze()
    }

    /// Decodes a frame. Returns `None` if the bytes were not written by [`encode`](Self::encode).
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        Self::decode_after(bytes, 0)
    }

    /// Decodes the frame that follows a prefix of this length.
    pub(crate) fn decode_after(bytes: &Bytes, prefix_len: usize) -> Option<Self> {
        let mut rest = bytes.get(prefix_len..)?;
        let kind = rest.try_get_u8().ok()?;
        let clock_ms = rest.try_get_u64_le().ok()?;
        let request = match kind {
            1 => Request::Open { lifetime_ms: rest.try_get_u64_le().ok()? },
            2 => Request::Tick,
            3 => {
                let session = rest.try_get_u64_le().ok()?;
                let number = rest.try_get_u64_le().ok()?;
                let answered = rest.try_get_u64_le().ok()?;
                let command = bytes.slice_ref(std::mem::take(&mut rest));
                Request::Execute { session, number, answered, command }
            }
            _ => return None,
        };
        rest.is_empty().then_some(Self { clock_ms, request })
    }
}
