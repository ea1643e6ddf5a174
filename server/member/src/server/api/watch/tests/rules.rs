//! Individual rules of the Watch service.

use super::*;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::server::api::watch::queue::Change;
use crate::server::api::watch::registry::Registry;

/// Returns the replies to a single watch, without the revisions in their headers.
pub(super) fn replies_to(replies: &[String], id: i64) -> String {
    let mine = replies.iter().filter_map(|line| line.strip_prefix(&format!("{id}@")));
    let content = mine.filter_map(|line| line.split_once(' ')).map(|(_, content)| content);
    content.collect::<Vec<_>>().join(" ")
}

/// ```text
/// revisions   2 a   3 b   4 a  | created |  5 a   6 a   7 a and b deleted
/// watch 0     ▲─────────────────────────────────────────▶  a, from 2
/// watch 1           ▲───────────────────────────────────▶  a to c, from 3
/// watch 2                                   ▲───────────▶  a, from now
/// watch 3                                         ▲─────▶  a, from 6
/// ```
#[test]
fn watches_start_at_past_current_and_future_revisions() {
    let mut node = Node::new();
    for (key, value) in [("a", "2"), ("b", "3"), ("a", "4")] {
        node.put(key, value);
    }
    let client = node.client(ROOMY);
    node.watch(&client, "a", "", 2);
    node.watch(&client, "a", "c", 3);
    node.watch(&client, "a", "", 0);
    node.watch(&client, "a", "", 6);
    node.put("a", "5");
    node.put("a", "6");
    node.apply(Action::DeleteRange(delete("a", "z")));
    let replies = node.replies(&client);
    assert_eq!(replies_to(&replies, 0), "created 2a=2 4a=4 5a=5 6a=6 7a");
    assert_eq!(replies_to(&replies, 1), "created 3b=3 4a=4 5a=5 6a=6 7a 7b");
    assert_eq!(replies_to(&replies, 2), "created 5a=5 6a=6 7a");
    assert_eq!(replies_to(&replies, 3), "created 6a=6 7a");
    assert_eq!(replies[..4], ["0@4 created", "1@4 created", "2@4 created", "3@4 created"]);
}

#[test]
fn assigns_or_accepts_watch_ids_and_rejects_duplicates() {
    let node = Node::new();
    let client = node.client(ROOMY);
    let chosen = |watch_id| {
        node.hub.blocking_lock().create(client.stream, Create { watch_id, ..create("a", "", 0) })
    };
    for id in [0, 2, 0, 0, 2, -7] {
        chosen(id);
    }
    node.watch(&client, "b", "a", 0);
    node.hub.blocking_lock().cancel(client.stream, 2);
    node.hub.blocking_lock().cancel(client.stream, 99);
    chosen(2);
    let refused = "-1@1 mvcc: duplicate watch ID provided on the WatchStream";
    let replies = node.replies(&client);
    assert_eq!(
        replies,
        [
            "0@1 created",
            "2@1 created",
            "1@1 created",
            "3@1 created",
            refused,
            "-7@1 created",
            "-1@1 mvcc: watcher range is empty",
            "2@1 canceled",
            "2@1 created",
        ]
    );
}

#[test]
fn a_watch_can_start_at_the_compacted_revision_but_not_before() {
    let mut node = Node::new();
    node.put("a", "2");
    node.put("b", "3");
    node.apply(Action::DeleteRange(delete("a", "")));
    node.put("b", "5");
    node.apply(compact(4));
    node.store.flush().expect("the store works");
    let client = node.client(ROOMY);
    node.watch(&client, "a", "c", 4);
    node.watch(&client, "a", "c", 3);
    let mut replies = node.replies(&client);
    replies.sort();
    assert_eq!(replies, ["0@5 4a 5b=5", "0@5 created", "1@0 compacted 4", "1@5 created"]);
}

