//! The caller's side of a session: numbers commands, and decides when a call is retried.
//!
//! The engine and the simulator run every [`Call`] in this loop:
//!
//! ```text
//!         ┌────────── the session is open now, or has expired ──────────┐
//!         ▼                                                             │
//!   Client::prepare ──▶ propose Call::entry ──┬──▶ Client::on_answer ───┴──▶ the outcome
//!         ▲                                   └──▶ Call::on_failure ────┬──▶ no answer
//!         └───────────────────────── after a pause ─────────────────────┘
//! ```
//! A retry repeats the entry with the same session and number, so the table executes it once.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{Instant, Refusal};

use super::{Answer, Frame, Outcome, RESPONSES_MAX, Request};
use crate::RequestResult;

/// The pause before an entry is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The length of the label with which an [`App`](crate::App) describes a command.
pub const LABEL_BYTES: usize = 12;

/// The session of one node, and its estimate of the replicated clock.
///
/// Invariant: the numbers from the first one in flight up to `next` are at most [`RESPONSES_MAX`],
/// so the table can keep the responses to all of them.
#[derive(Debug)]
pub struct Client {
    lifetime: Duration,
    /// The session, if one is open.
    session: Option<u64>,
    /// The number of the next command. The next session continues the numbers.
    next: u64,
    /// For each number from the first one in flight up to `next`, whether it is in flight.
    in_flight: VecDeque<bool>,
    /// The replicated clock less this node's, in milliseconds: the largest difference seen.
    offset_ms: i128,
    /// The time of the last answer.
    heard_at: Option<Instant>,
}

/// A command or another entry, from the call to its outcome. Pass it to [`Client::end`] at last.
#[derive(Debug)]
pub struct Call {
    /// The bytes before the frame of the command.
    label: Option<[u8; LABEL_BYTES]>,
    /// The command, or the whole entry.
    bytes: Bytes,
    stage: Stage,
    /// An attempt at the current stage had an unknown outcome, so the log may hold it twice.
    is_retry: bool,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The command has no number.
    New,
    /// The call opens a session for its command.
    Opening { clock_ms: u64, lifetime_ms: u64 },
    /// The command is in flight. No caller waited for a number below `answered` when it began.
    Numbered { clock_ms: u64, session: u64, number: u64, answered: u64 },
    /// The call is an entry that the state machine tolerates twice.
    Entry,
}

/// The reason why an attempt has no answer.
// Hosts exchange it in bincode, so the order of the variants is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum NoAnswer {
    /// The entry may be applied, now or later.
    Unknown,
    /// The attempt has waited for a leader for as long as it may.
    NoLeader,
    /// The leader has changed or is about to.
    LeaderChanged,
    /// Too many entries are pending.
    Overloaded,
    /// The entry exceeds the limit.
    TooLarge,
    /// The node has stopped.
    Stopped,
}

impl Client {
    /// The lifetime of an unused session on a real node. The next command opens another one.
    pub const LIFETIME: Duration = Duration::from_secs(3600);
    /// The interval at which the leader advances the replicated clock while nothing is executed.
    pub const TICK: Duration = Duration::from_secs(10);

    /// Creates a client whose sessions expire when they are unused for `lifetime`.
    pub fn new(lifetime: Duration) -> Self {
        let in_flight = VecDeque::new();
        Self { lifetime, session: None, next: 1, in_flight, offset_ms: i128::MIN, heard_at: None }
    }

    /// Prepares the next attempt of a call. Returns `false` if the call must wait until another one
    /// has ended.
    pub fn prepare(&mut self, call: &mut Call, now: Instant) -> bool {
        let Stage::New = call.stage else { return true };
        let clock_ms = self.clock_ms(now);
        let Some(session) = self.session else {
            call.stage = Stage::Opening { clock_ms, lifetime_ms: self.lifetime.as_millis() as u64 };
            return true;
        };
        if self.in_flight.len() as u64 >= RESPONSES_MAX {
            return false;
        }
        let (number, answered) = (self.next, self.first_in_flight());
        self.next += 1;
        self.in_flight.push_back(true);
        call.stage = Stage::Numbered { clock_ms, session, number, answered };
        true
    }

    /// Returns whether a session is open.
    pub fn is_open(&self) -> bool {
        self.session.is_some()
    }

    fn first_in_flight(&self) -> u64 {
        self.next - self.in_flight.len() as u64
    }

    /// Handles the answer to an attempt. Returns `None` if the call continues at once.
    ///
    /// The outcome of a command is always [`Outcome::Executed`].
    pub fn on_answer(
        &mut self,
        call: &mut Call,
        now: Instant,
        answer: Answer,
    ) -> Option<Result<Outcome, NoAnswer>> {
        self.on_clock(now, answer.clock_ms);
        self.heard_at = Some(now);
        match (call.stage, answer.outcome) {
            (Stage::Entry, outcome) | (Stage::Numbered { .. }, outcome @ Outcome::Executed(_)) => {
                return Some(Ok(outcome));
            }
            // A session that another attempt has opened too is never used, and expires.
            (Stage::Opening { .. }, Outcome::Opened(id)) => {
                self.session = self.session.or(Some(id))
            }
            (Stage::Numbered { session, .. }, Outcome::Expired) => {
                self.session.take_if(|open| *open == session);
                // An earlier attempt may have been executed before the session expired, and another
                // session would not recognise it.
                if call.may_be_executed() {
                    return Some(Err(NoAnswer::Unknown));
                }
                self.end(call);
            }
            (Stage::Numbered { .. }, _) => return Some(Err(NoAnswer::Unknown)),
            (Stage::New | Stage::Opening { .. }, _) => return Some(Err(NoAnswer::Overloaded)),
        }
        call.stage = Stage::New;
        call.is_retry = false;
        None
    }

