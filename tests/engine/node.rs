//! Proposals, reads, shutdown and failures of a node.

use std::time::Duration;

use bytes::Bytes;
use kontiki::machine::{AskError, ProposeError, QUESTION_BYTES_MAX, Refused};
use kontiki::{Consistency, Index, Node, ReadError, StopReason};
use tokio::time::timeout;

use crate::kit::{
    ELECTION, Group, HEARTBEAT, LIMIT, List, command, free_address, id, propose_many,
};

#[tokio::test(start_paused = true)]
async fn any_node_accepts_commands_and_linearizable_reads() {
    let group = Group::new(3);
    group.leader().await;
    for node in group.iter() {
        node.leader().await.expect("running");
    }
    for (position, node) in group.iter().enumerate() {
        let applied = node.propose(command("x")).await.expect("committed");
        assert_eq!(applied.response, position + 1, "the response belongs to another command");
        for (reader, list) in group.iter().zip((1..).map(|number| group.list(id(number)))) {
            let permit = reader.read(Consistency::Linearizable).await.expect("a leader");
            assert!(permit.index >= applied.index, "the read misses an acknowledged command");
            assert!(list.contents().len() > position, "the state misses an acknowledged command");
        }
    }
    group.all_apply(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_callers_get_their_own_responses() {
    let group = Group::new(3);
    let leader = group.leader().await.clone();
    let calls = (0..2000u32).map(|number| {
        let node = leader.clone();
        tokio::spawn(async move {
            let bytes = Bytes::copy_from_slice(&number.to_be_bytes());
            (bytes.clone(), node.propose(bytes).await.expect("committed"))
        })
    });
    let mut places = std::collections::BTreeMap::new();
    for call in calls.collect::<Vec<_>>() {
        let (bytes, applied) = call.await.expect("no panic");
        assert!(places.insert(applied.response, bytes).is_none(), "two equal responses");
    }
    let list = group.list(leader.status().id).contents();
    for (place, bytes) in places {
        assert_eq!(list[place - 1], bytes, "the response belongs to another command");
    }
    group.all_apply(2000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quick_commands_do_not_overtake_slow_ones() {
    let group = Group::new(1);
    let node = group.leader().await.clone();
    let callers = (0..8).map(|_| {
        let node = node.clone();
        tokio::spawn(async move {
            for _ in 0..500 {
                node.propose(command("x")).await.expect("applied in order");
            }
        })
    });
    for caller in callers.collect::<Vec<_>>() {
        caller.await.expect("no panic");
    }
    group.all_apply(4000).await;
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_leader_steps_down_and_reports_unknown_outcomes() {
    let group = Group::new(3);
    let old = group.leader().await.clone();
    old.propose(command("before")).await.expect("committed");
    let (old_id, old_token) = (old.status().id, old.fencing_token().expect("leads"));

    group.isolate(old_id);
    let mut watch = old.leadership();
    let read = tokio::spawn({
        let old = old.clone();
        async move { old.read(Consistency::Linearizable).await }
    });
    let write = timeout(LIMIT, old.propose(command("lost?"))).await.expect("ends");
    assert_eq!(write, Err(ProposeError::Unknown), "it may still be committed");
    let leads = timeout(LIMIT, watch.wait_for(|now| !now.is_leader())).await;
    assert!(
        leads.expect("in time").is_some(),
        "the watch reports the loss before a successor is known"
    );
    assert_eq!(old.fencing_token(), None);

    let new = group.successor(old_id).await;
    assert!(new.fencing_token().expect("leads") > old_token, "tokens grow");
    let after = new.propose(command("after")).await.expect("committed by the others").index;
    assert!(!read.is_finished(), "no leader can confirm the read");
    group.heal();
    let permit = read.await.expect("no panic").expect("the new leader confirms it");
    assert!(permit.index >= after);
    group.all_apply(2).await;
    assert_eq!(group.list(id(1)).contents(), ["before", "after"], "the unknown command is lost");
}

#[tokio::test(start_paused = true)]
async fn a_proposal_waits_for_a_reachable_leader() {
    let group = Group::new(3);
    let old = group.leader().await;
    old.propose(command("before")).await.expect("committed");
    let old_id = old.status().id;
    let follower = group.iter().find(|node| node.status().id != old_id).expect("a follower");
    follower.leader().await.expect("running");
    group.isolate(old_id);
    follower.propose(command("delayed")).await.expect("committed by the next leader");
    assert_ne!(follower.status().leadership.leader, Some(old_id));
    group.heal();
    group.all_apply(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_times_out_while_the_disk_hangs() {
    let group = Group::with(1, |config| {
        config.call_timeout = ELECTION * 2;
        config.raft.disk_stall_timeout = LIMIT;
    });
    let node = group.leader().await;
    let _stall = group.stall_disk(id(1));
    let outcome = timeout(LIMIT, node.propose(command("x"))).await.expect("ends");
    assert_eq!(outcome, Err(ProposeError::Unknown), "it may still be written");
}

#[tokio::test(start_paused = true)]
async fn a_failed_disk_stops_the_node_and_the_others_continue() {
    let group = Group::new(3);
    let old = group.leader().await.clone();
    let old_id = old.status().id;
    old.propose(command("kept")).await.expect("committed");
    group.break_disk(old_id);

    let outcome = timeout(LIMIT, old.propose(command("lost?"))).await.expect("ends");
    assert!(
        matches!(outcome, Err(ProposeError::Unknown | ProposeError::Stopped)),
        "never acknowledged: {outcome:?}"
    );
    let reason = timeout(LIMIT, old.stopped()).await.expect("stops");
    assert!(matches!(&reason, StopReason::Storage(it) if it.contains("os error 5")), "{reason}");
    let stale = Consistency::Stale { at_least: Index::ZERO };
    assert_eq!(old.propose(command("late")).await, Err(ProposeError::Stopped));
    assert_eq!(old.read(stale).await.err(), Some(ReadError::Stopped));
    assert_eq!(old.shutdown().await, reason, "a shutdown returns the original reason");

    let new = group.successor(old_id).await;
    new.propose(command("after")).await.expect("committed by the others");
}

#[tokio::test(start_paused = true)]
async fn a_state_machine_that_fails_or_panics_stops_its_node() {
    for (text, reason) in
        [("fail", "no space left"), ("panic", "it panicked: requested by the test")]
    {
        let group = Group::new(1);
        let node = group.leader().await;
        let outcome = timeout(LIMIT, node.propose(command(text))).await.expect("ends");
        assert_eq!(outcome, Err(ProposeError::Unknown), "the command is in the log");
        let stopped = timeout(LIMIT, node.stopped()).await.expect("stops");
        assert_eq!(stopped, StopReason::StateMachine(reason.into()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_pending_calls_and_dropping_the_last_handle_stops_the_node() {
    let group = Group::new(3);
    let node = group.leader().await.clone();
    group.isolate(node.status().id);
    let waiting = tokio::spawn({
        let node = node.clone();
        async move { node.propose(command("waits")).await }
    });
    while node.status().last < Index(2) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(timeout(LIMIT, node.shutdown()).await, Ok(StopReason::Shutdown));
    let outcome = timeout(LIMIT, waiting).await.expect("ends").expect("no panic");
    assert_eq!(outcome, Err(ProposeError::Unknown));

    let alone = Group::new(1);
    let stopped = alone.leader().await.stopped();
    drop(alone);
    assert_eq!(timeout(LIMIT, stopped).await, Ok(StopReason::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn rejects_commands_that_are_too_large() {
    let group = Group::with(3, |config| config.raft.entry_bytes_max = 10);
    let node = group.leader().await;
    node.propose(command("0123456789")).await.expect("just fits");
    let outcome = node.propose(command("0123456789a")).await;
    assert_eq!(outcome, Err(ProposeError::Refused(Refused::TooLarge)));
    group.all_apply(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_far_behind_catches_up_from_the_log_on_disk() {
    // Almost no entry stays in memory, so replication and apply must read from disk.
    let group = Group::with(3, |config| config.raft.recent_bytes_max = 1);
    let leader = group.leader().await;
    let behind = group.followers().await[0];
    group.isolate(behind);
    let calls = (0..3000).map(|_| leader.clone());
    let calls = calls.map(|leader| async move { propose_many(&leader, 1).await });
    calls.collect::<tokio::task::JoinSet<_>>().join_all().await;
    group.heal();
    group.all_apply(3000).await;
}

#[tokio::test(start_paused = true)]
async fn a_reconnected_follower_does_not_disrupt_the_leader() {
    let group = Group::new(3);
    let leader = group.leader().await;
    leader.propose(command("a")).await.expect("committed");
    let term = leader.status().leadership.term;
    let away = group.followers().await[0];
    group.isolate(away);
    tokio::time::sleep(ELECTION * 3).await; // It campaigns after two election timeouts at most.
    group.heal();
    leader.propose(command("b")).await.expect("committed");
    group.all_apply(2).await;
    assert_eq!(leader.status().leadership.term, term, "no election");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_answers_the_questions_of_every_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let members = [1, 2, 3].map(|number| (number, free_address()));
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let builder = Node::builder(number).members(members.clone());
        let builder = builder.heartbeat_interval(HEARTBEAT).election_timeout(ELECTION * 4);
        let builder = builder.data_dir(dir.path().join(number.to_string()));
        nodes.push(builder.start_machine(List::default()).await.expect("starts"));
    }
    for node in &nodes {
        node.propose(command("x")).await.expect("committed");
    }
    let leader = nodes[0].leader().await.expect("running");
    for node in &nodes {
        assert_eq!(node.ask_leader(command("?")).await, Err(AskError::NotAnswering(leader)));
    }

    let mut answering = tokio::task::JoinSet::new();
    for node in &nodes {
        let own = node.status().id;
        answering.spawn(node.answer_questions(move |from, question| async move {
            [format!("{from} to {own}").as_bytes(), &question].concat().into()
        }));
    }
    for node in &nodes {
        let expected = format!("{} to {leader}?", node.status().id);
        assert_eq!(node.ask_leader(command("?")).await, Ok(expected.into()));
        let largest = QUESTION_BYTES_MAX - "1 to 1".len();
        let ask = async |len| node.ask_leader(vec![0; len].into()).await.map(|answer| answer.len());
        assert_eq!(ask(largest).await, Ok(QUESTION_BYTES_MAX));
        assert_eq!(ask(largest + 1).await, Err(AskError::TooLarge), "the answer");
        assert_eq!(ask(QUESTION_BYTES_MAX + 1).await, Err(AskError::TooLarge), "the question");
    }

    for node in &nodes {
        node.shutdown().await;
        assert_eq!(node.ask_leader(command("?")).await, Err(AskError::Stopped));
    }
    timeout(LIMIT, answering.join_all()).await.expect("answering ends with the node");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_closes_the_log() {
    let group = Group::new(1);
    group.leader().await.propose(command("x")).await.expect("committed");
    tokio::time::sleep(ELECTION).await;
    let before = group.disk(1).files();
    group.stop(1).await;
    assert!(group.disk(1).files() != before, "an idle log changes when it is closed");
}
