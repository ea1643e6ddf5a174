//! The caller's side of a session (thesis §6.3): opens and closes it, numbers its commands, and estimates
//! the replicated clock.
//!
//! Invariant: the numbers from the first one in flight up to the next free one are so few that the session
//! table can keep the responses to all of them.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Instant;

use crate::sessions::{Answer, Closing, Frame, Head, Order, Outcome, RESPONSES_MAX, Request};

/// The usual time after which an unused session expires. The next command opens another one.
pub const LIFETIME: Duration = Duration::from_secs(3600);
/// The interval at which an idle leader stores the replicated clock. A restart of all nodes loses that much.
pub const TICK: Duration = Duration::from_secs(10);
/// An idle session is closed if the table keeps responses of this size for it. Smaller ones are not worth
/// the round trip that opens the next session.
pub(super) const KEPT_BYTES_MAX: usize = 64 << 10;
/// The time without a command after which a session counts as idle.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(1);

/// The settings of a session that depend on its group, and may change.
#[derive(Clone, Copy, Default)]
pub struct Terms {
    /// The time after which the next session expires, if that is less than [`LIFETIME`].
    pub lifetime: Option<Duration>,
    /// True if the state machine takes the entry that closes a session.
    pub can_close: bool,
    /// The replicated clock, if the owner knows it from the root of its host.
    pub clock_ms: Option<u64>,
}

#[derive(Default)]
pub struct ClientSession {
    terms: Terms,
    /// The session, if one is open, and the time of the last answer in it.
    pub(super) id: Option<u64>,
    used_at: Instant,
    /// The last number that was taken. The next session continues the numbers.
    last: u64,
    /// The first number of each batch in flight.
    pub(super) in_flight: BTreeSet<u64>,
    /// The last number of a batch without an order, for which the table keeps fewer responses.
    last_narrow: u64,
    /// The size of the responses that the table may still keep.
    kept_bytes: usize,
    /// The replicated clock less this process's, in milliseconds: the largest difference seen.
    offset_ms: Option<i128>,
    /// The time of the last answer to any entry.
    heard_at: Option<Instant>,
}

impl ClientSession {
    pub fn set_terms(&mut self, now: Instant, terms: Terms) {
        self.terms = terms;
        self.on_clock(now, terms.clock_ms);
    }

    /// Returns an estimate of the replicated clock; zero before the first answer. It counts only
    /// under a leader without a [clock of its own](crate::clock).
    pub fn clock_ms(&self, now: Instant) -> u64 {
        self.offset_ms.map_or(0, |offset_ms| u64::try_from(millis(now) + offset_ms).unwrap_or(0))
    }

    /// Returns whether an entry should learn the replicated clock after the start, or advance it.
    pub fn is_tick_due(&self, now: Instant, is_leader: bool) -> bool {
        self.heard_at.is_none_or(|at| is_leader && now.since(at) >= TICK)
    }

    /// Notes the replicated clock in the answer to any entry.
    pub fn on_answer(&mut self, now: Instant, clock_ms: u64) {
        self.on_clock(now, Some(clock_ms));
        self.heard_at = Some(now);
    }

    /// Gives the session up, and returns the entry that frees its responses if the group can read that.
    pub fn close(&mut self) -> Option<Bytes> {
        let session = self.id.take().filter(|_| self.terms.can_close)?;
        Some(Closing { session }.encode())
    }

    /// Returns when the session should be closed if it stays idle.
    pub(super) fn closes_at(&self) -> Option<Instant> {
        let has_large_responses = self.id.is_some() && self.kept_bytes >= KEPT_BYTES_MAX;
        (has_large_responses && self.terms.can_close).then_some(self.used_at + IDLE_TIME)
    }

    /// Gives up an idle session that may expire before a retry, which would leave the outcome unknown.
    pub(super) fn on_empty(&mut self, now: Instant) {
        let lifetime = self.terms.lifetime.unwrap_or(LIFETIME);
        self.id.take_if(|_| now.since(self.used_at) > lifetime / 2);
    }

    /// Returns the entry that opens a session.
    pub(super) fn opening(&self, now: Instant) -> Bytes {
        let lifetime_ms = self.terms.lifetime.unwrap_or(LIFETIME).as_millis() as u64;
        Frame { clock_ms: self.clock_ms(now), request: Request::Open { lifetime_ms } }.encode()
    }

    /// Takes so many numbers, if a session is open and has room. Returns the head of the first command.
    pub(super) fn number(&mut self, now: Instant, len: usize, order: Order) -> Option<Head> {
        let session = self.id?;
        let number = self.last + 1;
        let answered = self.in_flight.first().copied().unwrap_or(number);
        let room = if answered <= self.last_narrow { RESPONSES_MAX } else { order.responses_max() };
        if number + len as u64 - answered > room {
            return None;
        }
        self.last += len as u64;
        if order == Order::Untracked {
            self.last_narrow = self.last;
        }
        if answered == number {
            self.kept_bytes = 0; // The table forgets all earlier responses at this batch.
        }
        self.in_flight.insert(number);
        Some(Head { clock_ms: self.clock_ms(now), session, number, answered, order })
    }

    /// Handles the answers to the commands with this head, or to an opening.
    pub(super) fn on_results<F>(
        &mut self,
        now: Instant,
        head: Option<Head>,
        results: &[Result<Answer, F>],
    ) {
        let mut clock_ms = None;
        for answer in results.iter().flatten() {
            clock_ms = clock_ms.max(Some(answer.clock_ms));
            match &answer.outcome {
                Outcome::Executed(response) => self.kept_bytes += response.len(),
                // A second session that another batch has opened is never used, and expires.
                Outcome::Opened(id) => self.id = self.id.or(Some(*id)),
                Outcome::Expired if self.id == head.map(|head| head.session) => {
                    self.id = None;
                    self.in_flight.clear(); // The next session keeps none of their responses.
                }
                _ => {}
            }
        }
        let Some(clock_ms) = clock_ms else { return };
        // The leader must copy each command whose estimate is ahead of its clock.
        self.offset_ms.take_if(|_| head.is_some_and(|head| head.clock_ms > clock_ms));
        self.on_answer(now, clock_ms);
        self.used_at = now;
    }

    fn on_clock(&mut self, now: Instant, clock_ms: Option<u64>) {
        self.offset_ms = self.offset_ms.max(clock_ms.map(|ms| i128::from(ms) - millis(now)));
    }
}

fn millis(now: Instant) -> i128 {
    i128::from(now.0 / 1_000_000)
}
