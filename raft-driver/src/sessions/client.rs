//! The released items of the caller's side of a session.
//!
//! The engine no longer uses [`Client`] and [`Call`]: `kontiki::sessions::Session` executes commands exactly
//! once. Programs that drive them by hand keep working with this loop:
//!
//! ```text
//!   Client::prepare ──▶ propose Call::entries ──▶ Client::on_attempt ──┬──▶ an end for each command
//!         ▲                                                            │
//!         └──────────────── some commands are still open ──────────────┘
//! ```
//! A call has a batch of commands, which take a range of numbers. A retry repeats the entries of the open
//! commands with the same session and numbers, so the session table executes each once. A call waits for its
//! numbers until the table can keep the responses to all commands in flight.
#![allow(deprecated)]

mod call;
mod former_names;

use std::collections::BTreeSet;
use std::time::Duration;

use kontiki_core::{Instant, Refusal};

pub use super::commands::Commands;
pub use super::failure::{Failure, NoAnswer, Retry};
pub use super::frame::CommandId;
pub use super::queue::Sequence;
use super::{Answer, Frame, Outcome, RESPONSES_MAX, Request, queue};
use crate::RequestResult;
pub use call::{Call, Next};
use call::{Numbers, Stage};
pub use former_names::{Chain, Turn};

/// The length of the label with which an [`App`](crate::App) describes a command.
pub const LABEL_BYTES: usize = 12;

/// The session of one node, and its estimate of the replicated clock.
///
/// Invariant: the numbers from the first one in flight up to `next` are so few that the table can keep
/// the responses to all of them.
#[deprecated(note = "use `kontiki::sessions::Session`")]
#[derive(Debug)]
pub struct Client {
    lifetime: Duration,
    /// The session, if one is open.
    session: Option<u64>,
    /// The number of the next command. The next session continues the numbers.
    next: u64,
    /// The first number of each call in flight.
    in_flight: BTreeSet<u64>,
    /// A lower limit of those numbers than the table's.
    in_flight_max: u64,
    /// The end of the numbers of the last call before format 4, which needs room in the smaller table.
    narrow_end: u64,
    /// The replicated clock less this node's, in milliseconds: the largest difference seen.
    offset_ms: i128,
    /// The time of the last answer.
    heard_at: Option<Instant>,
}

impl Client {
    /// The lifetime of an unused session on a real node. The next command opens another one.
    pub const LIFETIME: Duration = queue::LIFETIME;
    /// The interval at which the leader advances the replicated clock while nothing is executed.
    pub const TICK: Duration = queue::TICK;

    /// Creates a client whose sessions expire when they are unused for `lifetime`.
    pub fn new(lifetime: Duration) -> Self {
        Self {
            lifetime,
            session: None,
            next: 1,
            in_flight: BTreeSet::new(),
            in_flight_max: u64::MAX,
            narrow_end: 0,
            offset_ms: i128::MIN,
            heard_at: None,
        }
    }

    /// Keeps fewer commands in flight than the table allows, but no fewer than fit into one call.
    #[must_use]
    pub fn with_in_flight_max(self, commands: u64) -> Self {
        Self { in_flight_max: commands.max(RESPONSES_MAX), ..self }
    }

    /// Prepares the next attempt of a call. Returns `false` if the call must wait until another one
    /// has ended.
    pub fn prepare<F: Failure>(&mut self, call: &mut Call<F>, now: Instant) -> bool {
        let Stage::New = call.stage() else { return true };
        let clock_ms = self.clock_ms(now);
        let Some(session) = self.session else {
            call.open_session(clock_ms, self.lifetime.as_millis() as u64);
            return true;
        };
        let number = self.next;
        let answered = self.in_flight.first().copied().unwrap_or(number);
        let room = if answered < self.narrow_end { RESPONSES_MAX } else { call.responses_max() };
        if number + call.len() as u64 - answered > room.min(self.in_flight_max) {
            return false;
        }
        self.next += call.len() as u64;
        if call.responses_max() == RESPONSES_MAX {
            self.narrow_end = self.next;
        }
        self.in_flight.insert(number);
        call.number(Numbers { session, first: number, answered, clock_ms });
        true
    }

    /// Handles the results of an attempt, one for each of its entries.
    ///
    /// The outcome of a command is always [`Outcome::Executed`].
    pub fn on_attempt<F: Failure>(
        &mut self,
        call: &mut Call<F>,
        now: Instant,
        results: Vec<Result<Answer, F>>,
        time_left: Duration,
    ) -> Next<F> {
        if let Some(clock_ms) = results.iter().flatten().map(|answer| answer.clock_ms).max() {
            // The leader must copy each command whose estimate is ahead of its clock.
            if matches!(call.stage(), Stage::Numbered(sent) if sent.clock_ms > clock_ms) {
                self.offset_ms = i128::MIN;
            }
            self.on_clock(now, clock_ms);
            self.heard_at = Some(now);
        }
        if call.is_waiting() {
            return match results.into_iter().next().expect("the opening has a result") {
                // A session that another attempt has opened too is never used, and expires.
                Ok(Answer { outcome: Outcome::Opened(id), .. }) => {
                    self.session = self.session.or(Some(id));
                    call.begin_again()
                }
                Ok(_) => call.on_failure(NoAnswer::Overloaded.into(), Duration::ZERO),
                Err(failure) => call.on_failure(failure, time_left),
            };
        }
        let has_expired = results.iter().flatten().any(|answer| answer.outcome == Outcome::Expired);
        let has_failed = results.iter().any(Result::is_err);
        call.on_results(results, time_left);
        match call.stage() {
            Stage::Numbered(Numbers { session, .. }) if has_expired => {
                if self.session.take_if(|open| *open == session).is_some() {
                    self.in_flight.clear(); // The next session keeps none of their responses.
                }
                self.end(call);
                call.begin_again()
            }
            _ if has_failed => call.retry(),
            // Any open command was early, and waits for its predecessor.
            _ => call.continue_after(Duration::ZERO),
        }
    }

    /// Notes that the replicated clock has reached `clock_ms` by `now`.
    pub fn on_clock(&mut self, now: Instant, clock_ms: u64) {
        self.offset_ms = self.offset_ms.max(i128::from(clock_ms) - millis(now));
    }

    /// Releases the numbers of a call that has ended or was abandoned.
    pub fn end<F: Failure>(&mut self, call: &Call<F>) {
        if let Stage::Numbered(Numbers { first, .. }) = call.stage() {
            self.in_flight.remove(&first);
        }
    }

    /// Takes the numbers back from a call that must wait for an earlier one, which may need their room.
    /// The call keeps them if one of its commands may be in the log.
    pub fn withdraw<F: Failure>(&mut self, call: &mut Call<F>) {
        if !call.is_in_doubt() {
            self.end(call);
            _ = call.begin_again();
        }
    }

    /// Returns an estimate of the replicated clock; zero before the first answer. It counts only
    /// under a leader without a [clock of its own](crate::clock), such as one of an earlier release.
    pub fn clock_ms(&self, now: Instant) -> u64 {
        u64::try_from(millis(now).saturating_add(self.offset_ms)).unwrap_or(0)
    }

    /// Returns an entry that learns the replicated clock after the start, or advances it while this
    /// node leads and nothing is executed.
    pub fn tick(&self, now: Instant, is_leader: bool) -> Option<bytes::Bytes> {
        let is_due = self.heard_at.is_none_or(|at| is_leader && now.since(at) >= Self::TICK);
        is_due.then(|| Frame { clock_ms: self.clock_ms(now), request: Request::Tick }.encode())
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
