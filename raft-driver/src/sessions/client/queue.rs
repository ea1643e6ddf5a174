//! The send queue of a session, as in Kafka's idempotent producer. It decides batching, admission, order
//! and retries for a node, a remote and a caller alike. It is not a stable API.
//!
//! ```text
//!   calls, lists, streams ──▶ waiting ──admit──▶ batches, numbered and in flight ──▶ outcomes
//!                                │                  ▲                │
//!                 refused or cancelled              └─ resend after a failure
//! ```
//! 1. **Waiting.** `execute` encodes its command, and [submits](Queue::submit) it. It has no number yet, so it
//!    is certainly not executed if its caller leaves. It is refused once its deadline is nearer than the time
//!    that a full window takes. Single [`calls`] linger for up to 2 ms, to share a batch. They go in order,
//!    but each call that is lost to an overload lets some of the newest go first.
//! 2. **Admission.** The [`window`] limits the commands in flight, so that they wait about 50 ms for `apply`.
//!    The window begins small, as in TCP's slow start, and shrinks to one command after a timeout.
//!    While it has room, the sources take turns to fill a batch. The single calls together are one source,
//!    and each list or stream is [another](sequences).
//! 3. **Attempts.** A [`batch`] takes a range of numbers, and keeps them for every attempt, so the session
//!    table executes each command once. The first batch opens the session, as does the next one after it has
//!    expired. In a list or a stream, each command names the one before it, and the table enforces that order.
//! 4. **Retries.** An attempt can fail, as when the leader changes or a replica sheds load. Unless the failure
//!    is final, the batch sends its open commands again while any of them has a caller. A list or a stream
//!    resumes at its first gap. While all attempts fail, only one batch retries in each pause.
//! 5. **Outcomes.** By its deadline, each command is *executed*, *not executed*, or *unknown* if the log may
//!    hold it. The queue keeps that outcome until its caller takes it, and hands out the caller's waker.
//!
//! The queue does no I/O, and reads no clock. Its owner calls [`Queue::poll`] after a submission, after a
//! reply, and at the time that the last poll has named. It proposes the attempts that come out, and passes
//! each reply to [`Queue::on_reply`].

mod batch;
mod calls;
mod sequences;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Instant;

use super::call::RETRY_AFTER;
use super::{Client, Commands, Failure, NoAnswer, Sequence};
use crate::sessions::linger::Linger;
use crate::sessions::{Answer, Closing, Outcome};
use batch::{Batch, Predecessor};
use calls::Calls;
use sequences::Sequenced;
pub use window::ApplyTimes;
use window::Window;

/// An idle session is closed if the table keeps responses of this size for it. Smaller ones are not worth
/// the round trip that opens the next session.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// The time without a command after which a session counts as idle.
const IDLE_TIME: Duration = Duration::from_secs(1);

/// The response to a command, or the reason why it has none.
pub type CommandResult<F> = Result<Outcome, F>;

/// The commands of one session, from their call to their outcome.
pub struct Queue<F> {
    pub client: Client,
    window: Window,
    calls: Calls<F>,
    sequences: BTreeMap<u64, Sequenced<F>>,
    /// The ids of those that may have waiting commands. A poll ignores the others.
    backlogged: BTreeSet<u64>,
    /// The source that has filled the last batch.
    turn: Source,
    /// In the order of their admission.
    batches: VecDeque<Batch<F>>,
    /// The newest id of a batch or a sequence.
    last_id: u64,
    /// The earliest time of the next retry, if the last attempt has got no answer.
    retry_at: Option<Instant>,
    /// The size of the responses that the table may still keep.
    kept_bytes: usize,
    can_close: bool,
}

/// Commands of one caller that have no numbers yet.
pub struct Submission {
    pub commands: Commands,
    /// The `App` format of the commands. A batch has only one.
    pub format: u8,
    pub deadline: Instant,
}

/// The id of a single call, or of a list or a stream. Neither is valid after its [release](Queue::release).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallerId {
    Call(usize),
    Sequence(u64),
}

/// The effects of a [poll](Queue::poll).
#[derive(Default)]
pub struct Effects {
    /// To be proposed in this order.
    pub attempts: Vec<Attempt>,
    /// The callers that have new outcomes.
    pub wakers: Vec<Waker>,
    /// The entry that closes an idle session with large responses. One attempt is enough.
    pub closing: Option<Bytes>,
}

/// Entries to propose once. The owner must [reply](Queue::on_reply) by the deadline.
pub struct Attempt {
    pub batch: u64,
    pub entries: Vec<Bytes>,
    /// False if the only entry opens the session.
    pub has_commands: bool,
    /// The time for which the replica may still hold the entries for a group commit.
    pub linger: Duration,
    pub deadline: Instant,
}

