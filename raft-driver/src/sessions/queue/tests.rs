mod batch;
mod faults;
mod load;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Wake;

use kontiki_core::{Entry, Index, Payload, Term};

use super::session::{IDLE_TIME, KEPT_BYTES_MAX};
use super::*;
use crate::sessions::linger::Callers;
use crate::sessions::{Freshness, Head, Sessions};

const CALL_TIMEOUT: Duration = Duration::from_secs(7);
const MILLI: Duration = Duration::from_millis(1);

type Queue = super::Queue<NoAnswer, Mailbox>;

/// Receives the outcome of a single call. Its caller leaves by dropping the other clone.
#[derive(Clone, Default)]
struct Mailbox(Rc<RefCell<Option<CommandResult<NoAnswer>>>>);

impl Caller for Mailbox {
    type Failure = NoAnswer;

    fn open(&self) -> usize {
        1
    }

    fn collect(&mut self, _: CommandResult<NoAnswer>) {
        unreachable!("it has one command");
    }

    fn take_back(&mut self, _: Commands) {
        unreachable!("it has one command");
    }

    fn has_left(&self) -> bool {
        Rc::strong_count(&self.0) == 1
    }
}

/// Submits a single call.
#[must_use]
fn call(queue: &mut Queue, submission: Submission) -> Mailbox {
    let mailbox = Mailbox::default();
    queue.submit(submission, mailbox.clone());
    mailbox
}

fn queue() -> Queue {
    Queue::new(Linger::new(Callers::Local), CALL_TIMEOUT)
}

/// Returns commands that are their own numbers.
fn submission(numbers: impl IntoIterator<Item = u64>, frames: Frames, now: Instant) -> Submission {
    let mut commands = Commands::default();
    for number in numbers {
        commands.append(&mut Commands::one(&[], &number.to_le_bytes()));
    }
    Submission { commands, frames, deadline: now + CALL_TIMEOUT }
}

/// A session table, and the commands that it has executed. A response repeats its command.
#[derive(Default)]
struct Group {
    table: Sessions,
    last: u64,
    executed: Vec<u64>,
}

impl Group {
    fn apply(&mut self, bytes: &Bytes) -> Answer {
        self.last += 1;
        let payload = Payload::Command(bytes.clone());
        let entry = Entry { index: Index(self.last), term: Term(1), payload };
        let Some((head, command)) = Head::decode_of_app(bytes) else {
            let answer = self.table.apply(&entry, |_, _| Err("it is no command"));
            return answer.expect("applied").expect("it has an answer");
        };
        match self.table.admit(&entry, head) {
            Freshness::Answered(answer) => answer,
            Freshness::New(run) => {
                self.executed.push(number_in(command));
                let mut answer = None;
                run.end(bytes.slice_ref(command), Vec::new(), |only| answer = Some(only));
                answer.expect("one command has one answer")
            }
        }
    }

    /// Applies the entries of an attempt, and replies.
    fn serve(&mut self, queue: &mut Queue, now: Instant, attempt: &Attempt) {
        let results = attempt.proposal.entries.iter().map(|entry| Ok(self.apply(entry))).collect();
        queue.on_reply(now, attempt.batch, results, ApplyTimes::default());
    }
}

fn number_in(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*bytes.last_chunk().expect("a number"))
}

/// Notes that a caller was woken.
#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

/// Polls the queue until it waits, wakes its callers, and returns its attempts.
fn settle(queue: &mut Queue, now: Instant) -> (Effects<NoAnswer, Mailbox>, NextPoll) {
    let mut effects = Effects::default();
    let mut polls = (0..100).map(|_| queue.poll(now, &mut effects));
    let next = polls.find(|next| *next != NextPoll::AfterYield).expect("the queue does not spin");
    assert!(!matches!(next, NextPoll::At(at) if at <= now), "the timer is in the future");
    effects.wakers.drain(..).for_each(Waker::wake);
    for (mailbox, outcome) in effects.outcomes.drain(..) {
        assert_eq!(mailbox.0.replace(Some(outcome)), None, "a call has one outcome");
    }
    (effects, next)
}

