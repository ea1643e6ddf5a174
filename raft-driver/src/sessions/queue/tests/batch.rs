//! The numbers, retries and outcomes of single batches.

use super::NoAnswer::{LeaderChanged, NoLeader, Overloaded, Stopped, TooLarge, Unknown};
use super::*;
use crate::sessions::{Outcome, RESPONSES_MAX};

const NOW: Instant = Instant(0);
const LONG: Duration = Duration::from_secs(5);

type Batch = super::Batch<NoAnswer>;

fn answer(outcome: Outcome) -> Result<Answer, NoAnswer> {
    Ok(Answer { clock_ms: 0, outcome })
}

fn executed(response: &'static str) -> Result<Answer, NoAnswer> {
    answer(Outcome::Executed(response.into()))
}

/// Returns a batch whose commands are their positions.
fn batch(len: u64, frames: Frames) -> Batch {
    Batch::new(submission(0..len, frames, NOW).commands, frames, Sequence::Independent)
}

/// Opens the session with this id for a batch that has none.
fn open(session: &mut ClientSession, batch: &mut Batch, id: u64) {
    assert_eq!(batch.send(session, NOW, None).map(|entries| entries.len()), Some(1));
    assert!(!batch.is_numbered());
    batch.on_results(session, NOW, vec![answer(Outcome::Opened(id))], LONG);
}

fn in_flight(len: u64) -> (ClientSession, Batch) {
    let mut session = ClientSession::default();
    let mut batch = batch(len, Frames::OfMachine);
    open(&mut session, &mut batch, 7);
    assert_eq!(send(&mut session, &mut batch).len() as u64, len);
    (session, batch)
}

/// Returns the session, the number, `answered` and the position of each entry of the next attempt.
fn send(session: &mut ClientSession, batch: &mut Batch) -> Vec<[u64; 4]> {
    let numbers = |entry: &Bytes| {
        let (head, command) = Head::decode_of_app(entry).expect("a command");
        [head.session, head.number, head.answered, number_in(command)]
    };
    batch.send(session, NOW, None).iter().flatten().map(numbers).collect()
}

fn outcomes(session: &mut ClientSession, batch: &mut Batch) -> Vec<CommandResult<NoAnswer>> {
    std::iter::from_fn(|| batch.take_outcome(session)).collect()
}

fn end(session: &mut ClientSession, mut batch: Batch) {
    batch.on_failure(Stopped, LONG);
    outcomes(session, &mut batch);
}

#[test]
fn a_retry_repeats_the_open_commands_with_their_numbers_and_each_ends_by_itself() {
    let (mut session, mut batch) = in_flight(5);
    let results =
        vec![executed("a"), Err(Unknown), Err(TooLarge), Err(LeaderChanged), Err(Unknown)];
    batch.on_results(&mut session, NOW, results, LONG);
    assert_eq!(outcomes(&mut session, &mut batch), [Ok("a".into())]);
    assert_eq!(send(&mut session, &mut batch), [[7, 2, 1, 1], [7, 4, 1, 3], [7, 5, 1, 4]]);
    batch.on_results(&mut session, NOW, vec![executed("b"), Err(Stopped), Err(Stopped)], LONG);
    let rest = [Ok("b".into()), Err(TooLarge), Err(Stopped), Err(Unknown)];
    assert_eq!(outcomes(&mut session, &mut batch), rest);
}

#[test]
fn a_refusal_is_reported_only_if_no_attempt_may_have_been_executed() {
    for (failures, time_left, outcome) in [
        (&[NoLeader][..], LONG, Some(NoLeader)),
        (&[Overloaded], LONG, None),
        (&[Overloaded], RETRY_AFTER, Some(Overloaded)),
        (&[Unknown, NoLeader], LONG, None),
        (&[Unknown, NoLeader, Stopped], LONG, Some(Unknown)),
    ] {
        let (mut session, mut batch) = in_flight(1);
        failures.iter().for_each(|failure| batch.on_failure(*failure, time_left));
        assert_eq!(batch.take_outcome(&mut session), outcome.map(Err), "{failures:?}");
    }
}

#[test]
fn an_opening_in_doubt_leaves_the_command_unexecuted() {
    let mut session = ClientSession::default();
    let mut batch = batch(1, Frames::OfMachine);
    for (time_left, outcome) in [(LONG, None), (Duration::ZERO, Some(Err(Overloaded)))] {
        assert!(batch.send(&mut session, NOW, None).is_some());
        batch.on_results(&mut session, NOW, vec![Err(Unknown)], time_left);
        assert_eq!(batch.take_outcome(&mut session), outcome);
    }
}

#[test]
fn only_commands_that_cannot_have_been_executed_continue_in_a_new_session() {
    let (mut session, mut batch) = in_flight(3);
    let results = vec![executed("a"), answer(Outcome::Expired), Err(Unknown)];
    batch.on_results(&mut session, NOW, results, LONG);
    open(&mut session, &mut batch, 9);
    assert_eq!(send(&mut session, &mut batch), [[9, 5, 4, 1]]);
    batch.on_failure(Unknown, LONG);
    batch.on_results(&mut session, NOW, vec![answer(Outcome::Expired)], LONG);
    assert_eq!(outcomes(&mut session, &mut batch), [Ok("a".into()), Err(Unknown), Err(Unknown)]);
}

#[test]
fn the_oldest_batch_limits_the_numbers_in_flight() {
    let (mut session, oldest) = in_flight(1);
    let mut long = batch(RESPONSES_MAX - 2, Frames::OfMachine);
    assert_eq!(send(&mut session, &mut long)[0], [7, 2, 1, 0]);
    end(&mut session, long);
    let mut two = batch(2, Frames::OfMachine);
    assert_eq!(two.send(&mut session, NOW, None), None);
    assert_eq!(send(&mut session, &mut batch(1, Frames::OfMachine)), [[7, RESPONSES_MAX, 1, 0]]);
    end(&mut session, oldest);
    assert_eq!(send(&mut session, &mut two)[0], [7, RESPONSES_MAX + 1, RESPONSES_MAX, 0]);
}

#[test]
fn a_batch_without_an_order_keeps_its_room_in_the_table() {
    let (mut session, earlier) = in_flight(1);
    let mut later = batch(1024, Frames::OfApp);
    assert_eq!(later.send(&mut session, NOW, None), None);
    end(&mut session, earlier);
    assert_eq!(send(&mut session, &mut later).len(), 1024);
    assert_eq!(send(&mut session, &mut batch(1024, Frames::OfApp)).len(), 1024);
}

#[test]
fn the_clock_is_learnt_at_the_start_and_advanced_by_an_idle_leader() {
    let mut session = ClientSession::default();
    assert_eq!(session.clock_ms(NOW + LONG), 0);
    assert!(session.is_tick_due(NOW, false));
    session.on_answer(NOW, 300);
    session.on_answer(NOW, 100);
    assert_eq!(session.clock_ms(NOW + LONG), 5300);
    assert!(!session.is_tick_due(NOW + LONG, true));
    assert!(!session.is_tick_due(NOW + TICK, false));
    assert!(session.is_tick_due(NOW + TICK, true));
}

#[test]
fn an_estimate_that_is_ahead_of_the_clock_goes_back() {
    let (mut session, _) = in_flight(1);
    session.on_answer(NOW, 300);
    let mut batch = batch(1, Frames::OfMachine);
    send(&mut session, &mut batch);
    batch.on_results(&mut session, NOW, vec![executed("a")], LONG);
    assert_eq!(session.clock_ms(NOW), 0);
}