/// The reason to poll the queue again, apart from a reply or a submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextPoll {
    /// Other tasks have run. They may submit further commands.
    AfterYield,
    At(Instant),
    /// Only attempts are pending.
    AfterReply,
    /// The queue has no work.
    Never,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Calls,
    Sequence(u64),
}

impl<F: Failure> Queue<F> {
    pub fn new(linger: Linger, call_timeout: Duration) -> Self {
        Self {
            client: Client::new(Client::LIFETIME),
            window: Window::new(call_timeout),
            calls: Calls::new(linger, call_timeout),
            sequences: BTreeMap::new(),
            backlogged: BTreeSet::new(),
            turn: Source::Calls,
            batches: VecDeque::new(),
            last_id: 0,
            retry_at: None,
            kept_bytes: 0,
            can_close: false,
        }
    }

    /// Sets how sessions end: after how long the next one expires, and whether the group can close one.
    pub fn set_lifetime(&mut self, lifetime: Duration, can_close: bool) {
        self.client.lifetime = lifetime;
        self.can_close = can_close;
    }

    /// Adds a call with one command. Also returns whether the queue needs a poll now.
    #[inline]
    pub fn submit(&mut self, submission: Submission, waker: &Waker) -> (CallerId, bool) {
        let (id, needs_poll) = self.calls.submit(submission, waker);
        (CallerId::Call(id), needs_poll)
    }

    /// Begins a list or a stream. After a failure that breaks it, its commands fail with `interruption`.
    pub fn open_sequence(&mut self, sequence: Sequence, interruption: F) -> CallerId {
        self.last_id += 1;
        self.sequences.insert(self.last_id, Sequenced::new(sequence, interruption));
        CallerId::Sequence(self.last_id)
    }

    /// Adds up to 1,024 commands to a list or a stream. The queue then needs a poll.
    pub fn extend(&mut self, caller: CallerId, submission: Submission) {
        let CallerId::Sequence(id) = caller else { panic!("a single call has one command") };
        self.sequences.get_mut(&id).expect("it is not released").waiting.push_back(submission);
        self.backlogged.insert(id);
    }

    /// Returns the number of commands that a stream should have in the queue: its share of the window, or
    /// all that others do not use.
    pub fn share(&self, caller: CallerId) -> usize {
        let CallerId::Sequence(id) = caller else { return 1 };
        let others = self.window.commands() - self.sequences[&id].admitted;
        let sources = 1 + self.backlogged.len() + usize::from(!self.calls.is_empty());
        let size = self.window.size();
        size.saturating_sub(others).max(size / sources).max(1)
    }

    /// Passes the new outcomes of a caller to `take`, in their order. A single call is then released.
    #[inline]
    pub fn poll_outcomes(
        &mut self,
        caller: CallerId,
        waker: &Waker,
        take: impl FnMut(CommandResult<F>),
    ) -> Poll<()> {
        match caller {
            CallerId::Call(id) => self.calls.poll_outcome(id, waker).map(take),
            CallerId::Sequence(id) => {
                let sequence = self.sequences.get_mut(&id).expect("it is not released");
                sequence.poll_outcomes(waker).map(|outcomes| outcomes.for_each(take))
            }
        }
    }

    /// Notes that a caller has left. Its waiting commands are never executed.
    pub fn release(&mut self, caller: CallerId) {
        match caller {
            CallerId::Call(id) => self.calls.release(id, &self.window),
            CallerId::Sequence(id) => {
                self.backlogged.remove(&id);
                self.sequences.remove(&id);
            }
        }
    }

    /// Returns the caller of each command that the current attempt of a batch is for.
    pub fn callers_of(&self, batch: u64) -> Vec<CallerId> {
        self.batches[self.position_of(batch)].open_callers()
    }

    /// Handles the result of each entry of an attempt. The queue then needs a poll.
    pub fn on_reply(
        &mut self,
        now: Instant,
        batch: u64,
        results: Vec<Result<Answer, F>>,
        times: ApplyTimes,
    ) {
        self.retry_at = self.retry_at.or(Some(now)).filter(|_| results.iter().all(Result::is_err));
        for answer in results.iter().flatten() {
            if let Outcome::Executed(response) = &answer.outcome {
                self.kept_bytes += response.len();
            }
        }
        let position = self.position_of(batch);
        let batch = &mut self.batches[position];
        batch.measure(&mut self.window, now, &results, times);
        let source = batch.source;
        let sequence = source.find(&mut self.sequences);
        batch.on_reply(&mut self.client, now, results, sequence.map(|it| &it.interruption));
        if !batch.has_ended() && source != Source::Calls {
            let later = self.batches.range_mut(position..).filter(|other| other.source == source);
            later.for_each(Batch::on_predecessor_failed);
        }
    }

