//! The nodes in memory of the test kit, and the engine under paused time.

use std::time::Duration;

use kontiki::{App, Context, Node, NotExecuted, StopReason};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, advance, sleep};

use crate::kit::journals::{Journal, journals, note, notes};
use crate::kit::{eventually, id};

/// Counts commands. Applying takes real time, like on a busy machine.
#[derive(Default, Serialize, Deserialize)]
struct Slow<const VERSION: u32>(u64);

impl<const VERSION: u32> App for Slow<VERSION> {
    const VERSION: u32 = VERSION;
    type Command = ();
    type Response = (u64, u32);

    fn apply(&mut self, context: &Context, (): ()) -> (u64, u32) {
        std::thread::sleep(Duration::from_millis(5));
        self.0 += 1;
        (self.0, context.version())
    }
}

#[tokio::test(start_paused = true)]
async fn the_work_of_threads_takes_no_paused_time() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::builder(1).data_dir(dir.path()).start(Slow::<1>(0)).await.expect("starts");
    sleep(Duration::from_secs(5)).await;
    let start = Instant::now();
    for count in 1..=5 {
        assert_eq!(node.execute(()).await, Ok((count, 1)));
        node.snapshot().await.expect("taken");
    }
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: simulates long waits"]
async fn the_replicated_clock_follows_paused_time() {
    let nodes = Nodes::builder(3).scale_timeouts(60).start(Journal::default);
    let (_, before) = nodes[1].execute(note("a")).await.expect("executed");
    let term = nodes[1].leadership().current().term;
    sleep(Duration::from_secs(3600)).await;
    let (_, after) = nodes[1].execute(note("b")).await.expect("executed");
    assert_eq!((after - before).as_secs_f64().round(), 3600.0);
    assert_eq!(nodes[1].leadership().current().term, term, "no election");
    advance(Duration::from_secs(3600)).await;
    let (_, later) = nodes[1].execute(note("c")).await.expect("executed");
    assert!((3600..3900).contains(&(later - after).as_secs()), "{later:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cut_affects_one_link_and_a_crash_hands_nothing_over() {
    let mut nodes = Nodes::start(3, Journal::default);
    nodes.cut(1, 2);
    nodes.cut(3, 1);
    assert_eq!(nodes[1].execute(note("lost")).await, Err(NotExecuted::Unavailable.into()));
    nodes[2].execute(note("a")).await.expect("2 and 3 are connected");
    nodes.heal();
    assert_eq!(notes(&nodes).await, ["a"]);

    let old = nodes.leader().await;
    nodes.isolate(old);
    assert_ne!(nodes.leader().await, old, "a leader without a majority does not count");
    nodes.heal();
    assert_ne!(nodes.leader().await, old);
    sleep(Duration::from_secs(1)).await;

    let leader = nodes.leader().await;
    let start = Instant::now();
    nodes.crash(leader).await;
    assert_ne!(nodes[leader].stopped().await, StopReason::Shutdown);
    assert_ne!(nodes.leader().await, leader);
    assert!(start.elapsed() > Duration::from_millis(300), "the others waited for a timeout");
    for number in 1..=3 {
        nodes.crash(number).await;
    }
    for number in 1..=3 {
        nodes.restart(number).await.expect("restarts");
    }
    assert_eq!(notes(&nodes).await, ["a"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_voter_receives_a_snapshot_on_real_time() {
    let mut nodes = journals(1);
    for _ in 0..50 {
        nodes[1].execute(note("x")).await.expect("executed");
    }
    eventually("the log is truncated", || nodes[1].status().base.0 > 10).await;
    nodes.add_voter(7).await.expect("added");
    let voters = || nodes[7].membership().current().membership.voters().collect::<Vec<_>>();
    eventually("it votes", || voters() == [id(1), id(7)]).await;
    assert_eq!(notes(&nodes).await.len(), 50);
}

#[tokio::test(start_paused = true)]
async fn nodes_ask_each_other_and_activate_a_version_after_an_upgrade() {
    let nodes = Nodes::start(3, Slow::<1>::default);
    assert_eq!(nodes[1].execute(()).await, Ok((1, 1)));
    nodes.stop(3).await;
    let mut nodes = nodes.upgrade(Slow::<2>::default).await.expect("restarts");
    nodes[1].activate_version(2).await.expect_err("node 3 has not reported it");
    nodes.restart(3).await.expect("restarts");
    assert_eq!(nodes[3].activate_version(2).await, Ok(()));
    assert_eq!(nodes[2].execute(()).await, Ok((2, 2)));

    let leader = nodes.leader().await;
    let follower = leader.get() % 3 + 1;
    tokio::spawn(nodes[leader].answer_questions(async |_, question| question));
    assert_eq!(nodes[follower].ask_leader("?".into()).await, Ok("?".into()));
    nodes.cut(leader, follower);
    nodes[follower].ask_leader("?".into()).await.expect_err("the link is cut");
}

#[tokio::test(start_paused = true)]
async fn wrong_input_is_explained() {
    async fn message(test: impl Future<Output = ()> + Send + 'static) -> String {
        let panic = tokio::spawn(test).await.expect_err("panics").into_panic();
        kontiki_driver::describe(&*panic)
    }
    let alone = async {
        let nodes = journals(2);
        nodes.stop(2).await;
        nodes.leader().await;
    };
    let invalid = Nodes::builder(1).configure(|config| config.snapshot_entries = 0);
    for (message, expected) in [
        (message(async { _ = journals(0) }).await, "cannot start 0 nodes"),
        (message(async { journals(2).isolate(3) }).await, "no node 3; use one of [1, 2]"),
        (message(async { _ = journals(2)[0] }).await, "no node 0; use one of [1, 2]"),
        (message(async { journals(2).cut(1, 1) }).await, "node 1 has no link to itself"),
        (message(async { _ = journals(2).join(2) }).await, "node 2 exists already"),
        (message(async { _ = invalid.start(Journal::default) }).await, "snapshot_entries is zero"),
        (message(alone).await, r#"reaches []", 2: "stopped"}"#),
    ] {
        assert!(message.contains(expected), "{message}");
    }
}
