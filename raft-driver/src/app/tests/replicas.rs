//! Replicas compare themselves, decide panics, fire timers, and are repaired.

use std::io::Cursor;
use std::time::Duration;

use super::group::{Log, Node, around, assert_says};
use super::*;
use crate::protocol::EffectResult::Done;
use crate::protocol::{Closed, Control, Duty, Firing, Image, Response};

/// A sum. Its code differs from node to node.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Sum {
    sum: u64,
    timers: Timers<Op>,
    #[serde(skip)]
    code: Code,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Code {
    #[default]
    Usual,
    /// Adds this much more, and responds as usual.
    Adds(u64),
    WrongResponse,
    /// Does not panic on 13.
    Fixed,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Op {
    Add(u64),
    AddAt(u64, u64),
}

impl App for Sum {
    type Command = Op;
    type Response = u64;

    fn apply(&mut self, context: &Context, op: Op) -> u64 {
        match op {
            Op::Add(amount) => {
                self.sum += amount + if let Code::Adds(more) = self.code { more } else { 0 };
                assert!(amount != 13 || self.code == Code::Fixed, "unlucky");
            }
            Op::AddAt(amount, ms) => {
                self.timers.schedule(Duration::from_millis(ms), Op::Add(amount));
            }
        }
        context.time.as_millis() as u64 + u64::from(self.code == Code::WrongResponse)
    }

    fn timers(&mut self) -> Option<&mut Timers<Op>> {
        Some(&mut self.timers)
    }
}

pub(super) fn sum(code: Code) -> Sum {
    Sum { code, ..Sum::default() }
}

pub(super) fn group(codes: [Code; 3]) -> (Log, [Node<Sum>; 3]) {
    (Log::founded(Sum::default()), [1, 2, 3].map(|id| Node::new(id, sum(codes[id as usize - 1]))))
}

#[test]
fn a_replica_that_differs_from_the_majority_has_diverged() {
    let (mut log, mut nodes) = group([Code::Adds(1), Code::Usual, Code::Usual]);
    log.compare(&mut nodes);
    let (index, _) = log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes);
    let range = format!("entries {} to {}", index - 3, index + 1);
    let what = "`sum` of its state";
    assert_says(&nodes[0].standing(), &["diverged", &range, what, "node 2 and node 3"]);
    assert_eq!([nodes[1].standing(), nodes[2].standing()], ["sound", "sound"]);
    assert_says(&nodes[0].snapshot().expect_err("it must keep its log"), &[what]);
    log.check();
    assert!(!log.report(&mut nodes[0]), "it has no vote any more");
}

#[test]
fn a_difference_in_responses_alone_stops_no_replica() {
    let (mut log, mut nodes) = group([Code::WrongResponse, Code::Usual, Code::Usual]);
    log.compare(&mut nodes);
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes);
    assert_eq!(nodes.each_ref().map(Node::standing), ["sound"; 3]);
}

#[test]
fn a_check_is_kept_until_each_member_has_reported_on_it_or_a_later_one() {
    let (mut log, mut nodes) = group([Code::Adds(1), Code::Usual, Code::Usual]);
    log.command::<Sum>(Op::Add(5));
    log.check();
    log.report(&mut nodes[1]);
    nodes[2].follow(&log);
    let late = nodes[2].0.view().look(|replica| replica.report(usize::MAX)).expect("is due");
    log.compare(&mut nodes[..2]);
    log.control(&late);
    nodes[0].follow(&log);
    assert_says(&nodes[0].standing(), &["diverged", "`sum`", "node 2 and node 3"]);
}

#[test]
fn two_replicas_that_differ_wait_for_the_third() {
    let (mut log, mut nodes) = group([Code::Adds(1), Code::Usual, Code::Usual]);
    log.command::<Sum>(Op::Add(5));
    for _ in 0..20 {
        log.compare(&mut nodes[..2]);
        assert!(nodes[..2].iter().all(|node| node.standing().starts_with("disputed")));
    }
    log.compare(&mut nodes);
    assert_says(&nodes[0].standing(), &["diverged"]);
    assert_eq!(nodes[1].standing(), "sound");
}

#[test]
fn three_different_states_need_an_operator() {
    let (mut log, mut nodes) = group([Code::Adds(1), Code::Adds(2), Code::Usual]);
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes);
    nodes.iter().for_each(|node| assert_says(&node.standing(), &["diverged", "force_state"]));
    log.control(&Control::Force { node: 3 });
    log.compare(&mut nodes);
    assert_eq!(nodes[2].standing(), "sound");
    assert_says(&nodes[0].standing(), &["diverged", "the state of node 3"]);
}

