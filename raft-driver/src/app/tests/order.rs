//! Format 4: commands that follow each other, and commands with keys.

use super::group::{Log, Node};
use super::*;
use crate::protocol::{Format, Prepared, Replica, Response};
use crate::sessions::{Head, Order};

/// A group in format 4 with the commands 3 after 1, then 1, then 3 again, and then twice 7 with the same key.
/// See [`super::format`] for the layout.
const FORMAT_4: &str = include_str!("format-4.txt");

/// Appends the command with this number, which appends that number.
fn append(log: &mut Log, number: u64, earlier: Option<u64>, answered: u64) {
    append_with_key(log, None, number, number, Order::after(earlier, number), answered);
}

fn append_with_key(
    log: &mut Log,
    key: Option<&str>,
    value: u64,
    number: u64,
    order: Order,
    answered: u64,
) {
    let command = Command::Append(value);
    let mut prepared = Prepared::new::<Numbers>(&command).flatten().expect("encoded");
    if let Some(key) = key {
        prepared.set_key::<Numbers>(key.as_bytes(), &command).expect("encoded");
    }
    log.push(prepared.entry(Head { clock_ms: 0, session: log.session, number, answered, order }));
}

fn numbers_after(log: &Log) -> Vec<u64> {
    let mut at_once = Node::new(1, Numbers::default());
    at_once.0.apply(&log.entries, &mut Vec::new()).expect("applied");
    let mut singly = Node::new(2, Numbers::default());
    singly.follow(log);
    let numbers = at_once.state(|state| state.numbers.clone());
    singly.state(|state| assert_eq!(state.numbers, numbers));
    numbers
}

#[test]
fn a_command_is_executed_only_after_the_one_that_it_follows() {
    let mut log = Log::founded(Numbers::default());
    for (number, earlier) in [(2, Some(1)), (3, Some(2)), (4, None), (5, Some(3)), (6, Some(5))] {
        append(&mut log, number, earlier, 1);
    }
    assert_eq!(numbers_after(&log), [4]);
    for (number, earlier) in [(1, None), (2, Some(1)), (3, Some(2)), (5, Some(3)), (6, Some(5))] {
        append(&mut log, number, earlier, 1);
    }
    assert_eq!(numbers_after(&log), [4, 1, 2, 3, 5, 6]);
}

#[test]
fn a_command_that_was_given_up_lets_none_after_it_through() {
    let mut log = Log::founded(Numbers::default());
    append(&mut log, 3, None, 2);
    append(&mut log, 2, Some(1), 1);
    append(&mut log, 1, None, 1);
    assert_eq!(numbers_after(&log), [3]);
}

#[test]
fn a_session_keeps_more_responses_in_format_4() {
    let mut log = Log::founded(Numbers::default());
    (1..=1100).for_each(|number| append(&mut log, number, None, 1));
    assert_eq!(numbers_after(&log).len(), 1100);
}

#[test]
fn the_recorded_entries_and_their_snapshot_give_the_recorded_state() {
    let (entries, snapshot) = format::read(FORMAT_4);
    let mut log = Log::recorded(entries);
    let mut replayed = Node::new(1, Numbers::default());
    replayed.follow(&log);
    let mut restored = Node::new(1, Numbers::default());
    restored.0.restore(replayed.0.applied(), &mut &snapshot[..]).expect("readable");
    log.check(); // No call is proposed before the newest format has begun.
    append_with_key(&mut log, Some("key"), 7, 6, Order::Any, 6);
    for mut node in [replayed, restored] {
        assert_eq!(node.0.view().look(Replica::format), Format::Four);
        let Ok(Some(Outcome::Executed(response))) = node.try_follow(&log) else {
            panic!("refused")
        };
        assert_eq!(Response::decode::<Numbers>(&response), Ok(Response::Executed(11)));
        node.state(|state| assert_eq!(state.numbers, [1, 3, 7]));
    }
}
