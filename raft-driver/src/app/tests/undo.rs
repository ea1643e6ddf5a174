//! The undo of a panic, in states whose copies behave differently.

use std::sync::{Arc, Mutex};

use super::group::{Log, Node, assert_says};
use super::*;
use crate::protocol::{Control, Response};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tickets<const IS_CLONED: bool> {
    last: u64,
    #[serde(skip)]
    count: u64,
    shared: Arc<Mutex<u64>>,
    ballast: String,
    slots: Slots,
}

/// A collection whose order matters, which only round trips reveal.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Slots(Vec<bool>);

#[derive(Serialize, Deserialize)]
enum Change {
    /// Responds with the next number.
    Draw,
    DrawQuietly,
    Share,
    /// Adds two slots, whose order depends on the count.
    Arrange,
    Ballast(String),
    Panic,
}

impl<const IS_CLONED: bool> App for Tickets<IS_CLONED> {
    type Command = Change;
    type Response = u64;

    fn apply(&mut self, _: &Context, change: Change) -> u64 {
        self.count += 1;
        match change {
            Change::Draw => return self.count,
            Change::DrawQuietly => self.last = self.count,
            Change::Arrange => self.slots.0.extend([self.count == 1, self.count != 1]),
            Change::Share => *self.shared.lock().expect("not poisoned") += 1,
            Change::Ballast(text) => self.ballast = text,
            Change::Panic => panic!("as requested"),
        }
        0
    }

    fn cheap_copy(&self) -> Option<Self> {
        IS_CLONED.then(|| self.clone())
    }
}

/// Returns a node whose savepoint lacks the count.
fn renewed() -> (Log, Node<Tickets<false>>) {
    let mut log = Log::founded(Tickets::<false>::default());
    let mut node = Node::new(1, Tickets::default());
    node.execute(&mut log, Change::Ballast("x".repeat(copies::savepoint::BYTES_MIN)));
    (log, node)
}

#[test]
fn another_response_stops_the_node_until_the_command_is_rejected() {
    let (mut log, mut node) = renewed();
    node.0.view().change(|replica| replica.name_group(kontiki_core::GroupId(7)));
    assert_eq!(node.execute(&mut log, Change::Draw), Response::Executed(2));
    let (index, _) = log.command::<Tickets<false>>(Change::Panic);
    let place = format!("its response to entry {}", index - 1);
    let remedy = format!("debug skip DIR {index} --group 7");
    assert_says(&node.try_follow(&log).expect_err("it stops"), &[&place, "serde skips", &remedy]);

    log.control(&Control::Reject { index });
    let mut node = Node::restarted(1, Tickets::<false>::default(), &log);
    assert_eq!(node.execute(&mut log, Change::Draw), Response::Executed(3));
}

#[test]
fn another_digest_stops_the_node() {
    for change in [Change::DrawQuietly, Change::Arrange] {
        let (mut log, mut node) = renewed();
        node.execute(&mut log, change);
        log.check();
        log.command::<Tickets<false>>(Change::Panic);
        assert_says(&node.try_follow(&log).expect_err("it stops"), &["its digest at entry"]);
    }
}

#[test]
fn a_forced_state_survives_a_panic() {
    let (mut log, mut node) = renewed();
    node.execute(&mut log, Change::DrawQuietly);
    log.control(&Control::Force { node: 1 });
    assert!(matches!(node.execute(&mut log, Change::Panic), Response::Panicked(_)));
    assert_eq!(node.state(|state| state.last), 2);
}

#[test]
fn a_cheap_copy_that_changes_with_the_state_stops_the_node() {
    for bytes in [0, 20_000] {
        let state = || Tickets::<true> { ballast: "x".repeat(bytes), ..Tickets::default() };
        let mut log = Log::founded(state());
        let mut node = Node::new(1, state());
        assert!(matches!(node.execute(&mut log, Change::Panic), Response::Panicked(_)));
        let mut node = Node::new(1, state());
        log.entries.pop();
        node.execute(&mut log, Change::Share);
        log.command::<Tickets<true>>(Change::Panic);
        assert_says(&node.try_follow(&log).expect_err("it stops"), &["`cheap_copy` changes"]);
    }
}