#[test]
fn a_replay_is_verified_by_reports_that_are_not_committed() {
    let (mut log, mut nodes) = group([Code::Usual; 3]);
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes);
    let mut same = Node::restarted(1, sum(Code::Usual), &log);
    let mut changed = Node::restarted(1, sum(Code::Adds(1)), &log);
    let check = log.entries.len() - 3;
    let tail = log.entries.split_off(check - 1);
    same.follow(&log);
    assert_says(&same.snapshot().expect_err("before the check"), &["verified"]);

    log.entries.push(tail[0].clone());
    same.follow(&log);
    changed.follow(&log);
    assert_eq!(same.snapshot().map(|(index, _)| index.0), Ok(check as u64));
    assert_says(&changed.snapshot().expect_err("the reports differ"), &["verified"]);
}

#[test]
fn a_release_that_changes_the_past_on_all_nodes_is_noticed() {
    let (mut log, mut nodes) = group([Code::Usual; 3]);
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes);
    log.compare(&mut nodes[..1]); // The others are killed before they report.
    let mut nodes = [1, 2, 3].map(|id| Node::restarted(id, sum(Code::Adds(1)), &log));
    assert_says(&nodes[0].snapshot().expect_err("replaying"), &["not complete and verified"]);
    for _ in 0..20 {
        log.compare(&mut nodes);
    }
    nodes.iter().for_each(|node| assert_says(&node.standing(), &["diverged", "its previous run"]));
    let mut nodes = [1, 2, 3].map(|id| Node::restarted(id, sum(Code::Usual), &log));
    log.compare(&mut nodes);
    assert!(nodes.iter().all(|node| node.standing() == "sound"), "after the rollback");
}

#[test]
fn a_release_that_changes_the_past_is_noticed_after_a_check_that_the_node_has_passed_over() {
    let (mut log, mut nodes) = group([Code::Usual; 3]);
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes[1..]);
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes[..1]);
    let mut changed = Node::restarted(1, sum(Code::Adds(1)), &log);
    changed.follow(&log);
    assert_says(&changed.standing(), &["diverged", "its previous run"]);
}

#[test]
fn a_divergence_that_the_previous_run_had_too_is_repaired_again() {
    let (mut log, mut nodes) = group([Code::Adds(1), Code::Usual, Code::Usual]);
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut nodes);
    let mut repaired = [Node::new(1, sum(Code::Usual))];
    log.command::<Sum>(Op::Add(5));
    log.compare(&mut repaired);
    let mut restarted = Node::restarted(1, sum(Code::Adds(1)), &log);
    restarted.follow(&log);
    assert_says(&restarted.standing(), &["diverged", "node 2 and node 3"]);
}

#[test]
fn a_repair_skips_the_entries_that_its_state_has_and_takes_no_older_state() {
    let (mut log, [mut wrong, mut right, _]) = group([Code::Adds(1), Code::Usual, Code::Usual]);
    let repair = |node: &Node<Sum>, (index, bytes): (_, Vec<u8>)| {
        let image = Image::read(&mut Cursor::new(bytes)).expect("decodable");
        node.0.view().change(|replica| replica.repair(index, image))
    };
    let older = right.snapshot().expect("sound");
    log.command::<Sum>(Op::Add(1));
    wrong.follow(&log);
    repair(&wrong, older).expect_err("it lacks an applied entry");

    log.command::<Sum>(Op::Add(10));
    right.follow(&log);
    log.command::<Sum>(Op::Add(100));
    repair(&wrong, right.snapshot().expect("sound")).expect("repaired");
    assert!(wrong.snapshot().is_err(), "a snapshot must match its index");
    wrong.follow(&log);
    assert_eq!(wrong.state(|it| it.sum), 111);
}

#[test]
fn a_rejection_holds_for_a_release_that_does_not_panic() {
    let (mut log, mut nodes) = group([Code::Usual; 3]);
    let Response::Panicked(index) = nodes[0].execute(&mut log, Op::Add(13)) else { panic!() };
    log.check();
    assert!(!log.report(&mut nodes[0]), "a report would say that the command was executed");
    log.control(&Control::Reject { index: index.0 });
    assert_eq!(nodes[0].try_follow(&log), Ok(Some(Outcome::Ticked)));

    let mut restarted = Node::restarted(2, sum(Code::Fixed), &log);
    restarted.follow(&log);
    assert_eq!((restarted.state(|it| it.sum), restarted.standing().as_str()), (0, "sound"));
    let mut lagging = Node::new(3, sum(Code::Fixed));
    lagging.follow(&log);
    assert_says(&lagging.standing(), &["diverged", "which the group rejected"]);
}

