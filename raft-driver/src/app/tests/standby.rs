//! An app with a standby.

use std::cell::Cell;
use std::io::Read;
use std::time::Duration;

use super::captures::{Counted, hosted, work, work_of};
use super::group::{Log, Node, assert_says};
use super::*;
use crate::protocol::{Control, Replica, Response};

thread_local! {
    /// Makes the next copy that executes a command add this, like a flipped bit.
    static GLITCH: Cell<u64> = const { Cell::new(0) };
}

#[derive(Default, Serialize, Deserialize)]
struct Sum {
    counted: Counted,
    sum: u64,
    timers: Timers<Change>,
    #[serde(skip)]
    bonus: u64,
}

#[derive(Clone, Serialize, Deserialize)]
enum Change {
    /// Adds this and the bonus, and responds with the sum.
    Add(u64),
    /// The same, without a response.
    AddQuietly(u64),
    RaiseBonus,
    Schedule(Box<Change>),
    Discard(String),
    BecomeLossy,
    Panic,
}

impl App for Sum {
    const STANDBY: bool = true;

    type Command = Change;
    type Response = u64;

    fn apply(&mut self, context: &Context, change: Change) -> u64 {
        self.sum += GLITCH.take();
        match change {
            Change::Add(amount) => {
                self.sum += amount + self.bonus;
                return self.sum;
            }
            Change::AddQuietly(amount) => self.sum += amount + self.bonus,
            Change::RaiseBonus => self.bonus += 1,
            Change::Schedule(change) => drop(self.timers.schedule(context.time, *change)),
            Change::Discard(_) => {}
            Change::BecomeLossy => self.counted.is_lossy = true,
            Change::Panic => {
                self.sum = 0;
                panic!("as requested");
            }
        }
        0
    }

    fn timers(&mut self) -> Option<&mut Timers<Change>> {
        Some(&mut self.timers)
    }
}

fn start(state: Sum) -> (Log, Node<Sum>) {
    (Log::founded(Sum::default()), hosted(1, state))
}

fn restored(snapshot: &mut dyn Read) -> Result<u64, String> {
    let mut node = Node::new(2, Sum::default());
    node.0.restore(Index(1), snapshot).map_err(|error| error.to_string())?;
    Ok(node.state(|state| state.sum))
}

#[test]
fn commands_wait_for_no_pass_over_the_state() {
    let (mut log, mut node) = start(Sum::default());
    let mut snapshot = None;
    let on_the_way = work_of(|| {
        node.execute(&mut log, Change::Add(1));
        log.check();
        node.execute(&mut log, Change::Discard("x".repeat(1 << 20)));
        snapshot = node.0.snapshot().ok();
        assert_eq!(node.execute(&mut log, Change::Add(2)), Response::Executed(3));
    });
    assert_eq!(on_the_way, (0, 0));
    assert_eq!(restored(&mut snapshot.expect("captured")), Ok(1));
    assert_eq!(node.execute(&mut log, Change::Add(4)), Response::Executed(7));
    assert_eq!(node.0.view().look(Replica::capture_wait), Duration::ZERO);
    assert!(log.report(&mut node), "the reader has taken the digest on its way");
    assert_eq!(node.standing(), "sound");
}

#[test]
fn panics_and_timers_leave_the_copies_equal() {
    let (mut log, mut node) = start(Sum::default());
    node.execute(&mut log, Change::Add(1));
    for change in [Change::Panic, Change::Add(2)] {
        node.execute(&mut log, Change::Schedule(Box::new(change)));
        log.control(&Control::Fire { clock_ms: 0 });
    }
    assert!(matches!(node.execute(&mut log, Change::Panic), Response::Panicked(_)));
    assert_eq!(restored(&mut node.0.snapshot().expect("captured")), Ok(3));
    assert_eq!(node.execute(&mut log, Change::Add(4)), Response::Executed(7));
    assert_eq!(node.standing(), "sound");
}

#[test]
fn a_different_response_is_reported_and_not_saved() {
    let (mut log, mut node) = start(Sum { bonus: 5, ..Sum::default() });
    assert_eq!(node.execute(&mut log, Change::Add(1)), Response::Executed(6));
    let error = restored(&mut node.0.snapshot().expect("captured")).expect_err("they differ");
    let entry = format!("its response to entry {}", log.entries.len());
    assert_says(&error, &[&entry]);
    assert_says(&node.standing(), &["diverged", "standby", &entry, "serde skips"]);
    assert_eq!(node.state(|state| state.sum), 6);

    log.control(&Control::Force { node: 1 });
    node.follow(&log);
    assert_eq!(restored(&mut node.0.snapshot().expect("captured")), Ok(6));
}

