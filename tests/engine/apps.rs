//! Applications with typed commands: every command is executed exactly once.

use std::time::Duration;

use bytes::Bytes;
use kontiki::internal::bytes_handle;
use kontiki::machine::{Config, ProposeError};
use kontiki::{ExecuteError, Node, NotExecuted, Rejected, StopReason};
use kontiki_testkit::nodes::Nodes;
use tokio::time::{Instant, sleep, timeout};

use crate::kit::journals::{
    Command, ELECTION, Journal, Journals, advance_clock, journals, note, notes,
};
use crate::kit::{LIMIT, eventually};

/// The duration of the test with disconnected nodes.
const DISTURBANCE: Duration = Duration::from_secs(4);
/// Longer than the lifetime of a session.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Disconnects one node after the other for a while, so that responses are lost.
async fn disturb(group: &Journals) {
    for node in group.iter().cycle() {
        sleep(ELECTION / 2).await;
        // A call takes no paused time, so only a change of the log shows that one is in flight.
        node.applied().changed().await;
        group.isolate(node.status().id);
        sleep(3 * ELECTION).await;
        group.heal();
    }
}

/// Executes one command after the other. Returns each with its position in the journal.
async fn call(node: Node<Journal>, caller: usize) -> Vec<(String, usize)> {
    let (until, mut places) = (Instant::now() + DISTURBANCE, Vec::new());
    while Instant::now() < until {
        let text = format!("{caller}-{}", places.len());
        let (place, _) = node.execute(note(&text)).await.expect("executed eventually");
        places.push((text, place));
        sleep(Duration::from_millis(50)).await;
    }
    places
}

#[tokio::test(start_paused = true)]
async fn every_command_is_executed_exactly_once_while_nodes_are_disconnected() {
    let group = journals(3);
    let callers = group.iter().cycle().take(6).cloned().enumerate();
    let calls: Vec<_> = callers.map(|(caller, node)| tokio::spawn(call(node, caller))).collect();
    let all = async {
        let mut places = Vec::new();
        for call in calls {
            places.extend(call.await.expect("no panic"));
        }
        places
    };
    let places = tokio::select! {
        places = timeout(3 * LIMIT, all) => places.expect("answered in time"),
        () = disturb(&group) => unreachable!("it never returns"),
    };
    group.heal();
    let notes = notes(&group).await;
    assert_eq!(notes.len(), places.len(), "a command was lost or repeated");
    for (text, place) in places {
        assert_eq!(notes[place - 1], text, "the response belongs to another command");
    }
}

