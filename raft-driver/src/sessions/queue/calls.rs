//! The calls that may be executed in any order: single commands, and the beginnings of lists. They wait in an
//! adaptive LIFO queue.
//!
//! Calls that begin at about the same time wait together, as a *piece*. Only the newest piece lingers. Pieces
//! are admitted in the order of their deadlines, so none starves while all can end in time. Under a lasting
//! overload, that order would admit only calls whose callers are about to leave. So the newest piece goes first
//! while even the oldest one is [hasty](super::haste). Callers that wait would be admitted only at the last
//! moment, at which any delay makes their outcome unknown. So each call that runs out of time also lets one
//! *fresh* call, the newest, go first.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use kontiki_core::Instant;

use super::haste::Haste;
use super::window::Window;
use super::{Caller, Effects, Submission};
use crate::sessions::failure::{CommandResult, Failure, Retry};
use crate::sessions::linger::{FULL_BYTES, FULL_REQUESTS, LINGER_MAX, Linger};

/// The most time that a call loses to the deadline of its piece. Timeouts of calls are far longer.
const LOSS_MAX: Duration = Duration::from_millis(10);
/// The time by which threads overtake each other on their way to the queue. Timers are no more exact.
const OVERTAKING_MAX: Duration = Duration::from_millis(1);

pub(super) struct Calls<C> {
    pub(super) waiting: VecDeque<Piece<C>>,
    /// The size of the new commands after which cancelled calls are removed: that of the commands which the
    /// last sweep has kept. So cancelled calls take about as much memory as others have taken before.
    sweep_in_bytes: usize,
    /// The number of fresh calls that may go first. With more than one for each lost call, the calls that they
    /// displace would keep the queue in this order after the overload has ended.
    fresh: usize,
    pub(super) haste: Haste,
    pub(super) linger: Linger,
}

pub(super) struct Piece<C> {
    pub(super) submission: Submission,
    /// The callers, in the order of their commands. Empty for a sequence.
    pub(super) callers: VecDeque<C>,
}

impl<C: Caller> Calls<C> {
    pub(super) fn new(linger: Linger) -> Self {
        Self {
            waiting: VecDeque::new(),
            sweep_in_bytes: 0,
            fresh: 0,
            haste: Haste::default(),
            linger,
        }
    }

    /// Adds a call that has begun at this time. Returns whether the queue needs a poll.
    #[inline]
    pub(super) fn submit(&mut self, mut call: Submission, began: Instant, caller: C) -> bool {
        let len = call.commands.len();
        let size_bytes = call.commands.size_bytes();
        self.sweep_in_bytes = self.sweep_in_bytes.saturating_sub(size_bytes);
        let latest = call.deadline + OVERTAKING_MAX;
        let at = self.waiting.partition_point(|piece| piece.submission.deadline <= latest);
        if let Some(piece) =
            self.waiting.range_mut(..at).next_back().filter(|piece| piece.takes(&call))
        {
            piece.submission.deadline = piece.submission.deadline.min(call.deadline);
            piece.submission.commands.append(&mut call.commands);
            piece.callers.push_back(caller);
        } else {
            self.waiting.insert(at, Piece { submission: call, callers: [caller].into() });
            if self.sweep_in_bytes == 0 || self.waiting.len() == 1 {
                self.waiting.retain_mut(Piece::remove_cancelled);
                self.sweep_in_bytes =
                    self.waiting.iter().map(|it| it.submission.commands.size_bytes()).sum();
            }
            if !self.linger.is_empty() {
                self.linger.end();
            }
        }
        let is_first = self.linger.is_empty();
        self.linger.on_arrived(began + LINGER_MAX, len, size_bytes);
        is_first || self.linger.is_released() || self.linger.is_full()
    }

    /// Returns the deadline of the oldest call that still has its caller.
    pub(super) fn first_deadline(&mut self) -> Option<Instant> {
        while self.waiting.pop_front_if(|piece| piece.callers.iter().all(C::has_left)).is_some() {}
        self.waiting.front().map(|piece| piece.submission.deadline)
    }

