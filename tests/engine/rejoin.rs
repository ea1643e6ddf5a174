//! Members that come back with an empty directory, the same address and the same settings.

use kontiki::membership::{Change, ChangeSet, NewMember};
use kontiki::{Builder, StartErrorKind, StopReason};
use tokio::time::{sleep, timeout};

use crate::kit::site::{Running, Site, stop};
use crate::kit::{ELECTION, LIMIT, eventually, id, simulate, world};

const STEP: u64 = 1 << 32;

/// Starts three founders, and stops the third after its disk was recorded. Returns the others.
async fn lose_third(site: &Site, with: impl Fn(Builder) -> Builder) -> Vec<Running> {
    let mut nodes = site.found(with).await;
    nodes[0].add("a").await;
    for running in &nodes {
        running.settle(3).await;
    }
    stop(nodes.split_off(2)).await;
    site.lose_disk(3);
    nodes
}

fn voters(running: &Running) -> Vec<u64> {
    running.node.status().members.membership.voters().map(|id| id.get()).collect()
}

#[test]
fn a_node_that_loses_its_disk_rejoins_by_itself_every_time() {
    simulate(async {
        let site = Site::new(3);
        let with = |builder: Builder| builder.rejoin().metadata(3, "zone=c");
        let mut nodes = lose_third(&site, with).await;
        let three = Running::start(with(site.founder(3))).await;
        three.settle(3).await;
        nodes[0].settle(3).await;
        nodes[1].settle(3).await;
        stop(vec![three]).await;
        site.lose_disk(3);

        let three = Running::start(with(site.founder(3)).listen(&site.addresses[2])).await;
        eventually("the third disk votes", || voters(&three) == [1, 2, 3 + 2 * STEP]).await;
        three.settle(3).await;
        let status = three.node.status();
        let own = status.members.membership.member(status.id).expect("a member");
        assert_eq!((&own.address, own.metadata.as_str()), (&site.addresses[2], "zone=c"));

        // The node keeps its id when it restarts, and is needed for a majority.
        stop(vec![three, nodes.remove(0)]).await;
        let three = Running::start(with(site.founder(3))).await;
        assert_eq!(three.read().await, ["a"]);
    });
}

#[test]
fn one_call_replaces_a_member_although_another_never_came() {
    simulate(async {
        let site = Site::new(3);
        let nodes = lose_third(&site, |builder| builder).await;
        let refused = site.founder(3).never_found().open().await.expect_err("its vote is lost");
        assert_eq!(refused.kind(), StartErrorKind::DiskLost, "{refused}");
        assert!(!site.has_directory(3));

        let absent = Change::AddVoter(NewMember { id: id(4), address: site.new_address(4) });
        let set =
            ChangeSet { changes: vec![absent, Change::Remove(id(1))], ..ChangeSet::default() };
        nodes[0].node.change_membership(set).await.expect("announced");
        for running in &nodes {
            assert_eq!(running.node.replace_member(id(3)).await, Ok(id(3 + STEP)));
        }
        nodes[0].read().await;
        let three = Running::start(site.founder(3).never_found()).await;
        assert_eq!(three.read().await, ["a"]);
        eventually("it votes", || voters(&three).contains(&(3 + STEP))).await;
    });
}

#[test]
fn a_node_that_founded_again_while_the_group_was_down_rejoins_at_its_next_start() {
    simulate(async {
        let site = Site::new(3);
        stop(lose_third(&site, Builder::rejoin).await).await;
        drop(site.founder(3).rejoin().open().await.expect("no member answers"));
        let nodes = site.found(Builder::rejoin).await;
        let three = &nodes[2];
        assert_eq!(three.read().await, ["a"]);
    });
}

/// Lets a node return alone with an empty directory, and then the others. Returns all three, after the
/// first has stopped, and was started again.
async fn return_first(
    site: &Site,
    nodes: Vec<Running>,
    first: impl Fn(Builder) -> Builder,
    with: impl Fn(Builder) -> Builder,
) -> Vec<Running> {
    stop(nodes).await;
    site.lose_disk(3);
    let alone = Running::start(first(site.founder(3))).await;
    sleep(3 * ELECTION).await;
    let mut nodes = Vec::new();
    for number in [1, 2] {
        nodes.push(Running::start(with(site.founder(number))).await);
    }
    let reason = timeout(LIMIT, alone.node.stopped()).await.expect("it stops");
    assert!(matches!(reason, StopReason::WrongDisk(_)), "{reason}");
    // The state machine keeps what it has restored.
    nodes.push(Running::start_with(first(site.founder(3)), alone.list.reopened()).await);
    for running in &nodes {
        running.read().await;
        running.settle(3).await;
    }
    nodes
}

