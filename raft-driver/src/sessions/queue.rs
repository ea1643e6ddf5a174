//! The send queue of a session, as in Kafka's idempotent producer. It decides batching, admission, order
//! and retries for a node, a remote and a caller alike. Only Kontiki's own crates need it.
//!
//! ```text
//!   calls, lists, streams ──▶ waiting ──admit──▶ batches, numbered and in flight ──▶ outcomes
//!                                │                  ▲                │
//!                 refused or cancelled              └─ resend after a failure
//! ```
//! 1. **Waiting.** `execute` encodes its command, and [submits](Queue::submit) it. Until its admission, it is
//!    certainly not executed if its caller leaves. It is refused once its deadline is nearer than the time that
//!    recent commands have needed. In a busy session, single `calls` linger for up to 2 ms, to share a batch.
//!    The calls go in order, unless their callers are about to give up (`haste`).
//! 2. **Admission.** The `window` limits the commands in flight to about 50 ms of work for `apply`. It begins
//!    small, as in TCP's slow start, and is one command from a missed deadline to the next answer. The sources
//!    take turns to fill a batch, and each is charged the time of its own commands (`budget`). The single calls
//!    together are one source, and each stream is another (`sequences`). A list begins among the single calls. If
//!    only a part of it has room, its caller gets the rest back, and continues it as a source of its own.
//! 3. **Attempts.** A `batch` takes a range of numbers from the `session`, which it opens if there is none.
//!    It keeps them until that session expires, so the session table executes each command once. In a list or a
//!    stream, each command names the one before it, and the table of an `App` enforces that order.
//! 4. **Retries.** An attempt can fail, as when the leader changes or a replica sheds load. The batch then sends
//!    its open commands again while any of them has a caller, and a list or a stream resumes at its first gap.
//!    While all attempts fail, only one batch retries in each pause of 20 ms. A final failure ends its command,
//!    and in a stream all later ones.
//! 5. **Outcomes.** By its deadline, each command is *executed*, *not executed*, or *unknown* if the log may
//!    hold it. A poll hands out the outcomes of single calls, and wakes the lists and streams that have some.
//!
//! The queue does no I/O, and reads no clock. Its owner calls [`Queue::poll`] after a submission, after a
//! reply, and at the time that the last poll has named. It proposes the attempts that come out, and passes
//! each reply to [`Queue::on_reply`].

mod batch;
mod budget;
mod calls;
mod haste;
mod sequences;
mod session;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::ops::Range;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Instant;

use super::Answer;
pub use super::commands::Commands;
pub use super::failure::{CommandResult, Failure, NoAnswer, Progress, RETRY_AFTER, Retry};
pub use super::frame::CommandId;
use super::linger::{LINGER_MAX, Linger};
pub use batch::Batch;
pub use budget::CommandTime;
use calls::{Calls, Piece};
pub use sequences::Sequence;
use sequences::{Predecessor, Sequenced};
pub use session::{ClientSession, LIFETIME, TICK, Terms};
pub use window::ApplyTimes;
use window::Window;

/// The commands of one session, from their call to their outcome.
pub struct Queue<F, C> {
    pub session: ClientSession,
    window: Window,
    calls: Calls<C>,
    sequences: BTreeMap<u64, Sequenced<F, C>>,
    /// The ids of those that may have waiting commands. A poll ignores the others.
    backlogged: BTreeSet<u64>,
    /// The source that has had the last turn.
    turn: u64,
    /// In the order of their admission.
    admitted: VecDeque<Admitted<F, C>>,
    /// The newest id of a batch or a sequence.
    last_id: u64,
    /// The earliest time of the next retry, if the last attempt has got no answer.
    retry_at: Option<Instant>,
    /// True if a batch opens the session, or waits for room in the table. Later batches then wait too, so
    /// that a large one is not starved, and no further one is admitted.
    is_blocked: bool,
}

