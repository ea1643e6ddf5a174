//! The retry state machine of one batch of commands: it is unsent or sent in turn, until it has ended.
//!
//! Its [`Call`] holds the commands, their numbers and their outcomes across attempts. One attempt is in flight
//! at a time. The batches of a list or a stream are pipelined: one is sent only if all earlier ones have ended,
//! or are in flight in order and in the same session.

use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use kontiki_core::Instant;

use super::sequences::Sequenced;
use super::window::{ApplyTimes, Size, Window};
use super::{Attempt, CallerId, CommandResult, Source, Submission};
use crate::sessions::Answer;
use crate::sessions::client::call::RETRY_AFTER;
use crate::sessions::client::{Call, Client, CommandId, Failure, Next, NoAnswer, Retry, Sequence};
use crate::sessions::linger::LINGER_MAX;

/// The first `App` format in which the session table enforces the order of commands.
const ORDERED_FORMAT: u8 = 4;

pub(super) struct Batch<F> {
    pub(super) id: u64,
    pub(super) source: Source,
    /// The earliest deadline of its commands.
    pub(super) deadline: Instant,
    /// The single call of each command. Empty for a list or a stream.
    calls: Vec<usize>,
    call: Call<F>,
    pub(super) size: Size,
    linger: Duration,
    state: State<F>,
    /// The number of outcomes that were delivered.
    delivered: usize,
}

enum State<F> {
    /// Waits for its next attempt. `failure` is that of the last one.
    Unsent {
        due_at: Instant,
        failure: Option<F>,
    },
    /// `in_flight` counts the commands of all batches. `last` is set while a later batch may follow this one.
    Sent {
        at: Instant,
        in_flight: usize,
        last: Option<CommandId>,
    },
    Ended(Vec<CommandResult<F>>),
}

/// The earlier batches of a list or a stream, as a later one sees them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Predecessor {
    /// All have ended.
    None,
    /// All are in flight, in their order. This is their last command.
    Sent(CommandId),
    /// One is not in flight, is bound to fail, or has a format in which no command can name it.
    Unsent,
}

impl<F: Failure> Batch<F> {
    pub(super) fn of_calls(
        id: u64,
        calls: Vec<usize>,
        submission: Submission,
        linger: Duration,
    ) -> Self {
        Self { calls, linger, ..Self::new(id, Source::Calls, submission, Sequence::Independent) }
    }

    pub(super) fn of_sequence(
        id: u64,
        sequence_id: u64,
        submission: Submission,
        sequence: &mut Sequenced<F>,
    ) -> Self {
        let batch = Self::new(id, Source::Sequence(sequence_id), submission, sequence.kind);
        sequence.admitted += batch.size.commands;
        if !batch.call.is_ordered() {
            sequence.predecessor = Predecessor::Unsent;
        }
        batch
    }

    fn new(id: u64, source: Source, submission: Submission, kind: Sequence) -> Self {
        let Submission { commands, format, deadline } = submission;
        Self {
            id,
            source,
            deadline,
            calls: Vec::new(),
            size: Size { commands: commands.len(), bytes: commands.size_bytes() },
            call: Call::of_commands(commands).in_sequence(kind, format >= ORDERED_FORMAT),
            linger: LINGER_MAX,
            state: State::Unsent { due_at: Instant(0), failure: None },
            delivered: 0,
        }
    }

    /// Returns the single calls that have no outcome yet.
    pub(super) fn calls(&self) -> &[usize] {
        &self.calls[self.delivered..]
    }

