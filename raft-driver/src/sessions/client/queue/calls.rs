//! The calls with one command each, which may be executed in any order. They wait in an adaptive LIFO queue.
//!
//! Calls are admitted in the order of their deadlines, so none starves while all can end in time. Under a
//! lasting overload, that order would admit only calls whose callers are about to leave. So each call that
//! is lost lets some *fresh* calls, the newest ones, go first.

use std::collections::VecDeque;
use std::mem;
use std::task::{Poll, Waker};
use std::time::Duration;

use kontiki_core::Instant;
use slab::Slab;

use super::window::Window;
use super::{CommandResult, Submission};
use crate::sessions::RESPONSES_MAX;
use crate::sessions::client::{Commands, Failure, Retry};
use crate::sessions::linger::{FULL_BYTES, LINGER_MAX, Linger, Size};

/// The fresh calls that go first for each call that was sent in vain. At most one in 17 is then wasted.
const FRESH_PER_WASTED: usize = 16;
/// The same for a refused call, which costs the group nothing. With more, the calls that fresh ones displace
/// would keep the queue in this order after the overload has ended.
const FRESH_PER_REFUSED: usize = 1;
/// The largest buffer that an allocator keeps for its thread. Freeing it on another thread costs a lock.
const SMALL_BYTES: usize = 1024;
/// The most time that a call loses to the deadline of its batch.
const DEADLINE_SPREAD_MAX: Duration = Duration::from_millis(10);

pub(super) struct Calls<F> {
    slots: Slab<Slot<F>>,
    /// The slots of the calls that are not admitted, by deadline. It also has the cancelled ones.
    waiting: VecDeque<(Instant, usize)>,
    cancelled: usize,
    /// The number of fresh calls that may go first.
    fresh: usize,
    linger: Linger,
    call_timeout: Duration,
}

struct Slot<F> {
    state: State<F>,
    /// After the admission, a small buffer stays here. Its caller frees it, and mostly needs another at once.
    commands: Commands,
    format: u8,
}

enum State<F> {
    Waiting(Waker),
    Admitted(Waker),
    /// The caller has left, but `waiting` or a batch still names the slot.
    Cancelled,
    Ended(CommandResult<F>),
}

