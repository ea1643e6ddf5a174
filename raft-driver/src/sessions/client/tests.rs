use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;

use super::NoAnswer::{LeaderChanged, NoLeader, Overloaded, Stopped, TooLarge, Unknown};
use super::*;
use crate::sessions::failure::RETRY_AFTER;

const NOW: Instant = Instant(0);
const LONG: Duration = Duration::from_secs(5);

fn answer(outcome: Outcome) -> Result<Answer, NoAnswer> {
    Ok(Answer { clock_ms: 0, outcome })
}

fn executed(response: &'static str) -> Outcome {
    Outcome::Executed(response.into())
}

/// Returns a call whose commands are their positions.
fn batch(len: u16) -> Call {
    let mut commands = Commands::default();
    (0..len).for_each(|position| commands.append(&mut Commands::one(&[], &position.to_le_bytes())));
    Call::of_commands(commands)
}

/// Opens this session for a call that has none, and gives the call its numbers.
fn open(client: &mut Client, call: &mut Call, session: u64) {
    assert!(client.prepare(call, NOW) && call.is_waiting());
    assert_eq!(call.entries().len(), 1, "one entry opens the session for all commands");
    let opened = vec![answer(Outcome::Opened(session))];
    assert_eq!(client.on_attempt(call, NOW, opened, LONG), Continue(Duration::ZERO));
    assert!(client.prepare(call, NOW) && !call.is_waiting());
}

fn in_flight(len: u16) -> (Client, Call) {
    let mut client = Client::new(Client::LIFETIME);
    let mut call = batch(len);
    open(&mut client, &mut call, 7);
    (client, call)
}

/// Returns the session, the number, `answered` and the position of each entry of the next attempt.
fn numbers(call: &Call) -> Vec<[u64; 4]> {
    let numbers = |entry: &Bytes| match Frame::decode(entry).expect("a frame").request {
        Request::Execute { session, number, answered, command } => {
            [session, number, answered, command[0].into()]
        }
        other => panic!("{other:?} is not a command"),
    };
    call.entries().iter().map(numbers).collect()
}

#[test]
fn a_retry_repeats_the_entries() {
    let (mut client, mut call) = in_flight(2);
    let first = call.entries();
    assert_eq!(numbers(&call), [[7, 1, 1, 0], [7, 2, 1, 1]]);
    assert_eq!(call.on_failure(Unknown, LONG), Continue(RETRY_AFTER));
    assert!(client.prepare(&mut call, NOW + LONG));
    assert_eq!(call.entries(), first);
}

#[test]
fn a_cut_run_repeats_only_its_open_commands_and_each_ends_by_itself() {
    let (mut client, mut call) = in_flight(5);
    let results =
        vec![answer(executed("a")), Err(TooLarge), Err(Unknown), Err(LeaderChanged), Err(Unknown)];
    assert_eq!(client.on_attempt(&mut call, NOW, results, LONG), Continue(RETRY_AFTER));
    assert_eq!(numbers(&call), [[7, 3, 1, 2], [7, 4, 1, 3], [7, 5, 1, 4]]);
    let results = vec![answer(executed("c")), Err(Stopped), Err(Stopped)];
    let ends =
        vec![Ok(executed("a")), Err(TooLarge), Ok(executed("c")), Err(Stopped), Err(Unknown)];
    assert_eq!(client.on_attempt(&mut call, NOW, results, LONG), Break(ends));
}

#[test]
fn a_refusal_is_reported_only_if_no_attempt_may_have_been_executed() {
    assert_eq!(in_flight(1).1.on_failure(NoLeader, LONG), Break(vec![Err(NoLeader)]));
    assert_eq!(in_flight(1).1.on_failure(Overloaded, RETRY_AFTER), Break(vec![Err(Overloaded)]));
    let (_, mut call) = in_flight(1);
    assert_eq!(call.on_failure(Unknown, LONG), Continue(RETRY_AFTER));
    assert_eq!(call.on_failure(NoLeader, LONG), Continue(RETRY_AFTER));
    assert_eq!(call.on_failure(Stopped, LONG), Break(vec![Err(Unknown)]));
}