#[test]
fn a_read_waits_for_a_later_panic_only_if_it_would_see_past_it() {
    let (mut log, [mut node, ..]) = group([Code::Usual; 3]);
    node.execute(&mut log, Op::Add(1));
    let before = node.0.applied();
    node.supervise(|supervisor| supervisor.on_outcome(Duty::Join, Done, &around()));
    let closed = |node: &Node<Sum>, at_least| node.0.view().look(|it| it.for_read(at_least).err());
    let Response::Panicked(index) = node.execute(&mut log, Op::Add(13)) else { panic!() };
    assert_eq!(closed(&node, Some(before)), None);
    assert_eq!(closed(&node, Some(index)), Some(Closed::Undecided));
    assert_eq!(closed(&node, None), None, "a stale read sees the state before the command");
    node.execute(&mut log, Op::Add(1));
    assert_eq!(closed(&node, Some(before)), Some(Closed::Undecided));
    assert_eq!(closed(&node, None), Some(Closed::Undecided));
    log.control(&Control::Reject { index: index.0 });
    node.follow(&log);
    assert_eq!(closed(&node, Some(index)), None);
}

#[test]
fn a_caller_learns_of_a_rejection_that_reports_have_passed() {
    let (mut log, mut nodes) = group([Code::Usual; 3]);
    let (index, _) = log.command::<Sum>(Op::Add(13));
    log.control(&Control::Reject { index });
    log.compare(&mut nodes);
    log.control(&Control::Reject { index });
    assert_eq!(nodes[0].try_follow(&log), Ok(Some(Outcome::Ticked)));
}

#[test]
fn a_command_that_one_node_has_executed_and_reported_is_not_rejected() {
    let (mut log, mut nodes) = group([Code::Fixed, Code::Usual, Code::Usual]);
    let (index, _) = log.command::<Sum>(Op::Add(13));
    log.compare(&mut nodes);
    log.control(&Control::Reject { index });
    assert_eq!(nodes[0].try_follow(&log), Ok(Some(Outcome::Forgotten)));
    assert_eq!(nodes[0].standing(), "sound");
    assert_says(&nodes[1].standing(), &["diverged", "panicked on this node, but not on node 1"]);
    let mut restarted = Node::restarted(2, sum(Code::Fixed), &log);
    restarted.follow(&log);
    assert_eq!(restarted.state(|it| it.sum), 13);
}

#[test]
fn timers_fire_once_and_never_early_also_around_a_panic() {
    let (mut log, [mut node, ..]) = group([Code::Usual; 3]);
    for (amount, at_ms) in [(100, 30), (1, 10), (13, 20)] {
        node.execute(&mut log, Op::AddAt(amount, at_ms));
    }
    assert_eq!(
        node.overview().timers.time_left(Default::default()),
        Some(Duration::from_millis(10))
    );
    for (clock_ms, expected) in [(9, 0), (10, 1), (10, 1), (40, 1), (40, 101), (40, 101)] {
        log.control(&Control::Fire { clock_ms });
        node.follow(&log);
        assert_eq!(node.state(|it| it.sum), expected, "at {clock_ms}");
    }
    node.execute(&mut log, Op::Add(13));
    assert_eq!(node.state(|it| (it.sum, it.timers.is_empty())), (101, true), "after a rebuild");
}

#[test]
fn an_entry_fires_only_the_timer_that_it_names_and_a_panic_keeps_that_timer() {
    let (mut log, [mut node, ..]) = group([Code::Usual; 3]);
    for (amount, at_ms) in [(100, 30), (1, 10), (13, 20)] {
        node.execute(&mut log, Op::AddAt(amount, at_ms));
    }
    let timers = node.state(|it| Vec::from_iter(it.timers.iter().map(|(timer, _)| timer)));
    for (position, expected) in [(2, 0), (0, 1), (0, 1), (1, 1), (2, 101)] {
        log.control(&Control::Timer(Firing {
            clock_ms: 40,
            timer: timers[position],
            command: None,
        }));
        node.follow(&log);
        assert_eq!(node.state(|it| it.sum), expected, "after timer {position}");
    }
    node.execute(&mut log, Op::Add(13));
    let failed = node.state(|it| Vec::from_iter(it.timers.failed().map(|(timer, _)| timer)));
    assert_eq!(failed, [timers[1]], "after a rebuild");
}

#[test]
fn the_clock_follows_the_time_of_day_only_after_a_restore() {
    let (mut log, [mut node, ..]) = group([Code::Usual; 3]);
    log.check();
    for (term, expected_ms) in [(2, 0), (2 + (1 << 20), 3_630_000)] {
        log.term = Term(term);
        log.unix_ms += 3_600_000;
        log.check();
        assert_eq!(node.execute(&mut log, Op::Add(1)), Response::Executed(expected_ms));
    }
}

#[test]
fn the_first_state_is_that_of_the_last_complete_attempt() {
    let other = Log::founded(Sum { sum: 7, ..Sum::default() });
    let mut log = Log::founded(Sum { sum: 100, ..Sum::default() });
    let attempt = [&other.entries[..1], &log.entries, &other.entries].concat();
    log.entries.clear();
    for entry in attempt {
        let Payload::Command(bytes) = entry.payload else { panic!() };
        log.push(bytes);
    }
    let mut node = Node::new(1, Sum::default());
    node.follow(&log);
    assert_eq!(node.state(|it| it.sum), 100);
}
