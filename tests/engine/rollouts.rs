//! A release that panics on old commands, and the other states that a node must not show as its group's.

use std::cell::Cell;
use std::time::Duration;

use kontiki::{
    App, Consistency, Context, ExecuteError, Index, Node, NotExecuted, ReadError, Timers,
};
use kontiki_testkit::world::{Cluster, End, World};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const STALE: Consistency = Consistency::Stale { at_least: Index::ZERO };

thread_local! {
    /// The seat on which the present release panics.
    static FAULTY_SEAT: Cell<u32> = const { Cell::new(0) };
}

#[derive(Default, Serialize, Deserialize)]
struct Hall {
    sold: Vec<u32>,
}

impl App for Hall {
    type Command = u32;
    /// True if the seat was still free.
    type Response = bool;

    fn apply(&mut self, _: &Context, seat: u32) -> bool {
        assert_ne!(seat, FAULTY_SEAT.get(), "as requested");
        let is_free = !self.sold.contains(&seat);
        self.sold.push(seat);
        is_free
    }
}

async fn start(world: &World, count: u64) -> Cluster<Node<Hall>> {
    FAULTY_SEAT.set(0);
    let nodes = world.start(count, |builder| builder.rejoin().start(Hall::default())).await;
    world.settle().await;
    nodes
}

/// Kills all machines, and starts them with a release that panics on this seat.
async fn roll_out(world: &World, faulty_seat: u32) {
    world.machines().iter().for_each(|machine| machine.kill());
    FAULTY_SEAT.set(faulty_seat);
    for machine in world.machines() {
        machine.start().await.expect("there is no fault");
    }
    sleep(20 * SECOND).await;
}

#[test]
fn a_release_that_panics_on_an_old_command_stops_the_group_until_its_rollback() {
    for (count, uptime) in [(1, 0), (1, 5), (3, 0), (3, 5)] {
        World::run(0, async |world| {
            let nodes = start(&world, count).await;
            assert_eq!(nodes.get(1).await.execute(7).await, Ok(true));
            sleep(uptime * SECOND).await; // After some seconds, the log has reports on the command.

            roll_out(&world, 7).await;
            for node in nodes.running() {
                let Err(ExecuteError::NotExecuted(NotExecuted::Diverged(reason))) =
                    node.execute(8).await
                else {
                    panic!("a node serves without an acknowledged command");
                };
                assert!(reason.contains("start the previous release"), "{reason}");
                let stale = node.read_with(STALE, |hall| hall.sold.clone()).await;
                assert!(matches!(stale, Err(ReadError::Diverged(_))), "{stale:?}");
                assert!(!matches!(timeout(5 * SECOND, node.snapshot()).await, Ok(Ok(_))));
            }

            roll_out(&world, 0).await;
            assert_eq!(nodes.get(count).await.execute(7).await, Ok(false));
        });
    }
}

#[test]
fn an_operator_can_give_up_a_command_that_panics_in_every_release() {
    for count in [1, 3] {
        World::run(0, async |world| {
            let nodes = start(&world, count).await;
            for seat in [6, 7] {
                nodes.get(1).await.execute(seat).await.expect("there is no fault");
            }
            roll_out(&world, 7).await;
            let node = nodes.get(1).await;
            assert!(node.status().app.is_some_and(|app| app.doubted_entry.is_some()));

            node.force_state().await.expect("the log works");
            world.settle().await;
            roll_out(&world, 7).await;
            for node in nodes.running() {
                assert_eq!(node.read(|hall| hall.sold.clone()).await, Ok(vec![6]));
            }
        });
    }
}

#[test]
fn a_new_command_that_panics_is_rejected_after_a_restart_and_while_a_member_is_down() {
    World::run(0, async |world| {
        let nodes = start(&world, 3).await;
        for _ in 0..2 {
            roll_out(&world, 7).await;
            world.machine(3).kill();
            let node = nodes.get(1).await;
            node.execute(1).await.expect("a majority runs");
            let outcome = node.execute(7).await;
            assert!(matches!(outcome, Err(ExecuteError::NotExecuted(NotExecuted::Rejected(_)))));
        }
    });
}

#[test]
fn a_stale_read_on_a_node_that_has_lost_its_disk_waits_for_a_state_of_the_group() {
    World::run(0, async |world| {
        let nodes = start(&world, 3).await;
        nodes.get(1).await.execute(7).await.expect("there is no fault");
        sleep(SECOND).await;
        world.network().isolate(2);
        world.network().isolate(3);
        world.machine(2).kill();
        world.machine(3).lose_disk();
        for id in [2, 3] {
            world.machine(id).start().await.expect("there is no fault");
        }

        let emptied = nodes.get(3).await;
        assert_eq!(
            emptied.read_with(STALE, |hall| hall.sold.len()).await,
            Err(ReadError::TimedOut)
        );
        let permit = timeout(5 * SECOND, kontiki::machine::Handle::read(&emptied, STALE));
        assert!(permit.await.is_err(), "a state machine may be read");
        let restarted = nodes.get(2).await.read_with(STALE, |hall| hall.sold.len()).await;
        assert!(restarted.is_ok(), "a node with its disk needs no peer: {restarted:?}");
    });
}

#[derive(Default, Serialize, Deserialize)]
struct Reminders<const IS_RETURNED: bool> {
    timers: Timers<()>,
}

impl<const IS_RETURNED: bool> App for Reminders<IS_RETURNED> {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {}

    fn timers(&mut self) -> Option<&mut Timers<()>> {
        IS_RETURNED.then_some(&mut self.timers)
    }
}

#[test]
fn timers_that_never_fire_fail_the_start_of_a_new_group_only() {
    World::run(0, async |world| {
        let machine = world.machine(1);
        let members = [(1, machine.address())];
        let install_faulty = || {
            let members = members.clone();
            machine.install(move |it| {
                it.members(members.clone()).start(Reminders::<false>::default())
            });
        };
        install_faulty();
        let Err(End::Refused(error)) = machine.start().await else { panic!("it starts") };
        assert!(error.to_string().contains("App::timers does not return"), "{error}");

        let founders = members.clone();
        machine.install(move |it| it.members(founders.clone()).start(Reminders::<true>::default()));
        machine.start().await.expect("it returns its timers");
        world.settle().await;
        machine.stop().await;
        install_faulty();
        machine.start().await.expect("the group exists");
    });
}
