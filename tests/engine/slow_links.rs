//! Links of 1 Mbit/s with a round trip of 300 ms, and links with a wrong MTU. All times are virtual.

#[path = "../../benches/links/catch_up.rs"]
mod catch_up;

use std::time::Duration;

use catch_up::{Data, Link, measure};
use kontiki::Node;
use kontiki_testkit::world::World;
use tokio::time::{sleep, timeout};

use crate::kit::id;
use crate::kit::journals::{Journal, note};

const LINK: Link = Link { bytes_per_second: 125_000, round_trip: Duration::from_millis(300) };

#[test]
#[ignore = "slow: simulates a transfer on a slow link"]
fn a_member_catches_up_without_repetitions_or_elections() {
    for data in [Data::LargeCommands, Data::SmallCommands, Data::Snapshot] {
        let seen = measure(LINK, data, 1_000_000);
        assert!(seen.time < 1.5 && seen.bytes < 1.2 && seen.elections == 0, "{data:?}: {seen:?}");
    }
}

/// Returns the leader and the follower of a group that needs the slow link for its majority.
async fn pair(world: &World) -> [Node<Journal>; 2] {
    let long = Duration::from_secs(30);
    let nodes = world.start(2, move |it| it.call_timeout(long).start(Journal::default())).await;
    world.settle().await;
    nodes.get(1).await.transfer_leadership(Some(id(1))).await.expect("both run");
    for (from, to) in [(1, 2), (2, 1)] {
        world.network().throttle(from, to, LINK.bytes_per_second);
        world.network().delay(from, to, LINK.round_trip / 2);
    }
    sleep(Duration::from_secs(3)).await;
    [nodes.get(1).await, nodes.get(2).await]
}

#[test]
fn a_follower_forwards_a_large_command_once() {
    World::run(0, async |world| {
        let [leader, follower] = pair(&world).await;
        let before = leader.status().leadership;
        follower.execute(note("x".repeat(1_000_000))).await.expect("executed");
        assert!(world.network().bytes_sent(2, 1) < 1_200_000);
        assert_eq!(leader.status().leadership, before);
    });
}

#[test]
fn a_question_and_its_answer_may_take_many_seconds() {
    World::run(0, async |world| {
        let [leader, follower] = pair(&world).await;
        world.spawn(leader.answer_questions(async |_, question| question));
        let answer = follower.ask_leader(vec![7; 1_000_000].into()).await;
        assert_eq!(answer.map(|it| it.len()), Ok(1_000_000));
    });
}

#[test]
fn lost_forwarded_writes_do_not_stop_the_writes_of_the_leader() {
    World::run(0, async |world| {
        let [leader, follower] = pair(&world).await;
        leader.execute(note("opens the session")).await.expect("executed");
        world.network().lose_large_packets(2, 1, 1400);
        world.spawn(async move {
            loop {
                follower.execute(note("x".repeat(3000))).await.expect_err("it never arrives");
                sleep(Duration::from_millis(100)).await;
            }
        });
        sleep(Duration::from_secs(20)).await;
        for _ in 0..200 {
            let write = timeout(2 * LINK.round_trip, leader.execute(note("small"))).await;
            write.expect("one round trip suffices").expect("executed");
        }
    });
}
