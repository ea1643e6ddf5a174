//! A list or a stream: commands that are admitted in order, and whose outcomes are delivered in order.

use std::collections::VecDeque;
use std::task::{Poll, Waker};
use std::vec::Drain;

use kontiki_core::Instant;

use super::batch::Predecessor;
use super::{CommandResult, Submission};
use crate::sessions::client::{Failure, Sequence};

pub(super) struct Sequenced<F> {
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
    outcomes: Vec<CommandResult<F>>,
    waker: Option<Waker>,
}

impl<F: Failure> Sequenced<F> {
    pub(super) fn new(kind: Sequence, interruption: F) -> Self {
        Self {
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

    /// Returns whether commands wait that could be sent at once.
    pub(super) fn has_due(&self) -> bool {
        !self.is_broken && self.predecessor != Predecessor::Unsent && !self.waiting.is_empty()
    }

    pub(super) fn has_refusals(&self) -> bool {
        self.is_broken && !self.waiting.is_empty()
    }

    pub(super) fn first_deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|first| first.deadline)
    }

    /// Removes between one and `room` of the first commands.
    pub(super) fn take(&mut self, room: usize) -> Submission {
        match self.waiting.front_mut() {
            Some(first) if first.commands.len() > room => {
                Submission { commands: first.commands.split_to(room), ..*first }
            }
            _ => self.waiting.pop_front().expect("commands wait"),
        }
    }

    /// Removes the first commands if they cannot be executed, and returns them with their failure. That is
    /// `late` if their deadline is not after `limit`.
    pub(super) fn take_refused(&mut self, limit: Instant, late: &F) -> Option<(Submission, F)> {
        let first = self.waiting.pop_front_if(|first| self.is_broken || first.deadline <= limit)?;
        Some((first, if self.is_broken { &self.interruption } else { late }.clone()))
    }

    #[inline]
    pub(super) fn deliver(&mut self, outcome: CommandResult<F>, wakers: &mut Vec<Waker>) {
        self.is_broken |= outcome.as_ref().is_err_and(|failure| self.kind.is_broken_by(failure));
        self.outcomes.push(outcome);
        wakers.extend(self.waker.take());
    }

    pub(super) fn poll_outcomes(&mut self, waker: &Waker) -> Poll<Drain<'_, CommandResult<F>>> {
        if self.outcomes.is_empty() {
            self.waker = Some(waker.clone());
            return Poll::Pending;
        }
        Poll::Ready(self.outcomes.drain(..))
    }
}
