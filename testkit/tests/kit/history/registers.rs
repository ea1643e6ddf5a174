//! Histories of registers. Each test shows its history as a drawing.

use kontiki_testkit::history::Register;
use kontiki_testkit::history::register::Input::{Cas, Delete, Read, Write};
use kontiki_testkit::history::register::Output::{Done, Kept, Value};

use crate::history::script::End::{Never, Ok};
use crate::history::script::{Script, invalid, valid};

type Calls = Script<Register>;

/// ```text
///   |- write 1 -|   |- write 2 -|   |- read: 1 -|
/// ```
#[test]
fn explains_a_stale_read_by_three_calls() {
    let mut calls: Calls = vec![
        (10, Write(1), Ok(20, Done)),
        (30, Write(2), Ok(40, Done)),
        (50, Read, Ok(60, Value(Some(1)))),
    ];
    let found = invalid::<Register>(calls.clone());
    let text = "\
key \"x\": no order of these 3 calls explains their answers
  client 1   |-------|                       Write(1) → Done  [10, 20]
  client 2             |-------|             Write(2) → Done  [30, 40]
  client 3                       |-------|   Read → Value(Some(1))  [50, 60]
the longest valid order ends in state Some(2)
0 other calls do not matter";
    assert_eq!(found.to_string(), text, "\n{found}");

    // The explanation omits earlier, concurrent and later calls.
    for at in 0..40 {
        calls.push((at, Write(100 + at), Ok(at + 4, Done)));
        calls.push((70 + at, Write(200 + at), Ok(74 + at, Done)));
    }
    let found = invalid::<Register>(calls);
    assert_eq!((found.part.len(), found.others), (3, 80), "{found}");
}

/// ```text
///   |- write 1 -|  |- read: - -|  |- read: 7 -|      the first invalid answer is explained,
///                                 |- read: 1 -|      not the simplest one
/// ```
#[test]
fn explains_the_first_invalid_answer() {
    let mut calls: Calls = (1..9).map(|at| (at, Read, Ok(at, Value(None)))).collect();
    calls.extend([
        (10, Write(1), Ok(20, Done)),
        (30, Read, Ok(40, Value(None))),
        (50, Read, Ok(60, Value(Some(7)))),
        (50, Read, Ok(60, Value(Some(1)))),
    ]);
    let found = invalid::<Register>(calls);
    assert_eq!((found.part.len(), found.others), (2, 10), "{found}");
    assert!(found.part[1].contains("Value(None)"), "{found}");
}

/// ```text
///   |- read: 1 -|
/// ```
#[test]
fn rejects_a_value_that_was_never_written() {
    assert_eq!(invalid::<Register>(vec![(10, Read, Ok(20, Value(Some(1))))]).part.len(), 1);
    valid::<Register>(vec![(10, Read, Ok(20, Value(None)))]);
}

/// ```text
///   |---- write 1 ----|
///   |---- write 2 ----|
///                       |- read: 1 -|
///                                     |- read: 2 -|
/// ```
#[test]
fn readers_agree_on_the_last_write() {
    let calls = |second| {
        vec![
            (10, Write(1), Ok(20, Done)),
            (10, Write(2), Ok(20, Done)),
            (30, Read, Ok(40, Value(Some(1)))),
            (50, Read, Ok(60, Value(Some(second)))),
        ]
    };
    valid::<Register>(calls(1));
    invalid::<Register>(calls(2));
}

/// ```text
///   |-------- write 1 --------|
///       |- read: 1 -|
///                       |- read: - -|      the value must not disappear
/// ```
#[test]
fn a_value_stays_visible_after_a_read() {
    let calls = |first, second| {
        vec![
            (10, Write(1), Ok(90, Done)),
            (20, Read, Ok(30, Value(first))),
            (40, Read, Ok(50, Value(second))),
        ]
    };
    valid::<Register>(calls(None, Some(1)));
    valid::<Register>(calls(None, None));
    invalid::<Register>(calls(Some(1), None));
}

/// ```text
///   |- write 1 -|   |------ cas 1 2: done ------|
///                   |------ cas 1 3: done ------|
/// ```
#[test]
fn only_one_of_two_concurrent_swaps_succeeds() {
    let calls = |second| {
        let swap = |to| Cas { from: Some(1), to };
        vec![
            (10, Write(1), Ok(20, Done)),
            (30, swap(2), Ok(50, Done)),
            (30, swap(3), Ok(50, second)),
        ]
    };
    invalid::<Register>(calls(Done));
    valid::<Register>(calls(Kept(Some(2))));
    invalid::<Register>(calls(Kept(Some(3))));
}

/// ```text
///   |- write 1 -|   |- cas 1 2: kept 1 -|
/// ```
#[test]
fn a_swap_with_the_right_value_must_succeed() {
    let calls = |output| {
        vec![(10, Write(1), Ok(20, Done)), (30, Cas { from: Some(1), to: 2 }, Ok(40, output))]
    };
    invalid::<Register>(calls(Kept(Some(1))));
    invalid::<Register>(calls(Kept(None)));
    valid::<Register>(calls(Done));
}

/// ```text
///   |- cas - 1 - - - - - - -
///   |- cas 1 2 - - - - - - -
///                              |- read: 2 -|   |- read: 1 -|
/// ```
#[test]
fn unanswered_swaps_can_depend_on_each_other() {
    let calls = |reads: [u64; 2]| {
        vec![
            (10, Cas { from: None, to: 1 }, Never),
            (10, Cas { from: Some(1), to: 2 }, Never),
            (30, Read, Ok(40, Value(Some(reads[0])))),
            (50, Read, Ok(60, Value(Some(reads[1])))),
        ]
    };
    valid::<Register>(calls([1, 2]));
    valid::<Register>(calls([2, 2]));
    invalid::<Register>(calls([2, 1]));
}

/// ```text
///   |- write 1 -|   |- delete - - - - - - - - - - - - - -
///                   |- read: - -|   |- write 2 -|  |- read: - -|
/// ```
#[test]
fn an_unanswered_delete_takes_effect_once() {
    let calls = |second| {
        vec![
            (10, Write(1), Ok(20, Done)),
            (30, Delete, Never),
            (30, Read, Ok(40, Value(second))),
            (50, Write(2), Ok(60, Done)),
            (70, Read, Ok(80, Value(None))),
        ]
    };
    valid::<Register>(calls(Some(1)));
    invalid::<Register>(calls(None));
}

/// A write of the current value has no effect at first, but may be needed later.
/// ```text
///   |- write 1 -|   |---- write 1 ----|
///                   |---- write 2 ----|
///                                       |- read: 1 -|
/// ```
#[test]
fn a_repeated_write_can_explain_a_later_read() {
    valid::<Register>(vec![
        (10, Write(1), Ok(20, Done)),
        (30, Write(1), Ok(40, Done)),
        (30, Write(2), Ok(40, Done)),
        (50, Read, Ok(60, Value(Some(1)))),
    ]);
}