#[test]
fn a_node_of_a_restored_group_rejoins_with_or_without_the_old_backup() {
    simulate(async {
        let site = Site::new(3);
        let file = site.path("backup");
        let old = site.establish("a", Builder::rejoin).await;
        old[0].node.backup(&file).await.expect("saved");
        site.share(1, &file);
        stop(old).await;
        (1..=3).for_each(|number| site.lose_disk(number));
        let with = |builder: Builder| builder.rejoin().found_from_backup(&file);
        let mut nodes = site.establish("b", with).await;

        for (round, has_setting) in [(1, true), (2, true), (3, false)] {
            let first =
                |builder: Builder| if has_setting { with(builder) } else { builder.rejoin() };
            nodes = return_first(&site, nodes, first, with).await;
            assert_eq!(nodes[2].read().await, ["a", "b"]);
            assert_eq!(voters(&nodes[2]), [1, 2, 3 + round * STEP]);
        }
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_node_that_has_joined_a_founder_in_vain_rejoins_the_restored_group() {
    simulate(async {
        let site = Site::new(5);
        let file = site.path("backup");
        let old = site.establish("a", Builder::rejoin).await;
        old[0].node.backup(&file).await.expect("saved");
        site.share(1, &file);
        stop(old).await;
        (1..=5).for_each(|number| site.lose_disk(number));
        stop(site.establish("b", |builder| builder.rejoin().found_from_backup(&file)).await).await;

        [4, 5].into_iter().for_each(|number| site.lose_disk(number));
        let _founder = Running::start(site.founder(5).rejoin()).await;
        let joiner = Running::start(site.founder(4).rejoin().never_found()).await;
        // The founder does not notice the others, and keeps offering its own group.
        let mut nodes = Vec::new();
        for number in 1..=3 {
            world().network().cut(5, number);
            nodes.push(Running::start(site.founder(number).rejoin()).await);
        }
        let reason = timeout(LIMIT, joiner.node.stopped()).await.expect("it stops");
        assert!(matches!(reason, StopReason::WrongDisk(_)), "{reason}");
        let four = Running::start(site.founder(4).rejoin().never_found()).await;
        assert_eq!(four.read().await, ["a", "b"]);
    });
}

#[test]
fn the_survivor_of_a_recovery_rejoins_and_no_member_is_refused_for_its_earlier_disk() {
    simulate(async {
        let site = Site::new(3);
        stop(site.establish("a", Builder::rejoin).await).await;
        [2, 3].into_iter().for_each(|number| site.lose_disk(number));
        let start =
            async |number| Running::start(site.founder(number).rejoin().recover(1, 0)).await;
        let mut nodes = vec![start(1).await];
        for number in [2, 3] {
            let new = NewMember { id: id(number), address: site.new_address(number) };
            nodes[0].node.change_membership(Change::AddVoter(new).into()).await.expect("added");
            nodes.push(start(number).await);
            nodes[0].settle(nodes.len()).await;
        }
        stop(vec![nodes.remove(0)]).await;
        site.lose_disk(1);
        let one = start(1).await;
        assert_eq!(one.read().await, ["a"]);
        eventually("it votes", || voters(&one) == [2, 3, 1 + STEP]).await;
        stop(vec![one]).await;
        assert_eq!(start(1).await.read().await, ["a"]);
    });
}

#[test]
fn a_member_whose_state_machine_has_outlived_its_log_is_not_replaced() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = site.establish("a", Builder::rejoin).await;
        let list = nodes[2].list.clone();
        let applied = nodes[2].node.status().applied;
        stop(nodes.split_off(2)).await;
        let unmounted = || site.founder(3).rejoin().data_dir("/unmounted");
        for refused in [
            unmounted().start_machine(list.reopened()).await.expect_err("refused"),
            unmounted().applied(applied).open().await.expect_err("refused"),
        ] {
            assert!(refused.to_string().contains("delete the files of the state"), "{refused}");
        }
        sleep(5 * ELECTION).await;
        assert_eq!(nodes[0].node.status().members.membership.members().len(), 3);
        assert_eq!(Running::start_with(site.founder(3), list.reopened()).await.read().await, ["a"]);
    });
}
