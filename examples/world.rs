//! Tests async code beside real hosts, on simulated machines with random faults.
//!
//! `cargo run --example world` searches a few seeds.

use std::time::Duration;

use kontiki::{App, Context, GroupId, Host};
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
}
