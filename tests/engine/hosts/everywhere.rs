//! A group with a replica on every host follows the root.

use std::time::Duration;

use kontiki::{Builder, GroupId, Placement};
use kontiki_testkit::world::World;
use tokio::time::{sleep, timeout};

use super::{Root, open, start_group};

#[test]
fn the_group_survives_a_host_that_loses_its_disk_again_as_soon_as_it_votes() {
    World::run(0, async |world| {
        let program = async |builder: Builder| {
            let builder = builder.rejoin().placement(Placement::new(3));
            let host = builder.start_host(Root, start_group).await?;
            let ensuring = host.clone();
            kontiki_platform::spawn(
                async move { ensuring.ensure_everywhere(GroupId(7), "").await },
            );
            Ok(host)
        };
        let hosts = world.start(3, program).await;
        let node = open(&hosts.get(1).await, 7).await;
        world.settle().await;
        world.machine(3).lose_disk();
        world.machine(3).start().await.expect("it rejoins");
        let new = hosts.get(3).await.id();
        let voting = async {
            while !node.status().members.membership.is_voter(new) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(60), voting).await.expect("it votes");
        sleep(Duration::from_millis(20)).await;
        world.machine(3).lose_disk();
        node.execute("a".into()).await.expect("hosts 1 and 2 are a majority");
    });
}
