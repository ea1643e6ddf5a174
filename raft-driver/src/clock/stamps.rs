//! Timestamps a proposal with the leader's clock.
//!
//! In every release, a state machine takes the largest time in its entries so far. So the leader
//! needs to rewrite only the first entry of a proposal, and those whose caller has overestimated
//! the time. A *tick*, an entry that only advances the clock, is never set back.
//!
//! A state machine may have commands of its own beside those of sessions, if it can tell them
//! apart. So the leader changes only bytes that a session could have sent, with a time that is at
//! most a year ahead.

use bytes::Bytes;
use kontiki_core::{Entries, Entry, Payload};

use crate::app::protocol::{Control, Firing};
use crate::app::{firing_in, head_in};
use crate::sessions::{Frame, Head, Request, SecretOpening};

/// The largest request of a session without a command.
const REQUEST_BYTES_MAX: usize = 32;

/// The most by which a caller's estimate can be ahead. It is ahead by at most the time for which
/// the group's clock was stopped while the caller ran.
const LEAD_MS_MAX: u64 = 365 * 24 * 3_600_000;

/// An entry that has a time.
enum Timed {
    /// A command, whose head begins at this position.
    Command(usize, Head),
    Request(Frame),
    Opening(SecretOpening),
    Timer(Firing),
}

/// Makes `now_ms` the time at which the entries are executed.
pub(crate) fn stamp(entries: &mut Entries, now_ms: u64) {
    let mut is_reached = false;
    for position in 0..entries.len() {
        let entry = &entries[position];
        let Payload::Command(bytes) = &entry.payload else { continue };
        let is_estimate = |timed: &Timed| timed.clock_ms().saturating_sub(now_ms) <= LEAD_MS_MAX;
        let Some(timed) = Timed::decode(bytes).filter(is_estimate) else { continue };
        let is_behind = timed.clock_ms() < now_ms && !is_reached;
        // The engine's own ticks have no estimate. Any other is meant to advance the clock.
        let is_ahead = timed.clock_ms() > now_ms && !is_tick(entry);
        if is_behind || is_ahead {
            let stamped = timed.encode(bytes, now_ms);
            entries.replace_command(position, stamped);
        }
        is_reached = true;
    }
}

pub(super) fn has_time(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(bytes) if Timed::decode(bytes).is_some())
}

#[inline]
pub(crate) fn is_tick(entry: &Entry) -> bool {
    let Payload::Command(bytes) = &entry.payload else { return false };
    bytes.len() <= REQUEST_BYTES_MAX
        && matches!(Frame::decode(bytes), Some(Frame { request: Request::Tick, .. }))
}

impl Timed {
    #[inline]
    fn decode(bytes: &Bytes) -> Option<Self> {
        if let Some(firing) = firing_in(bytes) {
            return Some(Self::Timer(firing));
        }
        if bytes.len() > REQUEST_BYTES_MAX {
            return head_in(bytes).map(|(start, head)| Self::Command(start, head));
        }
        let opening = || SecretOpening::decode(bytes).map(Self::Opening);
        Frame::decode(bytes).map(Self::Request).or_else(opening)
    }

    #[inline]
    fn clock_ms(&self) -> u64 {
        match *self {
            Self::Command(_, Head { clock_ms, .. })
            | Self::Request(Frame { clock_ms, .. })
            | Self::Opening(SecretOpening { clock_ms, .. })
            | Self::Timer(Firing { clock_ms, .. }) => clock_ms,
        }
    }

    /// Returns the entry that was decoded from `bytes`, with another time.
    fn encode(self, bytes: &[u8], clock_ms: u64) -> Bytes {
        match self {
            Self::Command(start, head) => {
                let head = Head { clock_ms, ..head }.encode();
                [&bytes[..start], &head, &bytes[start + Head::BYTES..]].concat().into()
            }
            Self::Request(frame) => Frame { clock_ms, ..frame }.encode(),
            Self::Opening(opening) => SecretOpening { clock_ms, ..opening }.encode(),
            Self::Timer(firing) => Control::Timer(Firing { clock_ms, ..firing }).encode(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_entry_and_those_ahead_are_rewritten() {
        fn command(clock_ms: u64) -> Frame {
            let command = Bytes::new();
            Frame {
                clock_ms,
                request: Request::Execute { session: 1, number: 2, answered: 1, command },
            }
        }
        let kinds: [fn(u64) -> Bytes; 5] = [
            |clock_ms| command(clock_ms).encode(),
            |clock_ms| command(clock_ms).encode_after(b"\xf5K\x01\x01versshap"),
            |clock_ms| Frame { clock_ms, request: Request::Open { lifetime_ms: 9 } }.encode(),
            |clock_ms| SecretOpening::new(clock_ms, 9, 60_000).encode(),
            |clock_ms| {
                let timer = crate::timers::Timers::default().schedule(Default::default(), ());
                Control::Timer(Firing { clock_ms, timer, command: Some(vec![7; 50].into()) })
                    .encode()
            },
        ];
        for kind in kinds {
            let proposal = |times: [u64; 3]| {
                let own = Bytes::from("\x03OWN-TAG: only this prefix tells it from a request");
                let others = [own, Bytes::from(vec![7; 50]), Control::Convert.encode()];
                Entries::proposal(others.into_iter().chain(times.map(kind)))
            };
            let mut entries = proposal([3, 3, 9000]);
            stamp(&mut entries, 5000);
            let expected = proposal([5000, 3, 5000]);
            assert_eq!((entries.size_bytes(), entries), (expected.size_bytes(), expected));
        }
    }
}
