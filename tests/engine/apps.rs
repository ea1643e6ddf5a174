//! Applications with typed commands: every command is executed exactly once.

use std::time::Duration;

use bytes::Bytes;
use kontiki::machine::ProposeError;
use kontiki::{ExecuteError, Node, NotExecuted, Rejected, StopReason};
use tokio::time::{Instant, sleep, timeout};

use crate::kit::journals::{Command, ELECTION, Journal, Journals, advance_clock, note};
use crate::kit::{LIMIT, eventually, free_address, id};

/// The duration of the test with disconnected nodes.
const DISTURBANCE: Duration = Duration::from_secs(4);
/// Longer than the lifetime of a session.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Disconnects one node after the other for a while, so that responses are lost.
async fn disturb(group: &Journals) {
    for node in group.nodes.iter().cycle() {
        sleep(ELECTION / 2).await;
        group.network.cut(node.status().id);
        sleep(3 * ELECTION).await;
        group.network.heal();
    }
}

/// Executes one command after the other. Returns each with its position in the journal.
async fn call(node: Node<Journal>, caller: usize) -> Vec<(String, usize)> {
    let (until, mut places) = (Instant::now() + DISTURBANCE, Vec::new());
    while Instant::now() < until {
        let text = format!("{caller}-{}", places.len());
        let (place, _) = node.execute(note(&text)).await.expect("executed eventually");
        places.push((text, place));
    }
    places
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_is_executed_exactly_once_while_nodes_are_disconnected() {
    let group = Journals::new(3);
    let callers = group.nodes.iter().cycle().take(6).cloned().enumerate();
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
    group.network.heal();
    let notes = group.notes().await;
    assert_eq!(notes.len(), places.len(), "a command was lost or repeated");
    for (text, place) in places {
        assert_eq!(notes[place - 1], text, "the response belongs to another command");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_survive_a_killed_leader_and_the_clock_is_monotonic() {
    let mut group = Journals::new(3);
    let mut last = Duration::ZERO;
    for round in 0..3 {
        let leader = group.leader().await.status().id;
        let other = group.nodes.iter().rfind(|node| node.status().id != leader);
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
        group.network.cut(leader);
        group.nodes[leader.get() as usize - 1].shutdown().await;
        group.network.heal();
        for call in calls {
            let (_, time) = call.await.expect("no panic").expect("executed by the new leader");
            assert!(time >= last, "{time:?} is before {last:?}");
        }
        group.restart(leader);
        let restarted = &group.nodes[leader.get() as usize - 1];
        let (_, time) = restarted.execute(note("again")).await.expect("executed");
        assert!(time >= last, "{time:?} is before {last:?} after the restart");
        last = time;
    }
    let mut notes = group.notes().await;
    notes.sort();
    let expected = (0..3).flat_map(|round| (0..10).map(move |number| format!("{round}-{number}")));
    let others = ["again", "again", "again", "open", "open", "open"].map(str::to_owned);
    let expected: Vec<_> = expected.chain(others).collect();
    assert_eq!(notes, expected, "each command once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_session_is_reopened() {
    let group = Journals::new(1);
    let node = &group.nodes[0];
    for (place, time) in [(1, DAY), (2, DAY * 2), (3, DAY * 3)] {
        let executed = node.execute(note("x")).await.expect("executed");
        assert_eq!(executed.0, place);
        advance_clock(node, time).await;
    }
    assert_eq!(group.notes().await.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_is_unknown_if_its_session_expires_after_an_unknown_attempt() {
    let group = Journals::new(3);
    let old = group.leader().await;
    old.execute(note("before")).await.expect("executed");

    // The first attempt reaches the log of a leader without a quorum.
    group.network.cut(old.status().id);
    let last = old.status().last;
    let caller = old.clone();
    let executed = tokio::spawn(async move { caller.execute(note("x")).await });
    eventually("the command is in the log", || old.status().last > last).await;
    let behind = timeout(LIMIT, old.propose("y".into())).await.expect("ends");
    assert_eq!(behind, Err(ProposeError::Unknown), "the earlier attempt has ended, too");

    // The other nodes elect a leader, and the session expires.
    let other = group.nodes.iter().find(|node| node.status().id != old.status().id);
    advance_clock(other.expect("two other nodes"), DAY).await;
    group.network.heal();
    let executed = timeout(LIMIT, executed).await.expect("ends").expect("no panic");
    assert_eq!(executed, Err(ExecuteError::Unknown));
    old.execute(note("after")).await.expect("executed in a new session");
    assert_eq!(group.notes().await, ["before", "after"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_wait_when_a_session_has_too_many_in_flight() {
    let group = Journals::new(1);
    let calls = (0..3000).map(|number| {
        let node = group.nodes[0].clone();
        tokio::spawn(async move { node.execute(note(number.to_string())).await })
    });
    for call in calls.collect::<Vec<_>>() {
        call.await.expect("no panic").expect("executed");
    }
    assert_eq!(group.notes().await.len(), 3000);
}

#[tokio::test]
async fn a_call_that_waits_behind_others_reports_overload() {
    let dir = tempfile::tempdir().expect("a directory");
    let builder = impatient(Node::builder(1)).data_dir(dir.path());
    let node = builder.start(Journal::default()).await.expect("starts");
    let open = async { while node.execute(note("open")).await.is_err() {} };
    timeout(LIMIT, open).await.expect("a session is opened");

    // These calls fill the session, and stay in flight because they are not polled again.
    let mut calls: Vec<_> = (0..1024).map(|_| Box::pin(node.execute(note("early")))).collect();
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    tokio::task::unconstrained(async {
        assert!(calls.iter_mut().all(|call| call.as_mut().poll(&mut context).is_pending()));
    })
    .await;
    // The first call waits for room, and the second one behind it.
    let (first, second) = tokio::join!(node.execute(note("late")), node.execute(note("late")));
    assert_eq!(first, Err(NotExecuted::Overloaded.into()));
    assert_eq!(second, Err(NotExecuted::Overloaded.into()));
}

#[tokio::test]
async fn calls_that_wait_without_a_leader_do_not_report_overload() {
    let dir = tempfile::tempdir().expect("a directory");
    let builder = impatient(Node::builder(1)).data_dir(dir.path());
    let builder = builder.members([(1, free_address()), (2, free_address())]);
    let node = builder.start(Journal::default()).await.expect("starts");
    let (first, second) = tokio::join!(node.execute(note("x")), node.execute(note("x")));
    assert_eq!(first, Err(NotExecuted::Unavailable.into()));
    assert_eq!(second, Err(NotExecuted::Unavailable.into()));
}

/// Lets calls time out after a second.
fn impatient(builder: kontiki::Builder) -> kontiki::Builder {
    builder.heartbeat_interval(ELECTION / 10).election_timeout(ELECTION).call_timeout(5 * ELECTION)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_with_its_last_handle_and_then_rejects_calls() {
    let mut group = Journals::new(1);
    let node = group.nodes.remove(0);
    node.execute(note("x")).await.expect("executed");
    let stopped = node.stopped();
    drop(node);
    assert_eq!(timeout(LIMIT, stopped).await, Ok(StopReason::Shutdown));

    group.nodes.push(Journals::new(1).nodes.remove(0));
    let node = &group.nodes[0];
    node.shutdown().await;
    let refused = node.execute(note("x")).await;
    assert_eq!(refused, Err(ExecuteError::NotExecuted(NotExecuted::Stopped)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_commands_neither_stop_a_group_nor_make_its_nodes_diverge() {
    // When the nodes restart, either all commands are in the log, or a snapshot covers some of
    // them.
    for snapshot_entries in [1000, 4] {
        execute_invalid_commands(snapshot_entries).await;
    }
}

/// Runs three nodes with the real log and the real transport.
async fn execute_invalid_commands(snapshot_entries: u64) {
    let dir = tempfile::tempdir().expect("a directory");
    let members: Vec<_> = (1..=3).map(|id| (id, free_address())).collect();
    let start = async |number: u64| {
        let builder = Node::builder(number).members(members.clone());
        let builder = builder.data_dir(dir.path().join(number.to_string()));
        let builder = builder.snapshot_entries(snapshot_entries).log_retention_bytes(0);
        builder.start(Journal::default()).await.expect("starts")
    };
    let mut nodes = vec![start(1).await, start(2).await, start(3).await];
    for (node, place) in nodes.iter().zip(1..) {
        let executed = node.execute(note("x")).await.expect("executed");
        assert_eq!(executed.0, place);
        let rejected = node.execute(Command::Spoil).await;
        assert_eq!(rejected, Err(NotExecuted::Rejected(Rejected::Panicked).into()));
        node.propose(Bytes::from_static(b"\x7fjunk")).await.expect("committed");
    }
    for (node, number) in nodes.iter_mut().zip(1..) {
        node.shutdown().await;
        *node = start(number).await;
    }
    for node in &nodes {
        assert_eq!(node.read(|journal| journal.notes.len()).await, Ok(3));
    }
    assert_eq!(nodes[0].execute(note("x")).await.expect("executed").0, 4);
    assert_eq!(nodes[0].status().id, id(1));
}
