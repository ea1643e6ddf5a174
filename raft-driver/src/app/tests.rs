mod captures;
mod crates;
mod depth;
mod digests;
mod format;
mod generated;
mod group;
mod laps;
mod normalised;
mod order;
mod ordering;
mod origins;
mod prefetch;
mod reading;
mod releases;
mod replicas;
mod responses;
mod runs;
mod shapes;
mod skips;
mod stability;
mod standby;
mod undo;
mod values;
mod vetoes;
mod walks;

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{Entry, Index, Payload, Term};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::*;
use crate::StateMachine;
use crate::outcome::Rejected;
use crate::sessions::{Answer, Context, Frame, Outcome, Request};
use crate::tables::{Prefetch, Tables};
use crate::timers::Timers;
use kontiki_values::codec::{Codec, Encoding};
use kontiki_values::codec::{decode, encode};

/// A list of numbers, with commands that panic.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Numbers {
    numbers: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Append(u64),
    /// Changes the state, then panics.
    Trap,
    /// Panics on its first execution in this process.
    Hiccup,
}

static HICCUPS: AtomicU32 = AtomicU32::new(0);

impl App for Numbers {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, _: &Context, command: Command) -> u64 {
        match command {
            Command::Append(number) => self.numbers.push(number),
            Command::Trap => {
                self.numbers.clear();
                panic!("a trap");
            }
            Command::Hiccup => {
                self.numbers.push(0);
                assert!(HICCUPS.fetch_add(1, Ordering::SeqCst) > 0, "a hiccup");
            }
        }
        self.numbers.iter().sum()
    }
}

/// A state machine with an open session.
fn machine() -> Runner<Numbers> {
    let mut machine = Runner::new(Numbers::default()).expect("encodable");
    let open = entry(1, Request::Open { lifetime_ms: 1000 });
    machine.apply(&[open], &mut Vec::new()).expect("opened");
    machine
}

fn encoded(command: &Command) -> Bytes {
    encode(command).expect("encodable")
}

/// Returns entries that execute these commands in a session, the first one at index `first`. The
/// entry at index 1 opens the session.
fn entries(first: u64, commands: impl IntoIterator<Item = Bytes>) -> Vec<Entry> {
    let execute = |(command, index)| {
        let request = Request::Execute { session: 1, number: index, answered: index, command };
        entry(index, request)
    };
    commands.into_iter().zip(first..).map(execute).collect()
}

fn entry(index: u64, request: Request) -> Entry {
    let payload = Payload::Command(Frame { clock_ms: 0, request }.encode());
    Entry { index: Index(index), term: Term(1), payload }
}

fn apply(machine: &mut Runner<Numbers>, entries: &[Entry]) -> Vec<Result<u64, Rejected>> {
    let mut answers = Vec::new();
    machine.apply(entries, &mut answers).expect("no command stops the state machine");
    let response = |answer: Answer| match answer.outcome {
        Outcome::Executed(response) => decode(&response).expect("a response"),
        other => panic!("{other:?}"),
    };
    answers.into_iter().map(response).collect()
}

fn numbers(machine: &Runner<Numbers>) -> Vec<u64> {
    machine.view().read(|state| state.numbers.clone())
}

#[test]
fn commands_that_panic_are_rejected_and_change_nothing() {
    // In format 1: the opening of a session, and `Append(1)`, `Trap`, `Append(2)`, `Trap`, `Append(3)`.
    let log = group::Log::recorded(format::unhex(include_str!("tests/format-1.txt")));
    let entries = log.entries[1..].to_vec();
    let panicked = Err(Rejected::Panicked);
    let expected = [Ok(1), panicked, Ok(3), panicked, Ok(6)];
    // The outcome depends neither on the batches nor on snapshots between them.
    for size in 1..=entries.len() {
        let (mut one, mut responses) = (machine(), Vec::new());
        for batch in entries.chunks(size) {
            responses.extend(apply(&mut one, batch));
            let mut other = machine();
            let mut snapshot = one.snapshot().expect("encodable");
            other.restore(one.applied(), &mut snapshot).expect("decodable");
            one = other;
        }
        assert_eq!(responses, expected, "in batches of {size}");
        assert_eq!(numbers(&one), [1, 2, 3]);
        assert_eq!(one.applied(), Index(6));
    }
    let mut one = machine();
    assert_eq!(apply(&mut one, &entries), expected);
    assert_eq!(numbers(&one), [1, 2, 3], "without a snapshot");
}