/// Commands of one caller that have no numbers yet.
pub struct Submission {
    pub commands: Commands,
    pub frames: Frames,
    pub deadline: Instant,
}

/// The kind of frames that the state machine of a session reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frames {
    /// Frames without an order, for a state machine with sessions.
    OfMachine,
    /// Frames that name the command before them, and of which more may be in flight.
    OfApp,
}

/// The owner's handle of a call, or of a list or a stream.
pub trait Caller {
    type Failure;

    /// Returns true once a call is cancelled. It is then not admitted.
    fn has_left(&self) -> bool;

    /// Returns the number of its commands that have no outcome. Only the beginning of a list has several.
    fn open(&self) -> usize;

    /// Takes an outcome that is not the last. The last one is among the [effects](Effects::outcomes).
    fn collect(&mut self, outcome: CommandResult<Self::Failure>);

    /// Takes the last commands of a list back, because the window has no room for them.
    fn take_back(&mut self, rest: Commands);
}

/// The effects of a [poll](Queue::poll).
pub struct Effects<F, C> {
    /// To be proposed in this order.
    pub attempts: Vec<Attempt>,
    /// The single calls that have ended.
    pub outcomes: Vec<(C, CommandResult<F>)>,
    /// The lists and streams that have new outcomes.
    pub wakers: Vec<Waker>,
    /// The entry that closes an idle session with large responses. One attempt is enough.
    pub closing: Option<Bytes>,
}

/// Entries to propose once. The owner must [reply](Queue::on_reply) by the deadline.
pub struct Attempt {
    pub batch: u64,
    pub proposal: Proposal,
    pub deadline: Instant,
}

/// The entries of one attempt, on their whole way to the log.
#[derive(Default)]
pub struct Proposal {
    pub entries: Vec<Bytes>,
    /// False for the entries of the engine itself, such as an opening, which are never refused for overload.
    pub has_commands: bool,
    /// True once the entries have reached the replica of another process.
    pub is_relayed: bool,
    /// The time for which the replica may still hold the entries for a group commit.
    pub linger: Duration,
    /// The work for `apply` behind which they would come too late, so that a replica sheds them.
    pub backlog_max: Option<Duration>,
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

/// The source that the single calls are together. Each other source is the id of a sequence.
const CALLS: u64 = 0;

/// A batch that has its place in the window.
struct Admitted<F, C> {
    id: u64,
    source: u64,
    batch: Batch<F>,
    /// The calls that have no outcome yet. Empty for a sequence.
    callers: VecDeque<C>,
    /// The number of its commands, and their size.
    size: (usize, usize),
    linger: Duration,
    deadline: Instant,
    state: State<F>,
}

enum State<F> {
    Due,
    /// The time of the attempt, and the number of commands that all batches had then.
    Sent(Instant, usize),
    Failed(Instant, F),
}

impl Proposal {
    /// Returns the proposal of entries that belong to no batch.
    pub fn of_entries(entries: Vec<Bytes>) -> Self {
        Self { entries, linger: LINGER_MAX, ..Self::default() }
    }

    /// Returns whether a replica may refuse the entries because of its backlog.
    pub fn is_sheddable(&self) -> bool {
        self.has_commands && self.backlog_max.is_some()
    }
}

impl Submission {
    fn split_to(&mut self, len: usize) -> Self {
        Self { commands: self.commands.split_to(len), ..*self }
    }
}

impl<F, C> Default for Effects<F, C> {
    fn default() -> Self {
        Self { attempts: Vec::new(), outcomes: Vec::new(), wakers: Vec::new(), closing: None }
    }
}

impl<F: Failure, C: Caller<Failure = F>> Queue<F, C> {
    pub fn new(linger: Linger, call_timeout: Duration) -> Self {
        Self {
            session: ClientSession::default(),
            window: Window::new(call_timeout),
            calls: Calls::new(linger),
            sequences: BTreeMap::new(),
            backlogged: BTreeSet::new(),
            turn: CALLS,
            admitted: VecDeque::new(),
            last_id: CALLS,
            retry_at: None,
            is_blocked: false,
        }
    }