#[test]
fn a_silent_difference_is_not_saved_although_commands_continue() {
    let (mut log, mut node) = start(Sum { bonus: 5, ..Sum::default() });
    node.execute(&mut log, Change::AddQuietly(1));
    let mut snapshot = node.0.snapshot().expect("captured");
    node.execute(&mut log, Change::AddQuietly(1));
    assert_says(&restored(&mut snapshot).expect_err("they differ"), &["`sum` of its state"]);
    assert_says(&node.standing(), &["diverged", "standby"]);
    assert_eq!(node.state(|state| state.sum), 12, "the copy that has served is kept");
}

#[test]
fn a_snapshot_that_would_continue_differently_is_not_saved() {
    let (mut log, mut node) = start(Sum::default());
    node.execute(&mut log, Change::RaiseBonus);
    let mut snapshot = node.0.snapshot().expect("captured");
    node.execute(&mut log, Change::AddQuietly(1));
    assert_says(&restored(&mut snapshot).expect_err("it lacks the bonus"), &["`sum`"]);
    assert_eq!(node.standing(), "sound");

    let mut snapshot = node.0.snapshot().expect("captured");
    assert_eq!(node.execute(&mut log, Change::Add(1)), Response::Executed(4));
    assert_says(
        &restored(&mut snapshot).expect_err("it lacks the bonus"),
        &["its response to entry"],
    );
    assert_eq!(node.standing(), "sound");
}

#[test]
fn the_last_check_covers_both_copies() {
    let (mut log, mut node) = start(Sum::default());
    node.follow(&log);
    GLITCH.set(1);
    node.execute(&mut log, Change::AddQuietly(1));
    log.check();
    node.follow(&log);
    work(&node);
    assert_says(&node.standing(), &["diverged", "`sum` of its state"]);
}

#[test]
fn under_load_two_checks_cover_both_copies() {
    let mut log = Log::founded(Sum::default());
    let mut nodes = [1, 2, 3].map(|id| hosted(id, Sum::default()));
    log.command::<Sum>(Change::AddQuietly(1));
    GLITCH.set(1);
    for expected in ["sound", "diverged: after entries"] {
        log.check();
        log.command::<Sum>(Change::AddQuietly(1));
        for node in &mut nodes {
            node.follow(&log);
            work(node);
        }
        nodes.iter_mut().for_each(|node| assert!(log.report(node)));
        nodes.iter_mut().for_each(|node| node.follow(&log));
        assert_says(&nodes[0].standing(), &[expected]);
        assert_eq!(nodes[1].standing(), "sound");
    }
}

#[test]
fn a_neglected_standby_lags_by_four_megabytes_at_most() {
    let (mut log, mut node) = start(Sum::default());
    let mut discard =
        || work_of(|| _ = node.execute(&mut log, Change::Discard("x".repeat(1_000_000))));
    let decodings = [(); 5].map(|()| discard().1);
    assert_eq!(decodings, [0, 0, 0, 0, 1], "the first job decodes the standby");
}

#[test]
fn a_lossy_state_gets_no_snapshot_and_serves_until_a_command_panics() {
    let (mut log, mut node) = start(Sum::default());
    node.execute(&mut log, Change::BecomeLossy);
    let error = restored(&mut node.0.snapshot().expect("captured")).expect_err("it is lossy");
    assert_says(&error, &["would come back changed in `counted`"]);
    assert_eq!(node.standing(), "sound");
    log.command::<Sum>(Change::Panic);
    assert_says(&node.try_follow(&log).expect_err("it stops"), &["start without `App::STANDBY`"]);
}

#[test]
fn the_standby_of_a_replaced_state_never_serves() {
    let (mut log, mut node) = start(Sum::default());
    let mut ahead = Node::new(2, Sum::default());
    node.execute(&mut log, Change::Add(1));
    let mut old = node.0.snapshot().expect("captured");
    ahead.execute(&mut log, Change::Add(2));
    node.restore(&ahead).expect("restored");
    assert_says(&restored(&mut old).expect_err("it is late"), &["replaced"]);
    assert_eq!(node.execute(&mut log, Change::Add(4)), Response::Executed(7));
    assert_eq!(restored(&mut node.0.snapshot().expect("captured")), Ok(7));
}
