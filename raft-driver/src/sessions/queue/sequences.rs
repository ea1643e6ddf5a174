//! A list or a stream: commands that are admitted in order, and whose outcomes are delivered in order.
//!
//! Its batches are pipelined: one is sent only if all earlier ones have ended, or are in flight in order.
//! After a failure, they are sent again from the first gap on.

use std::collections::VecDeque;
use std::task::Waker;

use kontiki_core::Instant;

use super::Submission;
use crate::sessions::failure::{CommandResult, Failure, Retry};
use crate::sessions::frame::CommandId;

/// The dependence of the commands in a call on each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sequence {
    /// The commands may be executed in any order.
    Independent,
    /// The commands are executed in order. One that is certainly not executed is skipped.
    List,
    /// A command is executed only after all earlier ones.
    Stream,
}

pub(super) struct Sequenced<F, C> {
    /// `None` before the first commands.
    pub(super) caller: Option<C>,
    pub(super) kind: Sequence,
    /// True once a command has failed so that no later one may be executed.
    pub(super) is_broken: bool,
    /// The failure of those later commands.
    pub(super) interruption: F,
    /// Describes the batches that the current pass over the queue has seen.
    pub(super) predecessor: Predecessor,
    pub(super) waiting: VecDeque<Submission>,
    /// The number of commands in its batches.
    pub(super) admitted: usize,
    pub(super) outcomes: Vec<CommandResult<F>>,
    pub(super) waker: Option<Waker>,
}

/// The earlier batches of a list or a stream, as a later one sees them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Predecessor {
    /// All have ended.
    None,
    /// All are in flight, in their order. This is their last command.
    Sent(CommandId),
    /// One is not in flight, is bound to fail, or has a frame in which no command can name it.
    Blocking,
}

impl Sequence {
    /// Returns whether no command may be executed after one that has ended in this way. A command with an
    /// unknown outcome may still be executed.
    pub fn is_broken_by(self, failure: &impl Failure) -> bool {
        match self {
            Self::Independent => false,
            Self::List => failure.retry() == Retry::Needed,
            Self::Stream => true,
        }
    }
}

impl<F: Failure, C> Sequenced<F, C> {
    pub(super) fn new(kind: Sequence, interruption: F) -> Self {
        Self {
            caller: None,
            kind,
            is_broken: false,
            interruption,
            predecessor: Predecessor::None,
            waiting: VecDeque::new(),
            admitted: 0,
            outcomes: Vec::new(),
            waker: None,
        }
    }

    /// Admits up to `room` of the first commands, if they can be sent at once and their deadline is after `limit`.
    pub(super) fn take(&mut self, room: usize, limit: Instant) -> Option<Submission> {
        let can_send = !self.is_broken && self.predecessor != Predecessor::Blocking;
        let taken = self
            .waiting
            .front_mut()
            .filter(|first| can_send && first.deadline > limit)?
            .split_to(room);
        self.waiting.pop_front_if(|rest| rest.commands.is_empty());
        self.admitted += taken.commands.len();
        Some(taken)
    }

    /// Returns the deadline of the first waiting commands, once all earlier ones have their outcomes.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.waiting.front().filter(|_| self.admitted == 0).map(|first| first.deadline)
    }

    /// Refuses the waiting commands that are interrupted, or whose deadline is not after `limit`.
    pub(super) fn refuse_until(&mut self, limit: Instant, late: &F, wakers: &mut Vec<Waker>) {
        while self.next_deadline().is_some_and(|deadline| self.is_broken || deadline <= limit) {
            let failure = if self.is_broken { &self.interruption } else { late }.clone();
            let first = self.waiting.pop_front().expect("it has a deadline");
            (0..first.commands.len()).for_each(|_| self.deliver(Err(failure.clone()), wakers));
        }
    }

    #[inline]
    pub(super) fn deliver(&mut self, outcome: CommandResult<F>, wakers: &mut Vec<Waker>) {
        self.is_broken |= outcome.as_ref().is_err_and(|failure| self.kind.is_broken_by(failure));
        self.outcomes.push(outcome);
        wakers.extend(self.waker.take());
    }
}
