//! The commands of a batch have the same effects and answers wherever their run is cut.

use super::group::{Log, Node};
use super::*;
use crate::protocol::{Prepared, Response};
use crate::sessions::RESPONSES_MAX;

/// Appends the entries of a batch that appends each of its numbers, but panics at 13.
fn append(log: &mut Log, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        let command = if number == 13 { Command::Trap } else { Command::Append(number) };
        let prepared = Prepared::new::<Numbers>(&command).flatten().expect("encoded");
        let command = prepared.command().to_vec().into();
        let request = Request::Execute { session: log.session, number, answered: 0, command };
        log.push(Frame { clock_ms: 0, request }.encode_after(prepared.label()));
    }
}

/// Applies the new entries at once, and returns the sums in their responses. Other outcomes are zero.
fn follow(node: &mut Node<Numbers>, log: &Log) -> Vec<u64> {
    let mut answers = Vec::new();
    node.0.apply(&log.entries[node.0.applied().0 as usize..], &mut answers).expect("applied");
    let sum = |answer: Answer| match answer.outcome {
        Outcome::Executed(bytes) => match Response::decode::<Numbers>(&bytes) {
            Ok(Response::Executed(sum)) => sum,
            _ => 0,
        },
        _ => 0,
    };
    answers.into_iter().map(sum).collect()
}

fn founded() -> (Log, Node<Numbers>) {
    let log = Log::founded(Numbers::default());
    let mut node = Node::new(1, Numbers::default());
    node.follow(&log);
    (log, node)
}

#[test]
fn a_run_that_a_snapshot_cuts_is_repeated_without_executing_a_command_twice() {
    const SUMS: [u64; 5] = [10, 21, 33, 0, 47];
    for kept in 0..=5 {
        let (mut log, mut first) = founded();
        append(&mut log, (10..15).take(kept));
        assert_eq!(follow(&mut first, &log), SUMS[..kept]);
        let mut second = Node::new(2, Numbers::default());
        second.restore(&first).expect("restored");
        append(&mut log, 10..15);
        for node in [&mut first, &mut second] {
            assert_eq!(follow(node, &log), SUMS, "after {kept}");
            assert_eq!(node.state(|state| state.numbers.clone()), [10, 11, 12, 14]);
        }
    }
}

#[test]
fn a_run_ends_before_a_command_that_was_executed_and_at_a_gap() {
    let (mut log, mut node) = founded();
    append(&mut log, [3, 1, 2, 3, 4, 7, 7]);
    assert_eq!(follow(&mut node, &log), [3, 4, 6, 3, 10, 17, 17]);
}

#[test]
fn a_run_ends_where_its_session_has_no_room() {
    let (mut log, mut node) = founded();
    append(&mut log, 100..102 + RESPONSES_MAX);
    assert_eq!(follow(&mut node, &log)[RESPONSES_MAX as usize..], [0, 0]);
    assert_eq!(node.state(|state| state.numbers.len() as u64), RESPONSES_MAX);
}

#[test]
fn the_highest_numbers_do_not_overflow() {
    let (mut log, mut node) = founded();
    let prepared = Prepared::new::<Numbers>(&Command::Append(1)).flatten().expect("encoded");
    for number in [u64::MAX - 1, u64::MAX, 0, u64::MAX] {
        let command = prepared.command().to_vec().into();
        let request = Request::Execute { session: log.session, number, answered: 0, command };
        log.push(Frame { clock_ms: 0, request }.encode_after(prepared.label()));
    }
    assert_eq!(follow(&mut node, &log), [1, 2, 3, 2]);
}
