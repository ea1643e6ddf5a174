//! The limits that the groups of a host share.

use std::sync::RwLock;
use std::time::Duration;

use kontiki::host::{GroupStatus, HostError, HostLimits};
use kontiki::{App, Builder, Context, GroupId, Host, Node};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Root, found, leader, open, start, stop, texts, until};
use crate::kit::site::Site;
use crate::kit::{ELECTION, LIMIT, eventually, simulate};

#[test]
fn a_move_to_a_full_host_names_it_and_leaves_the_members_as_they_were() {
    simulate(async {
        let mut limits = HostLimits::default();
        limits.groups = 2;
        let (_site, [one, two]) = found(|it| it.host_limits(limits)).await;
        for (group, host) in [(1, 1), (2, 1), (3, 2)] {
            one.create(GroupId(group), [host], "texts").await.expect("created");
            one.remote::<super::Texts>(GroupId(group), [])
                .execute("a".into())
                .await
                .expect("executed");
        }
        // Both moves find room, and only one gets it.
        let moves =
            tokio::join!(one.move_replica(GroupId(1), 1, 2), one.move_replica(GroupId(2), 1, 2));
        let full = |group| Err(HostError::TooManyGroups { group: GroupId(group), host: 2 });
        let stays = if moves.0.is_ok() { 2 } else { 1 };
        assert!([(Ok(()), full(2)), (full(1), Ok(()))].contains(&moves), "{moves:?}");
        let members = open(&one, stays).await.membership();
        let before = members.current();
        assert_eq!(before.membership.members().len(), 1);

        assert_eq!(one.move_replica(GroupId(stays), 1, 2).await, full(stays));
        assert_eq!(members.current(), before);
        assert_eq!(texts(&one, stays).await, ["a"]);
        stop([one, two]).await;
    });
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: simulates many groups"]
async fn busy_groups_share_a_hundred_checks_per_second() {
    const GROUPS: u64 = 40;
    const ROUNDS: u64 = 20;
    let (_site, [host]) = found(|it| it).await;
    let mut nodes = Vec::new();
    for group in 1..=GROUPS {
        host.create(GroupId(group), [1], "texts").await.expect("created");
        nodes.push(open(&host, group).await);
        nodes[nodes.len() - 1].execute("opens the session".into()).await.expect("executed");
    }
    sleep(Duration::from_secs(5)).await; // The last check ends.
    let before: Vec<_> = nodes.iter().map(|node| node.status().last.0).collect();
    let start = tokio::time::Instant::now();
    for _ in 0..ROUNDS {
        for node in &nodes {
            node.execute("a".into()).await.expect("executed");
        }
        sleep(Duration::from_millis(100)).await;
    }
    // Each check is followed by one report.
    let checks = |(node, before): (&Node<_>, u64)| (node.status().last.0 - before - ROUNDS) / 2;
    let checks: Vec<_> = nodes.iter().zip(before).map(checks).collect();
    let allowed = start.elapsed().as_millis() as u64 / 10 + 1;
    assert!(checks.iter().sum::<u64>() <= allowed, "{checks:?} exceed {allowed}");
    assert!(checks.iter().all(|count| *count >= 3), "a group was left out: {checks:?}");
    stop([host]).await;
}

/// Commands of [`Gated`] wait while this is locked.
static GATE: RwLock<()> = RwLock::new(());

#[derive(Serialize, Deserialize)]
struct Gated;

impl App for Gated {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: &Context, _: String) {
        drop(GATE.read());
    }
}

async fn log_bytes(host: &Host<Root>) -> usize {
    let page = host.metrics([]).await.expect("runs");
    let value = page.lines().find_map(|line| line.strip_prefix("kontiki_host_log_bytes "));
    value.expect("the gauge").parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock)]
async fn at_most_24_mib_of_a_group_are_in_flight_to_one_host() {
    /// Such a command is a batch by itself.
    const COMMAND_BYTES: usize = 1_000_000;
    const IN_FLIGHT: usize = (24 << 20) / COMMAND_BYTES;
    let site = Site::new(1);
    // A call is repeated after two election timeouts.
    let builder = site.founder(1).election_timeout(LIMIT / 4).disk_stall_timeout(LIMIT);
    // A replica sheds load after a part of the call timeout, which must not be the limit.
    let builder = builder.call_timeout(30 * LIMIT);
    let host = builder.start_host(Root, |group| group.start(Gated)).await.expect("starts");
    host.create(GroupId(7), [1], "").await.expect("created");
    let remote = host.remote::<Gated>(GroupId(7), []);
    let quick =
        remote.execute_many(vec!["opens the session and its window".to_owned(); 5000]).await;
    assert!(quick.iter().all(Result::is_ok));

    let closed = GATE.write();
    let mut calls = JoinSet::new();
    for remote in vec![remote; 32] {
        calls.spawn(async move { remote.execute("x".repeat(COMMAND_BYTES)).await });
    }
    let deadline = tokio::time::Instant::now() + LIMIT;
    while log_bytes(&host).await < IN_FLIGHT * COMMAND_BYTES
        && tokio::time::Instant::now() < deadline
    {
        sleep(Duration::from_millis(5)).await;
    }
    sleep(ELECTION / 2).await;
    let in_log = log_bytes(&host).await / COMMAND_BYTES;
    drop(closed);
    assert_eq!(in_log, IN_FLIGHT);
    assert_eq!(calls.join_all().await, vec![Ok(()); 32]);
    stop([host]).await;
}

#[test]
fn a_host_sends_one_snapshot_to_each_peer_and_receives_two() {
    simulate(async {
        // No transfer ends during the test.
        let tune = |it: Builder| it.log_retention(Duration::ZERO).snapshot_bytes_per_second(4000);
        let (site, [one, two, three]) = found(tune).await;
        one.create(GroupId(100), [3], "texts").await.expect("host 3 has joined");
        stop([three]).await;
        let mut writers = JoinSet::new();
        for group in 1..=6 {
            one.create(GroupId(group), [1, 2, 3], "texts").await.expect("a majority suffices");
            let (one, nodes) = (one.clone(), [open(&one, group).await, open(&two, group).await]);
            writers.spawn(async move {
                one.prefer_leader(GroupId(group), 1 + group % 2).await.expect("preferred");
                nodes[0].execute("x".repeat(200_000)).await.expect("executed");
                for node in nodes {
                    node.read(|_| ()).await.expect("applied");
                    node.snapshot().await.expect("taken");
                }
            });
        }
        writers.join_all().await;
        let is_placed = |it: &GroupStatus| leader(it) == Some(1 + it.id.0 % 2);
        until(&one, "each host leads three groups", |groups| groups.iter().all(is_placed)).await;

        let three = start(tune(site.founder(3))).await;
        let sending = |groups: &[GroupStatus]| {
            let peers = groups.iter().flat_map(|it| &it.status).flat_map(|it| &it.peers);
            peers.filter(|peer| peer.snapshot.is_some()).count()
        };
        let receiving = || {
            let files = site.machine(3).expect("simulated").disk().files().into_iter();
            files.filter(|(path, _)| path.extension().is_some_and(|it| it == "part")).count()
        };
        for host in [&one, &two] {
            until(host, "a snapshot is offered", |groups| sending(groups) >= 1).await;
        }
        eventually("two snapshots arrive", || receiving() >= 2).await;
        sleep(ELECTION).await;
        let [first, second] = [one.groups().await, two.groups().await].map(|it| it.expect("runs"));
        assert_eq!((sending(&first), sending(&second), receiving()), (1, 1, 2));
        stop([one, two, three]).await;
    });
}
