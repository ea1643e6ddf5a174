//! The commands of a state machine with sessions.
//!
//! ```text
//!   kind u8 │ clock ms u64 │ 1 Open: lifetime ms u64
//!           │              │ 2 Tick
//!           │              │ 3 Execute: session u64, number u64, answered u64, then the command
//!   All little-endian.
//! ```

use bytes::{Buf, Bytes};

const OPEN: u8 = 1;
const TICK: u8 = 2;
const EXECUTE: u8 = 3;

/// One command of a state machine with sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The replicated clock, as the caller estimates it. The leader [corrects](crate::clock) it.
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

/// The bytes of an `Execute` frame before its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) clock_ms: u64,
    pub(crate) session: u64,
    pub(crate) number: u64,
    pub(crate) answered: u64,
}

impl Head {
    pub(crate) const BYTES: usize = 33;

    #[inline]
    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        let numbers = [self.clock_ms, self.session, self.number, self.answered];
        let mut bytes = [EXECUTE; Self::BYTES];
        bytes[1..].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        bytes
    }

    /// Decodes an `Execute` frame into its head and its command.
    #[inline]
    pub(crate) fn decode(frame: &[u8]) -> Option<(Self, &[u8])> {
        let ([EXECUTE, numbers @ ..], command) = frame.split_first_chunk::<{ Self::BYTES }>()?
        else {
            return None;
        };
        let (numbers, _) = numbers.as_chunks();
        let [clock_ms, session, number, answered] =
            std::array::from_fn(|at| u64::from_le_bytes(numbers[at]));
        Some((Self { clock_ms, session, number, answered }, command))
    }
}

impl Frame {
    /// Encodes the frame.
    pub fn encode(&self) -> Bytes {
        self.encode_after(&[])
    }

    /// Encodes the frame after a prefix, which the state machine must remove.
    pub fn encode_after(&self, prefix: &[u8]) -> Bytes {
        let clock_ms = self.clock_ms;
        let clock = clock_ms.to_le_bytes();
        let bytes = match self.request {
            Request::Open { lifetime_ms } => {
                [prefix, &[OPEN], &clock, &lifetime_ms.to_le_bytes()].concat()
            }
            Request::Tick => [prefix, &[TICK], &clock].concat(),
            Request::Execute { session, number, answered, ref command } => {
                [prefix, &Head { clock_ms, session, number, answered }.encode(), command].concat()
            }
        };
        bytes.into()
    }

    /// Decodes a frame. Returns `None` if the bytes were not written by [`encode`](Self::encode).
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        Self::decode_after(bytes, 0)
    }

    /// Decodes the frame that follows a prefix of this length.
    pub(crate) fn decode_after(bytes: &Bytes, prefix_len: usize) -> Option<Self> {
        let mut rest = bytes.get(prefix_len..)?;
        if let Some((Head { clock_ms, session, number, answered }, command)) = Head::decode(rest) {
            let command = bytes.slice_ref(command);
            return Some(Self {
                clock_ms,
                request: Request::Execute { session, number, answered, command },
            });
        }
        let kind = rest.try_get_u8().ok()?;
        let clock_ms = rest.try_get_u64_le().ok()?;
        let request = match kind {
            OPEN => Request::Open { lifetime_ms: rest.try_get_u64_le().ok()? },
            TICK => Request::Tick,
            _ => return None,
        };
        rest.is_empty().then_some(Self { clock_ms, request })
    }
}
