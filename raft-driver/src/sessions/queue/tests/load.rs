//! Callers that offer more than a group can take, in steps of one millisecond.

use super::*;

/// A group whose commands take `each` after a round trip, and the calls of one session.
struct Load {
    now: Instant,
    queue: Queue,
    group: Group,
    round_trip: Duration,
    each: Duration,
    /// The further time of each attempt, for which it is not charged.
    each_batch: Duration,
    busy_until: Instant,
    /// The time before which nothing is committed.
    stalled_until: Instant,
    /// The attempts, with the time of their commit and of their results.
    attempts: VecDeque<(Attempt, Instant, Instant)>,
    /// The waiting calls, with the time at which each caller gives up, and its deadline.
    calls: Vec<(Mailbox, Instant, Instant)>,
    answered: usize,
    failures: Vec<NoAnswer>,
}

impl Load {
    fn new(round_trip: Duration, each: Duration) -> Self {
        Self {
            now: Instant(0),
            queue: queue(),
            group: Group::default(),
            round_trip,
            each,
            each_batch: Duration::ZERO,
            busy_until: Instant(0),
            stalled_until: Instant(0),
            attempts: VecDeque::new(),
            calls: Vec::new(),
            answered: 0,
            failures: Vec::new(),
        }
    }

    fn call(&mut self, timeout: Duration) {
        let mailbox = call(&mut self.queue, submission([0], Frames::OfApp, self.now));
        self.calls.push((mailbox, self.now + timeout, self.now + CALL_TIMEOUT));
    }

    fn tick(&mut self) {
        self.now = self.now + MILLI;
        let Self { now, queue, group, .. } = self;
        while let Some((attempt, committed_at, _)) = self.attempts.pop_front_if(|it| it.2 <= *now) {
            let results =
                attempt.proposal.entries.iter().map(|entry| Ok(group.apply(entry))).collect();
            let work = self.each * attempt.proposal.entries.len() as u32;
            let times = ApplyTimes::new(now.since(committed_at), work);
            queue.on_reply(*now, attempt.batch, results, times);
        }
        for attempt in settle(queue, *now).0.attempts {
            let committed_at = self.stalled_until.max(*now + self.round_trip);
            let commands = if attempt.proposal.has_commands {
                attempt.proposal.entries.len() as u32
            } else {
                0
            };
            self.busy_until =
                self.busy_until.max(committed_at) + self.each_batch + self.each * commands;
            assert!(self.busy_until <= attempt.deadline, "an outcome would be unknown");
            self.attempts.push_back((attempt, committed_at, self.busy_until));
        }
        self.calls.retain(|(mailbox, gives_up_at, deadline)| {
            match mailbox.0.take() {
                Some(Ok(_)) => self.answered += 1,
                Some(Err(failure)) => self.failures.push(failure),
                None if gives_up_at > now => return true,
                None => queue.on_left(*now, *deadline),
            }
            false
        });
    }

    fn finish(&mut self) {
        while !self.calls.is_empty() {
            self.tick();
        }
    }
}

#[test]
fn under_overload_the_group_stays_busy_and_nine_tenths_of_its_work_are_answered() {
    for interval_ms in [16, 10, 3] {
        for timeout in [250 * MILLI, 2000 * MILLI, 2 * CALL_TIMEOUT] {
            let mut load = Load::new(2 * MILLI, 20 * MILLI);
            for millis in 0..20_000 {
                if millis % interval_ms == 0 {
                    load.call(timeout);
                }
                load.tick();
            }
            let executed = load.group.executed.len();
            let seen = (interval_ms, timeout, executed, load.answered);
            assert!(executed >= 950 && 10 * load.answered >= 9 * executed, "{seen:?}");
        }
    }
}

#[test]
fn callers_in_a_loop_do_not_starve_while_all_can_end_in_time_also_after_an_overload() {
    let mut load = Load::new(2 * MILLI, 20 * MILLI);
    let mut run = |callers: usize| {
        load.failures.clear();
        for _ in 0..20_000 {
            (load.calls.len()..callers).for_each(|_| load.call(2 * CALL_TIMEOUT));
            load.tick();
        }
        load.failures.len()
    };
    assert_eq!(run(100), 0);
    assert_ne!(run(600), 0);
    run(100);
    assert_eq!(run(100), 0);
}

