//! Moving replicas and leaders, and catching up with snapshots.

use std::sync::Mutex;
use std::time::Duration;

use kontiki::host::{GroupStatus, HostError, HostLimits};
use kontiki::membership::{Change, ChangeError, ChangeMembershipError, NewMember};
use kontiki::{GroupId, Host, Index, Node, StopReason};
use tokio::task::JoinSet;

use super::{Root, Texts, found, is_at_rest, leader, open, start, start_group, stop, texts, until};
use crate::kit::site::Site;
use crate::kit::{ELECTION, eventually, id, simulate};

#[test]
fn a_replica_moves_to_another_host_and_back_with_its_data() {
    simulate(async {
        let (_site, hosts) = found::<4>(|it| it.log_retention(Duration::ZERO)).await;
        let [one, _, three, four] = &hosts;
        let group = GroupId(7);
        one.create(group, [1, 2, 3], "texts").await.expect("created");
        let (node, old) = (open(one, 7).await, open(three, 7).await);
        one.prefer_leader(group, 3).await.expect("preferred");
        until(one, "host 3 leads", |groups| leader(&groups[0]) == Some(3)).await;
        let large = "x".repeat(700 << 10); // More than one chunk.
        node.execute(large.clone()).await.expect("executed");
        old.read(|_| ()).await.expect("applied");
        old.snapshot().await.expect("taken");

        three.move_replica(group, 3, 4).await.expect("the leader moves itself");
        assert_eq!(old.stopped().await, StopReason::Removed);
        assert!(three.groups().await.expect("runs").is_empty());
        assert_eq!(texts(four, 7).await, [large.as_str()]);
        until(one, "the preference has moved too", |groups| leader(&groups[0]) == Some(4)).await;
        one.move_replica(group, 3, 4).await.expect("repeated");
        three.move_replica(group, 3, 4).await.expect("repeated on the old host");
        one.create(group, [1, 2, 3], "texts").await.expect("repeated");

        node.execute("second".into()).await.expect("executed");
        one.move_replica(group, 4, 3).await.expect("moved back");
        assert_eq!(open(three, 7).await.status().id, id(3).with_generation(1));
        assert_eq!(texts(three, 7).await, [large.as_str(), "second"]);
        until(four, "the replica is deleted", <[GroupStatus]>::is_empty).await;
        stop(hosts).await;
    });
}

/// Returns the host of each member, and whether it votes.
fn members(node: &Node<Texts>) -> Vec<(u64, bool)> {
    let group = node.status().members.membership;
    group.members().iter().map(|it| (it.id.host().get(), !group.is_learner(it.id))).collect()
}

/// Checks that a move of group 7 waits for the host `to`, which is down.
async fn move_to_silent(host: &Host<Root>, from: u64, to: u64) {
    let node = open(host, 7).await;
    let waited = async {
        eventually("the move has begun", || members(&node).contains(&(to, false))).await;
        tokio::time::sleep(ELECTION).await;
    };
    tokio::select! {
        moved = host.move_replica(GroupId(7), from, to) => panic!("host {to} is down: {moved:?}"),
        () = waited => {}
    }
}

#[test]
fn a_move_to_a_silent_host_is_cancelled_or_sent_elsewhere() {
    simulate(async {
        let (site, [one, two, three, four, five]) = found(|it| it).await;
        let group = GroupId(7);
        one.create(group, [1, 2], "texts").await.expect("created");
        let node = open(&one, 7).await;
        node.execute("a".into()).await.expect("executed");
        stop([four, five]).await;

        move_to_silent(&one, 2, 4).await;
        assert_eq!(
            one.move_replica(group, 2, 1).await,
            Err(HostError::HasReplica { group, host: 1 })
        );
        for from in [1, 2] {
            let replacing = ChangeMembershipError::Refused(ChangeError::Replacing);
            assert_eq!(one.move_replica(group, from, 3).await, Err(replacing.into()));
        }
        one.move_replica(group, 4, 2).await.expect("cancelled");
        assert_eq!(members(&node), [(1, true), (2, true)]);

        move_to_silent(&one, 2, 4).await;
        move_to_silent(&one, 4, 5).await;
        assert_eq!(members(&node), [(1, true), (2, true), (5, false)]);
        let five = start(site.founder(5)).await;
        one.move_replica(group, 4, 5).await.expect("repeated");
        assert_eq!(members(&node), [(1, true), (5, true)]);
        assert_eq!(texts(&five, 7).await, ["a"]);

        move_to_silent(&five, 5, 4).await;
        five.move_replica(group, 4, 3).await.expect("the source sends it elsewhere");
        assert_eq!(texts(&three, 7).await, ["a"]);
        stop([one, two, three, five]).await;
    });
}

#[test]
fn the_move_of_a_learner_ends_when_its_target_has_a_replica() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        let group = GroupId(7);
        one.create(group, [1], "texts").await.expect("created");
        let learner = NewMember { id: id(2), address: String::new() };
        open(&one, 7)
            .await
            .change_membership(Change::AddLearner(learner).into())
            .await
            .expect("added");
        stop([three]).await;
        move_to_silent(&one, 2, 3).await;
        let three = start(site.founder(3)).await;
        one.move_replica(group, 2, 3).await.expect("repeated");
        assert_eq!(three.groups().await.expect("runs").len(), 1);
        stop([one, two, three]).await;
    });
}

