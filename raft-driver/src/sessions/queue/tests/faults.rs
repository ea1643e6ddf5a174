//! Random callers, and a route that loses, delays, cuts, reorders and refuses their attempts.

use proptest::prelude::{any, proptest};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::*;
use crate::threshold::set_shrunk;

/// Commands whose numbers are multiples of this are always refused.
const TOO_LARGE: u64 = 199;

struct Client {
    /// The id of a list or a stream.
    id: u64,
    /// `None` for a list or a stream, and after the release.
    mailbox: Option<Mailbox>,
    kind: Sequence,
    /// The number and the deadline of each command.
    commands: Vec<(u64, Instant)>,
    outcomes: Vec<CommandResult<NoAnswer>>,
    is_woken: Arc<Flag>,
    is_released: bool,
}

struct Run {
    rng: Pcg64,
    now: Instant,
    frames: Frames,
    /// The share of the attempts that fail.
    failures: f64,
    queue: Queue,
    next_poll: NextPoll,
    needs_poll: bool,
    group: Group,
    callers: Vec<Client>,
    last_number: u64,
    attempts: Vec<Attempt>,
    /// The entries of attempts with unknown outcomes, which may still be applied.
    delayed: Vec<Vec<Bytes>>,
}

proptest! {
    #[test]
    fn each_command_has_one_true_outcome_in_time_and_sequences_keep_their_order(seed in any::<u64>()) {
        let mut run = Run::new(seed);
        (0..300).for_each(|_| run.step());
        run.finish();
        run.callers.iter().for_each(|caller| run.check(caller));
    }
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = Pcg64::seed_from_u64(seed);
        set_shrunk(rng.random());
        Self {
            now: Instant(0),
            frames: [Frames::OfMachine, Frames::OfApp, Frames::OfApp][rng.random_range(0..3)],
            failures: [0.0, 0.1, 0.7][rng.random_range(0..3)],
            rng,
            queue: queue(),
            next_poll: NextPoll::Never,
            needs_poll: false,
            group: Group::default(),
            callers: Vec::new(),
            last_number: 0,
            attempts: Vec::new(),
            delayed: Vec::new(),
        }
    }

    fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0..15 => (0..self.rng.random_range(1..20)).for_each(|_| self.call()),
            15..19 => self.open_sequence(),
            19..35 => self.extend_sequence(),
            35..38 => self.release(),
            38..80 if !self.attempts.is_empty() => {
                let at = if self.rng.random_bool(self.failures) { self.attempts.len() } else { 1 };
                let attempt = self.attempts.remove(self.rng.random_range(0..at));
                self.reply(&attempt);
            }
            80..84 => self.apply_delayed(),
            84 if self.failures > 0.0 => self.group.table = Sessions::default(), // All sessions expire.
            _ => {
                let pause = [1, 1, 30, 30, 1500][self.rng.random_range(0..5)];
                self.run_until(self.now + pause * MILLI);
            }
        }
        self.poll();
    }

    fn add_caller(&mut self, id: u64, kind: Sequence, mailbox: Option<Mailbox>) {
        let commands = Vec::new();
        let outcomes = Vec::new();
        let is_woken = Arc::new(Flag(true.into()));
        self.callers.push(Client {
            id,
            mailbox,
            kind,
            commands,
            outcomes,
            is_woken,
            is_released: false,
        });
    }

    fn call(&mut self) {
        self.last_number += 1;
        // The checks of a call may have taken some of its time.
        let mut submission = submission([self.last_number], self.frames, self.now);
        submission.deadline =
            self.now + (CALL_TIMEOUT - [0, 0, 1, 7, 14][self.rng.random_range(0..5)] * MILLI);
        let deadline = submission.deadline;
        let mailbox = Mailbox::default();
        self.needs_poll |= self.queue.submit(submission, mailbox.clone());
        self.add_caller(CALLS, Sequence::Independent, Some(mailbox));
        self.callers.last_mut().expect("added").commands.push((self.last_number, deadline));
    }

    fn open_sequence(&mut self) {
        // Only an `App` has streams.
        let is_stream = self.frames == Frames::OfApp && self.rng.random();
        let kind = if is_stream { Sequence::Stream } else { Sequence::List };
        let id = self.queue.open_sequence(kind, NoAnswer::Stopped);
        self.add_caller(id, kind, None);
    }

    fn extend_sequence(&mut self) {
        let is_open = |it: &&mut Client| it.kind != Sequence::Independent && !it.is_released;
        let skipped = self.rng.random_range(0..3);
        let Some(caller) = self.callers.iter_mut().rev().filter(is_open).nth(skipped) else {
            return;
        };
        let first = self.last_number + 1;
        self.last_number += self.rng.random_range(1..40);
        let submission = submission(first..=self.last_number, self.frames, self.now);
        caller.commands.extend((first..=self.last_number).map(|it| (it, submission.deadline)));
        self.queue.extend(caller.id, submission, Mailbox::default());
        self.needs_poll = true;
    }

    fn release(&mut self) {
        let skipped = self.rng.random_range(0..20);
        if let Some(caller) = self.callers.iter_mut().filter(|it| !it.is_released).nth(skipped) {
            caller.is_released = true;
            match caller.mailbox.take() {
                Some(_) => self.queue.on_left(self.now, caller.commands[0].1),
                None => self.queue.release(caller.id),
            }
        }
    }

    fn reply(&mut self, attempt: &Attempt) {
        let is_too_large = |entry: &Bytes| {
            attempt.proposal.has_commands
                && self.failures > 0.0
                && number_in(entry).is_multiple_of(TOO_LARGE)
        };
        let len = attempt.proposal.entries.len();
        let (answered, applied, rest) = match self.rng.random_bool(self.failures) {
            false => (len, len, NoAnswer::Unknown),
            true => {
                let applied = self.rng.random_range(0..=len);
                let refusals = [NoAnswer::LeaderChanged, NoAnswer::Overloaded, NoAnswer::NoLeader];
                let rest = refusals.get(self.rng.random_range(0..6)).unwrap_or(&NoAnswer::Unknown);
                (self.rng.random_range(0..=applied), applied, *rest)
            }
        };
        let mut results = Vec::new();
        let mut delayed = Vec::new();
        for (position, entry) in attempt.proposal.entries.iter().enumerate() {
            results.push(if is_too_large(entry) {
                Err(NoAnswer::TooLarge)
            } else if position < applied {
                let answer = self.group.apply(entry);
                if position < answered { Ok(answer) } else { Err(NoAnswer::Unknown) }
            } else {
                delayed.extend((rest == NoAnswer::Unknown).then(|| entry.clone()));
                Err(rest)
            });
        }
        self.delayed.push(delayed);
        let wait = [0, 0, 1, 200][self.rng.random_range(0..4)] * MILLI;
        self.queue.on_reply(self.now, attempt.batch, results, ApplyTimes::new(wait, wait / 2));
        self.needs_poll = true;
    }

    fn apply_delayed(&mut self) {
        if !self.delayed.is_empty() {
            let entries = self.delayed.swap_remove(self.rng.random_range(0..self.delayed.len()));
            entries.iter().for_each(|entry| drop(self.group.apply(entry)));
        }
    }

    /// Lets the time pass. Polls only when the queue has asked for it, and replies at the last moment.
    fn run_until(&mut self, end: Instant) {
        while self.now < end {
            let timer = if let NextPoll::At(at) = self.next_poll { at } else { end };
            let deadlines = self.attempts.iter().map(|attempt| attempt.deadline);
            self.now = deadlines.fold(timer.min(end), Instant::min);
            self.needs_poll |= self.next_poll == NextPoll::At(self.now);
            while let Some(at) = self.attempts.iter().position(|it| it.deadline <= self.now) {
                let attempt = self.attempts.remove(at);
                self.reply(&attempt);
            }
            self.poll();
        }
    }

    fn poll(&mut self) {
        if mem::take(&mut self.needs_poll) {
            let (effects, next_poll) = settle(&mut self.queue, self.now);
            self.attempts.extend(effects.attempts);
            self.next_poll = next_poll;
        }
        for caller in self.callers.iter_mut().filter(|caller| !caller.is_released) {
            let waker = Waker::from(Arc::clone(&caller.is_woken));
            if let Some(mailbox) = &caller.mailbox {
                caller.outcomes.extend(mailbox.0.take());
                caller.is_released = !caller.outcomes.is_empty();
            } else if caller.is_woken.0.swap(false, Relaxed) {
                while let Poll::Ready(outcomes) = self.queue.poll_outcomes(caller.id, &waker) {
                    caller.outcomes.extend(outcomes);
                }
            }
            let next = caller.commands.get(caller.outcomes.len());
            assert!(next.is_none_or(|(_, deadline)| *deadline > self.now), "{next:?} is overdue");
        }
    }

    fn finish(&mut self) {
        self.run_until(self.now + 2 * CALL_TIMEOUT);
        while !self.delayed.is_empty() {
            self.apply_delayed();
        }
        assert_eq!(settle(&mut self.queue, self.now).1, NextPoll::Never);
        assert!(self.queue.calls.waiting.is_empty() && self.queue.session.in_flight.is_empty());
        assert_eq!(self.queue.window.used, 0);
    }

    fn check(&self, caller: &Client) {
        let mut positions = Vec::new();
        for (at, (number, _)) in caller.commands.iter().enumerate() {
            let executed = self.group.executed.iter().enumerate().filter(|(_, it)| *it == number);
            let executed = Vec::from_iter(executed.map(|(position, _)| position));
            let counts = match caller.outcomes.get(at) {
                Some(Ok(response)) if number_in(response) == *number => 1..=1,
                Some(Ok(other)) => panic!("command {number} has the outcome {other:?}"),
                Some(Err(NoAnswer::Unknown)) | None => 0..=1,
                Some(Err(_)) => 0..=0,
            };
            assert!(counts.contains(&executed.len()), "{number}: {:?}", caller.outcomes.get(at));
            positions.push(executed.first().copied());
        }
        if self.frames == Frames::OfApp || self.failures == 0.0 {
            assert!(positions.iter().flatten().is_sorted(), "out of order: {positions:?}");
        }
        if caller.kind == Sequence::Stream {
            assert!(positions.is_sorted_by_key(Option::is_none), "a gap: {positions:?}");
        }
    }
}
