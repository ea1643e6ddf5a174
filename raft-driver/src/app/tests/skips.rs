//! Commands that an operator has a replica skip.

use super::group::{Log, Node, around, assert_says};
use super::*;
use crate::protocol::{AbortNote, Control, Duty, Effect, Pause, SkipVote};

struct NoNote;

impl AbortNote for NoNote {
    fn set(&mut self, _: Option<Index>) {}
    fn pause(&mut self) {}
    fn end(&mut self) {}
}

/// Returns a log with two commands, and the index of the first.
fn log() -> (Log, Index) {
    let mut log = Log::founded(Numbers::default());
    let (index, _) = log.command::<Numbers>(Command::Append(1));
    log.command::<Numbers>(Command::Append(2));
    (log, Index(index))
}

fn skipping(index: Index, log: &Log) -> Node<Numbers> {
    let mut node = Node::new(1, Numbers::default());
    node.0.view().change(|replica| replica.watch_aborts(1, Box::new(NoNote), vec![index]));
    node.0.preview(&mut log.entries.iter().cloned());
    node.follow(log);
    node
}

#[test]
fn a_replica_neither_serves_nor_saves_until_its_skip_is_decided() {
    let (mut log, index) = log();
    for member in [2, 1, 2] {
        log.push(SkipVote { index, member }.encode());
    }
    let mut node = skipping(index, &log);
    let reason = format!("has skipped entry {index}");
    assert_says(&node.standing(), &["disputed", &reason]);
    assert_says(&node.snapshot().expect_err("it is undecided"), &[&reason]);
    let effect = node.supervise(|supervisor| supervisor.next_effect(Duty::Skip, &around()));
    assert_eq!(effect, Some(Effect::Pause(Pause::Vote { index, member: 3 })));

    log.control(&Control::Reject { index: index.0 });
    node.follow(&log);
    assert_eq!((node.standing().as_str(), numbers(&node.0)), ("sound", vec![2]));
}

#[test]
fn the_report_of_a_survivor_ends_a_skip() {
    let (mut log, index) = log();
    log.push(SkipVote { index, member: 1 }.encode());
    log.compare(&mut [Node::new(2, Numbers::default())]);
    assert_says(&skipping(index, &log).standing(), &["diverged", "which node 2 has executed"]);
}

#[test]
fn a_vote_has_the_recorded_bytes() {
    let vote = SkipVote { index: Index(7), member: 2 };
    assert_eq!(vote.encode()[..], *b"\xf5kontiki-skip\x07\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0");
}
