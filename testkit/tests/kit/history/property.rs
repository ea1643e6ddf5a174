//! Compares the checker with a brute-force search on random small histories.

use std::cell::Cell;
use std::fmt::Debug;

use kontiki_testkit::history::{Checked, Failure, History, ListAppend, Model, Register, check};
use kontiki_testkit::history::{list, register};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use crate::history::brute::is_linearizable;
use crate::history::script::{End, Script, history};

const CASES: u32 = 2_000;
const CALLS_MAX: usize = 6;

/// A call of a random history: when it starts, takes effect and ends, and how it is answered.
#[derive(Clone, Debug)]
struct Draft<I, O> {
    begin: u64,
    takes_effect: u64,
    ends: u64,
    input: I,
    answer_kind: Answer<O>,
}

#[derive(Clone, Debug)]
enum Answer<O> {
    Correct,
    Wrong(O),
    Open,
    OpenAndNever,
    Refused,
    /// The call was refused although it took effect.
    RefusedWrongly,
}

fn draft<I, O>(
    input: impl Strategy<Value = I>,
    output: impl Strategy<Value = O>,
) -> impl Strategy<Value = Draft<I, O>>
where
    I: Clone + Debug,
    O: Clone + Debug,
{
    let answer_kind = prop_oneof![
        7 => Just(0_u8),
        2 => Just(1),
        3 => Just(2),
        2 => Just(3),
        1 => Just(4),
        2 => Just(5),
    ];
    (0..12_u64, 0..4_u64, 0..4_u64, input, answer_kind, output).prop_map(
        |(begin, delay, more, input, answer_kind, output)| Draft {
            begin,
            takes_effect: begin + delay,
            ends: begin + delay + more,
            input,
            answer_kind: match answer_kind {
                0 => Answer::Correct,
                1 => Answer::Wrong(output),
                2 => Answer::Open,
                3 => Answer::OpenAndNever,
                4 => Answer::Refused,
                _ => Answer::RefusedWrongly,
            },
        },
    )
}

/// Executes the drafts on one copy of the data, in the order in which they take effect.
fn execute<M: Model>(
    drafts: Vec<Draft<M::Input, M::Output>>,
    answer: impl Fn(&M::State, &M::Input) -> M::Output,
) -> Script<M> {
    let mut order: Vec<usize> = (0..drafts.len()).collect();
    order.sort_by_key(|at| drafts[*at].takes_effect);
    let mut state = M::State::default();
    let mut script: Vec<Option<End<M::Output>>> = vec![None; drafts.len()];
    for at in order {
        let Draft { ends, input, answer_kind, .. } = &drafts[at];
        let output = answer(&state, input);
        if !matches!(answer_kind, Answer::OpenAndNever | Answer::Refused) {
            state = M::step(&state, input, Some(&output)).expect("its own answer");
        }
        script[at] = Some(match answer_kind {
            Answer::Correct => End::Ok(*ends, output),
            Answer::Wrong(other) => End::Ok(*ends, other.clone()),
            Answer::Open | Answer::OpenAndNever => End::Never,
            Answer::Refused | Answer::RefusedWrongly => End::Refused,
        });
    }
    let ends = script.into_iter().flatten();
    drafts.into_iter().zip(ends).map(|(draft, end)| (draft.begin, draft.input, end)).collect()
}

/// Compares both checks. Valid and invalid histories must both be frequent.
fn compare<M: Model, S>(scripts: S)
where
    S: Strategy<Value = Script<M>>,
    M::Input: Debug,
{
    let config = Config { cases: CASES, failure_persistence: None, ..Config::default() };
    let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut runner = TestRunner::new_with_rng(config, random);
    let (valids, invalids) = (Cell::new(0), Cell::new(0));
    let result = runner.run(&scripts, |script| {
        let history: History<M> = history(&script);
        let calls = history.keys().next().map(|(_, calls)| calls).unwrap_or_default();
        match check(&history) {
            Ok(Checked { .. }) => {
                prop_assert!(is_linearizable(&calls), "accepted an invalid history: {calls:#?}");
                valids.set(valids.get() + 1);
            }
            Err(Failure::Violation(found)) => {
                prop_assert!(
                    !is_linearizable(&calls),
                    "rejected a valid history: {calls:#?}\n{found}"
                );
                prop_assert_eq!(found.part.len() + found.others, calls.len());
                let part: Vec<_> = calls
                    .iter()
                    .filter(|call| found.part.contains(&format!("{call:?}")))
                    .cloned()
                    .collect();
                prop_assert!(
                    !is_linearizable(&part),
                    "the explanation is a valid history: {found}"
                );
                invalids.set(invalids.get() + 1);
            }
            Err(Failure::GaveUp(gave_up)) => prop_assert!(false, "{gave_up:?}"),
        }
        Ok(())
    });
    if let Err(error) = result {
        panic!("{error}");
    }
    let (valids, invalids) = (valids.get(), invalids.get());
    assert!(
        valids > CASES / 5 && invalids > CASES / 5,
        "{valids} valid and {invalids} invalid histories"
    );
}

fn lists(numbers: u64) -> impl Strategy<Value = Script<ListAppend>> {
    let input = prop_oneof![(0..numbers).prop_map(list::Input::Append), Just(list::Input::Read),];
    let output = prop_oneof![
        (0..3_u64).prop_map(list::Output::Appended),
        prop::collection::vec(0..numbers, 0..3).prop_map(list::Output::List),
    ];
    let drafts = prop::collection::vec(draft(input, output), 0..=CALLS_MAX);
    drafts.prop_map(|drafts| {
        execute::<ListAppend>(drafts, |list, input| match input {
            list::Input::Append(_) => list::Output::Appended(list.len() as u64 + 1),
            list::Input::Read => list::Output::List(list.clone()),
        })
    })
}

fn registers(values: u64) -> impl Strategy<Value = Script<Register>> {
    let held = move || prop::option::of(0..values);
    let input = prop_oneof![
        3 => Just(register::Input::Read),
        3 => (0..values).prop_map(register::Input::Write),
        1 => Just(register::Input::Delete),
        3 => (held(), 0..values).prop_map(|(from, to)| register::Input::Cas { from, to }),
    ];
    let output = prop_oneof![
        held().prop_map(register::Output::Value),
        Just(register::Output::Done),
        held().prop_map(register::Output::Kept),
    ];
    let drafts = prop::collection::vec(draft(input, output), 0..=CALLS_MAX);
    drafts.prop_map(|drafts| {
        execute::<Register>(drafts, |held, input| match input {
            register::Input::Read => register::Output::Value(*held),
            register::Input::Cas { from, .. } if from != held => register::Output::Kept(*held),
            register::Input::Write(_) | register::Input::Delete | register::Input::Cas { .. } => {
                register::Output::Done
            }
        })
    })
}

#[test]
fn lists_with_mostly_unique_numbers() {
    compare::<ListAppend, _>(lists(20));
}

#[test]
fn lists_with_repeated_numbers() {
    compare::<ListAppend, _>(lists(2));
}

#[test]
fn registers_with_mostly_unique_values() {
    compare::<Register, _>(registers(20));
}

#[test]
fn registers_with_repeated_values() {
    compare::<Register, _>(registers(3));
}
