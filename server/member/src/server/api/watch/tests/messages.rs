//! The sizes of messages, and the memory that previous values take.

use prost::Message;
use tonic::Code;

use super::*;
use crate::server::api::watch::queue::BOUNDS;

const VALUE_BYTES: usize = 100 << 10;
/// Holds three values.
const MESSAGE_BYTES: usize = 350 << 10;

/// Returns a node with the keys `k10` to `k49`, written in the revisions 2 to 41.
fn filled() -> Node {
    let mut node = Node::new();
    (10..50).for_each(|number| node.put(&format!("k{number}"), &"v".repeat(VALUE_BYTES)));
    node
}

fn watch_previous(node: &Node, start: i64, fragments: bool) -> Client {
    let (client, create) = (node.client(BOUNDS), create("k", "l", start));
    let options = WatchOptions { previous: true, fragments, ..create.options };
    node.hub.blocking_lock().create(client.stream, Create { options, ..create });
    client
}

/// Deletes the keys in revisions of these sizes.
fn delete_in_revisions(node: &mut Node, sizes: &[usize]) {
    let mut first = 10;
    for size in sizes {
        let range = delete(&format!("k{first}"), &format!("k{}", first + size));
        node.apply(Action::DeleteRange(range));
        first += size;
    }
    // A read of the history ends where the tables end.
    node.store.flush().expect("the store works");
}

/// Returns all messages with events.
fn receive(
    node: &Node,
    client: &Client,
    limits: MessageLimits,
) -> Result<Vec<WatchResponse>, Status> {
    let mut messages = Vec::new();
    loop {
        node.settle();
        let waiting = client.queue.weight().1;
        assert!(waiting < 2 << 20, "{waiting} bytes are queued");
        let Some(reply) = node.read(client) else { return Ok(messages) };
        let more = node.messages(reply, limits)?;
        messages.extend(more.into_iter().filter(|message| !message.events.is_empty()));
    }
}

/// Returns the number of events in each message, with `+` for a fragment. Checks that each key is
/// deleted once, in order, and with its previous value.
fn shape(messages: &[WatchResponse]) -> String {
    let events = messages.iter().flat_map(|message| &message.events);
    for (number, event) in (10..).zip(events) {
        let before = event.prev_kv.as_ref().expect("a previous value");
        assert_eq!(before.key, format!("k{number}"));
        assert_eq!(before.value.len(), VALUE_BYTES);
    }
    let count =
        |it: &WatchResponse| format!("{}{}", it.events.len(), if it.fragment { "+" } else { "" });
    messages.iter().map(count).collect::<Vec<_>>().join(" ")
}

#[test]
fn splits_between_revisions_and_within_one_only_into_fragments() {
    let mut node = filled();
    let live = [false, true].map(|fragments| watch_previous(&node, 0, fragments));
    delete_in_revisions(&mut node, &[1, 1, 2, 1, 1, 7, 1, 26]);
    node.settle();
    let past = [false, true].map(|fragments| watch_previous(&node, 42, fragments));
    let limits = MessageLimits { bytes: MESSAGE_BYTES, ..NO_LIMITS };
    let received = |client| shape(&receive(&node, client, limits).expect("all messages"));
    let last = "3+ 3+ 3+ 3+ 3+ 3+ 3+ 3+ 2";
    assert_eq!(received(&past[0]), "2 3 1 7 1 26");
    assert_eq!(received(&past[1]), format!("2 3 1 3+ 3+ 2 {last}"));
    // New revisions are sent one by one, until the queue is full.
    assert_eq!(received(&live[0]), "1 1 2 1 1 7 1 26");
    assert_eq!(received(&live[1]), format!("1 1 2 1 1 3+ 3+ 2 {last}"));
}

#[test]
fn fragments_are_smaller_than_the_limit_unless_they_have_one_event() {
    let mut node = filled();
    delete_in_revisions(&mut node, &[4]);
    let received = |bytes| {
        let client = watch_previous(&node, 42, true);
        receive(&node, &client, MessageLimits { bytes, ..NO_LIMITS }).expect("all messages")
    };
    let whole = received(usize::MAX)[0].encoded_len();
    assert_eq!(shape(&received(whole + 3)), "4");
    assert_eq!(shape(&received(whole)), "3+ 1");
    assert_eq!(shape(&received(1)), "1+ 1+ 1+ 1");
}

#[test]
fn a_revision_that_exceeds_the_budget_needs_fragments() {
    static BUDGET: Budget = Budget::new(1 << 20);
    let mut node = filled();
    delete_in_revisions(&mut node, &[40]);
    let limits = MessageLimits { bytes: MESSAGE_BYTES, budget: &BUDGET };
    let status = receive(&node, &watch_previous(&node, 42, false), limits).expect_err("too large");
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().contains("revision 42") && status.message().contains("fragment"));
    let fragments = receive(&node, &watch_previous(&node, 42, true), limits).expect("they fit");
    assert_eq!(shape(&fragments), "3+ ".repeat(13) + "1");
}

#[test]
fn previous_values_are_not_left_out_after_a_later_compaction() {
    let mut node = filled();
    delete_in_revisions(&mut node, &[1, 1]);
    let client = watch_previous(&node, 42, false);
    node.settle();
    node.apply(compact(43));
    let status = receive(&node, &client, NO_LIMITS).expect_err("the value is gone");
    assert_eq!(status.code(), Code::Unavailable);
    assert!(status.message().contains("revision 42 was compacted"), "{status}");
}