    /// Admits up to `room` commands of calls that no longer linger, and that still have their callers.
    pub(super) fn take(&mut self, now: Instant, window: &Window, room: usize) -> Option<Piece<C>> {
        let at = loop {
            let oldest_age = window.age(now, self.first_deadline()?);
            let newest =
                self.waiting.len().checked_sub(if self.linger.is_empty() { 1 } else { 2 })?;
            let prefers_newest = self.haste.is_hasty(oldest_age) || self.fresh > 0;
            let at = if prefers_newest { newest } else { 0 };
            if self.waiting[at].remove_cancelled() {
                break at;
            }
            self.waiting.remove(at);
        };
        let taken = self.waiting[at].split_to(room);
        let len = taken.submission.commands.len();
        if self.waiting[at].callers.is_empty() {
            self.waiting.remove(at);
        }
        let fresh_max = if self.waiting.is_empty() { 0 } else { self.linger.in_flight + len };
        self.fresh = self.fresh.saturating_sub(len).min(fresh_max);
        self.linger.on_sent(len);
        Some(taken)
    }

    /// Passes the next outcome of a batch to the first of its callers, if it has any.
    #[inline]
    pub(super) fn deliver<F: Failure>(
        &mut self,
        callers: &mut VecDeque<C>,
        outcome: CommandResult<F>,
        effects: &mut Effects<F, C>,
    ) where
        C: Caller<Failure = F>,
    {
        if let Some(list) = callers.front_mut().filter(|caller| caller.open() > 1) {
            return list.collect(outcome);
        }
        let Some(caller) = callers.pop_front() else { return };
        let is_unknown = outcome.as_ref().is_err_and(|failure| failure.retry() == Retry::Needed);
        self.fresh += usize::from(is_unknown);
        self.haste.on_ended(self.linger.in_flight);
        effects.outcomes.push((caller, outcome));
    }

    /// Refuses the waiting calls whose deadlines are not after `limit`.
    pub(super) fn refuse_until<F: Clone>(
        &mut self,
        limit: Instant,
        failure: &F,
        effects: &mut Effects<F, C>,
    ) where
        C: Caller<Failure = F>,
    {
        while let Some(piece) =
            self.waiting.pop_front_if(|piece| piece.submission.deadline <= limit)
        {
            for mut caller in piece.callers.into_iter().filter(|caller| !caller.has_left()) {
                self.fresh += caller.open();
                (1..caller.open()).for_each(|_| caller.collect(Err(failure.clone())));
                effects.outcomes.push((caller, Err(failure.clone())));
            }
        }
    }
}

impl<C: Caller> Piece<C> {
    /// A large command is not copied, and does not make a request too large for others.
    #[inline]
    fn takes(&self, call: &Submission) -> bool {
        let Submission { commands, frames, deadline } = &self.submission;
        let is_large = commands.size_bytes().max(call.commands.size_bytes()) >= FULL_BYTES;
        let is_near = call.deadline < *deadline + LOSS_MAX;
        !is_large
            && is_near
            && commands.len() + call.commands.len() <= FULL_REQUESTS
            && *frames == call.frames
    }

    /// Removes up to `room` of the first commands. A list that is cut gets its other commands back.
    fn split_to(&mut self, room: usize) -> Self {
        if room >= self.submission.commands.len() {
            return Self {
                submission: self.submission.split_to(room),
                callers: mem::take(&mut self.callers),
            };
        }
        let submission = self.submission.split_to(room);
        let mut callers = VecDeque::new();
        let mut left = room;
        while let Some(mut caller) = self.callers.pop_front_if(|_| left > 0) {
            if caller.open() > left {
                caller.take_back(self.submission.commands.split_to(caller.open() - left));
            }
            left -= caller.open();
            callers.push_back(caller);
        }
        Self { submission, callers }
    }

    /// Removes the calls whose callers have left. Returns whether any call remains.
    fn remove_cancelled(&mut self) -> bool {
        if self.callers.iter().any(Caller::has_left) {
            let mut stays = Vec::new();
            self.callers.retain(|caller| {
                let is_present = !caller.has_left();
                stays.resize(stays.len() + caller.open(), is_present);
                is_present
            });
            let mut stays = stays.into_iter();
            self.submission.commands.retain(|| stays.next() == Some(true));
        }
        !self.callers.is_empty()
    }
}
