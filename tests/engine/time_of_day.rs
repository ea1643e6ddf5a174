//! The time of day follows the wall clocks of a majority, and each timer fires once, or is kept as failed.

use std::time::{Duration, SystemTime};

use kontiki::{App, Builder, Context, GroupId, Node, Queries, Query, Timers};
use kontiki_testkit::nodes::Nodes;
use kontiki_testkit::simulation::Simulation;
use kontiki_testkit::world::{Cluster, Fault, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);
const DAY_MS: i64 = 86_400_000;
/// The tolerances of the root and of a group, and a few messages.
const ERROR_MAX: Duration = Duration::from_millis(300);
const NOW: Query<Diary, (), SystemTime> =
    Query::with_clocks("now", |_, clocks, ()| clocks.time_of_day());

/// Responds with the time of day.
#[derive(Default, Serialize, Deserialize)]
struct Diary {
    timers: Timers<Command>,
    /// The deadline of each timer that has fired, and the time of day at which it has.
    rung: Vec<(SystemTime, SystemTime)>,
    is_broken: bool,
}

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Look,
    Set(SystemTime),
    Ring(SystemTime),
    Break,
    Mend,
}

impl App for Diary {
    const QUERIES: Queries<Self> = &[&NOW];
    type Command = Command;
    type Response = SystemTime;

