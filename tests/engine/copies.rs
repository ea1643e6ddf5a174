//! A copy of a data directory that runs beside its original.

use std::time::Duration;

use kontiki::{Builder, StopReason};
use kontiki_testkit::world::World;
use tokio::time::sleep;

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
