//! The captures of a state that has neither a standby nor a cheap copy.

use std::cell::Cell;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use tracing::span;

use super::group::{Log, Node};
use super::*;
use crate::protocol::{Host, Replica, Response};

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The numbers of passes over a [`Counted`], and of its decodings.
    static PASSES: Cell<u32> = const { Cell::new(0) };
    static DECODINGS: Cell<u32> = const { Cell::new(0) };
    /// Lets a pass take ten seconds instead of one.
    static IS_SLOW: Cell<bool> = const { Cell::new(false) };
}

/// An engine that does no work by itself, and whose clock advances by a second with each pass.
pub(super) struct IdleHost;

impl Host for IdleHost {
    fn on_unlock(&self, _: bool) {}

    fn spawn(&self, _: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        unreachable!("only a cheap copy needs a thread")
    }

    fn now(&self) -> Duration {
        NOW.get()
    }
}

/// A part of a state that counts the work on it. If it is lossy, it does not come back from its encoding.
#[derive(Default)]
pub(super) struct Counted {
    pub(super) is_lossy: bool,
}

impl Serialize for Counted {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PASSES.set(PASSES.get() + 1);
        NOW.set(NOW.get() + Duration::from_secs(if IS_SLOW.get() { 10 } else { 1 }));
        self.is_lossy.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        DECODINGS.set(DECODINGS.get() + 1);
        bool::deserialize(deserializer).map(|_| Self::default())
    }
}

/// Returns the numbers of passes and of decodings that a function has caused.
pub(super) fn work_of(work: impl FnOnce()) -> (u32, u32) {
    PASSES.set(0);
    DECODINGS.set(0);
    work();
    (PASSES.get(), DECODINGS.get())
}

pub(super) fn hosted<A: App>(id: u64, state: A) -> Node<A> {
    let node = Node::new(id, state);
    node.0.view().change(|replica| replica.set_host(Arc::new(IdleHost)));
    node
}

pub(super) fn work<A: App>(node: &Node<A>) {
    while node.0.view().look(Replica::has_background_work) {
        node.0.erased_view().work_in_background();
    }
}

#[derive(Serialize, Deserialize)]
struct Large {
    counted: Counted,
    ballast: String,
    applied: u32,
}

#[derive(Serialize, Deserialize)]
enum Change {
    Count(String),
    Grow(usize),
    BecomeLossy,
    Panic,
}

impl App for Large {
    type Command = Change;
    type Response = u32;

    fn apply(&mut self, _: &Context, change: Change) -> u32 {
        self.applied += 1;
        APPLIED.set(APPLIED.get() + 1);
        match change {
            Change::Count(_) => {}
            Change::Grow(bytes) => self.ballast += &"x".repeat(bytes),
            Change::BecomeLossy => self.counted.is_lossy = true,
            Change::Panic => panic!("as requested"),
        }
        self.applied
    }
}

thread_local! {
    static APPLIED: Cell<u32> = const { Cell::new(0) };
}

/// Returns a node whose savepoint is renewed after 2.4 MB of commands.
fn large() -> (Log, Node<Large>) {
    let state = || Large { counted: Counted::default(), ballast: "x".repeat(300_000), applied: 0 };
    let log = Log::founded(state());
    let mut node = hosted(1, state());
    node.follow(&log);
    (log, node)
}

fn count(node: &mut Node<Large>, log: &mut Log, commands: u32, bytes: usize) {
    (0..commands).for_each(|_| _ = node.execute(log, Change::Count("x".repeat(bytes))));
}

/// Lets a command panic, and returns the number of commands that undoing it has repeated.
fn repeated_by_panic(node: &mut Node<Large>, log: &mut Log) -> u32 {
    let before = node.state(|state| (state.applied, state.counted.is_lossy));
    APPLIED.set(0);
    assert!(matches!(node.execute(log, Change::Panic), Response::Panicked(_)));
    assert_eq!(node.state(|state| (state.applied, state.counted.is_lossy)), before);
    (APPLIED.get() - 2) / 2 // It has two attempts.
}

#[test]
fn one_capture_serves_the_snapshot_and_the_savepoint_and_is_checked_later() {
    let (mut log, mut node) = large();
    count(&mut node, &mut log, 5, 1);
    let mut snapshot = None;
    assert_eq!(work_of(|| snapshot = node.0.snapshot().ok()), (1, 0));
    assert_eq!(node.0.view().look(Replica::capture_wait), Duration::from_secs(1));
    count(&mut node, &mut log, 3, 1);
    assert_eq!(repeated_by_panic(&mut node, &mut log), 8, "it is not checked yet");

    let mut snapshot = snapshot.expect("captured");
    let both = work_of(|| {
        work(&node);
        snapshot.read_to_end(&mut Vec::new()).expect("it is faithful");
    });
    assert_eq!(both, (1, 1));
    assert_eq!(repeated_by_panic(&mut node, &mut log), 3);
}

#[test]
fn a_capture_that_fails_its_check_is_no_savepoint() {
    let (mut log, mut node) = large();
    node.execute(&mut log, Change::BecomeLossy);
    let mut snapshot = node.0.snapshot().expect("captured");
    work(&node);
    assert!(snapshot.read(&mut [0]).is_err() && snapshot.read(&mut [0]).is_err());
    assert_eq!(repeated_by_panic(&mut node, &mut log), 1);
}