    /// Adds a call with one command, or with the first commands of a list. Returns whether the queue needs a poll now.
    #[inline]
    pub fn submit(&mut self, submission: Submission, caller: C) -> bool {
        // The deadline tells when the call began, which saves a reading of the clock.
        let began = Instant(0) + submission.deadline.since(Instant(0) + self.window.call_timeout);
        self.calls.submit(submission, began, caller)
    }

    /// Notes that the caller of a single call with this deadline has given up.
    pub fn on_left(&mut self, now: Instant, deadline: Instant) {
        self.calls.haste.on_left(self.window.age(now, deadline), self.calls.linger.in_flight);
    }

    /// Begins a list or a stream, and returns its id. After a failure that breaks it, its commands fail with
    /// `interruption`.
    pub fn open_sequence(&mut self, sequence: Sequence, interruption: F) -> u64 {
        self.last_id += 1;
        self.sequences.insert(self.last_id, Sequenced::new(sequence, interruption));
        self.last_id
    }

    /// Adds up to 1,024 commands to a list or a stream. The queue then needs a poll.
    pub fn extend(&mut self, id: u64, submission: Submission, caller: C) {
        let Some(sequence) = self.sequences.get_mut(&id) else { return };
        sequence.caller.get_or_insert(caller);
        sequence.waiting.push_back(submission);
        self.backlogged.insert(id);
    }

    /// Returns the number of commands that a stream should have in the queue: its share of the window, or
    /// all that others do not use.
    pub fn share(&self, id: u64) -> usize {
        let own = self.sequences.get(&id).map_or(0, |own| own.admitted);
        let others = self.window.used - own;
        let has_calls = self.calls.linger.in_flight > 0 || !self.calls.waiting.is_empty();
        let sources = 1 + self.backlogged.len() + usize::from(has_calls);
        let size = self.window.size();
        let in_time = own.saturating_add(self.window.budget.room(id, self.work_max()));
        size.saturating_sub(others).max(size / sources).min(in_time).max(1)
    }

    /// Takes the new outcomes of a list or a stream, in their order. It has none after its release.
    pub fn poll_outcomes(&mut self, id: u64, waker: &Waker) -> Poll<Vec<CommandResult<F>>> {
        let Some(sequence) = self.sequences.get_mut(&id) else { return Poll::Ready(Vec::new()) };
        if sequence.outcomes.is_empty() {
            sequence.waker = Some(waker.clone());
            return Poll::Pending;
        }
        Poll::Ready(mem::take(&mut sequence.outcomes))
    }

    /// Notes that the caller of a list or a stream has left. Its waiting commands are never executed.
    pub fn release(&mut self, id: u64) {
        if self.sequences.remove(&id).is_some() {
            self.window.budget.on_released(id);
        }
    }