#[test]
fn a_retry_is_rejected_like_the_first_attempt() {
    let mut machine = machine();
    let first = entries(2, [encoded(&Command::Trap)]);
    let again = Entry { index: Index(3), ..first[0].clone() };
    assert_eq!(apply(&mut machine, &first), [Err(Rejected::Panicked)]);
    assert_eq!(apply(&mut machine, &[again]), [Err(Rejected::Panicked)]);
    assert_eq!(machine.view().look(|replica| replica.overview().rejected), 1);
}

#[test]
fn an_unconverted_group_stops_at_a_command_that_it_cannot_decode() {
    let entries = entries(2, [Bytes::from_static(b"\x7fjunk")]);
    let error = machine().apply(&entries, &mut Vec::new()).expect_err("it never skips").to_string();
    assert!(error.starts_with("cannot execute the command in entry 2"), "{error}");
    assert!(error.contains("first upgrade Kontiki on all members"), "{error}");
}

#[test]
fn a_command_in_bincode_after_the_conversion_asks_for_another_snapshot() {
    let mut machine = machine();
    // The recorded entry that converts a group.
    let payload = Payload::Command(Bytes::from_static(b"\xf5K\x02\x01"));
    machine
        .apply(&[Entry { index: Index(2), term: Term(1), payload }], &mut Vec::new())
        .expect("converted");
    assert_eq!(apply(&mut machine, &entries(3, [encoded(&Command::Append(7))])), [Ok(7)]);
    assert_eq!(machine.view().look(|replica| replica.overview().changed_at), Index(3));
}

#[test]
fn an_unconverted_group_writes_snapshots_of_format_1() {
    let mut machine = machine();
    apply(&mut machine, &entries(2, [encoded(&Command::Append(7))]));
    let mut bytes = Vec::new();
    machine.snapshot().expect("encodable").read_to_end(&mut bytes).expect("readable");
    let (_, state): (crate::sessions::Sessions, Numbers) = decode(&bytes).expect("format 1");
    assert_eq!(state.numbers, [7]);
}

#[test]
fn a_command_whose_panic_does_not_repeat_is_executed() {
    let mut machine = machine();
    let commands = [Command::Append(1), Command::Hiccup, Command::Append(2)];
    let responses = apply(&mut machine, &entries(2, commands.iter().map(encoded)));
    assert_eq!(responses, [Ok(1), Ok(1), Ok(3)]);
    assert_eq!(numbers(&machine), [1, 0, 2]);
}

#[test]
fn a_savepoint_is_bounded_by_the_size_of_the_state() {
    use any::StateChange;
    use command::response::ResponseSum;
    use copies::savepoint::{BYTES_MIN, Savepoint};
    let mut state = Numbers::default();
    let mut savepoint = Savepoint::new(&state, 0, None, &Default::default()).expect("encodable");
    let (context, append) = (Context::default(), encoded(&Command::Append(1)));
    for sum in 1..=5000_u64 {
        state.numbers.push(1);
        let response = ResponseSum::of(&sum);
        savepoint.add(
            StateChange::Command(Encoding::Bincode, response),
            &context,
            &append,
            &Default::default(),
        );
        savepoint.renew(&state, 0, &copies::pauses::Pauses::default());
        assert!(savepoint.len_bytes() <= BYTES_MIN);
    }
    assert_eq!(savepoint.rebuild().expect("decodable").typed::<Numbers>().numbers, state.numbers);
}