/// Returns a queue with an open session.
fn opened(group: &mut Group) -> Queue {
    let mut queue = queue();
    let _call = call(&mut queue, submission([0], Frames::OfApp, Instant(0)));
    while let Some(attempt) = settle(&mut queue, Instant(0)).0.attempts.pop() {
        group.serve(&mut queue, Instant(0), &attempt);
    }
    queue
}

#[test]
fn while_all_attempts_fail_one_batch_retries_in_each_pause() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    let mut now = Instant(0);
    let mut attempts = Vec::new();
    let mut calls = Vec::new();
    for number in 1..=5 {
        calls.push(call(&mut queue, submission([number], Frames::OfApp, now)));
        attempts.extend(settle(&mut queue, now).0.attempts);
    }
    assert_eq!(attempts.len(), 5);
    for _ in 0..3 {
        for attempt in attempts {
            queue.on_reply(
                now,
                attempt.batch,
                vec![Err(NoAnswer::LeaderChanged)],
                ApplyTimes::default(),
            );
        }
        now = now + RETRY_AFTER;
        attempts = settle(&mut queue, now).0.attempts;
        assert_eq!(attempts.len(), 1);
    }
    group.serve(&mut queue, now, &attempts[0]);
    now = now + RETRY_AFTER / 2;
    assert_eq!(settle(&mut queue, now).0.attempts.len(), 4, "all follow the first success");
}

#[test]
fn the_executed_part_of_a_batch_is_delivered_before_the_rest_is_retried() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    let list = queue.open_sequence(Sequence::List, NoAnswer::Overloaded);
    queue.extend(list, submission(1..=2, Frames::OfApp, Instant(0)), Mailbox::default());
    let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    let results = vec![Ok(group.apply(&attempt.proposal.entries[0])), Err(NoAnswer::Unknown)];
    queue.on_reply(Instant(0), attempt.batch, results, ApplyTimes::default());
    settle(&mut queue, Instant(0));
    let first = Ok(1_u64.to_le_bytes().to_vec().into());
    assert_eq!(queue.poll_outcomes(list, Waker::noop()), Poll::Ready(vec![first]));
}

#[test]
fn commands_keep_their_room_in_the_window_until_their_reply_although_their_caller_has_left() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    let list = queue.open_sequence(Sequence::List, NoAnswer::Overloaded);
    queue.extend(list, submission(1..=1000, Frames::OfApp, Instant(0)), Mailbox::default());
    let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    queue.release(list);
    let _call = call(&mut queue, submission([1001], Frames::OfApp, Instant(0)));
    assert!(settle(&mut queue, Instant(0)).0.attempts.is_empty());
    group.serve(&mut queue, Instant(0), &attempt);
    let attempts = settle(&mut queue, Instant(0)).0.attempts;
    assert_eq!(
        Vec::from_iter(attempts.iter().map(|it| number_in(&it.proposal.entries[0]))),
        [1001]
    );
}

#[test]
fn an_idle_session_closes_only_if_it_has_large_responses_and_the_group_can_close_it() {
    for (bytes, can_close, closes) in [
        (KEPT_BYTES_MAX, true, true),
        (KEPT_BYTES_MAX - 1, true, false),
        (KEPT_BYTES_MAX, false, false),
    ] {
        let mut group = Group::default();
        let mut queue = opened(&mut group);
        queue.session.set_terms(Instant(0), Terms { can_close, ..Terms::default() });
        let commands = Commands::one(&[], &vec![0; bytes]);
        let _call =
            call(&mut queue, Submission { commands, ..submission([], Frames::OfApp, Instant(0)) });
        let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
        group.serve(&mut queue, Instant(0), &attempt);
        assert_eq!(settle(&mut queue, Instant(0) + IDLE_TIME / 2).0.closing, None);
        let (effects, next) = settle(&mut queue, Instant(0) + IDLE_TIME);
        assert_eq!(next, NextPoll::Never);
        effects.closing.inspect(|closing| drop(group.apply(closing)));
        assert_eq!(group.table.response_bytes(), if closes { 0 } else { bytes as u64 });
    }
}

