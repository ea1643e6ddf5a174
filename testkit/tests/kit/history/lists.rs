//! Histories of append-only lists. Each test shows its history as a drawing.

use kontiki_testkit::history::ListAppend;
use kontiki_testkit::history::list::Input::{Append, Read};
use kontiki_testkit::history::list::Output::{self, Appended, List};

use crate::history::script::End::{self, Never, Ok, Refused};
use crate::history::script::{invalid, valid};

fn shows(at: u64, numbers: &[u64]) -> End<Output> {
    Ok(at, List(numbers.to_vec()))
}

/// ```text
///   |- append 1 -|
///                  |- append 2 -|
///                                 |- read: 1 2 -|
/// ```
#[test]
fn accepts_sequential_calls() {
    let checked = valid::<ListAppend>(vec![
        (10, Append(1), Ok(20, Appended(1))),
        (30, Append(2), Ok(40, Appended(2))),
        (50, Read, shows(60, &[1, 2])),
    ]);
    assert_eq!((checked.keys, checked.calls, checked.unanswered), (1, 3, 0));
}

/// ```text
///   |--- append 1 ---|
///   |--- append 2 ---|
///                      |- read: 2 1 -|
///                      |- read: 1 2 -|     either order is valid, but only one of them
/// ```
#[test]
fn readers_agree_on_the_order_of_concurrent_appends() {
    let both = |reads: [&[u64]; 2]| {
        let length = |number| (1..).zip(reads[0]).find(|it| *it.1 == number).map_or(0, |it| it.0);
        vec![
            (10, Append(1), Ok(20, Appended(length(1)))),
            (10, Append(2), Ok(20, Appended(length(2)))),
            (30, Read, shows(40, reads[0])),
            (30, Read, shows(40, reads[1])),
        ]
    };
    valid::<ListAppend>(both([&[2, 1], &[2, 1]]));
    valid::<ListAppend>(both([&[1, 2], &[1, 2]]));
    invalid::<ListAppend>(both([&[2, 1], &[1, 2]]));
}

/// ```text
///   |- append 1 -|
///                  |- append 2 -|
///                                 |- read: 1 -|
/// ```
#[test]
fn rejects_a_stale_read() {
    let found = invalid::<ListAppend>(vec![
        (10, Append(1), Ok(20, Appended(1))),
        (30, Append(2), Ok(40, Appended(2))),
        (50, Read, shows(60, &[1])),
    ]);
    // The answer of the first append does not matter, but the explanation includes the call.
    assert_eq!((found.key.as_str(), found.part.len()), ("\"x\"", 3), "{found}");
    assert_eq!(found.state, "[1, 2]");
}

/// ```text
///   |- append 1 -|
///   |- append 2 -|
///                  |- read: 2 -|         1 was acknowledged
/// ```
#[test]
fn rejects_a_lost_update() {
    invalid::<ListAppend>(vec![
        (10, Append(1), Ok(20, Appended(1))),
        (10, Append(2), Ok(20, Appended(1))),
        (30, Read, shows(40, &[2])),
    ]);
}

/// ```text
///   |- append 1: refused -|
///                            |- read: 1 -|
/// ```
#[test]
fn rejects_a_read_of_a_refused_append() {
    let script = |numbers: &[u64]| vec![(10, Append(1), Refused), (30, Read, shows(40, numbers))];
    invalid::<ListAppend>(script(&[1]));
    assert_eq!(valid::<ListAppend>(script(&[])).calls, 1);
}

/// ```text
///   |- append 1 - - - - - - - - - - - - - - -
///                |- read: -|   |- read: 1 -|
/// ```
#[test]
fn unanswered_append_may_take_effect_late_but_not_disappear() {
    let script = |first: &[u64], second: &[u64]| {
        vec![(10, Append(1), Never), (20, Read, shows(30, first)), (40, Read, shows(50, second))]
    };
    valid::<ListAppend>(script(&[], &[1]));
    valid::<ListAppend>(script(&[], &[]));
    valid::<ListAppend>(script(&[1], &[1]));
    invalid::<ListAppend>(script(&[1], &[]));
    assert_eq!(valid::<ListAppend>(script(&[], &[])).unanswered, 1);
}

/// ```text
///   |- append 1 - - - - - - -
///   |- append 2: length 2 -|       only with 1 before it
/// ```
#[test]
fn unanswered_append_can_explain_a_length() {
    let script = |length| vec![(10, Append(1), Never), (10, Append(2), Ok(20, Appended(length)))];
    valid::<ListAppend>(script(2));
    valid::<ListAppend>(script(1));
    invalid::<ListAppend>(script(3));
}

/// ```text
///   |- append 1 -|   |- read: 1 1 -|
/// ```
#[test]
fn rejects_a_duplicated_append() {
    invalid::<ListAppend>(vec![
        (10, Append(1), Ok(20, Appended(1))),
        (30, Read, shows(40, &[1, 1])),
    ]);
    invalid::<ListAppend>(vec![(10, Append(1), Never), (30, Read, shows(40, &[1, 1]))]);
    // Two appends of the same number are valid.
    valid::<ListAppend>(vec![
        (10, Append(1), Never),
        (10, Append(1), Never),
        (30, Read, shows(40, &[1, 1])),
    ]);
}

/// ```text
///                     |- append 1 - - - -
///   |- read: 1 -|                          read before the append
/// ```
#[test]
fn rejects_a_read_of_a_later_append() {
    invalid::<ListAppend>(vec![(10, Read, shows(20, &[1])), (30, Append(1), Never)]);
    valid::<ListAppend>(vec![(10, Read, shows(30, &[1])), (30, Append(1), Never)]);
}

/// ```text
///   client 1  |- append 1 -|
///   client 2                 |- append 2 -|
///   client 3                                |- read: 2 1 -|
/// ```
#[test]
fn calls_of_different_clients_follow_real_time() {
    invalid::<ListAppend>(vec![
        (10, Append(1), Ok(20, Appended(2))),
        (30, Append(2), Ok(40, Appended(1))),
        (50, Read, shows(60, &[2, 1])),
    ]);
}

#[test]
fn rejects_an_output_of_the_wrong_kind() {
    invalid::<ListAppend>(vec![(10, Append(1), shows(20, &[1]))]);
    invalid::<ListAppend>(vec![(10, Read, Ok(20, Appended(0)))]);
}