#[test]
fn without_snapshots_commands_wait_for_the_check_only_when_it_is_overdue() {
    let (mut log, mut node) = large();
    assert_eq!(work_of(|| count(&mut node, &mut log, 5, 1_000_000)), (1, 0));
    assert_eq!(work_of(|| count(&mut node, &mut log, 1, 1_000_000)), (1, 1));
    assert_eq!(repeated_by_panic(&mut node, &mut log), 3);
}

#[test]
fn a_state_that_has_grown_allows_more_commands_before_a_capture() {
    let (mut log, mut node) = large();
    node.execute(&mut log, Change::Grow(4_000_000));
    log.check();
    node.follow(&log);
    assert_eq!(work_of(|| count(&mut node, &mut log, 8, 1_000_000)), (0, 0));
    assert_eq!(work_of(|| count(&mut node, &mut log, 1, 1_000_000)), (1, 0));
}

#[test]
fn only_three_slow_digests_in_a_row_count_as_usual() {
    let (mut log, mut node) = large();
    let seconds = [(); 3].map(|()| {
        log.check();
        node.follow(&log);
        node.0.view().look(Replica::usual_digest_time).as_secs()
    });
    assert_eq!(seconds, [0, 0, 1]);
}

#[test]
fn the_first_digest_of_a_large_state_already_paces_the_next_one() {
    let (mut log, mut node) = large();
    node.execute(&mut log, Change::Grow(4_000_000));
    log.check();
    node.follow(&log);
    let usual = node.0.view().look(Replica::usual_digest_time);
    assert!((4..8).contains(&usual.as_millis()), "{usual:?}");
}

#[test]
fn the_usual_time_of_a_digest_grows_with_the_state_at_once() {
    let (mut log, mut node) = large();
    for _ in 0..3 {
        log.check();
        node.follow(&log);
    }
    node.execute(&mut log, Change::Grow(600_000));
    let before = NOW.get();
    IS_SLOW.set(true);
    log.check();
    node.follow(&log);
    IS_SLOW.set(false);
    assert_eq!(NOW.get() - before, Duration::from_secs(10));
    let usual = node.0.view().look(Replica::usual_digest_time);
    assert_eq!(usual.as_secs_f64().round(), 3.0);
}

#[test]
fn a_capture_is_unfinished_until_it_is_verified_or_digested() {
    let (mut log, mut node) = large();
    let is_unfinished =
        |node: &Node<Large>| node.0.view().look(Replica::unfinished_capture_bytes).is_some();
    node.execute(&mut log, Change::Grow(1 << 20));
    log.check();
    node.follow(&log);
    assert!(!is_unfinished(&node), "the state was small until this digest");

    let snapshot = node.0.snapshot().expect("captured");
    assert!(is_unfinished(&node));
    work(&node);
    assert!(!is_unfinished(&node));
    drop(snapshot);

    count(&mut node, &mut log, 1, 1);
    log.check();
    node.follow(&log);
    assert!(is_unfinished(&node));
    work(&node);
    assert!(!is_unfinished(&node));
}

/// Counts the events whose message names the standby.
struct Advice(Arc<AtomicU32>);

impl tracing::Subscriber for Advice {
    fn event(&self, event: &tracing::Event<'_>) {
        self.0.fetch_add(format!("{event:?}").contains("App::STANDBY").into(), Ordering::SeqCst);
    }

    fn enabled(&self, _: &tracing::Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn long_pauses_cause_one_warning() {
    let warnings = Arc::new(AtomicU32::new(0));
    // With only one subscriber, tracing asks the thread that reaches an event first whether it is wanted.
    let _second = tracing::Dispatch::new(Advice(Arc::default()));
    let _subscribed = tracing::subscriber::set_default(Advice(Arc::clone(&warnings)));
    let mut pauses = copies::pauses::Pauses::default();
    pauses.host = Some(Arc::new(IdleHost));
    let counts = [100, 101, 5000].map(|pause_ms| {
        pauses.measure(|| NOW.set(NOW.get() + Duration::from_millis(pause_ms)));
        warnings.load(Ordering::SeqCst)
    });
    assert_eq!((counts, pauses.total().as_millis()), ([0, 1, 1], 5201));
}

#[test]
fn a_state_with_tables_hears_once_that_it_has_no_standby_and_is_never_advised_one() {
    let warnings = Arc::new(AtomicU32::new(0));
    let _second = tracing::Dispatch::new(Advice(Arc::default()));
    let _subscribed = tracing::subscriber::set_default(Advice(Arc::clone(&warnings)));
    let counts = [false, true, true].map(|wants_standby| {
        let mut pauses = copies::pauses::Pauses::with_tables(wants_standby);
        pauses.host = Some(Arc::new(IdleHost));
        pauses.measure(|| NOW.set(NOW.get() + Duration::from_secs(1)));
        warnings.load(Ordering::SeqCst)
    });
    assert_eq!(counts, [0, 1, 1]);
}