    pub(super) fn open_callers(&self) -> Vec<CallerId> {
        let caller = |position| match self.source {
            Source::Calls => CallerId::Call(self.calls[position]),
            Source::Sequence(id) => CallerId::Sequence(id),
        };
        self.call.open_positions().into_iter().map(caller).collect()
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.state, State::Ended(_))
    }

    pub(super) fn has_failed(&self) -> bool {
        matches!(self.state, State::Unsent { failure: Some(_), .. })
    }

    /// Returns whether the batch opens the session, or waits for room in the table.
    pub(super) fn needs_numbers(&self) -> bool {
        !self.has_ended() && self.call.is_waiting()
    }

    /// Returns the time of the next attempt, unless one is in flight or the batch has ended.
    pub(super) fn due_at(&self) -> Option<Instant> {
        if let State::Unsent { due_at, .. } = self.state { Some(due_at) } else { None }
    }

    /// Returns when the batch needs a poll, if no reply comes before.
    pub(super) fn timer(&self, now: Instant, retry_at: Option<Instant>) -> Option<Instant> {
        let due_at = self.due_at()?.max(retry_at.filter(|_| self.has_failed()).unwrap_or(now));
        Some(if due_at > now { due_at.min(self.deadline) } else { self.deadline })
    }

    pub(super) fn as_predecessor(&self) -> Predecessor {
        match self.state {
            State::Sent { last: Some(last), .. } => Predecessor::Sent(last),
            _ => Predecessor::Unsent,
        }
    }

    pub(super) fn on_predecessor_failed(&mut self) {
        if let State::Sent { last, .. } = &mut self.state {
            *last = None;
        }
    }

    /// Begins an attempt, unless the batch must wait for its predecessor or for numbers.
    pub(super) fn send(
        &mut self,
        client: &mut Client,
        now: Instant,
        predecessor: Predecessor,
        may_number: bool,
        in_flight: usize,
    ) -> Option<Attempt> {
        let earlier = match predecessor {
            Predecessor::None => None,
            Predecessor::Sent(earlier) if Some(earlier.session) == client.session => Some(earlier),
            Predecessor::Sent(_) | Predecessor::Unsent => return None,
        };
        if self.call.is_waiting() && !(may_number && client.prepare(&mut self.call, now)) {
            return None;
        }
        let mut last = None;
        if self.source != Source::Calls && self.call.is_numbered() {
            let may_be_followed = self.call.is_ordered() && !self.call.is_broken();
            last = Some(self.call.follow(earlier)?).filter(|_| may_be_followed);
        }
        self.state = State::Sent { at: now, in_flight, last };
        Some(Attempt {
            batch: self.id,
            entries: self.call.entries(),
            has_commands: self.call.is_numbered(),
            linger: std::mem::take(&mut self.linger),
            deadline: self.deadline,
        })
    }

    /// Tells the window how long the current attempt has taken.
    pub(super) fn measure(
        &self,
        window: &mut Window,
        now: Instant,
        results: &[Result<Answer, F>],
        times: ApplyTimes,
    ) {
        let State::Sent { at, in_flight, .. } = self.state else { return };
        let is_late = self.deadline.since(now) <= RETRY_AFTER;
        match results.last() {
            Some(Ok(_)) if self.call.is_waiting() => window.on_round_trip(now.since(at)),
            Some(Ok(_)) => window.on_applied(now, in_flight, now.since(at), times),
            Some(Err(failure)) if is_late && failure.retry() == Retry::Needed => {
                window.on_timeout()
            }
            _ => {}
        }
    }

    pub(super) fn on_reply(
        &mut self,
        client: &mut Client,
        now: Instant,
        results: Vec<Result<Answer, F>>,
        interruption: Option<&F>,
    ) {
        let failure = results.iter().find_map(|result| result.as_ref().err()).cloned();
        let mut next = client.on_attempt(&mut self.call, now, results, self.deadline.since(now));
        if let (Continue(pause), Some(interruption)) = (&next, interruption) {
            next = self.call.end_after_break(interruption, *pause);
        }
        self.continue_with(client, now, next, failure);
    }

    /// Ends the open commands with this failure, or as unknown if the log may hold them.
    pub(super) fn end(&mut self, client: &mut Client, failure: F) {
        let next = self.call.on_failure(failure, Duration::ZERO);
        self.continue_with(client, Instant(0), next, None);
    }

    /// Ends the open commands with the failure of the last attempt.
    pub(super) fn give_up(&mut self, client: &mut Client) {
        let State::Unsent { failure, .. } = &mut self.state else { return };
        // A failure that puts some commands in doubt does not apply to the others.
        let failure = failure.take().filter(|failure| failure.retry() == Retry::Useful);
        self.end(client, failure.unwrap_or_else(|| NoAnswer::Overloaded.into()));
    }

    pub(super) fn abort(&mut self, client: &mut Client) {
        match self.state {
            State::Sent { .. } if self.call.is_numbered() => {
                self.end(client, NoAnswer::Unknown.into())
            }
            State::Sent { .. } | State::Unsent { .. } => self.end(client, NoAnswer::Stopped.into()),
            State::Ended(_) => {}
        }
    }

    /// Passes each outcome up to the first open command to `take`, once, with the calls and its position.
    #[inline]
    pub(super) fn take_outcomes(
        &mut self,
        mut take: impl FnMut(&[usize], usize, CommandResult<F>),
    ) {
        let first = self.delivered;
        let deliver = |outcome| {
            take(&self.calls, self.delivered, outcome);
            self.delivered += 1;
        };
        match &mut self.state {
            State::Ended(outcomes) => outcomes.drain(..).skip(first).for_each(deliver),
            _ => self.call.outcomes_from(first).cloned().for_each(deliver),
        }
    }

    fn continue_with(
        &mut self,
        client: &mut Client,
        now: Instant,
        next: Next<F>,
        failure: Option<F>,
    ) {
        self.state = match next {
            Continue(pause) => State::Unsent { due_at: now + pause, failure },
            Break(outcomes) => {
                client.end(&self.call);
                State::Ended(outcomes)
            }
        };
    }
}
