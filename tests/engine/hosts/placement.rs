//! Hosts that place their groups. `kontiki-searches engine --placement` adds random faults.

use std::time::Duration;

use kontiki::host::{HostError, HostState, MoveReason, PlacementStatus};
use kontiki::membership::{Change, NewMember};
use kontiki::{Builder, GroupId, Host, Placement, StartError, StartErrorKind};
use kontiki_testkit::world::World;
use tokio::time::{Instant, sleep};

use super::{ALL, Root, Texts, leader, on_hosts, start_group, until};
use crate::kit::id;

const GONE_AFTER: Duration = Duration::from_secs(5);

fn placed(builder: Builder, replicas: usize) -> Builder {
    builder.placement(Placement::new(replicas).gone_after(GONE_AFTER).moves_max(2))
}

/// Founds hosts with groups that have three replicas and one text. Returns host 1.
async fn found(world: &World, hosts: u64, groups: u64) -> Host<Root> {
    let host =
        world.start(hosts, |it| placed(it, 3).start_host(Root, start_group)).await.get(1).await;
    for group in (1..=groups).map(GroupId) {
        host.create(group, [], "texts").await.expect("created");
        host.remote::<Texts>(group, []).execute("a".into()).await.expect("executed");
    }
    rest(&host).await;
    host
}

async fn add(world: &World, host: &Host<Root>, number: u64, starts_groups: bool) {
    let machine = world.machine(number);
    let new = NewMember { id: id(number), address: machine.address() };
    host.root().change_membership(Change::AddLearner(new).into()).await.expect("added");
    let seed = world.machine(1).address();
    machine.install(move |it| {
        placed(it, 3).join([&seed]).start_host(Root, move |group| match starts_groups {
            true => start_group(group),
            false => Err(StartError::new(StartErrorKind::Storage, "no")),
        })
    });
    machine.start().await.expect("starts");
}

async fn status_when(
    host: &Host<Root>,
    mut holds: impl FnMut(&PlacementStatus) -> bool,
) -> PlacementStatus {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let status = host.placement().await.expect("the root has a leader");
        assert!(status.moves.iter().filter(|it| it.group.0 > 0).count() <= 2, "{status:?}");
        if holds(&status) {
            return status;
        }
        assert!(Instant::now() < deadline, "timed out: {status:#?}");
    }
}

async fn rest(host: &Host<Root>) -> PlacementStatus {
    status_when(host, |it| it.is_at_rest).await
}

