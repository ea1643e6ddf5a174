//! The retry state machine of a *call*: a batch of commands in a session, or one other entry. Each
//! command ends by itself, with a response or a failure.
//!
//! **A failure means that the command was not executed and never will be, unless it is `Unknown`.**
//! After an attempt with an unknown outcome, a command is *in doubt*. It is retried with the same
//! session and number, and ends as `Unknown` if its time runs out, its session expires, or no retry
//! can help. A later refusal does not remove the doubt.
//!
//! In a *list*, no command may be executed after one that ends as `Unknown`. In a *stream*, none
//! may be executed after any failure.

use std::mem;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use bytes::Bytes;

use super::{CommandId, Failure, NoAnswer, Retry, Sequence};
use crate::sessions::commands::{Commands, Records};
use crate::sessions::failure::RETRY_AFTER;
use crate::sessions::frame::{Head, Order};
use crate::sessions::{Answer, Frame, Outcome, RESPONSES_MAX, Request};

/// The ends of all commands of a call, in their order, or the pause before its next attempt. A command
/// that ends with a failure was not executed and never will be, unless that is [`NoAnswer::Unknown`].
pub type Next<F> = ControlFlow<Vec<Result<Outcome, F>>, Duration>;

/// A batch of commands, or one other entry. Pass it to [`Client::end`](super::Client::end) at last.
#[deprecated(note = "use `kontiki::sessions::Session`")]
#[derive(Debug)]
pub struct Call<F = NoAnswer> {
    contents: Contents,
    stage: Stage,
    commands: Vec<Progress<F>>,
    sequence: Sequence,
    /// The order of a command that follows no other.
    free_order: Order,
}

#[derive(Debug)]
enum Contents {
    Commands(Records),
    Entry(Bytes),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    /// The commands have no numbers.
    New,
    /// The call opens a session for its commands.
    Opening { clock_ms: u64, lifetime_ms: u64 },
    /// The commands are in flight.
    Numbered(Numbers),
    /// The call is an entry that the state machine tolerates twice.
    Entry,
}

/// The contents of the heads of a call, whose commands have the numbers from `first` on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Numbers {
    pub(super) session: u64,
    pub(super) first: u64,
    pub(super) answered: u64,
    pub(super) clock_ms: u64,
}

/// The state of one command.
#[derive(Clone, Debug)]
enum Progress<F> {
    Open,
    /// An attempt at the current stage had an unknown outcome, so the log may hold its entry.
    InDoubt,
    Ended(Result<Outcome, F>),
}

impl<F: Failure> Call<F> {
    /// Creates the call of a batch of commands.
    ///
    /// # Panics
    /// Panics if there is no command, or there are more than [`RESPONSES_MAX`].
    pub fn of_commands(commands: Commands) -> Self {
        assert!((1..=RESPONSES_MAX).contains(&(commands.len() as u64)), "the batch fits a session");
        Self {
            commands: vec![Progress::Open; commands.len()],
            contents: Contents::Commands(commands.into_records()),
            stage: Stage::New,
            sequence: Sequence::Independent,
            free_order: Order::BeforeFormat4,
        }
    }

    /// Sets the dependence of the commands. Before format 4, the table does not enforce their order.
    #[must_use]
    pub fn in_sequence(self, sequence: Sequence, has_format_4: bool) -> Self {
        let free_order = if has_format_4 { Order::Any } else { Order::BeforeFormat4 };
        Self { sequence, free_order, ..self }
    }

    /// Creates the call of an entry that the state machine tolerates twice.
    pub fn of_entry(entry: Bytes) -> Self {
        Self {
            contents: Contents::Entry(entry),
            stage: Stage::Entry,
            commands: vec![Progress::Open],
            sequence: Sequence::Independent,
            free_order: Order::BeforeFormat4,
        }
    }

