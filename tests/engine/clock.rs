//! The replicated clock neither gains on real time nor loses it, whichever members restart.

use std::io::{self, Read};
use std::time::Duration;

use kontiki::codec::{CodecError, decode, encode};
use kontiki::host::{Group, HostedMachine};
use kontiki::machine::{Entry, StateMachine};
use kontiki::sessions::{Answer, Sessions};
use kontiki::{App, Builder, Caller, CallerLimits, Context, GroupId, Host, Index, Node, Timers};
use kontiki_testkit::nodes::Nodes;
use kontiki_testkit::world::{Cluster, World};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
/// Shorter than the interval of the leader's ticks.
const IDLE: Duration = Duration::from_secs(6);
/// More than a few messages take.
const LATENCY: Duration = Duration::from_millis(50);
const GROUP: GroupId = GroupId(7);

/// Responds with the replicated time.
#[derive(Default, Serialize, Deserialize)]
struct Alarm {
    timers: Timers<Command>,
    has_rung: bool,
}

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Look,
    Set(Duration),
    Ring,
}

impl App for Alarm {
    type Command = Command;
    type Response = Duration;

    fn apply(&mut self, context: &Context, command: Command) -> Duration {
        match command {
            Command::Look => {}
            Command::Set(after) => _ = self.timers.schedule(context.time + after, Command::Ring),
            Command::Ring => self.has_rung = true,
        }
        context.time
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

/// A state machine that responds with the replicated time, and lives too briefly for a snapshot.
#[derive(Default)]
struct Watch(Sessions);

impl StateMachine for Watch {
    type Response = Answer;
    type Error = CodecError;

    fn applied(&self) -> Index {
        Index::ZERO
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), CodecError> {
        for entry in entries {
            answers.extend(self.0.apply(entry, |context, _| encode(&context.time))?);
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, CodecError> {
        unreachable!("the log is short")
    }

    fn restore(&mut self, _: Index, _: &mut dyn Read) -> Result<(), CodecError> {
        unreachable!("the log is short")
    }
}

impl HostedMachine for Watch {
    type Reader = ();

    fn reader(&self) {}
}

/// The replicated time of a command, and the real times of its call.
#[derive(Clone, Copy)]
struct Sample {
    began: Instant,
    time: Duration,
    ended: Instant,
}

impl Sample {
    async fn of<E: std::fmt::Debug>(call: impl Future<Output = Result<Duration, E>>) -> Self {
        Self { began: Instant::now(), time: call.await.expect("executed"), ended: Instant::now() }
    }

    #[track_caller]
    fn assert_no_gain(self, later: Self) {
        let real = later.ended - self.began;
        let replicated = later.time - self.time;
        assert!(replicated <= real + SECOND / 500, "{replicated:?} passed within {real:?}");
    }

    #[track_caller]
    fn assert_true(self, later: Self) {
        self.assert_no_gain(later);
        let real = later.began - self.ended;
        let replicated = later.time - self.time;
        assert!(replicated + LATENCY >= real, "only {replicated:?} passed in {real:?}");
    }
}

async fn look(node: Node<Alarm>) -> Sample {
    Sample::of(node.execute(Command::Look)).await
}

async fn look_remotely(host: Host<Alarm>) -> Sample {
    Sample::of(host.remote::<Alarm>(GROUP, [1, 2, 3]).execute(Command::Look)).await
}

async fn restart(world: &World, id: u64) {
    world.machine(id).kill();
    world.machine(id).start().await.expect("starts");
}

async fn lead(node: Node<Alarm>) {
    let id = node.status().id;
    while node.fencing_token().is_none() {
        _ = node.transfer_leadership(Some(id)).await;
        sleep(LATENCY).await;
    }
}

/// Runs a test with three nodes, of which node 1 leads.
fn on_nodes(seed: u64, test: impl AsyncFnOnce(World, Cluster<Node<Alarm>>)) {
    World::run(seed, async |world| {
        let nodes = world.start(3, |builder| builder.start(Alarm::default())).await;
        world.settle().await;
        lead(nodes.get(1).await).await;
        test(world, nodes).await;
    });
}

/// Runs a test with three hosts, and a group on some of them. Host 1 leads the root.
fn on_hosts(members: &[u64], test: impl AsyncFnOnce(World, Cluster<Host<Alarm>>)) {
    World::run(0, async |world| {
        let program = |builder: Builder| {
            let builder = builder.serve_callers(CallerLimits::default());
            builder.start_host(Alarm::default(), |group: Group| match group.kind() {
                "watch" => group.start_machine(|_| io::Result::Ok(Watch::default())),
                _ => group.start(Alarm::default()),
            })
        };
        let hosts = world.start(3, program).await;
        world.settle().await;
        let first = hosts.get(1).await;
        lead(first.root().clone()).await;
        first.create(GROUP, members.to_vec(), "alarm").await.expect("created");
        test(world, hosts).await;
    });
}

#[test]
fn a_command_of_a_restarted_follower_has_the_time_of_the_leader() {
    on_nodes(0, async |world, nodes| {
        look(nodes.get(1).await).await;
        sleep(IDLE).await;
        restart(&world, 2).await;
        look(nodes.get(2).await).await.assert_true(look(nodes.get(1).await).await);
    });
}

#[tokio::test(start_paused = true)]
async fn a_new_member_has_the_time_as_follower_and_as_leader() {
    let mut nodes = Nodes::start(1, Alarm::default);
    let first = look(nodes[1].clone()).await;
    sleep(IDLE).await;
    nodes.add_voter(2).await.expect("added");
    first.assert_true(look(nodes[2].clone()).await);
    lead(nodes[2].clone()).await;
    first.assert_true(look(nodes[2].clone()).await);
}

#[test]
fn the_clock_of_a_caller_has_no_influence() {
    for ppm in [-30_000, 30_000] {
        on_nodes(0, async |world, nodes| {
            world.machine(2).set_clock_error(ppm);
            restart(&world, 2).await;
            let first = look(nodes.get(2).await).await;
            sleep(IDLE).await;
            first.assert_true(look(nodes.get(2).await).await);
        });
    }
}

#[test]
fn a_pause_inside_a_turn_backdates_no_command() {
    on_hosts(&[1], async |world, hosts| {
        let host = hosts.get(1).await;
        world.machine(1).preempt_threads(SECOND / 4);
        for node in [host.root().clone(), host.open(GROUP).await.expect("opens")] {
            let mut earlier = look(node.clone()).await;
            for _ in 0..150 {
                sleep(LATENCY).await;
                let later = look(node.clone()).await;
                earlier.assert_true(later);
                earlier = later;
            }
        }
    });
}

#[test]
fn a_timer_is_on_time_during_rolling_restarts() {
    on_nodes(0, async |world, nodes| {
        let due = Instant::now() + 15 * SECOND;
        nodes.get(1).await.execute(Command::Set(15 * SECOND)).await.expect("executed");
        for id in [2, 3, 1, 2, 3, 1] {
            sleep(2 * SECOND).await;
            restart(&world, id).await;
        }
        for (at, expected) in [(due - LATENCY, false), (due + 2 * LATENCY, true)] {
            tokio::time::sleep_until(at).await;
            assert_eq!(nodes.get(2).await.read(|alarm| alarm.has_rung).await, Ok(expected));
        }
    });
}

#[test]
fn a_restarted_leader_gets_the_time_from_its_followers() {
    on_nodes(0, async |world, nodes| {
        // Only node 1 can win, because node 3 is down and node 2 lacks the last command.
        let first = look(nodes.get(2).await).await;
        sleep(SECOND).await;
        world.network().isolate(2);
        look(nodes.get(1).await).await;
        sleep(IDLE).await;
        world.machine(3).kill();
        restart(&world, 1).await;
        world.network().heal();
        first.assert_true(look(nodes.get(2).await).await);
    });
}

#[test]
fn a_member_that_returns_does_not_bring_back_lost_time() {
    on_nodes(0, async |world, nodes| {
        look(nodes.get(3).await).await;
        world.network().isolate(3);
        sleep(IDLE).await;
        world.machine(2).kill();
        restart(&world, 1).await;
        restart(&world, 2).await;
        let first = look(nodes.get(1).await).await;
        world.network().heal();
        first.assert_true(look(nodes.get(3).await).await);
        lead(nodes.get(3).await).await;
        first.assert_true(look(nodes.get(3).await).await);
    });
}

#[test]
fn a_sleeping_group_keeps_the_time_during_rolling_restarts() {
    on_hosts(&[1, 2, 3], async |world, hosts| {
        let first = look_remotely(hosts.get(1).await).await;
        for id in [2, 3, 1, 2] {
            sleep(2 * SECOND).await;
            restart(&world, id).await;
        }
        for id in [2, 3, 1] {
            first.assert_true(look_remotely(hosts.get(id).await).await);
        }
    });
}

#[test]
fn state_machines_and_outside_callers_have_the_time_on_a_restarted_host() {
    on_hosts(&[2], async |world, hosts| {
        hosts.get(1).await.create(GroupId(8), [1, 2, 3], "watch").await.expect("created");
        let first = look(hosts.get(1).await.root().clone()).await;
        sleep(IDLE).await;
        restart(&world, 2).await;
        let watch = hosts.get(2).await.open_machine::<Watch>(GroupId(8)).await.expect("opens");
        let call = async { decode(&watch.execute("").await.expect("executed")) };
        first.assert_true(Sample::of(call).await);

        let connecting = world.machine(9).spawn(Caller::connect([world.machine(2).address()]));
        let caller = connecting.await.expect("runs").expect("connects");
        first.assert_true(Sample::of(caller.remote::<Alarm>(GROUP).execute(Command::Look)).await);
    });
}

#[test]
fn a_group_on_a_restarted_host_waits_for_the_time_but_not_for_ever() {
    on_hosts(&[2], async |world, hosts| {
        let look_locally =
            async || look(hosts.get(2).await.open(GROUP).await.expect("opens")).await;
        let first = look_remotely(hosts.get(2).await).await;
        sleep(IDLE).await;
        restart(&world, 2).await;
        first.assert_true(look_locally().await);

        world.network().isolate(2);
        restart(&world, 2).await;
        first.assert_no_gain(look_locally().await);
    });
}

#[test]
fn the_clock_of_a_group_jumps_at_each_restore() {
    on_hosts(&[1], async |_, hosts| {
        let host = hosts.get(1).await;
        let mut node = host.root().clone();
        for group in [8, 9].map(GroupId) {
            let before = look(node.clone()).await;
            node.backup("/backup").await.expect("saved");
            host.restore(group, [1], "alarm", "/backup").await.expect("restored");
            node = host.open(group).await.expect("opens");
            assert!(look(node.clone()).await.time >= before.time + 29 * SECOND);
        }
    });
}