    /// Visits the callers of the open commands in a batch, each with the positions of its commands among them.
    pub fn visit_callers(&mut self, batch: u64, mut visit: impl FnMut(&mut C, Range<usize>)) {
        let position = self.position_of(batch);
        let Admitted { batch, callers, source, .. } = &mut self.admitted[position];
        if let Some(caller) = self.sequences.get_mut(source).and_then(|list| list.caller.as_mut()) {
            visit(caller, 0..batch.commands.iter().filter(|command| command.is_open()).count());
        }
        let mut commands = batch.commands.iter();
        let mut start = 0;
        for caller in callers {
            let len =
                commands.by_ref().take(caller.open()).filter(|command| command.is_open()).count();
            visit(caller, start..start + len);
            start += len;
        }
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
        let position = self.position_of(batch);
        let Admitted { source, batch, deadline, state, .. } = &mut self.admitted[position];
        let State::Sent(at, in_flight) = *state else { panic!("the batch has no attempt") };
        let time_left = deadline.since(now);
        match results.last() {
            Some(Ok(_)) => {
                if batch.is_numbered() {
                    self.window.charge(*source, results.len(), times);
                    self.window.grow(now, in_flight);
                }
                self.window.on_answered(now, at, times);
            }
            // The log may still hold the commands, so they must not make room for as many others.
            Some(Err(failure)) if time_left <= RETRY_AFTER && failure.retry() == Retry::Needed => {
                self.window.has_timed_out = true;
            }
            _ => {}
        }
        let failure = results.iter().find_map(|result| result.as_ref().err()).cloned();
        if *source == CALLS && failure.as_ref().is_some_and(F::is_overload) {
            self.retry_at = self.retry_at.map(|at| at.max(now + self.calls.haste.retry_pause()));
        }
        *state = failure.map_or(State::Due, |failure| State::Failed(now, failure));
        batch.on_results(&mut self.session, now, results, time_left);

        let source = *source;
        let Some(sequence) = self.sequences.get(&source) else {
            return batch.interrupt(&NoAnswer::Overloaded.into());
        };
        batch.interrupt(&sequence.interruption);
        if batch.has_open_commands() {
            // The table refuses the later batches as early, so no new one should follow them.
            let later = self.admitted.range_mut(position..).filter(|other| other.source == source);
            later.for_each(|other| other.batch.last = None);
        }
    }

    /// Does all that is due.
    pub fn poll(&mut self, now: Instant, effects: &mut Effects<F, C>) -> NextPoll {
        if self.admitted.is_empty() {
            self.session.on_empty(now);
            self.window.on_empty(now);
        }
        self.advance_all(now, effects);
        if self.is_blocked {
            self.advance_all(now, effects); // A later batch may have freed the room in the table.
        }
        let limit = now + self.window.time_needed();
        self.refuse_waiting(limit, NoAnswer::Overloaded.into(), effects);
        self.window.longest_wait = self.longest_wait(now);
        let lingers_until = self.calls.linger.deadline().filter(|_| !self.calls.linger.is_full());
        if self.calls.linger.is_due(now) {
            self.calls.linger.end();
        }
        let linger = lingers_until.map_or(Duration::ZERO, |at| at.since(now));
        while let Some(mut admitted) = self.admit(now, limit, linger) {
            if self.advance(&mut admitted, now, effects) {
                self.admitted.push_back(admitted);
            }
        }
        self.next_poll(now, limit, effects)
    }

    /// Ends all commands, because the owner cannot propose any more. It must not reply to earlier attempts.
    pub fn abort(&mut self, effects: &mut Effects<F, C>) {
        for Admitted { batch, state, .. } in &mut self.admitted {
            let is_in_doubt = matches!(state, State::Sent(..)) && batch.is_numbered();
            let failure = if is_in_doubt { NoAnswer::Unknown } else { NoAnswer::Stopped };
            batch.on_failure(failure.into(), Duration::ZERO);
        }
        let never = Instant(u64::MAX);
        self.advance_all(never, effects);
        self.refuse_waiting(never, NoAnswer::Stopped.into(), effects);
        self.calls.linger.end();
    }

    /// Refuses the waiting commands whose deadlines are not after `limit`.
    fn refuse_waiting(&mut self, limit: Instant, failure: F, effects: &mut Effects<F, C>) {
        self.calls.refuse_until(limit, &failure, effects);
        self.backlogged.retain(|id| {
            let Some(sequence) = self.sequences.get_mut(id) else { return false };
            sequence.refuse_until(limit, &failure, &mut effects.wakers);
            !sequence.waiting.is_empty()
        });
    }

    /// Returns the age of the oldest command that waits for its admission.
    fn longest_wait(&mut self, now: Instant) -> Duration {
        let of_lists = self.backlogged.iter().filter_map(|id| self.sequences[id].waiting.front());
        let first = of_lists.map(|first| first.deadline).chain(self.calls.first_deadline()).min();
        first.map_or(Duration::ZERO, |deadline| self.window.age(now, deadline))
    }