#[tokio::test(start_paused = true)]
async fn commands_survive_a_killed_leader_and_the_clock_is_monotonic() {
    let mut group = journals(3);
    let mut last = Duration::ZERO;
    for round in 0..3 {
        let leader = group.leader().await;
        let other = group.iter().rfind(|node| node.status().id != leader);
        let other = other.expect("a follower").clone();
        advance_clock(&other, last + DAY).await;
        last += DAY;
        // The session of an earlier round has expired. This opens the next one.
        other.execute(note("open")).await.expect("executed");

        // The leader accepts the commands, but cannot replicate them.
        let calls: Vec<_> = (0..10)
            .map(|number| {
                let other = other.clone();
                tokio::spawn(async move { other.execute(note(format!("{round}-{number}"))).await })
            })
            .collect();
        tokio::task::yield_now().await;
        group.crash(leader).await;
        for call in calls {
            let (_, time) = call.await.expect("no panic").expect("executed by the new leader");
            assert!(time >= last, "{time:?} is before {last:?}");
        }
        group.restart(leader).await.expect("restarts");
        let (_, time) = group[leader].execute(note("again")).await.expect("executed");
        assert!(time >= last, "{time:?} is before {last:?} after the restart");
        last = time;
    }
    let mut notes = notes(&group).await;
    notes.sort();
    let expected = (0..3).flat_map(|round| (0..10).map(move |number| format!("{round}-{number}")));
    let others = ["again", "again", "again", "open", "open", "open"].map(str::to_owned);
    let expected: Vec<_> = expected.chain(others).collect();
    assert_eq!(notes, expected, "each command once");
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_is_reopened() {
    let group = journals(1);
    let node = &group[1];
    for (place, time) in [(1, DAY), (2, DAY * 2), (3, DAY * 3)] {
        let executed = node.execute(note("x")).await.expect("executed");
        assert_eq!(executed.0, place);
        advance_clock(node, time).await;
    }
    assert_eq!(notes(&group).await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_command_is_unknown_if_its_session_expires_after_an_unknown_attempt() {
    let group = journals(3);
    let old = &group[group.leader().await];
    old.execute(note("before")).await.expect("executed");

    // The first attempt reaches the log of a leader without a quorum.
    group.isolate(old.status().id);
    let last = old.status().last;
    let caller = old.clone();
    let executed = tokio::spawn(async move { caller.execute(note("x")).await });
    eventually("the command is in the log", || old.status().last > last).await;
    let behind = timeout(LIMIT, bytes_handle(old).propose("y".into())).await.expect("ends");
    assert_eq!(behind, Err(ProposeError::Unknown), "the earlier attempt has ended, too");

    // The other nodes elect a leader, and the session expires.
    let other = group.iter().find(|node| node.status().id != old.status().id);
    advance_clock(other.expect("two other nodes"), DAY).await;
    group.heal();
    let executed = timeout(LIMIT, executed).await.expect("ends").expect("no panic");
    assert_eq!(executed, Err(ExecuteError::Unknown));
    old.execute(note("after")).await.expect("executed in a new session");
    assert_eq!(notes(&group).await, ["before", "after"]);
}

#[tokio::test(start_paused = true)]
async fn calls_wait_when_a_session_has_too_many_in_flight() {
    let group = journals(1);
    let calls = (0..3000).map(|number| {
        let node = group[1].clone();
        tokio::spawn(async move { node.execute(note(number.to_string())).await })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.expect("no panic").expect("executed");
    }
    assert_eq!(notes(&group).await.len(), 3000);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_behind_others_reports_overload() {
    let impatient = |config: &mut Config| config.call_timeout = config.raft.election_timeout / 2;
    let group = Nodes::builder(2).configure(impatient).start(Journal::default);
    let leader = group.leader().await;
    let node = &group[leader.get()];
    // A start that is announced later would make the calls wait for a decode test, in any order.
    sleep(ELECTION).await;
    node.execute(note("open")).await.expect("a session is opened");

    // The first calls fill the session, and time out before the leader notices that it is alone.
    group.isolate(leader);
    let early = node.execute_many((0..128).map(|_| note("early")));
    let late = async || {
        sleep(ELECTION / 100).await;
        node.execute(note("late")).await
    };
    let (early, first, second) = tokio::join!(early, late(), late());
    assert_eq!(early, vec![Err(ExecuteError::Unknown); 128]);
    assert_eq!(first, Err(NotExecuted::Overloaded.into()));
    assert_eq!(second, Err(NotExecuted::Overloaded.into()));
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_not_polled_do_not_fill_the_session() {
    let group = journals(1);
    let node = &group[1];
    node.execute(note("open")).await.expect("a session is opened");
    let mut calls: Vec<_> = (0..1024).map(|_| Box::pin(node.execute(note("early")))).collect();
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    tokio::task::unconstrained(async {
        assert!(calls.iter_mut().all(|call| call.as_mut().poll(&mut context).is_pending()));
    })
    .await;
    assert_eq!(node.execute(note("late")).await.map(|(length, _)| length), Ok(1026));
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_without_a_leader_do_not_report_overload() {
    let group = Nodes::start(2, Journal::default);
    group.isolate(1);
    let node = &group[1];
    let (first, second) = tokio::join!(node.execute(note("x")), node.execute(note("x")));
    assert_eq!(first, Err(NotExecuted::Unavailable.into()));
    assert_eq!(second, Err(NotExecuted::Unavailable.into()));
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_with_its_last_handle_and_then_rejects_calls() {
    let node = journals(1)[1].clone();
    node.execute(note("x")).await.expect("executed");
    let stopped = node.stopped();
    drop(node);
    assert_eq!(timeout(LIMIT, stopped).await, Ok(StopReason::Shutdown));

    let node = journals(1)[1].clone();
    node.shutdown().await;
    let refused = node.execute(note("x")).await;
    assert_eq!(refused, Err(ExecuteError::NotExecuted(NotExecuted::Stopped)));
}

#[tokio::test(start_paused = true)]
async fn invalid_commands_neither_stop_a_group_nor_make_its_nodes_diverge() {
    // When the nodes restart, either all commands are in the log, or a snapshot covers some of
    // them.
    for snapshot_entries in [1000, 4] {
        execute_invalid_commands(snapshot_entries).await;
    }
}

async fn execute_invalid_commands(snapshot_entries: u64) {
    let builder = Nodes::builder(3).configure(move |config| {
        config.snapshot_entries = snapshot_entries;
        config.raft.log_retention_bytes = 0;
    });
    let mut group = builder.start(Journal::default);
    for (node, place) in group.iter().zip(1..) {
        let executed = node.execute(note("x")).await.expect("executed");
        assert_eq!(executed.0, place);
        let rejected = node.execute(Command::Spoil).await;
        assert_eq!(rejected, Err(NotExecuted::Rejected(Rejected::Panicked).into()));
        bytes_handle(node).propose(Bytes::from_static(b"\x7fjunk")).await.expect("committed");
    }
    for number in 1..=3 {
        group.restart(number).await.expect("restarts");
    }
    assert_eq!(notes(&group).await.len(), 3);
    assert_eq!(group[1].execute(note("x")).await.expect("executed").0, 4);
}
