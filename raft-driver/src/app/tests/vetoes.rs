//! The decision on a command that panics on some members: polls, doubts and confirmations.

use super::group::{Log, Node, around, assert_says};
use super::replicas::{Code, Op, Sum, group, sum};
use super::*;
use crate::protocol::EffectResult::{Done, Polled};
use crate::protocol::{Closed, Control, Duty, Effect, RejectReply, Response};

fn ask(node: &Node<Sum>, command: Index) -> Option<RejectReply> {
    node.supervise(|supervisor| supervisor.on_poll(&[command]))
}

/// Answers each poll of a node that has a caller, and returns the number of polls until it proposes a rejection.
fn polls_until_rejection(
    node: &Node<Sum>,
    command: Index,
    replies: impl IntoIterator<Item = Vec<(u64, RejectReply)>>,
) -> Option<usize> {
    let mut replies = (1..).zip(replies);
    let mut polls = 0;
    node.supervise(|supervisor| {
        supervisor.on_caller_waits(command);
        loop {
            let outcome = match supervisor.next_effect(Duty::Reject, &around())? {
                Effect::Propose(_) => return Some(polls),
                Effect::Poll(_) => {
                    let polled;
                    (polls, polled) = replies.next()?;
                    Polled(polled)
                }
                _ => Done,
            };
            supervisor.on_outcome(Duty::Reject, outcome, &around());
        }
    })
}

/// Returns a group whose first node has panicked on the last command, and the index of that command.
fn after_panic(codes: [Code; 3]) -> (Log, [Node<Sum>; 3], Index) {
    let (mut log, mut nodes) = group(codes);
    nodes[0].execute(&mut log, Op::Add(1));
    let Response::Panicked(index) = nodes[0].execute(&mut log, Op::Add(13)) else { panic!() };
    (log, nodes, index)
}

fn closed(node: &Node<Sum>, at_least: Option<Index>) -> Option<Closed> {
    node.supervise(|supervisor| supervisor.on_outcome(Duty::Join, Done, &around()));
    node.0.view().look(|replica| replica.for_read(at_least).err())
}

#[test]
fn a_rejection_needs_a_majority_that_has_passed_the_command() {
    let (log, [first, mut second, _], index) = after_panic([Code::Usual; 3]);
    let lagging = vec![(2, ask(&second, index).expect("it has no doubt"))];
    second.follow(&log);
    let consent = vec![(2, ask(&second, index).expect("it has no doubt"))];
    assert_eq!(polls_until_rejection(&first, index, [vec![], lagging, consent]), Some(3));
}

#[test]
fn a_rejection_outlasts_no_recent_veto() {
    let (log, mut nodes, index) = after_panic([Code::Usual, Code::Usual, Code::Fixed]);
    nodes.iter_mut().for_each(|node| node.follow(&log));
    let reply = |at: usize| vec![(at as u64 + 1, ask(&nodes[at], index).expect("it has no doubt"))];
    let replies = [reply(2)].into_iter().chain(std::iter::repeat_n(reply(1), 9));
    assert_eq!(polls_until_rejection(&nodes[0], index, replies), Some(5));
}

#[test]
fn a_replica_doubts_a_panic_only_on_a_command_that_its_log_had_at_the_start() {
    let (mut log, _, old) = after_panic([Code::Usual; 3]);
    let mut restarted = Node::restarted(2, sum(Code::Usual), &log);
    restarted.follow(&log);
    assert_eq!(ask(&restarted, old), None);
    let reason = format!("entry {old} panics in this release");
    assert_says(&restarted.standing(), &["disputed", &reason, "start the previous release"]);
    assert_says(&restarted.snapshot().expect_err("it may lack a command"), &[&reason]);

    log.control(&Control::Reject { index: old.0 });
    let Response::Panicked(new) = restarted.execute(&mut log, Op::Add(13)) else { panic!() };
    assert_eq!(restarted.standing(), "sound");
    assert!(ask(&restarted, new).is_some_and(|reply| reply.is_final(new)));
}