/// When a slow client reads again, it receives all missed events, or an error if they were
/// compacted. Other clients are not affected.
#[test]
fn a_slow_client_catches_up_or_is_canceled() {
    let mut node = Node::new();
    let bounds = Bounds { replies: 4, bytes: 1 << 20 };
    let (slow, late, quick) = (node.client(bounds), node.client(bounds), node.client(bounds));
    for client in [&slow, &late, &quick] {
        node.watch(client, "a", "", 0);
        assert_eq!(node.replies(client), ["0@1 created"]);
    }
    for round in 0..100 {
        node.put("a", &round.to_string());
        assert_eq!(node.replies(&quick), [format!("0@{} {}a={round}", round + 2, round + 2)]);
        assert!(slow.queue.weight().0 <= 4 && late.queue.weight().0 <= 4);
    }
    let replies = node.replies(&slow);
    let expected: Vec<_> = (0..100).map(|round| format!("{}a={round}", round + 2)).collect();
    assert_eq!(replies_to(&replies, 0), expected.join(" "));
    node.apply(compact(50));
    assert_eq!(replies_to(&node.replies(&late), 0), expected[..4].join(" ") + " compacted 50");
    node.put("a", "more");
    assert_eq!(node.replies(&slow), ["0@102 102a=more"]);
    assert_eq!(node.replies(&late), [""; 0]);
}

#[test]
fn the_answer_to_a_progress_request_follows_all_earlier_events() {
    let mut node = Node::new();
    let client = node.client(Bounds { replies: 2, bytes: 1 << 20 });
    node.hub.blocking_lock().request_progress(client.stream);
    assert_eq!(node.replies(&client), ["-1@1 progress"]);
    node.watch(&client, "a", "", 0);
    assert_eq!(node.replies(&client), ["0@1 created"]);
    node.put("a", "2");
    node.hub.blocking_lock().request_progress(client.stream);
    assert_eq!(node.replies(&client), ["0@2 2a=2", "-1@2 progress"]);
    // The watch is unsynced: the answer waits until it has caught up.
    for _ in 0..5 {
        node.put("a", "x");
        node.settle();
    }
    node.hub.blocking_lock().request_progress(client.stream);
    let replies = node.replies(&client);
    assert_eq!(replies.last().map(String::as_str), Some("-1@7 progress"), "{replies:?}");
    assert_eq!(replies_to(&replies, 0), "3a=x 4a=x 5a=x 6a=x 7a=x");
    // The answer must also wait for watches that start later. Otherwise, the client would assume
    // that they have started.
    node.watch(&client, "a", "", 9);
    node.hub.blocking_lock().request_progress(client.stream);
    assert_eq!(node.replies(&client), ["1@7 created"]);
    node.put("b", "8");
    assert_eq!(node.replies(&client), ["-1@8 progress"]);
}

#[test]
fn idle_watches_receive_progress_notifications_on_request() {
    let mut node = Node::new();
    let client = node.client(ROOMY);
    let options = WatchOptions { progress: true, puts: true, ..WatchOptions::default() };
    for key in ["a", "b"] {
        node.hub.blocking_lock().create(client.stream, Create { options, ..create(key, "", 0) });
    }
    node.watch(&client, "c", "", 0);
    node.hub.blocking_lock().create(client.stream, Create { options, ..create("a", "", 100) });
    node.put("a", "2");
    node.replies(&client);
    node.hub.blocking_lock().notify_idle(client.stream);
    assert_eq!(node.replies(&client), ["1@2 progress"], "`a` has just received an event");
    node.hub.blocking_lock().notify_idle(client.stream);
    let mut replies = node.replies(&client);
    replies.sort();
    assert_eq!(replies, ["0@2 progress", "1@2 progress"]);
}

#[test]
fn includes_previous_values_unless_they_are_compacted() {
    let mut node = Node::new();
    node.put("a", "2");
    let client = node.client(ROOMY);
    let options =
        WatchOptions { previous: true, puts: true, deletions: true, ..WatchOptions::default() };
    let watch = |start| {
        node.hub.blocking_lock().create(client.stream, Create { options, ..create("a", "", start) })
    };
    watch(0);
    let mut node = node;
    node.put("a", "3");
    node.apply(Action::DeleteRange(delete("a", "")));
    node.put("a", "5");
    node.settle();
    node.apply(compact(3));
    node.hub.blocking_lock().create(client.stream, Create { options, ..create("a", "", 3) });
    node.settle();
    let mut seen = Vec::new();
    while let Some(reply) = node.read(&client) {
        for message in node.messages(reply, NO_LIMITS).expect("the values are there") {
            for event in message.events {
                let before = event.prev_kv.map_or("nothing".into(), |kv| kv.value);
                let revision = event.kv.expect("a key").mod_revision;
                seen.push(format!("{} {revision} {}", message.watch_id, before.escape_ascii()));
            }
        }
    }
    seen.sort();
    assert_eq!(seen, ["0 3 2", "0 4 3", "0 5 nothing", "1 3 nothing", "1 4 3", "1 5 nothing"]);
}