#[test]
fn a_few_hasty_callers_do_not_starve_those_in_a_loop() {
    let mut load = Load::new(2 * MILLI, 20 * MILLI);
    for millis in 0..20_000 {
        let patient = load.calls.iter().filter(|(_, gives_up_at, deadline)| gives_up_at > deadline);
        (patient.count()..100).for_each(|_| load.call(2 * CALL_TIMEOUT));
        if millis % 100 == 0 {
            load.call(40 * MILLI);
        }
        load.tick();
    }
    assert_eq!(load.failures, []);
}

#[test]
fn no_call_is_refused_after_a_stall_that_leaves_it_time() {
    let mut load = Load::new(2 * MILLI, Duration::ZERO);
    for millis in 0..21_000 {
        if millis % 7000 == 1000 {
            load.stalled_until = load.now + 4500 * MILLI;
        }
        if millis % 3 == 0 {
            load.call(2 * CALL_TIMEOUT);
        }
        load.tick();
    }
    load.finish();
    assert_eq!((load.answered, load.failures), (7000, vec![]));
}

#[test]
fn a_burst_on_a_slow_disk_takes_one_round_trip() {
    let mut load = Load::new(2000 * MILLI, Duration::ZERO);
    (0..1000).for_each(|_| load.call(2 * CALL_TIMEOUT));
    load.finish();
    assert_eq!(load.answered, 1000);
    assert!(load.now < Instant(0) + 4010 * MILLI, "the other one opens the session");
}

#[test]
fn a_slow_state_machine_behind_a_long_link_stays_busy() {
    let mut load = Load::new(200 * MILLI, 2 * MILLI);
    (0..2000).for_each(|_| load.call(2 * CALL_TIMEOUT));
    load.finish();
    assert_eq!(load.answered, 2000);
}

#[test]
fn a_state_machine_with_a_fixed_time_for_each_batch_gets_large_batches() {
    let mut load = Load::new(MILLI, Duration::ZERO);
    load.each_batch = 100 * MILLI;
    (0..5000).for_each(|_| load.call(2 * CALL_TIMEOUT));
    load.finish();
    assert_eq!(load.answered, 5000);
}

#[test]
fn idle_streams_take_no_share_of_the_window() {
    let mut queue = queue();
    let [first, ..] = [(); 3].map(|()| queue.open_sequence(Sequence::Stream, NoAnswer::Stopped));
    assert_eq!(queue.share(first), queue.window.size());
}

#[test]
fn slow_commands_after_quick_ones_are_executed_or_refused() {
    let mut load = Load::new(MILLI, Duration::ZERO);
    for _ in 0..10 {
        (0..100).for_each(|_| load.call(2 * CALL_TIMEOUT));
        load.finish();
    }
    load.round_trip = 2000 * MILLI; // An election.
    load.call(2 * CALL_TIMEOUT);
    load.finish();
    load.answered -= 1;
    load.round_trip = MILLI;
    load.each = 15 * MILLI;
    (0..1000).for_each(|_| load.call(2 * CALL_TIMEOUT));
    load.finish();
    assert!((1430..1467).contains(&load.answered), "{}", load.answered);
    assert_eq!(load.failures, vec![NoAnswer::Overloaded; 2000 - load.answered]);
}

#[test]
fn a_list_has_its_share_beside_an_overload_of_single_calls() {
    let mut load = Load::new(2 * MILLI, 10 * MILLI);
    let list = load.queue.open_sequence(Sequence::List, NoAnswer::Overloaded);
    for millis in 0..7000 {
        if millis == 2000 {
            load.queue.extend(
                list,
                submission(1..=200, Frames::OfApp, load.now),
                Mailbox::default(),
            );
        }
        if millis % 2 == 0 {
            load.call(250 * MILLI);
        }
        load.tick();
    }
    let of_list = load.group.executed.iter().filter(|number| **number > 0);
    assert!(of_list.copied().eq(1..=200));
    assert!(load.answered > 400, "{}", load.answered);
}
