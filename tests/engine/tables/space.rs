//! A transfer under steady writes takes bounded space, and gives way before the disk is full.

use kontiki_testkit::world::Machine;

use super::*;

/// Replaces all 200 kB of rows, and waits until that is saved.
async fn rewrite(leader: &Node<Sums>, round: usize) {
    let texts = Command::Texts { count: 10, key_bytes: 1, bytes: 20_000 + round };
    leader.execute(texts).await.expect("executed");
    leader.snapshot().await.expect("saved");
    sleep(SECOND / 4).await;
}

/// Lets the leader begin to send 3 MB of rows, which takes ten seconds. Returns it with its machine.
async fn begin_transfer(world: &World, capacity: Option<u64>) -> (Node<Sums>, Machine) {
    let nodes = world.start(3, |builder| {
        brief(builder).snapshot_bytes_per_second(300_000).start(Sums::default())
    });
    let nodes = nodes.await;
    let id = nodes.get(1).await.leader().await.expect("elected").get();
    let leader = nodes.get(id).await;
    let follower = world.machine(1 + id % 3);
    follower.kill();
    sleep(3 * SECOND).await;
    let texts = Command::Texts { count: 200, key_bytes: 2, bytes: 15_000 };
    leader.execute(texts).await.expect("executed");
    compact(&leader).await;
    world.machine(id).disk().set_capacity(capacity);
    follower.start().await.expect("starts");
    sleep(SECOND).await;
    assert!(is_sending(&leader));
    (leader, world.machine(id))
}

fn is_sending(leader: &Node<Sums>) -> bool {
    leader.status().peers.iter().any(|peer| peer.snapshot.is_some())
}

fn has_caught_up(leader: &Node<Sums>) -> bool {
    let status = leader.status();
    status.peers.iter().all(|peer| peer.matched >= status.base && peer.snapshot.is_none())
}

#[test]
#[ignore = "slow: a large state"]
fn a_transfer_ends_under_steady_writes_and_the_file_does_not_grow_with_them() {
    run(async |world| {
        let (leader, machine) = begin_transfer(&world, None).await;
        for round in 0..50 {
            rewrite(&leader, round).await;
        }
        assert!(has_caught_up(&leader), "{:?}", leader.status());
        let bytes = faults::file(&machine).len();
        assert!(bytes < 9 << 20, "{bytes}");
    });
}

#[test]
fn a_transfer_gives_way_on_a_disk_that_fills_and_is_repeated() {
    run(async |world| {
        let (leader, machine) = begin_transfer(&world, Some(1 << 30)).await;
        add(&leader, 1, 1).await;
        let written = leader.status().applied;
        sleep(2 * SECOND).await;
        leader.snapshot().await.expect("the tables are saved");
        assert!(leader.status().base < written, "the transfer keeps the log");

        let disk = machine.disk();
        disk.set_capacity(Some(disk.used_bytes() + (100 << 20)));
        sleep(SECOND).await;
        assert!(leader.status().base >= written, "{:?}", leader.status());

        sleep(20 * SECOND).await;
        assert!(has_caught_up(&leader), "{:?}", leader.status());
    });
}