/// The revision of a lagging follower jumps when it receives a snapshot.
#[test]
fn after_a_restored_snapshot_watches_catch_up_or_are_canceled() {
    let mut ahead = Node::new();
    let mut node = Node::new();
    for it in [&mut ahead, &mut node] {
        it.put("a", "2");
    }
    let clients = [node.client(ROOMY), node.client(ROOMY)];
    node.watch(&clients[0], "a", "", 0);
    node.watch(&clients[1], "a", "", 6);
    for client in &clients {
        node.replies(client);
    }
    for value in ["3", "4", "5", "6", "7"] {
        ahead.put("a", value);
    }
    let restore = |node: &mut Node, ahead: &Node| {
        let mut snapshot = ahead.store.snapshot().expect("the store works");
        node.applied = ahead.applied;
        node.store.restore(Index(ahead.applied), &mut snapshot).expect("a valid snapshot");
    };
    restore(&mut node, &ahead);
    assert_eq!(replies_to(&node.replies(&clients[0]), 0), "3a=3 4a=4 5a=5 6a=6 7a=7");
    assert_eq!(replies_to(&node.replies(&clients[1]), 0), "6a=6 7a=7");
    for value in ["8", "9", "10"] {
        ahead.put("a", value);
    }
    ahead.apply(compact(9));
    node.watch(&clients[1], "a", "", 9);
    node.watch(&clients[1], "a", "", 12);
    node.replies(&clients[1]);
    restore(&mut node, &ahead);
    assert_eq!(node.replies(&clients[0]), ["0@0 compacted 9"]);
    node.put("a", "11");
    node.put("a", "12");
    let replies = node.replies(&clients[1]);
    assert_eq!(replies_to(&replies, 0), "compacted 9");
    assert_eq!(replies_to(&replies, 1), "9a=9 10a=10 11a=11 12a=12");
    assert_eq!(replies_to(&replies, 2), "12a=12");
}

#[test]
fn delivers_all_matching_events_of_a_revision_together() {
    let mut node = Node::new();
    let client = node.client(ROOMY);
    node.watch(&client, "a", "c", 0);
    node.watch(&client, "b", "", 0);
    node.watch(&client, "x", "", 0);
    let options = WatchOptions { deletions: true, ..WatchOptions::default() };
    node.hub.blocking_lock().create(client.stream, Create { options, ..create("a", "\0", 0) });
    let put = |key| Request::RequestPut(put(key, "v"));
    node.apply(txn(vec![put("c"), put("b"), put("a")]));
    node.apply(txn(vec![put("d"), Request::RequestDeleteRange(delete("a", "c"))]));
    let mut replies = node.replies(&client);
    replies.retain(|line| !line.ends_with("created"));
    replies.sort();
    assert_eq!(replies, ["0@2 2b=v 2a=v", "0@3 3a 3b", "1@2 2b=v", "1@3 3b", "3@3 3a 3b"]);
}

#[test]
fn ended_and_closed_streams_receive_no_more_events() {
    let mut node = Node::new();
    let (client, other) = (node.client(ROOMY), node.client(ROOMY));
    node.watch(&client, "a", "", 0);
    node.watch(&other, "a", "b", 0);
    node.put("a", "2");
    node.settle();
    node.hub.close(client.stream);
    node.put("a", "3");
    assert_eq!(replies_to(&node.replies(&other), 0), "created 2a=2 3a=3");
    node.hub.end();
    let ended = other.queue.poll_next(&mut Context::from_waker(Waker::noop()));
    assert!(
        matches!(ended, Poll::Ready(Some(Next::End(status))) if status.message().ends_with("server stopped"))
    );
}

/// Otherwise, the client would resume after events that it has never received.
#[test]
fn unsynced_watches_receive_no_progress_notifications() {
    let mut node = Node::new();
    let client = node.client(ROOMY);
    let options = WatchOptions { progress: true, puts: true, ..WatchOptions::default() };
    node.watch(&client, "b", "", 0);
    node.put("a", "2");
    node.put("a", "3");
    node.settle();
    node.hub.blocking_lock().create(client.stream, Create { options, ..create("a", "", 2) });
    node.hub.blocking_lock().notify_idle(client.stream);
    assert_eq!(node.replies(&client), ["0@1 created", "1@3 created", "1@3 2a=2 3a=3"]);
    node.hub.blocking_lock().notify_idle(client.stream);
    node.hub.blocking_lock().notify_idle(client.stream);
    assert_eq!(node.replies(&client), ["1@3 progress"]);
}

