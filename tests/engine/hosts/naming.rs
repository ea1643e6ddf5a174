//! Logs and errors name hosts and groups, and not the ids of members.

use std::time::Duration;

use kontiki::host::Group;
use kontiki::membership::Change;
use kontiki::{Builder, GroupId};
use kontiki_testkit::world::World;
use tokio::time::sleep;

use super::{Root, Texts, open};
use crate::kit::id;

const GROUP: GroupId = GroupId(7);

/// Returns the errors of two calls about the second member that host 3 has had.
async fn refusals(world: &World) -> [String; 2] {
    let start = |group: Group| group.start(Texts::default());
    let hosts = world.start(4, move |it: Builder| it.start_host(Root, start)).await;
    let one = hosts.get(1).await;
    one.create(GROUP, [1, 2, 3], "").await.expect("created");
    one.move_replica(GROUP, 3, 4).await.expect("moved");
    one.move_replica(GROUP, 4, 3).await.expect("moved");
    one.prefer_leader(GROUP, 3).await.expect("preferred");
    world.settle().await;
    world.machine(3).kill();
    sleep(Duration::from_secs(4)).await;

    let node = open(&one, 7).await;
    let member = id(3).with_generation(1);
    let promoted = node.change_membership(Change::Promote(member).into()).await;
    let transferred = node.transfer_leadership(Some(member)).await;
    [promoted.expect_err("a voter").to_string(), transferred.expect_err("down").to_string()]
}

#[test]
fn errors_name_a_member_by_its_host() {
    for refusal in World::run(0, async |world| refusals(&world).await) {
        assert!(refusal.starts_with("member 3 "), "{refusal}");
    }
}

#[test]
fn logs_name_a_member_by_its_group_and_its_host() {
    let run = World::try_run(0, async |world| {
        refusals(&world).await;
        panic!("only a failure has a timeline");
    });
    let timeline = run.map(drop).expect_err("it panics").timeline;
    assert_eq!(timeline.iter().find(|line| line.contains("1000000000003")), None);
    assert!(timeline.iter().any(|it| it.contains("group{id=7}") && it.contains("leader=\"3\"")));
}