fn replicas(status: &PlacementStatus) -> Vec<u64> {
    status.hosts.iter().map(|it| it.replicas).collect()
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn a_new_host_gets_its_share_and_takes_over_from_one_that_is_gone() {
    World::run(0, async |world| {
        let one = found(&world, 3, 8).await;
        add(&world, &one, 4, true).await;
        let status =
            status_when(&one, |it| it.is_at_rest && it.hosts.iter().all(|it| it.leaders == 2))
                .await;
        assert_eq!(replicas(&status), [6; 4]);

        world.machine(3).cut_power();
        let began = Instant::now();
        let status = status_when(&one, |it| it.hosts[2].state == HostState::Silent).await;
        assert_eq!(status.at_risk.len(), 1 + 6, "{status:?}");
        assert!(status.obstacle.expect("it says why").starts_with("host 3 is silent; balancing"));
        let status = status_when(&one, |it| !it.moves.is_empty()).await;
        assert!(began.elapsed() >= GONE_AFTER);
        assert!(
            status.moves.iter().all(|it| it.reason == MoveReason::Repair && it.from == Some(3))
        );

        let status = rest(&one).await;
        assert_eq!((replicas(&status), status.at_risk), (vec![8, 8, 0, 8], vec![]));
        assert!(one.root().status().members.membership.voters().eq([1, 2, 4].map(id)));
        one.create(GroupId(5), [], "texts").await.expect("repeated");
        assert_eq!(one.remote::<Texts>(GroupId(5), []).query(ALL, ()).await, Ok(vec!["a".into()]));
    });
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn a_host_that_returns_with_an_empty_disk_gets_its_replicas_back() {
    World::run(0, async |world| {
        let one = found(&world, 3, 3).await;
        world.machine(3).lose_disk();
        world.settle().await;
        let status = status_when(&one, |it| it.is_at_rest && it.at_risk.is_empty()).await;
        let returned = &status.hosts[2];
        assert_eq!((replicas(&status), returned.id, returned.generation), (vec![3; 3], 3, 1));
        let error = one.drain(3).await.expect_err("three replicas need three hosts");
        assert!(error.to_string().contains("group 1 finds no other host"), "{error}");
        one.create(GroupId(4), [], "texts").await.expect("created");
        assert_eq!(replicas(&rest(&one).await), [4; 3]);
    });
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn a_drain_outlasts_the_disk_of_its_host_until_it_is_cancelled() {
    World::run(0, async |world| {
        let one = found(&world, 4, 4).await;
        let after_new_disk = async || {
            world.machine(4).lose_disk();
            world.settle().await;
            sleep(GONE_AFTER).await;
            replicas(&rest(&one).await)
        };
        one.drain(4).await.expect("drained");
        assert_eq!(after_new_disk().await, [4, 4, 4, 0]);
        one.undrain(4).await.expect("undrained");
        rest(&one).await;
        assert_eq!(after_new_disk().await, [3; 4]);
    });
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn nothing_moves_while_another_host_hears_the_silent_one() {
    World::run(0, async |world| {
        let one = found(&world, 4, 4).await;
        one.root().transfer_leadership(Some(id(1))).await.expect("leads");
        world.network().cut(1, 4);
        sleep(2 * GONE_AFTER).await;
        let status = one.placement().await.expect("answers");
        assert_eq!((replicas(&status), status.hosts[3].state), (vec![3; 4], HostState::Silent));
    });
}

#[test]
fn a_root_that_reaches_only_half_of_the_hosts_gives_none_up() {
    World::run(0, async |world| {
        let one = found(&world, 1, 1).await;
        for number in 2..=4 {
            add(&world, &one, number, true).await;
        }
        assert_eq!(replicas(&rest(&one).await).iter().sum::<u64>(), 3, "the group has grown");
        [3, 4].into_iter().for_each(|it| world.network().isolate(it));
        sleep(2 * GONE_AFTER).await;
        let status = one.placement().await.expect("answers");
        assert!(status.hosts[2..].iter().all(|it| it.state == HostState::Silent), "{status:?}");
        assert!(status.obstacle.expect("it says why").starts_with("nothing moves"));
    });
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn a_drain_respects_pauses_and_the_choices_of_the_application() {
    World::run(0, async |world| {
        let one = found(&world, 4, 4).await;
        one.create(GroupId(9), [2, 3, 4], "texts").await.expect("created");
        let before = replicas(&rest(&one).await);
        let reason = async || one.drain(4).await.expect_err("blocked").to_string();

        one.pause_placement().await.expect("paused");
        assert_eq!(
            reason().await,
            "the drain of host 4 cannot finish: placement is paused; resume it"
        );
        sleep(Duration::from_secs(2)).await;
        assert_eq!(replicas(&one.placement().await.expect("answers")), before);

        one.resume_placement().await.expect("resumed");
        assert!(reason().await.contains("group 9 is pinned"));
        one.unpin(GroupId(9)).await.expect("unpinned");
        one.drain(4).await.expect("drained");
        one.create(GroupId(10), [], "texts").await.expect("created");
        assert_eq!(replicas(&rest(&one).await), [6, 6, 6, 0]);

        one.move_replica(GroupId(2), 3, 4).await.expect("moved");
        assert!(reason().await.contains("group 2 is pinned"));
        one.undrain(4).await.expect("undrained");
        assert_eq!(replicas(&rest(&one).await)[3], 4);

        assert_eq!(one.drain(7).await, Err(HostError::UnknownHost(7)));
        assert_eq!(one.pin(GroupId(77)).await, Err(HostError::NoGroup(GroupId(77))));
    });
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn a_move_to_a_host_that_cannot_start_the_replica_is_cancelled() {
    World::run(0, async |world| {
        let one = found(&world, 3, 2).await;
        add(&world, &one, 4, false).await;
        status_when(&one, |it| it.hosts[3].replicas == 1).await;
        let status = status_when(&one, |it| it.moves.is_empty()).await;
        assert_eq!((replicas(&status), status.at_risk), (vec![2, 2, 2, 0], vec![]));
    });
}

#[test]
#[ignore = "slow: simulates hosts through the delays of placement"]
fn a_replica_that_stays_down_is_rebuilt_on_another_host_and_deleted() {
    World::run(0, async |world| {
        let one = found(&world, 4, 0).await;
        let group = GroupId(7);
        one.create(group, [1, 2, 3], "texts").await.expect("created");
        one.unpin(group).await.expect("unpinned");
        world.settle().await;
        let three = world.machine(3);
        let seed = world.machine(1).address();
        three.install(move |builder| {
            let refuse = |_| Err(StartError::new(StartErrorKind::Storage, "no"));
            placed(builder, 3).join([&seed]).start_host(Root, refuse)
        });
        three.kill();
        three.start().await.expect("only the replica fails");
        let began = Instant::now();
        let status = status_when(&one, |status| !status.moves.is_empty()).await;
        assert!(began.elapsed() >= GONE_AFTER);
        assert_eq!((status.moves[0].from, status.moves[0].reason), (Some(3), MoveReason::Repair));
        assert_eq!(replicas(&rest(&one).await), [1, 1, 0, 1]);
        let three = three.service().expect("it runs");
        until(&three, "the replica is deleted", <[_]>::is_empty).await;
    });
}

#[test]
fn the_metrics_count_lost_groups_and_have_all_names_of_the_alerts() {
    World::run(0, async |world| {
        let one = found(&world, 3, 1).await;
        one.root().transfer_leadership(Some(id(1))).await.expect("leads");
        one.create(GroupId(8), [2, 3], "texts").await.expect("created");
        one.create(GroupId(9), [3], "texts").await.expect("created");
        world.machine(3).cut_power();
        let status = status_when(&one, |it| !it.lost.is_empty()).await;
        assert_eq!(status.hosts[2].state, HostState::Gone);
        assert_eq!((status.unavailable, status.lost), (vec![GroupId(8)], vec![GroupId(9)]));

        assert_eq!(status.pinned, [GroupId(8)]);
        let page = one.metrics([]).await.expect("runs");
        for line in ["groups_lost 1", "groups_unavailable 1", "groups_at_risk 2", "hosts_blocked 1"]
        {
            assert!(page.contains(&format!("\nkontiki_placement_{line}\n")), "{line}: {page}");
        }
        let alerts = include_str!("../../../deploy/alerts.yaml").split([' ', '{', '(']);
        for name in alerts.filter(|it| it.starts_with("kontiki_placement")) {
            assert!(page.contains(&format!("\n{name} ")), "{name}");
        }
    });
}

#[test]
fn a_dead_host_with_the_only_replica_of_a_group_is_not_drained() {
    World::run(0, async |world| {
        let one = found(&world, 3, 0).await;
        one.create(GroupId(9), [3], "texts").await.expect("created");
        world.machine(3).kill();
        let status = status_when(&one, |it| it.hosts[2].state == HostState::Silent).await;
        let warning = "host 3 is silent, and may have the only replica of group 9; start it";
        assert_eq!(status.obstacle.as_deref(), Some(warning));
        let error = one.drain(3).await.expect_err("it is not empty");
        assert!(error.to_string().contains("may have the only replica of group 9"), "{error}");
    });
}

#[test]
fn a_host_without_a_replica_moves_it_and_chooses_the_leader() {
    on_hosts(4, async |_, hosts| {
        let one = hosts.get(1).await;
        let group = GroupId(7);
        one.create(group, [2, 3], "texts").await.expect("created");
        one.move_replica(group, 2, 4).await.expect("moved");
        one.prefer_leader(group, 4).await.expect("preferred");
        until(&hosts.get(3).await, "host 4 leads", |groups| leader(&groups[0]) == Some(4)).await;
        assert_eq!(
            one.move_replica(group, 3, 4).await,
            Err(HostError::HasReplica { group, host: 4 })
        );
        assert_eq!(one.prefer_leader(group, 1).await, Err(HostError::NoReplica { group, host: 1 }));
        assert_eq!(one.drain(2).await, Err(HostError::NoPlacement(1)));
    });
}

#[test]
fn wrong_settings_are_refused_before_the_disk_changes() {
    World::run(0, async |world| {
        let builder = || world.machine(1).builder(1);
        let error = placed(builder(), 0).start_host(Root, start_group).await.expect_err("refused");
        assert_eq!(error.to_string(), "the placement has replicas = 0; choose 1 to 15");
        let error = placed(builder(), 3).start(Root).await.expect_err("refused");
        assert_eq!(error.to_string(), "placement needs a host; use start_host");
        assert_eq!(world.machine(1).disk().files(), []);
    });
}