    fn apply(&mut self, context: &Context, command: Command) -> SystemTime {
        match command {
            Command::Look => {}
            Command::Set(time) => _ = self.timers.schedule_at(time, Command::Ring(time)),
            Command::Ring(time) => {
                assert!(!self.is_broken);
                self.rung.push((time, context.time_of_day()));
            }
            Command::Break => self.is_broken = true,
            Command::Mend => {
                self.is_broken = false;
                self.timers.retry_failed();
            }
        }
        context.time_of_day()
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

async fn start(world: &World) -> Cluster<Node<Diary>> {
    world.start(3, |builder| builder.start(Diary::default())).await
}

fn distance(one: SystemTime, other: SystemTime) -> Duration {
    one.duration_since(other).unwrap_or_else(|later| later.duration())
}

/// Asserts that a command, a read and a query get the right time of day.
async fn assert_right(world: &World, node: &Node<Diary>) {
    let executed = (node.execute(Command::Look).await.expect("executed"), world.time_of_day());
    let read = node.read_with_clocks(|_, clocks| clocks.time_of_day()).await.expect("read");
    let read = (read, world.time_of_day());
    let queried = (node.query(NOW, ()).await.expect("answered"), world.time_of_day());
    for (seen, right) in [executed, read, queried] {
        assert!(distance(seen, right) < ERROR_MAX, "{seen:?} is not {right:?}");
    }
}

#[test]
fn one_wrong_clock_and_a_new_leader_move_nothing_and_a_majority_does() {
    World::search(0..3, async |world| {
        world.machine(1).shift_time_of_day(DAY_MS);
        let nodes = start(&world).await;
        assert_right(&world, &nodes.get(1).await).await;
        world.machine(1).heal();
        for error_ms in [DAY_MS, -DAY_MS] {
            let leader = nodes.get(1).await.leader().await.expect("running").get();
            let next = leader % 3 + 1;
            world.machine(next).shift_time_of_day(error_ms);
            nodes
                .get(leader)
                .await
                .transfer_leadership(kontiki::NodeId::new(next))
                .await
                .expect("transferred");
            world.machine(leader).kill();
            sleep(3 * SECOND).await;
            assert_right(&world, &nodes.get(next).await).await;
            world.settle().await;
        }
        for time in [world.time_of_day() + DAY, world.time_of_day() - DAY] {
            world.set_time_of_day(time);
            sleep(3 * SECOND).await;
            assert_right(&world, &nodes.get(2).await).await;
        }
    });
}

#[test]
fn the_first_command_after_an_outage_or_a_restore_has_the_right_time() {
    World::search(0..3, async |world| {
        let nodes = start(&world).await;
        nodes.get(1).await.backup("/backup").await.expect("written");
        world.machines().iter().for_each(|machine| machine.cut_power());
        sleep(600 * SECOND).await;
        world.machine(2).shift_time_of_day(DAY_MS);
        world.machines().iter().for_each(|machine| drop(machine.start()));
        let node = nodes.get(2).await;
        assert_right(&world, &node).await;
        drop(node);

        world.machines().iter().for_each(|machine| machine.uninstall());
        sleep(600 * SECOND).await;
        let machine = world.machine(1);
        let members = [(1, machine.address())];
        machine.install(move |builder| {
            builder
                .members(members.clone())
                .data_dir("/restored")
                .found_from_backup("/backup")
                .start(Diary::default())
        });
        machine.start().await.expect("starts");
        assert_right(&world, &nodes.get(1).await).await;
    });
}

#[test]
fn each_timer_fires_once_and_never_early_through_faults_and_jumping_clocks() {
    World::search(0..4, async |world| {
        let nodes = start(&world).await;
        let began = world.time_of_day();
        let deadlines = Vec::from_iter((1..=20).map(|seconds| began + seconds * SECOND));
        for time in deadlines.iter().copied().chain([began + DAY]) {
            nodes.get(1).await.execute(Command::Set(time)).await.expect("executed");
        }
        let faults = async {
            tokio::join!(
                world.faults(&[Fault::WrongClock], 15 * SECOND),
                world.faults(
                    &[Fault::Kill, Fault::PowerCut, Fault::Partition, Fault::Freeze, Fault::Delay],
                    15 * SECOND
                )
            );
            world.settle().await;
            sleep(10 * SECOND).await;
        };
        let watching = async {
            loop {
                for node in nodes.running() {
                    let stale = kontiki::Consistency::Stale { at_least: kontiki::Index::ZERO };
                    let last = node.read_with(stale, |diary| diary.rung.last().copied()).await;
                    if let Ok(Some((_, rung_at))) = last {
                        assert!(rung_at < world.time_of_day() + ERROR_MAX, "the time runs ahead");
                    }
                }
                sleep(SECOND / 10).await;
            }
        };
        tokio::select! { biased; () = faults => {}, () = watching => {} }
        let node = nodes.get(1).await;
        let (rung, waiting) =
            node.read(|diary| (diary.rung.clone(), diary.timers.len())).await.expect("read");
        assert_eq!((Vec::from_iter(rung.iter().map(|(due, _)| *due)), waiting), (deadlines, 1));
        assert!(rung.iter().all(|(due, at)| at >= due), "{rung:?}");
    });
}

#[test]
fn the_groups_of_a_host_follow_the_root_and_stay_asleep() {
    World::run(0, async |world| {
        let program = |builder: Builder| {
            builder.start_host(Diary::default(), |group| group.start(Diary::default()))
        };
        let hosts = world.start(3, program).await;
        let group = GroupId(7);
        hosts.get(1).await.create(group, [1, 2, 3], "").await.expect("created");
        let replica = async || hosts.get(1).await.open::<Diary>(group).await.expect("runs");
        let night = world.time_of_day() + 2 * DAY;
        replica().await.execute(Command::Set(night)).await.expect("executed");
        sleep(60 * SECOND).await;
        let last = replica().await.status().last;
        world.set_time_of_day(night - DAY);
        sleep(60 * SECOND).await;
        assert_eq!(replica().await.status().last, last, "an idle group writes nothing");
        assert!(
            hosts
                .get(1)
                .await
                .metrics([])
                .await
                .expect("runs")
                .contains("kontiki_host_groups_asleep 1\n")
        );
        assert_right(&world, &replica().await).await;

        world.machines().iter().for_each(|machine| machine.cut_power());
        world.set_time_of_day(night + DAY);
        world.settle().await;
        sleep(10 * SECOND).await;
        let rung = replica().await.read(|diary| diary.rung.clone()).await.expect("read");
        assert!(matches!(rung[..], [(due, at)] if due == night && at > night + DAY), "{rung:?}");
    });
}

#[test]
fn an_idle_group_writes_only_its_ticks() {
    World::run(0, async |world| {
        let node = start(&world).await.get(1).await;
        node.execute(Command::Set(world.time_of_day() + DAY)).await.expect("executed");
        sleep(10 * SECOND).await;
        let before = node.status().last.0;
        world.faults(&[Fault::WrongClock], 100 * SECOND).await;
        let entries = node.status().last.0 - before;
        assert!(entries <= 12, "{entries} entries");
    });
}

#[test]
fn a_timer_that_panics_is_kept_as_failed_until_a_command_retries_it() {
    World::run(0, async |world| {
        let nodes = start(&world).await;
        let node = nodes.get(1).await;
        node.execute(Command::Break).await.expect("executed");
        node.execute(Command::Set(world.time_of_day() + SECOND)).await.expect("executed");
        sleep(5 * SECOND).await;
        node.snapshot().await.expect("taken");
        drop(node);
        world.machine(1).kill();
        world.settle().await;
        let node = nodes.get(1).await;
        let seen = async || {
            let counts = node.read(|diary| (diary.timers.failed().len(), diary.rung.len())).await;
            (counts.expect("read"), node.status().app.expect("an app").failed_timers)
        };
        assert_eq!(seen().await, ((1, 0), 1));
        node.execute(Command::Mend).await.expect("executed");
        sleep(SECOND).await;
        assert_eq!(seen().await, ((0, 1), 0));
    });
}

#[tokio::test(start_paused = true)]
async fn a_group_in_memory_has_a_time_of_day_that_passes_with_virtual_time() {
    let seeded = Nodes::builder(3).seed(1).start(Diary::default);
    let night = seeded[1].execute(Command::Look).await.expect("executed") + DAY;
    seeded[1].execute(Command::Set(night)).await.expect("executed");
    seeded.set_time_of_day(night);
    sleep(2 * SECOND).await;
    assert_eq!(seeded[2].read(|diary| diary.rung.len()).await, Ok(1));

    let unseeded = Nodes::start(1, Diary::default);
    let before = unseeded[1].execute(Command::Look).await.expect("executed");
    sleep(60 * SECOND).await;
    let after = unseeded[1].execute(Command::Look).await.expect("executed");
    assert!(distance(after, before + 60 * SECOND) < ERROR_MAX);
}

#[test]
fn a_simulation_sets_the_time_of_day() {
    let mut group = Simulation::new(Diary::default).start();
    let began = group.execute(1, Command::Look).response();
    assert!(distance(began, SystemTime::UNIX_EPOCH + 21_915 * DAY) < 10 * SECOND, "{began:?}");
    group.execute(2, Command::Set(began + DAY)).response();
    group.run_for(10 * SECOND);
    assert_eq!(group.state(1, |diary| diary.rung.len()), 0);
    group.set_time_of_day(began + DAY);
    group.run_for(2 * SECOND);
    assert_eq!(group.state(3, |diary| diary.rung.len()), 1);
    group.assert_converged();
}