    /// Returns whether the call has commands that still need a session or numbers.
    pub fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::New | Stage::Opening { .. })
    }

    /// Returns whether the next attempt has commands, and not another entry.
    pub fn is_numbered(&self) -> bool {
        matches!(self.stage, Stage::Numbered(_))
    }

    /// Lets each open command of a numbered list or stream follow the open one before it, and the first one
    /// follow `earlier`. Returns the last one, or `None` if the call must wait for the end of `earlier`.
    pub fn follow(&mut self, earlier: Option<CommandId>) -> Option<CommandId> {
        let Stage::Numbered(numbers @ Numbers { session, first, .. }) = self.stage else {
            return None;
        };
        let is_ordered = self.is_ordered();
        let can_name = |earlier: CommandId| earlier.session == session && earlier.number < first;
        if earlier.is_some_and(|earlier| !is_ordered || !can_name(earlier)) {
            return None;
        }
        let last = self.commands.iter().rposition(Progress::is_open)? as u64;
        let Contents::Commands(records) = &mut self.contents else { return None };
        let mut earlier = earlier.map(|earlier| earlier.number);
        records.number(numbers.head(), |number| {
            if !is_ordered {
                return Order::BeforeFormat4;
            }
            let order = Order::after(earlier, number);
            if self.commands[(number - first) as usize].is_open() {
                earlier = Some(number);
            }
            order
        });
        Some(CommandId { session, number: first + last })
    }

    /// Returns whether a command has ended so that no later one of its sequence may be executed.
    pub fn is_broken(&self) -> bool {
        self.first_break().is_some()
    }

    /// Ends the commands after such a command with `failure`, and continues the earlier ones.
    pub fn end_after_break(&mut self, failure: &F, pause: Duration) -> Next<F> {
        let stage = self.stage;
        let intact = self.first_break().unwrap_or(self.len());
        for command in self.commands[intact..].iter_mut().filter(|command| command.is_open()) {
            command.on_failure(failure.clone(), stage, Duration::ZERO);
        }
        self.continue_after(pause)
    }

    /// Returns the entries of the next attempt.
    ///
    /// # Panics
    /// Panics if the attempt was not [prepared](super::Client::prepare).
    pub fn entries(&self) -> Vec<Bytes> {
        match (&self.contents, self.stage) {
            (Contents::Entry(entry), _) => vec![entry.clone()],
            (_, Stage::Opening { clock_ms, lifetime_ms }) => {
                vec![Frame { clock_ms, request: Request::Open { lifetime_ms } }.encode()]
            }
            (Contents::Commands(records), Stage::Numbered(_)) => {
                let mut entries = Vec::with_capacity(self.len());
                let all = records.entries().zip(&self.commands);
                entries
                    .extend(all.filter(|(_, command)| command.is_open()).map(|(entry, _)| entry));
                entries
            }
            (_, Stage::New | Stage::Entry) => panic!("the attempt is not prepared"),
        }
    }

    /// Returns the positions of the commands that have not ended, which the next attempt proposes.
    pub fn open_positions(&self) -> Vec<usize> {
        (0..self.len()).filter(|position| self.commands[*position].is_open()).collect()
    }

    /// Handles an attempt that has failed as a whole, or could not begin.
    pub fn on_failure(&mut self, failure: F, time_left: Duration) -> Next<F> {
        self.on_results(vec![Err(failure); self.len()], time_left);
        self.retry()
    }

    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.commands.iter().any(Progress::is_in_doubt)
    }

    /// Returns whether the table enforces the order of the commands.
    fn is_ordered(&self) -> bool {
        self.free_order != Order::BeforeFormat4
    }

    pub(super) fn responses_max(&self) -> u64 {
        self.free_order.responses_max()
    }

    pub(super) fn stage(&self) -> Stage {
        self.stage
    }

    pub(super) fn open_session(&mut self, clock_ms: u64, lifetime_ms: u64) {
        self.stage = Stage::Opening { clock_ms, lifetime_ms };
    }

    /// The heads of a list or a stream are written for each attempt, by [`follow`](Self::follow).
    pub(super) fn number(&mut self, numbers: Numbers) {
        let order = self.free_order;
        if let (Contents::Commands(records), Sequence::Independent) =
            (&mut self.contents, self.sequence)
        {
            records.number(numbers.head(), |_| order);
        }
        self.stage = Stage::Numbered(numbers);
    }

    /// Passes each result to the next open command.
    pub(super) fn on_results(&mut self, results: Vec<Result<Answer, F>>, time_left: Duration) {
        let stage = self.stage;
        let open = self.commands.iter_mut().filter(|command| command.is_open());
        for (command, result) in open.zip(results) {
            match (stage, result.map(|answer| answer.outcome)) {
                (Stage::Entry, Ok(outcome)) | (_, Ok(outcome @ Outcome::Executed(_))) => {
                    *command = Progress::Ended(Ok(outcome));
                }
                (_, Ok(Outcome::Expired | Outcome::Early)) => {}
                (_, Ok(_)) => *command = Progress::unknown(),
                (_, Err(failure)) => command.on_failure(failure, stage, time_left),
            }
        }
    }

    /// Repeats the open commands after a pause, if there are any.
    pub(super) fn retry(&mut self) -> Next<F> {
        self.continue_after(RETRY_AFTER)
    }

    /// Lets the open commands begin again, because a session is open now, or theirs has expired.
    pub(super) fn begin_again(&mut self) -> Next<F> {
        let is_waiting = self.is_waiting();
        for command in self.commands.iter_mut().filter(|command| command.is_in_doubt()) {
            // The command may have been executed before its session expired, and another session
            // would not recognise it.
            *command = if is_waiting { Progress::Open } else { Progress::unknown() };
        }
        self.stage = Stage::New;
        self.continue_after(Duration::ZERO)
    }

    fn first_break(&self) -> Option<usize> {
        self.commands.iter().position(|command| match command {
            Progress::Ended(Err(failure)) => self.sequence.is_broken_by(failure),
            _ => false,
        })
    }

    pub(super) fn continue_after(&mut self, pause: Duration) -> Next<F> {
        if self.commands.iter().any(Progress::is_open) {
            return Continue(pause);
        }
        let end = |command| match command {
            Progress::Ended(end) => end,
            Progress::Open | Progress::InDoubt => unreachable!("no command is open"),
        };
        Break(mem::take(&mut self.commands).into_iter().map(end).collect())
    }
}

