//! Copies of data directories: one that runs beside its original, and several that replace theirs.

use std::time::Duration;

use futures_util::future::select_all;
use kontiki::{Builder, StopReason};
use kontiki_testkit::world::World;
use tokio::time::{sleep, timeout};

use crate::kit::id;
use crate::kit::journals::{Journal, note};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_refused_copy_stops_and_later_waits_for_all_voters() {
    World::run(0, async |world| {
        let nodes = world.start(3, |builder| builder.start(Journal::default())).await;
        world.settle().await;
        let copy = world.machine(4);
        copy.copy_disk(world.machine(3).disk().image());
        let start = || copy.builder(3).address(copy.address()).start(Journal::default());
        let reason = start().await.expect("starts").stopped().await;
        assert!(matches!(reason, StopReason::RunsTwice(_)), "{reason}");

        world.machine(2).kill();
        sleep(5 * SECOND).await;
        nodes.get(3).await.execute(note("kept")).await.expect("the original has its place");
        [1, 3].map(|number| world.machine(number)).iter().for_each(|machine| machine.kill());
        copy.cut_power();
        let again = start().await.expect("starts");
        world.machine(2).start().await.expect("starts");
        nodes.get(2).await.read(|_| ()).await.expect_err("both lack the note");
        assert_eq!(again.status().awaited_voters, Some(vec![id(1)]));

        world.machine(1).start().await.expect("starts");
        sleep(5 * SECOND).await;
        assert_eq!(again.read(|journal| journal.notes.clone()).await, Ok(vec!["kept".to_owned()]));
    });
}

#[test]
fn a_restored_majority_stops_and_a_restored_minority_catches_up() {
    World::search(0..3, async |world| {
        let nodes = world.start(3, |builder| builder.start(Journal::default())).await;
        world.settle().await;
        let machines = [1, 2, 3].map(|number| world.machine(number));
        let images = machines.each_ref().map(|machine| machine.disk().image());
        nodes.get(3).await.execute(note("kept")).await.expect("there is no fault");

        machines[0].restore_disk(images[0].clone());
        machines[0].start().await.expect("starts");
        sleep(5 * SECOND).await;
        let notes = nodes.get(1).await.read(|journal| journal.notes.clone()).await;
        assert_eq!(notes, Ok(vec!["kept".to_owned()]));

        let mut restored = Vec::new();
        for (number, image) in (1..=2).zip(images) {
            world.machine(number).restore_disk(image);
        }
        for number in 1..=2 {
            world.machine(number).start().await.expect("starts");
            restored.push(nodes.get(number).await);
        }
        let stops = restored.iter().map(|node| Box::pin(node.stopped()));
        let (reason, ..) = timeout(60 * SECOND, select_all(stops)).await.expect("one stops");
        assert_eq!(reason, StopReason::MajorityRestored);
        nodes.get(3).await.execute(note("lost")).await.expect_err("the other one waits");
    });
}

#[test]
fn a_quick_restart_is_no_copy() {
    World::search(0..3, async |world| {
        let nodes = world.start(3, |builder: Builder| builder.start(Journal::default())).await;
        world.settle().await;
        let machine = world.machine(3);
        for round in 0..9 {
            match round % 3 {
                0 => machine.stop().await,
                1 => machine.kill(),
                _ => machine.vanish(),
            }
            machine.start().await.expect("starts");
            sleep(round * SECOND / 100).await;
        }
        world.machine(1).kill();
        sleep(5 * SECOND).await;
        nodes.get(3).await.execute(note("a")).await.expect("it waits for no voter");
    });
}