    fn work_max(&self) -> Duration {
        self.window.work_max(self.admitted.front().map(|oldest| oldest.source))
    }

    /// Fills a batch from the next source that has room in the window, and commands that are due.
    fn admit(&mut self, now: Instant, limit: Instant, linger: Duration) -> Option<Admitted<F, C>> {
        let room = self.window.room();
        if self.is_blocked || room == 0 {
            return None;
        }
        let work_max = self.work_max();
        let later = self.backlogged.range(self.turn + 1..);
        let mut sources = later.chain([&CALLS]).chain(self.backlogged.range(..=self.turn));
        let (source, kind, Piece { submission, callers }) = sources.find_map(|source| {
            let room = room.min(self.window.budget.room(*source, work_max));
            if room == 0 {
                return None;
            }
            let Some(sequence) = self.sequences.get_mut(source) else {
                let piece = self.calls.take(now, &self.window, room)?;
                let has_lists = piece.callers.len() < piece.submission.commands.len();
                return Some((
                    CALLS,
                    if has_lists { Sequence::List } else { Sequence::Independent },
                    piece,
                ));
            };
            let submission = sequence.take(room, limit)?;
            Some((*source, sequence.kind, Piece { submission, callers: VecDeque::new() }))
        })?;
        let Submission { commands, frames, deadline } = submission;
        let size = (commands.len(), commands.size_bytes());
        self.window.used += size.0;
        self.window.used_bytes += size.1;
        // A source that only uses its own part takes no turn. Otherwise it would always restart the round.
        if self.window.budget.work() < work_max {
            self.turn = source;
        }
        self.window.budget.on_admitted(source, size.0);
        self.last_id += 1;
        let id = self.last_id;
        let batch = Batch::new(commands, frames, kind);
        let linger = if source == CALLS { linger } else { LINGER_MAX };
        Some(Admitted { id, source, batch, callers, size, linger, deadline, state: State::Due })
    }

    fn advance_all(&mut self, now: Instant, effects: &mut Effects<F, C>) {
        let mut all = mem::take(&mut self.admitted);
        self.is_blocked = false;
        for admitted in &all {
            if let Some(sequence) = self.sequences.get_mut(&admitted.source) {
                sequence.predecessor = Predecessor::None;
            }
        }
        all.retain_mut(|admitted| self.advance(admitted, now, effects));
        self.admitted = all;
    }

    /// Sends a batch if it is due, and delivers its known outcomes. Returns whether it has further ones.
    fn advance(
        &mut self,
        admitted: &mut Admitted<F, C>,
        now: Instant,
        effects: &mut Effects<F, C>,
    ) -> bool {
        self.send_or_end(admitted, now, effects);
        let Admitted { source, batch, callers, size: (len, size_bytes), .. } = admitted;
        self.is_blocked |= !batch.is_numbered() && batch.has_open_commands();
        let mut sequence = self.sequences.get_mut(source);
        let predecessor = sequence.as_ref().map_or(Predecessor::None, |list| list.predecessor);
        while predecessor == Predecessor::None
            && let Some(outcome) = batch.take_outcome(&mut self.session)
        {
            match &mut sequence {
                Some(sequence) => sequence.deliver(outcome, &mut effects.wakers),
                None => self.calls.deliver(callers, outcome, effects),
            }
        }
        if !batch.commands.is_empty() {
            if let Some(sequence) = sequence.filter(|_| predecessor != Predecessor::Blocking) {
                sequence.predecessor = batch.last.map_or(Predecessor::Blocking, Predecessor::Sent);
            }
            return true;
        }
        self.window.used -= *len;
        self.window.used_bytes -= *size_bytes;
        self.window.budget.on_ended(*source, *len);
        match sequence {
            Some(sequence) => sequence.admitted -= *len,
            None if *source == CALLS => self.calls.linger.on_answered(*len),
            None => {}
        }
        false
    }