impl<F: Failure> Calls<F> {
    pub(super) fn new(linger: Linger, call_timeout: Duration) -> Self {
        let waiting = VecDeque::new();
        Self { slots: Slab::new(), waiting, cancelled: 0, fresh: 0, linger, call_timeout }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the slot of the call, and whether the queue needs a poll.
    #[inline]
    pub(super) fn submit(&mut self, submission: Submission, waker: &Waker) -> (usize, bool) {
        let Submission { commands, format, deadline } = submission;
        let is_first = self.linger.is_empty();
        // The deadline tells when the call began, which saves a reading of the clock.
        let began = Instant(0) + deadline.since(Instant(0) + self.call_timeout);
        self.linger.on_arrived(began + LINGER_MAX, Size::of_callers(1, commands.size_bytes()));
        let id = self.slots.insert(Slot { state: State::Waiting(waker.clone()), commands, format });
        if self.waiting.back().is_none_or(|(last, _)| *last <= deadline) {
            self.waiting.push_back((deadline, id));
        } else {
            let position = self.waiting.partition_point(|(other, _)| *other <= deadline);
            self.waiting.insert(position, (deadline, id));
        }
        (id, is_first || self.linger.is_released() || self.linger.is_full())
    }

    #[inline]
    pub(super) fn poll_outcome(&mut self, id: usize, new: &Waker) -> Poll<CommandResult<F>> {
        if let State::Waiting(waker) | State::Admitted(waker) = &mut self.slots[id].state {
            waker.clone_from(new);
            return Poll::Pending;
        }
        let State::Ended(outcome) = self.remove(id) else { panic!("the call was released") };
        Poll::Ready(outcome)
    }

    pub(super) fn release(&mut self, id: usize, window: &Window) {
        self.slots[id].commands = Commands::default();
        match mem::replace(&mut self.slots[id].state, State::Cancelled) {
            State::Waiting(_) => {
                self.cancelled += 1;
                self.remove_cancelled();
            }
            State::Admitted(_) => self.prefer_fresh(FRESH_PER_WASTED, window),
            State::Cancelled | State::Ended(_) => drop(self.remove(id)),
        }
    }

    /// Returns whether one of these admitted calls still has its caller.
    pub(super) fn any_waits(&self, ids: &[usize]) -> bool {
        ids.iter().any(|id| !matches!(self.slots[*id].state, State::Cancelled))
    }

    pub(super) fn begin_turn(&mut self) {
        self.linger.begin_turn();
    }

    /// Ends the linger if it is due. Returns the time that it has left for the replica.
    pub(super) fn end_linger(&mut self, now: Instant) -> Duration {
        let Some(due_at) = self.linger.deadline().filter(|_| self.linger.is_due(now)) else {
            return Duration::ZERO;
        };
        if self.linger.is_full() && now < due_at {
            self.linger.end_full();
            return Duration::ZERO;
        }
        self.linger.end();
        due_at.since(now)
    }

    /// Returns whether the queue should let callers run, and then look at the linger again.
    pub(super) fn needs_turn(&self) -> bool {
        self.linger.awaits_callers() || self.linger.is_released()
    }

    pub(super) fn lingers_until(&self) -> Option<Instant> {
        self.linger.deadline()
    }

    pub(super) fn first_deadline(&self) -> Option<Instant> {
        self.waiting.front().map(|(deadline, _)| *deadline)
    }

    pub(super) fn has_due(&self) -> bool {
        self.waiting.len() > self.linger.len()
    }

    /// Admits between one and `room` calls, and returns their commands and their slots.
    pub(super) fn take(&mut self, room: usize) -> (Submission, Vec<usize>) {
        let count = room.min(self.waiting.len() - self.linger.len()).min(RESPONSES_MAX as usize);
        let is_fresh = self.fresh > 0;
        let mut ids = Vec::with_capacity(count);
        let mut batch: Option<(Submission, Instant)> = None;
        while ids.len() < count
            && let Some(&(deadline, id)) =
                if is_fresh { self.waiting.back() } else { self.waiting.front() }
        {
            let Slot { state, commands, format } = &mut self.slots[id];
            match &mut batch {
                None => {
                    let commands = mem::take(commands);
                    batch = Some((Submission { commands, format: *format, deadline }, deadline));
                }
                Some((batch, first_deadline)) => {
                    let spread =
                        deadline.since(*first_deadline).max(first_deadline.since(deadline));
                    // A large command is not copied, and does not make a request too large for others.
                    let is_large =
                        batch.commands.size_bytes().max(commands.size_bytes()) >= FULL_BYTES;
                    if is_large || *format != batch.format || spread >= DEADLINE_SPREAD_MAX {
                        break;
                    }
                    if ids.len() == 1 {
                        batch.commands.reserve((count * commands.size_bytes()).min(FULL_BYTES));
                    }
                    if commands.size_bytes() <= SMALL_BYTES {
                        batch.commands.append(commands);
                    } else {
                        batch.commands.append(&mut mem::take(commands));
                    }
                    batch.deadline = batch.deadline.min(deadline);
                }
            }
            let State::Waiting(waker) = mem::replace(state, State::Cancelled) else {
                unreachable!("no cancelled call is at an end")
            };
            *state = State::Admitted(waker);
            ids.push(id);
            _ = if is_fresh { self.waiting.pop_back() } else { self.waiting.pop_front() };
            self.remove_cancelled();
        }
        self.fresh = if self.waiting.is_empty() { 0 } else { self.fresh.saturating_sub(ids.len()) };
        self.linger.on_sent(ids.len());
        (batch.expect("a call waits").0, ids)
    }

    /// Ends an admitted call.
    #[inline]
    pub(super) fn deliver(
        &mut self,
        id: usize,
        outcome: CommandResult<F>,
        window: &Window,
        wakers: &mut Vec<Waker>,
    ) {
        if outcome.as_ref().is_err_and(|failure| failure.retry() == Retry::Needed) {
            self.prefer_fresh(FRESH_PER_WASTED, window);
        }
        self.end(id, outcome, wakers);
    }

    pub(super) fn on_answered(&mut self, count: usize) {
        self.linger.on_answered(count);
    }

    /// Refuses the waiting calls whose deadlines are not after `limit`.
    pub(super) fn refuse_until(
        &mut self,
        limit: Instant,
        failure: &F,
        window: &Window,
        wakers: &mut Vec<Waker>,
    ) {
        while let Some((_, id)) = self.waiting.pop_front_if(|(deadline, _)| *deadline <= limit) {
            self.end(id, Err(failure.clone()), wakers);
            self.remove_cancelled();
            self.prefer_fresh(FRESH_PER_REFUSED, window);
        }
    }

    pub(super) fn free_buffers(&mut self) {
        self.waiting = VecDeque::new();
    }

    fn prefer_fresh(&mut self, count: usize, window: &Window) {
        if !self.waiting.is_empty() {
            self.fresh = (self.fresh + count).min(FRESH_PER_WASTED * window.size());
        }
    }

    #[inline]
    fn end(&mut self, id: usize, outcome: CommandResult<F>, wakers: &mut Vec<Waker>) {
        match mem::replace(&mut self.slots[id].state, State::Ended(outcome)) {
            State::Waiting(waker) | State::Admitted(waker) => wakers.push(waker),
            State::Cancelled | State::Ended(_) => drop(self.remove(id)),
        }
    }

    /// Keeps the invariant that fewer than half of the waiting calls are cancelled, and none at either end.
    #[inline]
    fn remove_cancelled(&mut self) {
        let Self { slots, waiting, cancelled, .. } = self;
        if *cancelled == 0 {
            return;
        }
        let len = waiting.len();
        let mut remove = |(_, id): &mut (Instant, usize)| {
            let is_cancelled = matches!(slots[*id].state, State::Cancelled);
            if is_cancelled {
                slots.remove(*id);
            }
            is_cancelled
        };
        if 2 * *cancelled >= len {
            waiting.retain_mut(|call| !remove(call));
        }
        while waiting.pop_front_if(&mut remove).is_some() {}
        while waiting.pop_back_if(&mut remove).is_some() {}
        *cancelled -= len - waiting.len();
    }

    #[inline]
    fn remove(&mut self, id: usize) -> State<F> {
        let slot = self.slots.remove(id);
        if self.slots.is_empty() {
            self.slots = Slab::new(); // Most sessions of a host stay idle.
        }
        slot.state
    }
}