#[test]
fn canceling_a_watch_unblocks_progress_requests() {
    let node = Node::new();
    let client = node.client(ROOMY);
    node.watch(&client, "a", "", 0);
    node.watch(&client, "a", "", 9);
    node.hub.blocking_lock().request_progress(client.stream);
    assert_eq!(node.replies(&client), ["0@1 created", "1@1 created"]);
    node.hub.blocking_lock().cancel(client.stream, 1);
    assert_eq!(node.replies(&client), ["1@1 canceled", "-1@1 progress"]);
}

/// The hub follows the store only while there are watches.
#[test]
fn answers_a_progress_request_after_the_last_watch_has_ended() {
    let mut node = Node::new();
    let client = node.client(ROOMY);
    node.watch(&client, "a", "", 0);
    node.put("a", "2");
    node.hub.blocking_lock().request_progress(client.stream);
    node.hub.blocking_lock().cancel(client.stream, 0);
    assert_eq!(node.replies(&client), ["0@1 created", "0@2 canceled", "-1@2 progress"]);

    // The same applies if a compaction cancels the last watch.
    node.apply(compact(2));
    node.watch(&client, "a", "", 1);
    node.put("a", "3");
    node.hub.blocking_lock().request_progress(client.stream);
    node.hub.read_history(RunOn::Thread).expect("the store works");
    assert_eq!(node.replies(&client), ["1@2 created", "1@0 compacted 2", "-1@3 progress"]);
}

/// A snapshot advances the hub without dispatching events.
#[test]
fn answers_a_progress_request_when_a_snapshot_skips_events() {
    let queue = Arc::new(Queue::new(ROOMY));
    let mut registry = Registry::new();
    let stream = registry.open(Arc::clone(&queue));
    registry.create(stream, create("a", "", 9), 1);
    registry.request_progress(stream, 1);
    assert_eq!(queue.weight().0, 1, "created; the watch has not started");
    registry.skip_to(8);
    assert_eq!(queue.weight().0, 2, "the watch has started");
}

/// Kubernetes sends progress requests several times a second, without waiting for answers.
#[test]
fn frequent_progress_requests_do_not_delay_the_answer() {
    let queue = Arc::new(Queue::new(ROOMY));
    let mut registry = Registry::new();
    let stream = registry.open(Arc::clone(&queue));
    registry.create(stream, create("a", "", 0), 1);
    for revision in 2..6 {
        // Each request arrives before the previous one can be answered.
        registry.request_progress(stream, revision);
        registry.dispatch(&[], revision - 1);
    }
    assert_eq!(queue.weight().0, 4, "created, and three answers");
    registry.dispatch(&[], 5);
    registry.dispatch(&[], 6);
    assert_eq!(queue.weight().0, 5, "one more for the last request");
}

#[test]
fn a_stream_can_close_while_it_waits_for_a_progress_answer() {
    let mut node = Node::new();
    node.put("a", "2");
    let (client, other) = (node.client(ROOMY), node.client(ROOMY));
    node.watch(&client, "a", "", 2);
    node.hub.blocking_lock().request_progress(client.stream);
    node.watch(&other, "a", "", 0);
    node.hub.close(client.stream);
    node.put("a", "3");
    assert_eq!(node.replies(&other), ["0@2 created", "0@3 3a=3"]);
}

/// Events that were read before a watch was created can be dispatched afterwards. They may be
/// dispatched twice.
#[test]
fn events_are_delivered_once() {
    let change = |mod_revision| {
        let kv = KeyValue { key: "a".into(), mod_revision, ..KeyValue::default() };
        let event = Event { kv: Some(kv), ..Event::default() };
        Arc::new(Change::new(event))
    };
    let changes: Vec<_> = (2..4).map(change).collect();
    let (mut registry, queue) = (Registry::new(), Arc::new(Queue::new(ROOMY)));
    let stream = registry.open(Arc::clone(&queue));
    registry.create(stream, create("a", "", 2), 1);
    registry.dispatch(&changes, 3);
    registry.dispatch(&changes, 3);
    assert_eq!(queue.weight().0, 3, "created, and two revisions");
    assert_eq!(registry.next_history_read(), None);
}
