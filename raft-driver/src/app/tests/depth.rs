//! A state that a command makes too deep for the stack.

use std::collections::BTreeMap;

use super::group::{Log, Node, assert_says};
use super::*;

#[derive(Default, Serialize, Deserialize)]
struct Trie<const IS_BINCODE: bool> {
    children: BTreeMap<char, Self>,
}

impl<const IS_BINCODE: bool> App for Trie<IS_BINCODE> {
    const ENCODING: Encoding = if IS_BINCODE { Encoding::Bincode } else { Encoding::MessagePack };
    /// The length of the only word, and a text that renews the savepoint.
    type Command = (usize, String);
    type Response = ();

    fn apply(&mut self, _: &Context, (len, _): (usize, String)) {
        while let Some((_, child)) = self.children.pop_first() {
            *self = child;
        }
        (0..len).fold(self, |node, _| node.children.entry('a').or_default());
    }
}

fn survives_all_depths<const IS_BINCODE: bool>() {
    let mut log = Log::founded(Trie::<IS_BINCODE>::default());
    let mut node = Node::new(1, Trie::<IS_BINCODE>::default());
    let mut snapshot_at = |len| {
        node.execute(&mut log, (len, "x".repeat(copies::savepoint::BYTES_MIN)));
        log.check();
        node.follow(&log);
        node.snapshot()
    };
    (100..3000).step_by(150).for_each(|len| drop(snapshot_at(len)));
    let error = snapshot_at(100_000).expect_err("it is too deep");
    assert_says(&error, &["nested too deeply in `children.*.children"]);
    snapshot_at(10).expect("a command has removed the word");
}

#[test]
fn a_deep_state_is_named_and_keeps_serving() {
    survives_all_depths::<false>();
    survives_all_depths::<true>();
}

/// A chain whose links take far more stack in decoding than in encoding.
#[derive(Default, Serialize, Deserialize)]
struct Chain {
    numbers: [[u64; 8]; 32],
    next: Vec<Chain>,
}

impl App for Chain {
    const ENCODING: Encoding = Encoding::Bincode;
    type Command = usize;
    type Response = ();

    fn apply(&mut self, _: &Context, len: usize) {
        for _ in 0..len {
            self.next = vec![Self { next: std::mem::take(&mut self.next), ..Self::default() }];
        }
    }
}

#[test]
fn a_state_in_bincode_that_only_its_decoder_finds_too_deep_keeps_serving() {
    let mut log = Log::founded(Chain::default());
    let mut node = Node::new(1, Chain::default());
    node.execute(&mut log, 500);
    let error = node.snapshot().expect_err("it is too deep");
    assert_says(&error, &["cannot be decoded", "nested too deeply"]);
}