#[test]
fn a_session_that_may_expire_before_a_retry_is_replaced() {
    for (idle, is_replaced) in [(LIFETIME / 3, false), (LIFETIME * 2 / 3, true)] {
        let mut queue = opened(&mut Group::default());
        let now = Instant(0) + idle;
        let _call = call(&mut queue, submission([1], Frames::OfApp, now));
        assert_eq!(settle(&mut queue, now).0.attempts[0].proposal.has_commands, !is_replaced);
    }
}

#[test]
fn cancelled_calls_are_neither_sent_nor_kept_while_the_window_is_full() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    let list = queue.open_sequence(Sequence::List, NoAnswer::Overloaded);
    queue.extend(list, submission([0; 128], Frames::OfApp, Instant(0)), Mailbox::default());
    let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    let calls = (1..=100_000)
        .map(|number| (number, call(&mut queue, submission([number], Frames::OfApp, Instant(0)))));
    let _kept = Vec::from_iter(calls.filter(|(number, _)| [7, 9, 99_999].contains(number)));
    let waiting: usize = queue.calls.waiting.iter().map(|piece| piece.callers.len()).sum();
    assert!(waiting < 2048, "{waiting} calls wait");

    group.serve(&mut queue, Instant(0), &attempt);
    let attempts = settle(&mut queue, Instant(0) + LINGER_MAX).0.attempts;
    let sent =
        attempts.iter().flat_map(|attempt| &attempt.proposal.entries).map(|entry| number_in(entry));
    assert_eq!(Vec::from_iter(sent), [7, 9, 99_999]);
}

#[test]
fn a_batch_waits_for_most_of_the_answered_callers_across_a_network() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    queue.calls.linger = Linger::new(Callers::Remote);
    let mut calls = Vec::from_iter(
        (0..16).map(|_| call(&mut queue, submission([0], Frames::OfApp, Instant(0)))),
    );
    let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    group.serve(&mut queue, Instant(0), &attempt);
    settle(&mut queue, Instant(0));
    let next = (0..16).find_map(|_| {
        calls.push(call(&mut queue, submission([0], Frames::OfApp, Instant(0))));
        settle(&mut queue, Instant(0)).0.attempts.pop()
    });
    assert_eq!(next.map(|attempt| attempt.proposal.entries.len()), Some(12));
}

#[test]
fn answered_callers_that_return_over_several_yields_share_one_batch() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    let mut calls = Vec::from_iter(
        (0..16).map(|_| call(&mut queue, submission([0], Frames::OfApp, Instant(0)))),
    );
    let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    group.serve(&mut queue, Instant(0), &attempt);
    let mut effects = Effects::default();
    for _ in 0..10 {
        assert_eq!(queue.poll(Instant(0), &mut effects), NextPoll::AfterYield);
        calls.push(call(&mut queue, submission([0], Frames::OfApp, Instant(0))));
    }
    assert_eq!(settle(&mut queue, Instant(0)).0.attempts[0].proposal.entries.len(), 10);
}

#[test]
fn a_batch_whose_session_has_expired_is_sent_as_soon_as_a_later_one_frees_its_room() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    queue.window.grow(Instant(0), 1024);
    let send = |queue: &mut Queue, numbers: Range<u64>| {
        let list = queue.open_sequence(Sequence::List, NoAnswer::Overloaded);
        queue.extend(list, submission(numbers, Frames::OfMachine, Instant(0)), Mailbox::default());
        settle(queue, Instant(0)).0.attempts.remove(0)
    };
    let early = send(&mut queue, 1..501);
    let mut later = send(&mut queue, 501..1011);
    group.table = Sessions::default();
    for _ in ["expired", "opened"] {
        group.serve(&mut queue, Instant(0), &later);
        later = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    }
    send(&mut queue, 1011..1111);
    group.serve(&mut queue, Instant(0), &early);
    assert!(settle(&mut queue, Instant(0)).0.attempts.is_empty(), "the table is full");
    group.serve(&mut queue, Instant(0), &later);
    let attempts = settle(&mut queue, Instant(0)).0.attempts;
    assert_eq!(Vec::from_iter(attempts.iter().map(|it| it.batch)), [early.batch]);
}
