//! A response that its caller cannot have is an error of an executed command. No response is compared.

use std::cell::Cell;

use super::group::{Log, Node, assert_says};
use super::*;
use crate::protocol::Response;

thread_local! {
    static DECODED: Cell<u32> = const { Cell::new(0) };
}

/// A number that is read back clamped, and whose parser panics at 255.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Level {
    #[serde(deserialize_with = "clamped")]
    level: u8,
}

fn clamped<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    DECODED.set(DECODED.get() + 1);
    let level = u8::deserialize(deserializer)?;
    assert_ne!(level, u8::MAX, "a trap");
    Ok(level.min(100))
}

#[derive(Default, Serialize, Deserialize)]
struct Gauge(u64);

impl App for Gauge {
    type Command = u8;
    type Response = Level;

    fn apply(&mut self, _: &Context, level: u8) -> Level {
        self.0 += 1;
        Level { level }
    }
}

fn started<A: App + Default>() -> (Log, Node<A>) {
    let log = Log::founded(A::default());
    let mut node = Node::new(1, A::default());
    node.follow(&log);
    (log, node)
}

/// Executes a command as a member does, or as a process without a replica.
fn call<A: App>(
    node: &mut Node<A>,
    log: &mut Log,
    command: A::Command,
    is_member: bool,
) -> Result<A::Response, String> {
    if is_member {
        return node.call(log, &command);
    }
    log.command::<A>(command);
    match Response::decode::<A>(&node.last_response(log)).map_err(|error| error.to_string())? {
        Response::Executed(response) => Ok(response),
        Response::Panicked(_) => Err("rejected".into()),
    }
}

#[test]
fn only_a_member_that_reads_its_response_decodes_it() {
    for (is_member, decodings) in [(false, 2), (true, 1)] {
        let (mut log, mut node) = started::<Gauge>();
        DECODED.set(0);
        assert_eq!(call(&mut node, &mut log, 7, is_member), Ok(Level { level: 7 }));
        assert_eq!(DECODED.get(), decodings);
    }
}

#[test]
fn a_response_has_the_same_result_and_effect_whoever_checks_it() {
    for is_member in [false, true] {
        let (mut log, mut node) = started::<Gauge>();
        let mut refusal = |level| call(&mut node, &mut log, level, is_member).expect_err("refused");
        assert_says(&refusal(101), &["come back changed in `level`"]);
        assert_says(&refusal(255), &["a trap"]);
        assert_eq!(node.state(|gauge| gauge.0), 2);
    }
}

#[test]
fn a_response_that_is_too_large_or_too_deep_does_not_reject_its_command() {
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Chain(String, Vec<Chain>);

    impl Drop for Chain {
        fn drop(&mut self) {
            while let Some(mut next) = self.1.pop() {
                self.1.append(&mut next.1);
            }
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Smith(u64);

    impl App for Smith {
        type Command = (usize, usize);
        type Response = Chain;

        fn apply(&mut self, _: &Context, (bytes, depth): (usize, usize)) -> Chain {
            self.0 += 1;
            let first = Chain("x".repeat(bytes), Vec::new());
            (0..depth).fold(first, |inner, _| Chain(String::new(), vec![inner]))
        }
    }
    for is_member in [false, true] {
        let (mut log, mut node) = started::<Smith>();
        let mut forge = |command| call(&mut node, &mut log, command, is_member).map(drop);
        assert_eq!(forge((15 << 20, 3)), Ok(()));
        assert_says(&forge((16 << 20, 0)).expect_err("too large"), &["exceeds 16777216 bytes"]);
        assert_says(&forge((0, 100_000)).expect_err("too deep"), &["nested too deeply"]);
        assert_eq!(node.state(|smith| smith.0), 3);
    }
}

#[test]
fn a_snapshot_has_responses_that_any_process_can_read() {
    for (level, expected) in [(7, Some(Level { level: 7 })), (101, None)] {
        let (mut log, mut node) = started::<Gauge>();
        drop(node.call(&mut log, &level));
        let mut other = Node::new(2, Gauge(0));
        other.restore(&node).expect("restored");
        let Payload::Command(retry) = log.entries.last().expect("a command").payload.clone() else {
            panic!("a command");
        };
        log.push(retry);
        let response = Response::decode::<Gauge>(&other.last_response(&log));
        assert_eq!(response.ok(), expected.map(Response::Executed));
    }
}