    fn send_or_end(
        &mut self,
        admitted: &mut Admitted<F, C>,
        now: Instant,
        effects: &mut Effects<F, C>,
    ) {
        let Some(due_at) = self.due_at(admitted) else { return };
        let Admitted { id, source, batch, callers, linger, deadline, state, .. } = admitted;
        let sequence = self.sequences.get(source);
        if let Some(broken) = sequence.filter(|sequence| sequence.is_broken) {
            return batch.on_failure(broken.interruption.clone(), Duration::ZERO);
        }
        let has_caller = sequence.is_some() || !callers.iter().all(Caller::has_left);
        if *deadline <= now || !has_caller {
            // A failure that puts some commands in doubt does not apply to the others.
            let failure = match state {
                State::Failed(_, failure) if failure.retry() == Retry::Useful => failure.clone(),
                _ => NoAnswer::Overloaded.into(),
            };
            return batch.on_failure(failure, Duration::ZERO);
        }
        let earlier = match sequence.map(|sequence| sequence.predecessor) {
            _ if due_at > now || (self.is_blocked && !batch.is_numbered()) => return,
            Some(Predecessor::Blocking) => return,
            Some(Predecessor::Sent(earlier)) => Some(earlier),
            Some(Predecessor::None) | None => None,
        };
        let Some(entries) = batch.send(&mut self.session, now, earlier) else { return };
        if let State::Failed(..) = mem::replace(state, State::Sent(now, self.window.used)) {
            self.retry_at = self.retry_at.and(Some(now + RETRY_AFTER));
        }
        let age = self.window.age(now, *deadline);
        let backlog_max = self.calls.haste.backlog_max(age).filter(|_| *source == CALLS);
        let has_commands = batch.is_numbered();
        let linger = mem::take(linger);
        let proposal = Proposal { entries, has_commands, is_relayed: false, linger, backlog_max };
        effects.attempts.push(Attempt { batch: *id, proposal, deadline: *deadline });
    }

    /// Returns the time of the next attempt of a batch, unless one is in flight or all commands have ended.
    fn due_at(&self, admitted: &Admitted<F, C>) -> Option<Instant> {
        let due_at = match admitted.state {
            State::Due => Instant(0),
            State::Sent(..) => return None,
            State::Failed(at, _) => (at + RETRY_AFTER).max(self.retry_at.unwrap_or(at)),
        };
        admitted.batch.has_open_commands().then_some(due_at)
    }

    fn next_poll(&mut self, now: Instant, limit: Instant, effects: &mut Effects<F, C>) -> NextPoll {
        let should_yield = self.calls.linger.awaits_callers() || self.calls.linger.is_released();
        self.calls.linger.begin_turn();
        if should_yield {
            return NextPoll::AfterYield;
        }
        let of_lists = self.backlogged.iter().filter_map(|id| self.sequences[id].next_deadline());
        let of_calls = self.calls.waiting.front().map(|first| first.submission.deadline);
        let refusals = of_lists.chain(of_calls).map(|deadline| now + deadline.since(limit));
        let attempts = self.admitted.iter().filter_map(|admitted| {
            let due_at = self.due_at(admitted)?;
            Some(if due_at > now { due_at.min(admitted.deadline) } else { admitted.deadline })
        });
        if let Some(at) = attempts.chain(refusals).chain(self.calls.linger.deadline()).min() {
            return NextPoll::At(at);
        }
        if !self.admitted.is_empty() {
            return NextPoll::AfterReply;
        }
        // Most sessions of a host stay idle.
        self.admitted = VecDeque::new();
        self.calls.waiting = VecDeque::new();
        match self.session.closes_at() {
            Some(at) if now < at => return NextPoll::At(at),
            Some(_) => effects.closing = self.session.close(),
            None => {}
        }
        NextPoll::Never
    }

    fn position_of(&self, batch: u64) -> usize {
        self.admitted.partition_point(|admitted| admitted.id < batch)
    }
}

#[cfg(test)]
mod tests;