#[test]
fn a_source_that_has_missed_its_move_can_repeat_it() {
    simulate(async {
        let (site, [one, two, three, four]) = found(|it| it).await;
        let group = GroupId(7);
        one.create(group, [1, 2, 3], "texts").await.expect("created");
        open(&three, 7).await.execute("a".into()).await.expect("executed");
        stop([three]).await;
        one.move_replica(group, 3, 4).await.expect("moved");
        let three = start(site.founder(3)).await;
        assert_eq!(three.move_replica(group, 3, 4).await, Ok(()));
        stop([one, two, three, four]).await;
    });
}

#[test]
fn a_group_has_at_most_one_member_on_each_known_host() {
    simulate(async {
        let (_site, [one, two]) = found(|it| it).await;
        let group = GroupId(7);
        one.create(group, [1, 2], "texts").await.expect("created");
        let node = open(&one, 7).await;
        let add = |id| {
            node.change_membership(
                Change::AddVoter(NewMember { id, address: String::new() }).into(),
            )
        };
        let refused = ChangeMembershipError::Refused;
        assert_eq!(
            add(id(2).with_generation(1)).await,
            Err(refused(ChangeError::DuplicateMember(id(2))))
        );
        assert_eq!(add(id(9)).await, Err(refused(ChangeError::UnknownMember(id(9)))));
        assert_eq!(
            one.move_replica(group, 1, 2).await,
            Err(HostError::HasReplica { group, host: 2 })
        );
        assert_eq!(one.move_replica(group, 1, 9).await, Err(HostError::UnknownHost(9)));
        assert_eq!(one.prefer_leader(group, 9).await, Err(HostError::UnknownHost(9)));
        assert_eq!(
            one.move_replica(group, 9, 2).await,
            Err(HostError::NoReplica { group, host: 9 })
        );
        stop([one, two]).await;
    });
}

#[tokio::test]
#[ignore = "slow: simulates long waits"]
async fn a_successor_waits_until_its_predecessor_has_ended_its_work() {
    let site = Site::new(4);
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = Mutex::new(Some(released));
    let slow_at_first = move |group| {
        let first = released.lock().expect("not poisoned").take();
        started.send(first.is_some()).expect("the test runs");
        first.map(|released| released.recv());
        start_group(group)
    };
    let three = site.founder(3).start_host(Root, slow_at_first).await.expect("starts");
    let others =
        [start(site.founder(1)).await, start(site.founder(2)).await, start(site.founder(4)).await];
    let (one, group) = (&others[0], GroupId(7));
    one.create(group, [1, 2, 3], "texts").await.expect("created");
    assert_eq!(starts.recv().await, Some(true));
    let node = open(one, 7).await;
    node.execute("a".into()).await.expect("executed");

    one.move_replica(group, 3, 4).await.expect("moved");
    let successor = NewMember { id: id(3).with_generation(1), address: String::new() };
    node.change_membership(Change::AddLearner(successor).into()).await.expect("added");
    tokio::time::sleep(ELECTION).await;
    assert!(starts.is_empty(), "the predecessor is still starting");
    drop(release);
    assert_eq!(starts.recv().await, Some(false));
    assert_eq!(texts(&three, 7).await, ["a"]);
    assert_eq!(open(&three, 7).await.status().id.generation(), 1);
    stop(others.into_iter().chain([three])).await;
}

#[test]
#[ignore = "slow: simulates many groups"]
fn many_groups_catch_up_with_snapshots_on_one_host() {
    simulate(async {
        let groups: u64 =
            std::env::var("KONTIKI_TEST_GROUPS").map_or(24, |it| it.parse().expect("a number"));
        let tune = |it: kontiki::Builder| it.log_retention(Duration::ZERO);
        let (site, [one, two, three]) = found(tune).await;
        one.create(GroupId(1), [3], "texts").await.expect("host 3 has joined");
        stop([three]).await;
        let mut writers = JoinSet::new();
        for group in 2..2 + groups {
            one.create(GroupId(group), [1, 2, 3], "texts").await.expect("a majority suffices");
            let nodes = [open(&one, group).await, open(&two, group).await];
            writers.spawn(async move {
                nodes[0].execute(format!("to {group}")).await.expect("executed");
                for node in nodes {
                    node.read(|_| ()).await.expect("applied");
                    node.snapshot().await.expect("taken");
                }
            });
        }
        writers.join_all().await;

        let three = start(tune(site.founder(3))).await;
        let has_snapshot =
            |it: &GroupStatus| it.status.as_ref().is_some_and(|it| it.base > Index::ZERO);
        until(&three, "all groups arrive without requests", |found| {
            found.iter().filter(|it| has_snapshot(it)).count() as u64 == groups && is_at_rest(found)
        })
        .await;
        for group in 2..2 + groups {
            assert_eq!(texts(&three, group).await, [format!("to {group}")]);
        }
        stop([one, two, three]).await;
    });
}

#[test]
fn the_largest_groups_give_up_their_entries_when_the_log_exceeds_its_budget() {
    simulate(async {
        let mut limits = HostLimits::default();
        limits.log_bytes = 300 << 10;
        let (_site, [host]) = found(|it| it.host_limits(limits)).await;
        for group in [1, 2] {
            host.create(GroupId(group), [1], "texts").await.expect("created");
        }
        let (idle, busy) = (open(&host, 1).await, open(&host, 2).await);
        idle.execute("x".repeat(200 << 10)).await.expect("executed");
        let covered = idle.snapshot().await.expect("taken");
        assert_eq!(idle.status().base, Index::ZERO, "recent entries are retained");
        busy.execute("y".repeat(200 << 10)).await.expect("executed");
        until(&host, "the idle group compacts its log", |_| idle.status().base >= covered).await;
        assert_eq!(texts(&host, 1).await, ["x".repeat(200 << 10)]);
        stop([host]).await;
    });
}
