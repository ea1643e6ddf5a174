//! The wire format of the log entries (*frames*) of a state machine with sessions (thesis §6.3).
//!
//! ```text
//!   kind u8 │ clock ms u64 │ 1 Open: lifetime ms u64
//!           │              │ 2 Tick
//!           │              │ 3 Execute: session u64, number u64, answered u64, then the command
//!           │              │ 4 Execute: session u64, number u64, the low half of answered u32,
//!           │              │   follows u32, then the command
//!   All little-endian.
//! ```
//! The frames of a batch differ only in the number, so the log stores the rest once.
//! Kind 4 is read only for an `App`, because other state machines may use that byte themselves.
//!
//! The *head* of an `Execute` frame is everything before its command. The caller no longer waits
//! for the numbers below `answered`. `follows` is the distance back to the number that must be
//! executed first, or zero.

use std::num::NonZeroU32;

use bytes::{Buf, Bytes};

use super::{APP_RESPONSES_MAX, RESPONSES_MAX};

const OPEN: u8 = 1;
const TICK: u8 = 2;
const EXECUTE: u8 = 3;
const EXECUTE_IN_ORDER: u8 = 4;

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
    pub(crate) order: Order,
}

/// The session and the number of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandId {
    pub(crate) session: u64,
    pub(crate) number: u64,
}

/// The place of a command among the others of its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Any place, in a frame of kind 3, which has no field for the order.
    Untracked,
    Any,
    /// After the command whose number is lower by this distance.
    After(NonZeroU32),
}

impl Order {
    pub(crate) const NEXT: Self = Self::After(NonZeroU32::MIN);

    /// Returns the order of the command `number`, which must follow the command `earlier`.
    pub(crate) fn after(earlier: Option<u64>, number: u64) -> Self {
        let distance = earlier.and_then(|earlier| NonZeroU32::new((number - earlier) as u32));
        distance.map_or(Self::Any, Self::After)
    }

    /// Returns the most responses that a session keeps for commands in this frame.
    #[inline]
    pub(crate) fn responses_max(self) -> u64 {
        if self == Self::Untracked { RESPONSES_MAX } else { APP_RESPONSES_MAX }
    }
}

impl Head {
    pub(crate) const BYTES: usize = 33;

    /// Returns the number of the command that must be executed first.
    #[inline]
    pub(crate) fn predecessor(self) -> Option<u64> {
        let Order::After(distance) = self.order else { return None };
        Some(self.number.wrapping_sub(distance.get().into()))
    }

    #[inline]
    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        let low_half = u64::from(self.answered as u32);
        let (kind, last) = match self.order {
            Order::Untracked => (EXECUTE, self.answered),
            Order::Any => (EXECUTE_IN_ORDER, low_half),
            Order::After(distance) => {
                (EXECUTE_IN_ORDER, low_half | u64::from(distance.get()) << 32)
            }
        };
        let numbers = [self.clock_ms, self.session, self.number, last];
        let mut bytes = [kind; Self::BYTES];
        bytes[1..].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        bytes
    }

    /// Decodes an `Execute` frame of any state machine into its head and its command.
    #[inline]
    pub(crate) fn decode(frame: &[u8]) -> Option<(Self, &[u8])> {
        Self::decode_of_app(frame).filter(|(head, _)| head.order == Order::Untracked)
    }

    /// Decodes the frame that follows the label of an `App`.
    #[inline(always)]
    pub(crate) fn decode_of_app(frame: &[u8]) -> Option<(Self, &[u8])> {
        let ([kind, numbers @ ..], command) = frame.split_first_chunk::<{ Self::BYTES }>()?;
        let (numbers, _) = numbers.as_chunks();
        let [clock_ms, session, number, last] =
            std::array::from_fn(|at| u64::from_le_bytes(numbers[at]));
        let (answered, order) = match *kind {
            EXECUTE => (last, Order::Untracked),
            EXECUTE_IN_ORDER => (
                number.wrapping_sub((number as u32).wrapping_sub(last as u32).into()),
                NonZeroU32::new((last >> 32) as u32).map_or(Order::Any, Order::After),
            ),
            _ => return None,
        };
        Some((Self { clock_ms, session, number, answered, order }, command))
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
                let head = Head { clock_ms, session, number, answered, order: Order::Untracked };
                [prefix, &head.encode(), command].concat()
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
        if let Some((Head { clock_ms, session, number, answered, .. }, command)) =
            Head::decode(rest)
        {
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
