//! A host that does not answer is not taken for one without replicas.

use std::time::Duration;

use kontiki::membership::{Change, ChangeMembershipError, ChangeSet, NewMember};
use kontiki::{Builder, GroupId, Host, JoinAs, NotExecuted};
use kontiki_testkit::world::{Cluster, World};
use tokio::time::sleep;

use super::{Root, Texts, on_hosts, open, start_group, texts};
use crate::kit::{eventually, id};

const GROUP: GroupId = GroupId(7);
const FAILOVER: Duration = Duration::from_secs(5);

/// Gives host 3 the only replica of a group, and returns host 1.
async fn only_on_three(hosts: &Cluster<Host<Root>>) -> Host<Root> {
    let three = hosts.get(3).await;
    three.create(GROUP, [3], "").await.expect("created");
    open(&three, 7).await.execute("a".into()).await.expect("executed");
    hosts.get(1).await
}

async fn assert_lost(host: &Host<Root>) {
    let has_left = || host.root().status().members.membership.was_removed(id(3));
    eventually("the host has left", has_left).await;
    let called = host.remote::<Texts>(GROUP, []).execute("b".into()).await;
    assert_eq!(called, Err(NotExecuted::Lost(GROUP).into()));
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_slow_silent_or_refusing_host_is_not_removed_with_an_only_replica() {
    let faults: [fn(&World); 5] = [
        |world| [1, 2].into_iter().for_each(|from| world.network().refuse(from, 3)),
        |world| world.machine(3).kill(),
        |world| world.network().isolate(3),
        |world| world.machine(3).freeze(),
        |world| {
            for (from, to) in [(1, 3), (2, 3), (3, 1), (3, 2)] {
                world.network().delay(from, to, Duration::from_millis(700));
            }
        },
    ];
    on_hosts(3, async |world, hosts| {
        let one = only_on_three(&hosts).await;
        for fault in faults {
            fault(&world);
            sleep(FAILOVER).await;
            let removed = one.root().change_membership(Change::Remove(id(3)).into()).await;
            let refusal = removed.expect_err("it has the only replica").to_string();
            assert!(refusal.contains("host 3") && refusal.contains("group 7"), "{refusal}");
            world.settle().await;
        }
        assert_eq!(texts(&hosts.get(3).await, 7).await, ["a"]);
    });
}

#[test]
fn the_end_of_an_earlier_process_says_nothing_about_a_silent_host() {
    on_hosts(3, async |world, hosts| {
        let one = only_on_three(&hosts).await;
        world.machine(3).kill();
        sleep(FAILOVER).await;
        world.network().isolate(3);
        world.machine(3).start().await.expect("starts");
        sleep(6 * FAILOVER).await;
        let silent = ChangeMembershipError::HostSilent { host: 3, group: GROUP };
        assert_eq!(one.root().replace_member(id(3)).await, Err(silent));
    });
}

#[test]
fn a_silent_host_is_removed_if_others_have_all_groups() {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 2, 3], "").await.expect("created");
        world.machine(3).cut_power();
        sleep(FAILOVER).await;
        one.root().change_membership(Change::Remove(id(3)).into()).await.expect("removed");
    });
}

#[test]
fn a_silent_host_is_removed_although_the_others_have_longer_election_timeouts() {
    World::run(0, async |world| {
        let own = world.clone();
        let program = move |builder: Builder| {
            let seconds = if own.current_machine().id() == 1 { 1 } else { 4 };
            builder.election_timeout(Duration::from_secs(seconds)).start_host(Root, start_group)
        };
        let hosts = world.start(3, program).await;
        world.settle().await;
        world.machine(3).cut_power();
        sleep(4 * FAILOVER).await;
        let one = hosts.get(1).await;
        one.root().change_membership(Change::Remove(id(3)).into()).await.expect("removed");
    });
}

#[test]
fn a_silent_host_stays_while_a_group_has_no_majority_that_answers() {
    on_hosts(5, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 4, 5], "").await.expect("created");
        open(&one, 7).await.execute("a".into()).await.expect("executed");
        [4, 5].into_iter().for_each(|host| world.machine(host).cut_power());
        sleep(FAILOVER).await;
        let remove =
            async |host| one.root().change_membership(Change::Remove(id(host)).into()).await;
        let silent = |host| Err(ChangeMembershipError::HostSilent { host, group: GROUP });
        assert_eq!(remove(4).await, silent(4));

        world.machine(5).start().await.expect("starts");
        sleep(FAILOVER).await;
        remove(4).await.expect("hosts 1 and 5 are a majority");
        world.machine(5).cut_power();
        sleep(FAILOVER).await;
        assert_eq!(remove(5).await, silent(5));
    });
}