    /// Notes that the replicated clock has reached `clock_ms` by `now`.
    pub fn on_clock(&mut self, now: Instant, clock_ms: u64) {
        self.offset_ms = self.offset_ms.max(i128::from(clock_ms) - millis(now));
    }

    /// Releases the number of a call that has ended or was abandoned.
    pub fn end(&mut self, call: &Call) {
        if let Stage::Numbered { number, .. } = call.stage
            && let Some(at) = number.checked_sub(self.first_in_flight())
            && let Some(is_in_flight) = self.in_flight.get_mut(at as usize)
        {
            *is_in_flight = false;
            while self.in_flight.pop_front_if(|is_in_flight| !*is_in_flight).is_some() {}
        }
    }

    /// Returns an estimate of the replicated clock; zero before the first answer. An answer arrives
    /// after its entry was applied, so the estimate is never ahead of the true time.
    pub fn clock_ms(&self, now: Instant) -> u64 {
        u64::try_from(millis(now).saturating_add(self.offset_ms)).unwrap_or(0)
    }

    /// Returns a call that learns the replicated clock after the start, or advances it while this
    /// node leads and nothing is executed. So every node knows the time when it becomes the leader.
    pub fn tick(&self, now: Instant, is_leader: bool) -> Option<Call> {
        let is_due = self.heard_at.is_none_or(|at| is_leader && now.since(at) >= Self::TICK);
        let frame = || Frame { clock_ms: self.clock_ms(now), request: Request::Tick };
        is_due.then(|| Call::of_entry(frame().encode()))
    }
}

impl Call {
    /// Creates the call of a command, whose entry begins with `label`.
    ///
    /// # Panics
    /// The label is neither empty nor [`LABEL_BYTES`] long.
    pub fn of_command(label: &[u8], command: Bytes) -> Self {
        let label = (!label.is_empty()).then(|| label.try_into().expect("a whole label"));
        Self { label, bytes: command, stage: Stage::New, is_retry: false }
    }

    /// Creates the call of an entry that the state machine tolerates twice.
    pub fn of_entry(entry: Bytes) -> Self {
        Self { label: None, bytes: entry, stage: Stage::Entry, is_retry: false }
    }

    /// Returns whether the call is a command that still needs a session or a number.
    pub fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::New | Stage::Opening { .. })
    }

    /// Returns the entry to propose.
    ///
    /// # Panics
    /// The attempt was not [prepared](Client::prepare).
    pub fn entry(&mut self) -> Bytes {
        match self.stage {
            Stage::New => panic!("the attempt is not prepared"),
            Stage::Opening { clock_ms, lifetime_ms } => {
                Frame { clock_ms, request: Request::Open { lifetime_ms } }.encode()
            }
            Stage::Numbered { clock_ms, session, number, answered } => {
                let command = mem::take(&mut self.bytes);
                let command_len = command.len();
                let request = Request::Execute { session, number, answered, command };
                let label = self.label.as_ref().map_or(&[][..], |it| it);
                let entry = Frame { clock_ms, request }.encode_after(label);
                // Keep the command only once while the call waits.
                self.bytes = entry.slice(entry.len() - command_len..);
                entry
            }
            Stage::Entry => self.bytes.clone(),
        }
    }

    /// Handles an attempt without an answer. Returns the pause before the next one.
    ///
    /// # Errors
    /// The call has ended. It was not executed and never will be, unless the error is `Unknown`.
    pub fn on_failure(
        &mut self,
        failure: NoAnswer,
        time_left: Duration,
    ) -> Result<Duration, NoAnswer> {
        self.is_retry |= failure == NoAnswer::Unknown;
        let may_retry = match failure {
            NoAnswer::Unknown | NoAnswer::LeaderChanged | NoAnswer::Overloaded => true,
            NoAnswer::NoLeader => self.is_retry,
            NoAnswer::TooLarge | NoAnswer::Stopped => false,
        };
        if may_retry && time_left > RETRY_AFTER {
            return Ok(RETRY_AFTER);
        }
        Err(match (self.may_be_executed(), self.is_retry) {
            (true, _) => NoAnswer::Unknown,
            // Only the session is in doubt.
            (false, true) if may_retry => NoAnswer::Overloaded,
            (false, _) => failure,
        })
    }

    /// Returns whether an earlier attempt may have executed the command.
    fn may_be_executed(&self) -> bool {
        self.is_retry && !self.is_waiting()
    }
}

impl From<&RequestResult> for NoAnswer {
    fn from(result: &RequestResult) -> Self {
        match result {
            RequestResult::Refused(Refusal::NotLeader { .. }) => Self::NoLeader,
            RequestResult::Refused(Refusal::Transferring) | RequestResult::Superseded => {
                Self::LeaderChanged
            }
            RequestResult::Refused(Refusal::TooLarge) => Self::TooLarge,
            RequestResult::Refused(Refusal::StorageFailed) | RequestResult::Stopped => {
                Self::Stopped
            }
            RequestResult::Refused(_) => Self::Overloaded,
            _ => Self::Unknown,
        }
    }
}

fn millis(now: Instant) -> i128 {
    i128::from(now.0 / 1_000_000)
}

#[cfg(test)]
mod tests;
