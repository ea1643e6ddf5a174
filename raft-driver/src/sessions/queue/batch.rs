//! The retry state machine of one batch of commands, which has one attempt in flight at a time.
//!
//! A batch takes a range of numbers, and keeps them for every attempt. A new leader may keep only the first
//! of its entries, so each command ends by itself, and a retry repeats only the open ones. If the session
//! expires, the open commands take numbers in a new one. Commands that are in doubt end as unknown instead,
//! because the new session would not recognise them.
//!
//! In a list or a stream, each command names the open command before it, and the table enforces that order.

use std::collections::VecDeque;
use std::iter;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Instant;

use super::{ClientSession, Frames, Sequence};
use crate::sessions::commands::{Commands, Records};
use crate::sessions::failure::{CommandResult, Failure, NoAnswer, Progress, Retry};
use crate::sessions::frame::CommandId;
use crate::sessions::{Answer, Head, Order, Outcome};

pub struct Batch<F> {
    records: Records,
    /// The commands whose outcomes were not taken yet, and the number of those before them.
    pub(super) commands: VecDeque<Progress<F>>,
    taken: usize,
    kind: Sequence,
    /// The order of a command that follows no other.
    order: Order,
    /// The head of the first command, once it has a number.
    head: Option<Head>,
    /// The last command of the current attempt, while a later batch may follow it.
    pub(super) last: Option<CommandId>,
}

impl<F: Failure> Batch<F> {
    /// Creates a batch of up to 1,024 commands.
    pub fn new(commands: Commands, frames: Frames, kind: Sequence) -> Self {
        Self {
            commands: vec![Progress::Open; commands.len()].into(),
            records: commands.into_records(),
            taken: 0,
            kind,
            order: if frames == Frames::OfApp { Order::Any } else { Order::Untracked },
            head: None,
            last: None,
        }
    }

    /// Returns whether the next attempt has commands, and does not open the session.
    pub fn is_numbered(&self) -> bool {
        self.head.is_some()
    }

    pub(super) fn has_open_commands(&self) -> bool {
        self.commands.iter().any(Progress::is_open)
    }

    /// Begins an attempt whose first command must follow `earlier`, and returns its entries. Returns `None`
    /// if the batch must wait: for room in the table, or for the end of a command that it cannot name.
    pub fn send(
        &mut self,
        session: &mut ClientSession,
        now: Instant,
        earlier: Option<CommandId>,
    ) -> Option<Vec<Bytes>> {
        let is_chained = self.kind != Sequence::Independent && self.order != Order::Untracked;
        let id = self.head.map(|head| head.session).or(session.id);
        if earlier.is_some_and(|earlier| !is_chained || Some(earlier.session) != id) {
            return None;
        }
        if id.is_none() {
            return Some(vec![session.opening(now)]);
        }
        let len = self.taken + self.commands.len();
        self.head = self.head.or_else(|| session.number(now, len, self.order));
        let head = self.head?;

        let open =
            iter::repeat_n(false, self.taken).chain(self.commands.iter().map(Progress::is_open));
        let mut flags = open.clone();
        let mut last = earlier.map(|earlier| earlier.number);
        self.records.number(head, |number| match flags.next() {
            Some(true) if is_chained => Order::after(last.replace(number), number),
            _ => head.order,
        });
        let last = last.filter(|_| self.first_break().is_none());
        self.last = last.map(|number| CommandId { session: head.session, number });

        let mut entries = Vec::with_capacity(self.commands.len());
        entries.extend(
            self.records
                .entries()
                .zip(open)
                .filter_map(|(entry, is_open)| is_open.then_some(entry)),
        );
        Some(entries)
    }

    /// Handles the results of an attempt, one for each of its entries.
    pub fn on_results(
        &mut self,
        session: &mut ClientSession,
        now: Instant,
        mut results: Vec<Result<Answer, F>>,
        time_left: Duration,
    ) {
        session.on_results(now, self.head, &results);
        self.last = None;
        if self.head.is_none() {
            return match results.remove(0) {
                Ok(Answer { outcome: Outcome::Opened(_), .. }) => {}
                Ok(_) => self.on_failure(NoAnswer::Overloaded.into(), Duration::ZERO),
                Err(failure) => self.on_failure(failure, time_left),
            };
        }
        let mut has_expired = false;
        let open = self.commands.iter_mut().filter(|command| command.is_open());
        for (command, result) in open.zip(results) {
            match result.map(|answer| answer.outcome) {
                Ok(Outcome::Executed(response)) => *command = Progress::Ended(Ok(response)),
                Ok(Outcome::Early) => {}
                Ok(Outcome::Expired) => has_expired = true,
                Ok(_) => command.on_failure(NoAnswer::Unknown.into(), Duration::ZERO),
                Err(failure) => command.on_failure(failure, time_left),
            }
        }
        if has_expired {
            self.head = None;
            for command in
                self.commands.iter_mut().filter(|command| matches!(command, Progress::InDoubt))
            {
                command.on_failure(NoAnswer::Unknown.into(), Duration::ZERO);
            }
        }
    }

    /// Handles a failure of all open commands. Without time left, they end.
    pub fn on_failure(&mut self, mut failure: F, time_left: Duration) {
        if self.head.is_none() && failure.retry() == Retry::Needed {
            failure = NoAnswer::Overloaded.into(); // Only the opening is in doubt.
        }
        self.fail_from(0, &failure, time_left);
    }

    /// Ends the open commands after one that has broken the list or the stream.
    pub(super) fn interrupt(&mut self, failure: &F) {
        self.fail_from(self.first_break().unwrap_or(usize::MAX), failure, Duration::ZERO);
    }

    /// Takes the outcome of the next command, if it has ended. After the last one, the numbers are free.
    #[inline]
    pub fn take_outcome(&mut self, session: &mut ClientSession) -> Option<CommandResult<F>> {
        let Progress::Ended(outcome) = self.commands.pop_front_if(|command| !command.is_open())?
        else {
            return None;
        };
        self.taken += 1;
        if let Some(head) = self.head.filter(|_| self.commands.is_empty()) {
            session.in_flight.remove(&head.number);
        }
        Some(outcome)
    }

    fn fail_from(&mut self, first: usize, failure: &F, time_left: Duration) {
        for command in self.commands.iter_mut().skip(first).filter(|command| command.is_open()) {
            command.on_failure(failure.clone(), time_left);
        }
    }

    fn first_break(&self) -> Option<usize> {
        self.commands.iter().position(|command| match command {
            Progress::Ended(Err(failure)) => self.kind.is_broken_by(failure),
            _ => false,
        })
    }
}