#[test]
fn a_host_that_is_being_replaced_counts_for_no_majority() {
    on_hosts(5, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1, 4, 5], "").await.expect("created");
        world.settle().await;
        world.machine(4).cut_power();
        sleep(FAILOVER).await;
        let new = Change::AddVoter(NewMember { id: id(6), address: "absent:7000".into() });
        let set = ChangeSet { changes: vec![Change::Remove(id(4)), new], ..ChangeSet::default() };
        one.root().change_membership(set).await.expect("announced");
        world.machine(4).start().await.expect("starts");
        world.machine(5).cut_power();
        sleep(FAILOVER).await;
        let removed = one.root().change_membership(Change::Remove(id(5)).into()).await;
        assert_eq!(removed, Err(ChangeMembershipError::HostSilent { host: 5, group: GROUP }));
    });
}

#[test]
fn a_forced_removal_accepts_the_loss() {
    on_hosts(3, async |world, hosts| {
        let one = only_on_three(&hosts).await;
        world.machine(3).cut_power();
        sleep(FAILOVER).await;
        let set = ChangeSet { force: true, ..Change::Remove(id(3)).into() };
        one.root().change_membership(set).await.expect("removed");
        assert_lost(&one).await;
    });
}

#[test]
fn a_silent_host_with_an_only_replica_is_replaced_only_by_force() {
    on_hosts(3, async |world, hosts| {
        let one = only_on_three(&hosts).await;
        world.machine(3).cut_power();
        sleep(FAILOVER).await;
        let new = Change::AddVoter(NewMember { id: id(4), address: world.machine(4).address() });
        let set = ChangeSet { changes: vec![Change::Remove(id(3)), new], ..ChangeSet::default() };
        let silent = ChangeMembershipError::HostSilent { host: 3, group: GROUP };
        assert_eq!(one.root().change_membership(set.clone()).await, Err(silent));
        one.root().change_membership(ChangeSet { force: true, ..set }).await.expect("announced");
        let builder = world.machine(4).builder(4).join([world.machine(1).address()]);
        let _four = builder.start_host(Root, start_group).await.expect("starts");
        assert_lost(&one).await;
    });
}

#[test]
fn a_host_that_returns_with_an_empty_disk_is_replaced_without_force() {
    World::search(0..1, async |world| {
        let hosts = world.start(3, |it| it.rejoin().start_host(Root, start_group)).await;
        let one = only_on_three(&hosts).await;
        world.machine(3).cut_power();
        sleep(FAILOVER).await;
        world.machine(3).lose_disk();
        world.machine(3).start().await.expect("it rejoins");
        assert_lost(&one).await;
    });
}

#[test]
fn a_new_host_takes_the_place_of_a_silent_one_unless_that_has_an_only_replica() {
    World::search(0..1, async |world| {
        let with =
            |builder: Builder| builder.auto_join(JoinAs::Voter).replace_silent_voters(FAILOVER);
        let hosts =
            world.start(3, move |builder| with(builder).start_host(Root, start_group)).await;
        let one = only_on_three(&hosts).await;
        let start_fourth = async || {
            world.machine(3).cut_power();
            sleep(FAILOVER).await;
            let builder = world.machine(4).builder(4).address(world.machine(4).address());
            with(builder.join([world.machine(1).address()])).start_host(Root, start_group).await
        };
        let refusal = start_fourth().await.expect_err("refused").to_string();
        assert!(refusal.contains("the only replica of group 7"), "{refusal}");

        world.machine(3).start().await.expect("starts");
        hosts.get(3).await.move_replica(GROUP, 3, 1).await.expect("moved");
        let _four = start_fourth().await.expect("starts");
        eventually("it votes", || one.root().status().members.membership.to_string() == "1, 2, 4")
            .await;
    });
}

#[test]
fn the_remote_of_a_killed_host_says_that_it_has_stopped() {
    on_hosts(3, async |world, hosts| {
        let remote = only_on_three(&hosts).await.remote::<Texts>(GROUP, []);
        remote.execute("b".into()).await.expect("executed");
        world.machine(1).kill();
        sleep(Duration::from_millis(1)).await;
        assert_eq!(remote.execute("c".into()).await, Err(NotExecuted::Stopped.into()));
    });
}