impl Numbers {
    fn head(self) -> Head {
        let Self { session, first, answered, clock_ms } = self;
        Head { clock_ms, session, number: first, answered, order: Order::Any }
    }
}

impl<F: Failure> Progress<F> {
    fn unknown() -> Self {
        Self::Ended(Err(NoAnswer::Unknown.into()))
    }

    fn is_open(&self) -> bool {
        !matches!(self, Self::Ended(_))
    }

    fn is_in_doubt(&self) -> bool {
        matches!(self, Self::InDoubt)
    }

    fn on_failure(&mut self, failure: F, stage: Stage, time_left: Duration) {
        let is_in_doubt = self.is_in_doubt() || failure.retry() == Retry::Needed;
        let may_retry = match failure.retry() {
            Retry::Needed | Retry::Useful => true,
            Retry::IfInDoubt => is_in_doubt,
            Retry::Never => false,
        };
        *self = match stage {
            _ if may_retry && time_left > RETRY_AFTER => {
                if is_in_doubt {
                    Self::InDoubt
                } else {
                    Self::Open
                }
            }
            Stage::Numbered(_) | Stage::Entry if is_in_doubt => Self::unknown(),
            // Only the session is in doubt.
            _ if is_in_doubt && may_retry => Self::Ended(Err(NoAnswer::Overloaded.into())),
            _ => Self::Ended(Err(failure)),
        };
    }
}