#[test]
fn a_session_in_doubt_leaves_the_command_unexecuted() {
    let in_doubt = || {
        let mut client = Client::new(Client::LIFETIME);
        let mut call = batch(1);
        assert!(client.prepare(&mut call, NOW));
        assert_eq!(call.on_failure(Unknown, LONG), Continue(RETRY_AFTER));
        (client, call)
    };
    assert_eq!(in_doubt().1.on_failure(Unknown, Duration::ZERO), Break(vec![Err(Overloaded)]));
    assert_eq!(in_doubt().1.on_failure(Stopped, LONG), Break(vec![Err(Stopped)]));
    let (mut client, mut call) = in_doubt();
    open(&mut client, &mut call, 7);
    assert_eq!(call.on_failure(NoLeader, LONG), Break(vec![Err(NoLeader)]));
}

#[test]
fn only_commands_that_cannot_have_been_executed_continue_in_a_new_session() {
    let (mut client, mut call) = in_flight(3);
    let first = call.entries();
    let results = vec![answer(executed("a")), answer(Outcome::Expired), Err(Unknown)];
    assert_eq!(client.on_attempt(&mut call, NOW, results, LONG), Continue(Duration::ZERO));
    open(&mut client, &mut call, 9);
    assert_eq!(numbers(&call), [[9, 5, 4, 1]]);
    assert_eq!(first, in_flight(3).1.entries(), "the entries in the log are unchanged");
    assert!(call.on_failure(Unknown, LONG).is_continue());
    let ends = client.on_attempt(&mut call, NOW, vec![answer(Outcome::Expired)], LONG);
    assert_eq!(ends, Break(vec![Ok(executed("a")), Err(Unknown), Err(Unknown)]));
}

#[test]
fn the_oldest_call_limits_the_numbers_in_flight() {
    let (mut client, oldest) = in_flight(1);
    let mut call = batch(RESPONSES_MAX as u16 - 2);
    assert!(client.prepare(&mut call, NOW));
    assert_eq!(numbers(&call)[0], [7, 2, 1, 0]);
    client.end(&call);
    let mut two = batch(2);
    assert!(!client.prepare(&mut two, NOW));
    assert!(client.prepare(&mut batch(1), NOW));
    client.end(&oldest);
    assert!(client.prepare(&mut two, NOW));
    assert_eq!(numbers(&two)[0], [7, RESPONSES_MAX + 1, RESPONSES_MAX, 0]);
}

#[test]
fn the_clock_is_learnt_at_the_start_and_advanced_by_an_idle_leader() {
    let mut client = Client::new(Client::LIFETIME);
    assert_eq!(client.clock_ms(NOW + LONG), 0);
    let tick = client.tick(NOW, false).expect("the clock is unknown");
    for clock_ms in [300, 100] {
        let results = vec![Ok(Answer { clock_ms, outcome: Outcome::Ticked })];
        let mut call: Call = Call::of_entry(tick.clone());
        assert_eq!(
            client.on_attempt(&mut call, NOW, results, LONG),
            Break(vec![Ok(Outcome::Ticked)])
        );
    }
    assert_eq!(client.clock_ms(NOW + LONG), 5300);
    assert!(client.tick(NOW + LONG, true).is_none());
    assert!(client.tick(NOW + Client::TICK, false).is_none());
    assert!(client.tick(NOW + Client::TICK, true).is_some());
}

#[test]
fn a_call_before_format_4_keeps_its_room_in_the_table() {
    let (mut client, earlier) = in_flight(1);
    let mut later = batch(1024).in_sequence(Sequence::Independent, true);
    assert!(!client.prepare(&mut later, Instant(0)));
    client.end(&earlier);
    assert!(client.prepare(&mut later, Instant(0)));
    assert!(client.prepare(&mut batch(1024).in_sequence(Sequence::Independent, true), Instant(0)));
}
