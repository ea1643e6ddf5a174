//! The simulated machines themselves: their faults take effect, and their runs repeat.

use std::collections::BTreeSet;
use std::time::Duration;

use kontiki::Node;
use kontiki_testkit::nodes::Nodes;
use kontiki_testkit::world::{Cluster, Fault, World};
use tokio::time::{Instant, sleep, timeout};

use crate::kit::journals::{Journal, note};

const SECOND: Duration = Duration::from_secs(1);

async fn start(world: &World, count: u64) -> Cluster<Node<Journal>> {
    let nodes = world.start(count, |builder| builder.start(Journal::default())).await;
    world.settle().await;
    nodes
}

#[test]
fn a_seed_repeats_a_run_with_faults() {
    let fingerprint = |seed| {
        let run = World::try_run(seed, async |world| {
            let nodes = start(&world, 3).await;
            world.faults(Fault::ALL, 8 * SECOND).await;
            world.settle().await;
            world.note(format_args!("{:?}", nodes.running()));
        });
        run.expect("it passes").fingerprint
    };
    let first = [1, 2].map(fingerprint);
    assert_eq!([1, 2].map(fingerprint), first);
    assert_ne!(first[0], first[1]);
}

#[test]
fn a_seed_repeats_a_run_of_nodes_in_memory() {
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn run(seed: u64) -> String {
        let began = Instant::now();
        let mut nodes = Nodes::builder(3).seed(seed).start(Journal::default);
        nodes[1].execute(note("a")).await.expect("executed");
        nodes.crash(nodes.leader().await).await;
        let leader = &nodes[nodes.leader().await];
        format!("{:?}", (leader.execute(note("b")).await, leader, began.elapsed()))
    }
    let first = [1, 2, 3].map(run);
    assert_eq!([1, 2, 3].map(run), first);
    assert_eq!(BTreeSet::from(first).len(), 3);
}

#[test]
fn each_fault_keeps_a_member_from_answering_until_it_is_healed() {
    let faults: [fn(&World); 8] = [
        |world| world.network().cut_one_way(2, 1),
        |world| world.network().isolate(2),
        |world| world.network().delay(2, 1, 3 * SECOND),
        |world| world.network().throttle(2, 1, 10),
        |world| world.machine(2).kill(),
        |world| world.machine(2).cut_power(),
        |world| world.machine(2).freeze(),
        |world| world.machine(2).delay_disk(60 * SECOND),
    ];
    World::run(0, async |world| {
        let one = start(&world, 2).await.get(1).await;
        for fault in faults {
            sleep(SECOND).await; // A job that is on the disk already could take the next write along.
            fault(&world);
            assert!(timeout(2 * SECOND, one.execute(note("a"))).await.is_err());
            world.settle().await;
            one.execute(note("b")).await.expect("executed");
        }
    });
}

#[test]
fn a_world_settles_right_after_its_disks_were_full() {
    World::run(0, async |world| {
        let one = start(&world, 3).await.get(1).await;
        for machine in world.machines() {
            machine.disk().limit_growth(Some(0));
        }
        while one.execute(note("a".repeat(30_000))).await.is_ok() {}
        world.settle().await;
        assert!(world.machines().iter().all(|machine| machine.end().is_none()));
    });
}

#[test]
fn only_a_killed_leader_is_replaced_without_a_timeout() {
    let failover = |fault: fn(&kontiki_testkit::world::Machine)| {
        World::run(0, async |world| {
            let nodes = start(&world, 3).await;
            let leader = nodes.get(1).await.leader().await.expect("runs").get();
            let began = Instant::now();
            fault(&world.machine(leader));
            let mut seen = nodes.running()[0].leadership();
            seen.wait_for(|now| now.leader.is_some_and(|it| it.get() != leader)).await;
            began.elapsed()
        })
    };
    assert!(failover(|it| it.kill()) < SECOND / 3);
    assert!(failover(|it| it.cut_power()) > SECOND / 3);
}

#[test]
fn the_panic_of_a_task_fails_the_run_with_its_seed_and_timeline() {
    let run = World::try_run(17, async |world| {
        start(&world, 1).await;
        world.machine(1).spawn(async { panic!("a mistake") });
        sleep(SECOND).await;
    });
    let report = run.expect_err("it fails").to_string();
    assert!(report.starts_with("    0.000  * machine 1 starts"), "{report}");
    assert!(report.contains("seed 17 failed: at tests/engine/world.rs:"), "{report}");
    assert!(report.ends_with("a mistake"), "{report}");
}

#[test]
fn the_panic_of_a_plain_tokio_task_fails_the_run() {
    let run = World::try_run(0, async |_| drop(tokio::spawn(async { panic!("a mistake") }).await));
    assert!(run.expect_err("it fails").reason.ends_with("a mistake"));
}

#[test]
fn a_world_settles_although_a_majority_loses_its_power_right_after_the_healing() {
    World::run(0, async |world| {
        let nodes = world.start(3, |builder| builder.start(Journal::default())).await;
        let cutting = async {
            sleep(SECOND / 20).await;
            world.machines()[1..].iter().for_each(|machine| machine.cut_power());
        };
        tokio::join!(biased; world.settle(), cutting);
        assert_eq!(nodes.running().len(), 3);
    });
}

#[test]
fn a_test_that_hangs_or_cannot_settle_fails() {
    let stuck = World::try_run(0, async |_| std::future::pending::<()>().await);
    assert!(stuck.expect_err("it fails").reason.starts_with("the test is stuck after 3600s"));
    let unsettled = World::try_run(0, async |world| {
        start(&world, 2).await;
        world.machine(2).uninstall();
        world.settle().await;
    });
    let reason = unsettled.expect_err("it fails").reason;
    assert!(reason.contains("does not settle: machine 1 knows no leader"), "{reason}");
}
