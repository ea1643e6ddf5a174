mod faults;
mod load;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Wake;

use kontiki_core::{Entry, Index, Payload, Term};

use super::*;
use crate::sessions::linger::Callers;
use crate::sessions::{Admission, Head, Sessions};

const CALL_TIMEOUT: Duration = Duration::from_secs(7);
const MILLI: Duration = Duration::from_millis(1);

fn queue() -> Queue<NoAnswer> {
    Queue::new(Linger::new(Callers::Local), CALL_TIMEOUT)
}

/// Returns commands that are their own numbers.
fn submission(numbers: impl IntoIterator<Item = u64>, format: u8, now: Instant) -> Submission {
    let mut commands = Commands::default();
    for number in numbers {
        commands.append(&mut Commands::one(&[], &number.to_le_bytes()));
    }
    Submission { commands, format, deadline: now + CALL_TIMEOUT }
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
            Admission::Answered(answer) => answer,
            Admission::New(run) => {
                self.executed.push(number_in(command));
                let mut answer = None;
                run.end(bytes.slice_ref(command), Vec::new(), |only| answer = Some(only));
                answer.expect("one command has one answer")
            }
        }
    }

    /// Applies the entries of an attempt, and replies.
    fn serve(&mut self, queue: &mut Queue<NoAnswer>, now: Instant, attempt: &Attempt) {
        let results = attempt.entries.iter().map(|entry| Ok(self.apply(entry))).collect();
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
fn settle(queue: &mut Queue<NoAnswer>, now: Instant) -> (Effects, NextPoll) {
    let mut effects = Effects::default();
    let mut polls = (0..100).map(|_| queue.poll(now, &mut effects));
    let next = polls.find(|next| *next != NextPoll::AfterYield).expect("the queue does not spin");
    assert!(!matches!(next, NextPoll::At(at) if at <= now), "the timer is in the future");
    effects.wakers.drain(..).for_each(Waker::wake);
    (effects, next)
}

/// Returns a queue with an open session.
fn opened(group: &mut Group) -> Queue<NoAnswer> {
    let mut queue = queue();
    let (id, _) = queue.submit(submission([0], 4, Instant(0)), Waker::noop());
    while let Some(attempt) = settle(&mut queue, Instant(0)).0.attempts.pop() {
        group.serve(&mut queue, Instant(0), &attempt);
    }
    queue.release(id);
    queue
}

#[test]
fn while_all_attempts_fail_one_batch_retries_in_each_pause() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    let mut now = Instant(0);
    let mut attempts = Vec::new();
    for number in 1..=5 {
        queue.submit(submission([number], 4, now), Waker::noop());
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
    queue.extend(list, submission(1..=2, 4, Instant(0)));
    let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    let results = vec![Ok(group.apply(&attempt.entries[0])), Err(NoAnswer::Unknown)];
    queue.on_reply(Instant(0), attempt.batch, results, ApplyTimes::default());
    settle(&mut queue, Instant(0));
    let mut outcomes = Vec::new();
    assert!(queue.poll_outcomes(list, Waker::noop(), |it| outcomes.push(it)).is_ready());
    assert_eq!(outcomes, [Ok(Outcome::Executed(1_u64.to_le_bytes().to_vec().into()))]);
}

#[test]
fn commands_keep_their_room_in_the_window_until_their_reply_although_their_caller_has_left() {
    let mut group = Group::default();
    let mut queue = opened(&mut group);
    let list = queue.open_sequence(Sequence::List, NoAnswer::Overloaded);
    queue.extend(list, submission(1..=1000, 4, Instant(0)));
    let attempt = settle(&mut queue, Instant(0)).0.attempts.remove(0);
    queue.release(list);
    queue.submit(submission([1001], 4, Instant(0)), Waker::noop());
    assert!(settle(&mut queue, Instant(0)).0.attempts.is_empty());
    group.serve(&mut queue, Instant(0), &attempt);
    let attempts = settle(&mut queue, Instant(0)).0.attempts;
    assert_eq!(Vec::from_iter(attempts.iter().map(|it| number_in(&it.entries[0]))), [1001]);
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
        queue.set_lifetime(Client::LIFETIME, can_close);
        let commands = Commands::one(&[], &vec![0; bytes]);
        queue.submit(Submission { commands, ..submission([], 4, Instant(0)) }, Waker::noop());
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
    for (idle, is_replaced) in [(Client::LIFETIME / 3, false), (Client::LIFETIME * 2 / 3, true)] {
        let mut queue = opened(&mut Group::default());
        let now = Instant(0) + idle;
        queue.submit(submission([1], 4, now), Waker::noop());
        assert_eq!(settle(&mut queue, now).0.attempts[0].has_commands, !is_replaced);
    }
}
