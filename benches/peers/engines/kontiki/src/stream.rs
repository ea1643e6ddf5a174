//! One task that calls `execute_stream`. Earlier releases lack that method.

use std::collections::VecDeque;
use std::mem;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::Poll;
use std::time::Instant;

use engines_load::Feed;
use futures_util::{StreamExt, stream};
use kontiki::Node;

use crate::{Counting, LIST_MAX};

/// Keeps so many commands in flight. As many as make a list are timed together, from the start of the
/// first to the end of the last.
pub async fn run<A: Counting>(node: Node<A>, feed: Feed, in_flight: usize) {
    let timed = in_flight.min(LIST_MAX);
    let starts = Mutex::new(VecDeque::new());
    let starts = || starts.lock().expect("not poisoned");
    let ended = AtomicUsize::new(0);
    let mut taken = 0;
    // No waker is needed: only an outcome makes room, and this task polls again after each.
    let commands = stream::poll_fn(|_| {
        if taken - ended.load(Relaxed) == in_flight {
            return Poll::Pending;
        }
        if taken.is_multiple_of(timed) {
            starts().push_back(Instant::now());
        }
        taken += 1;
        Poll::Ready(feed.command(taken).map(A::command))
    });
    let mut outcomes = node.execute_stream(commands).zip(stream::iter(1_usize..));
    let mut succeeded = 0;
    while let Some((outcome, number)) = outcomes.next().await {
        ended.store(number, Relaxed);
        match outcome {
            Ok(_) => succeeded += 1,
            Err(error) => feed.record_failure(&error.into()),
        }
        if number.is_multiple_of(timed) {
            let start = starts().pop_front().expect("each outcome has its command");
            feed.record(mem::take(&mut succeeded), start.elapsed());
        }
    }
    feed.record(succeeded, starts().front().map(Instant::elapsed).unwrap_or_default());
}