    /// Does all that is due.
    pub fn poll(&mut self, now: Instant, effects: &mut Effects) -> NextPoll {
        if self.batches.is_empty() {
            self.client.forget_old_session(now);
            self.window.on_empty(now);
        }
        self.calls.begin_turn();
        self.refuse_waiting(now + self.window.time_needed(), NoAnswer::Overloaded.into(), effects);
        self.advance_batches(now, effects);
        let linger = self.calls.end_linger(now);
        if self.admit(linger) {
            self.advance_batches(now, effects);
        }
        self.next_poll(now, effects)
    }

    /// Ends all commands, because the owner cannot propose any more. It must not reply to earlier attempts.
    pub fn abort(&mut self, effects: &mut Effects) {
        self.refuse_waiting(Instant(u64::MAX), NoAnswer::Stopped.into(), effects);
        self.batches.iter_mut().for_each(|batch| batch.abort(&mut self.client));
        self.advance_batches(Instant(0), effects);
        self.calls.end_linger(Instant(u64::MAX));
    }

    /// Gives the session up, and returns the entry that frees its responses. The next command opens another.
    pub fn close(&mut self) -> Option<Bytes> {
        self.kept_bytes = 0;
        self.client.session.take().map(|session| Closing { session }.encode())
    }

    /// Refuses the waiting commands whose deadlines are not after `limit`.
    fn refuse_waiting(&mut self, limit: Instant, failure: F, effects: &mut Effects) {
        self.calls.refuse_until(limit, &failure, &self.window, &mut effects.wakers);
        // These commands become batches, so that their outcomes come after those of earlier ones.
        self.backlogged.retain(|id| {
            let Some(sequence) = self.sequences.get_mut(id) else { return false };
            while let Some((submission, failure)) = sequence.take_refused(limit, &failure) {
                self.last_id += 1;
                let mut batch = Batch::of_sequence(self.last_id, *id, submission, sequence);
                self.window.on_admitted(batch.size);
                batch.end(&mut self.client, failure);
                self.batches.push_back(batch);
            }
            !sequence.waiting.is_empty()
        });
    }

    /// Fills the window. Returns whether there is a new batch.
    fn admit(&mut self, linger: Duration) -> bool {
        let count = self.batches.len();
        // One batch opens the session, or waits for numbers. The other commands can still be cancelled.
        let is_blocked = self.batches.iter().any(Batch::needs_numbers);
        while !is_blocked
            && let room @ 1.. = self.window.room()
            && let Some(source) = self.next_source()
        {
            self.last_id += 1;
            let batch = match source {
                Source::Calls => {
                    let (submission, callers) = self.calls.take(room);
                    Batch::of_calls(self.last_id, callers, submission, linger)
                }
                Source::Sequence(id) => {
                    let sequence = self.sequences.get_mut(&id).expect("it has commands");
                    Batch::of_sequence(self.last_id, id, sequence.take(room), sequence)
                }
            };
            if self.batches.is_empty() {
                self.kept_bytes = 0; // The table forgets all earlier responses at this batch.
            }
            self.turn = source;
            self.window.on_admitted(batch.size);
            self.batches.push_back(batch);
            if self.client.session.is_none() {
                break;
            }
        }
        self.batches.len() > count
    }

    /// Returns the next source with waiting commands, in round-robin order.
    fn next_source(&self) -> Option<Source> {
        let first_after = |last: u64| {
            let mut later = self.backlogged.range(last + 1..).copied();
            later.find(|id| self.sequences[id].has_due()).map(Source::Sequence)
        };
        let calls = self.calls.has_due().then_some(Source::Calls);
        match self.turn {
            Source::Calls => first_after(0).or(calls),
            Source::Sequence(last) => first_after(last).or(calls).or_else(|| first_after(0)),
        }
    }

    /// Sends the batches that are due, and delivers the outcomes that are known.
    fn advance_batches(&mut self, now: Instant, effects: &mut Effects) {
        for batch in &self.batches {
            if let Some(sequence) = batch.source.find(&mut self.sequences) {
                sequence.predecessor = Predecessor::None;
            }
        }
        let mut batches = mem::take(&mut self.batches);
        // Batches get their numbers in order, so a large one is not starved.
        let mut may_number = true;
        batches.retain_mut(|batch| {
            self.send_or_end(batch, now, may_number, effects);
            may_number &= !batch.needs_numbers();
            let is_done = self.deliver(batch, &mut effects.wakers);
            if is_done {
                self.window.on_ended(batch.size);
            }
            !is_done
        });
        self.batches = batches;
    }