#[test]
fn a_replica_that_has_lost_entries_doubts_all_that_were_committed_at_its_start() {
    let (mut log, [_, mut damaged, _], old) = after_panic([Code::Usual; 3]);
    let supervision = damaged.0.view().look(|replica| replica.supervision().clone());
    supervision.change(|supervisor| supervisor.on_entries_lost());
    damaged.follow(&log);
    supervision.change(|supervisor| supervisor.on_caught_up(old));
    assert_eq!(ask(&damaged, old), None);

    log.control(&Control::Reject { index: old.0 });
    let Response::Panicked(new) = damaged.execute(&mut log, Op::Add(13)) else { panic!() };
    assert!(ask(&damaged, new).is_some());
}

#[test]
fn a_read_on_a_busy_replica_waits_for_the_decision_only_after_a_poll() {
    let (mut log, [_, mut polled, mut other], index) =
        after_panic([Code::Usual, Code::Fixed, Code::Fixed]);
    ask(&polled, index);
    polled.follow(&log);
    other.follow(&log);
    assert_eq!(closed(&polled, Some(index)), Some(Closed::Undecided));
    assert_eq!(closed(&other, Some(index)), None);
    log.compare(&mut [other]);
    polled.follow(&log);
    assert_eq!(closed(&polled, Some(index)), None);
}

#[test]
fn a_late_response_leaves_when_its_confirmation_is_committed_before_a_rejection() {
    for is_rejected in [false, true] {
        let (mut log, [_, mut slow, _], index) =
            after_panic([Code::Usual, Code::Fixed, Code::Usual]);
        slow.follow(&log);
        slow.supervise(|supervisor| {
            assert!(supervisor.hold((), 0, Index::ZERO).open(supervisor).is_ok(), "a prompt one");
            assert_eq!(supervisor.next_effect(Duty::Confirm, &around()), None);
            let held = supervisor.hold((), 0, index);
            let (held, _) = *held.open(supervisor).expect_err("it is late");
            supervisor.on_held(&held);
            let effect = supervisor.next_effect(Duty::Confirm, &around());
            let Some(Effect::Confirm { entry, .. }) = effect else { panic!("{effect:?}") };
            log.command::<Sum>(Op::Add(1));
            if is_rejected {
                log.control(&Control::Reject { index: index.0 });
            }
            log.push(entry);
            supervisor.on_committed(log.entries.iter());
            assert_eq!(held.open(supervisor).is_err(), is_rejected);
        });
    }
}

#[test]
fn a_replica_confirms_an_earlier_execution_only_to_a_member_that_has_panicked_on_it() {
    for lacks_earlier in [true, false] {
        let (log, [first, mut second, _], index) =
            after_panic([Code::Usual, Code::Fixed, Code::Usual]);
        if lacks_earlier {
            let payload = Payload::Command(Control::Reject { index: index.prev().0 }.encode());
            let uncommitted = Entry { index: index.next(), term: Term(1), payload };
            second.0.preview(&mut std::iter::once(uncommitted));
        }
        second.follow(&log);
        let veto = ask(&second, index).expect("it has no doubt");
        let effect = first.supervise(|supervisor| {
            supervisor.on_caller_waits(index);
            supervisor.next_effect(Duty::Reject, &around());
            supervisor.on_outcome(Duty::Reject, Polled(vec![(2, veto), (3, veto)]), &around());
            supervisor.next_effect(Duty::Reject, &around())
        });
        let digests = Default::default();
        let report = Control::Report { node: 1, version: 1, check: index.prev().0, digests };
        let expected =
            if lacks_earlier { Effect::Propose(vec![report.encode()]) } else { Effect::Check };
        assert_eq!(effect, Some(expected));
    }
}

#[test]
fn a_stale_read_waits_for_the_first_state_of_the_group() {
    let (log, [mut node, ..]) = group([Code::Usual; 3]);
    assert_eq!(closed(&node, None), Some(Closed::Behind));
    node.follow(&log);
    assert_eq!(closed(&node, None), None);
}
