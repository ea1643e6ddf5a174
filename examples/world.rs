//! Tests async code beside real hosts, on simulated machines with random faults.
//!
//! `cargo run --example world` searches a few seeds.

use std::time::Duration;

use kontiki::{App, Caller, CallerLimits, Context, GroupId, Host, JoinAs, Placement};
use kontiki_testkit::world::{Cluster, Fault, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SHARD: GroupId = GroupId(1);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

/// The code under test: moves the shard from host 3 to host 4, whatever fails meanwhile.
async fn controller(hosts: Cluster<Host<Counter>>) {
    while hosts.get(1).await.move_replica(SHARD, 3, 4).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

fn main() {
    World::search(0..3, async |world| {
        let shard = |group: kontiki::host::Group| group.start(Counter::default());
        let hosts = world.start(4, move |it| it.start_host(Counter::default(), shard)).await;
        let first = hosts.get(1).await;
        first.create(SHARD, [1, 2, 3], "counter").await.expect("created");
        assert_eq!(first.remote::<Counter>(SHARD, []).execute(1000).await, Ok(1000));

        world.faults(Fault::ALL, Duration::from_secs(3)).await;
        let moving = world.spawn(controller(hosts.clone()));
        world.faults(Fault::ALL, Duration::from_secs(5)).await;
        world.settle().await;

        moving.await.expect("the controller ends");
        let moved = hosts.get(4).await.open::<Counter>(SHARD).await.expect("it has moved");
        assert_eq!(moved.read(|counter| counter.0).await, Ok(1000));
    });
    println!("the shard has moved in every run");
    World::search(0..2, lose_a_zone);
    println!("the caller has outlasted the loss of a zone in every run");
}

/// Runs six hosts in three zones, and a caller on a machine of its own. Then one zone loses its power.
async fn lose_a_zone(world: World) {
    let zone = |id: u64| ["east", "west", "north"][id as usize % 3];
    let founders = [1, 2, 3].map(|id| (id, world.machine(id).address()));
    for id in 1..=6 {
        let (founders, address) = (founders.clone(), world.machine(id).address());
        world.machine(id).install(move |builder| {
            let builder =
                builder.members(founders.clone()).address(&address).auto_join(JoinAs::Learner);
            let builder = builder.placement(Placement::new(3).zone(zone(id)));
            let builder = builder.serve_callers(CallerLimits::default());
            builder.start_host((), |group| group.start(Counter::default()))
        });
    }
    world.settle().await;
    let host = world.cluster::<Host<()>>().get(1).await;
    host.ensure(SHARD, [], "counter").await.expect("created");

    // A caller uses the network of the machine on which it connects.
    let connecting = world.machine(9).spawn(Caller::connect([world.machine(1).address()]));
    let caller = connecting.await.expect("the machine runs").expect("a host answers");
    let shard = caller.remote::<Counter>(SHARD);
    assert_eq!(shard.execute(1).await, Ok(1));

    for machine in world.machines().iter().filter(|machine| zone(machine.id()) == "west") {
        machine.cut_power();
    }
    assert_eq!(shard.execute(1).await, Ok(2));
}