    fn send_or_end(
        &mut self,
        batch: &mut Batch<F>,
        now: Instant,
        may_number: bool,
        effects: &mut Effects,
    ) {
        let Some(due_at) = batch.due_at() else { return };
        let predecessor = match (batch.source, batch.source.find(&mut self.sequences)) {
            (Source::Calls, _) if self.calls.any_waits(batch.calls()) => Predecessor::None,
            (_, Some(sequence)) if !sequence.is_broken => sequence.predecessor,
            (_, Some(broken)) => return batch.end(&mut self.client, broken.interruption.clone()),
            (_, None) => return batch.give_up(&mut self.client), // No caller is left.
        };
        if batch.deadline <= now {
            return batch.give_up(&mut self.client);
        }
        let is_retry = batch.has_failed();
        if due_at > now || (is_retry && self.retry_at > Some(now)) {
            return;
        }
        let in_flight = self.window.commands();
        if let Some(attempt) = batch.send(&mut self.client, now, predecessor, may_number, in_flight)
        {
            effects.attempts.push(attempt);
            if is_retry {
                self.retry_at = self.retry_at.and(Some(now + RETRY_AFTER));
            }
        }
    }

    /// Passes the new outcomes of a batch to its callers. Returns whether they were its last ones.
    fn deliver(&mut self, batch: &mut Batch<F>, wakers: &mut Vec<Waker>) -> bool {
        match (batch.source, batch.source.find(&mut self.sequences)) {
            (Source::Calls, _) => {
                batch.take_outcomes(|calls, position, outcome| {
                    self.calls.deliver(calls[position], outcome, &self.window, wakers);
                });
                if batch.has_ended() {
                    self.calls.on_answered(batch.size.commands);
                }
            }
            (_, None) => {}
            (_, Some(sequence)) if sequence.predecessor == Predecessor::None => {
                batch.take_outcomes(|_, _, outcome| sequence.deliver(outcome, wakers));
                if batch.has_ended() {
                    sequence.admitted -= batch.size.commands;
                } else {
                    sequence.predecessor = batch.as_predecessor();
                }
            }
            (_, Some(sequence)) => {
                if sequence.predecessor != Predecessor::Unsent {
                    sequence.predecessor = batch.as_predecessor();
                }
                return false;
            }
        }
        batch.has_ended()
    }

    fn next_poll(&mut self, now: Instant, effects: &mut Effects) -> NextPoll {
        let backlogged = || self.backlogged.iter().map(|id| &self.sequences[id]);
        let first_deadline = backlogged().filter_map(Sequenced::first_deadline);
        let first_deadline = first_deadline.chain(self.calls.first_deadline()).min();
        let has_room = self.window.room() > 0 && !self.batches.iter().any(Batch::needs_numbers);
        let has_refusals = backlogged().any(Sequenced::has_refusals);
        if self.calls.needs_turn() || has_refusals || (has_room && self.next_source().is_some()) {
            return NextPoll::AfterYield;
        }
        let needed = self.window.time_needed();
        let refusal_at = first_deadline.map(|at| now + at.since(now).saturating_sub(needed));
        let timers = self.batches.iter().filter_map(|batch| batch.timer(now, self.retry_at));
        if let Some(at) = timers.chain(refusal_at).chain(self.calls.lingers_until()).min() {
            return NextPoll::At(at);
        }
        if !self.batches.is_empty() {
            return NextPoll::AfterReply;
        }
        // Most sessions of a host stay idle.
        self.batches = VecDeque::new();
        self.calls.free_buffers();
        let has_large_responses = self.can_close && self.kept_bytes >= KEPT_BYTES_MAX;
        match self.client.heard_at.filter(|_| has_large_responses) {
            Some(heard_at) if now < heard_at + IDLE_TIME => {
                return NextPoll::At(heard_at + IDLE_TIME);
            }
            Some(_) => effects.closing = self.close(),
            None => {}
        }
        NextPoll::Never
    }

    fn position_of(&self, batch: u64) -> usize {
        self.batches.binary_search_by_key(&batch, |batch| batch.id).expect("it awaits a reply")
    }
}

impl Source {
    /// Returns the list or the stream, unless its caller has left.
    fn find<F>(self, sequences: &mut BTreeMap<u64, Sequenced<F>>) -> Option<&mut Sequenced<F>> {
        let Self::Sequence(id) = self else { return None };
        sequences.get_mut(&id)
    }
}

#[cfg(test)]
mod tests;
