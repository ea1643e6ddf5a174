//! The sessions of callers end, and give their responses back.

use std::time::Duration;

use kontiki::host::Remote;
use kontiki::{App, Builder, Caller, CallerLimits, Context, GroupId, Node};
use kontiki_testkit::world::{World, compute};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Responds with so many bytes, after so much time, and keeps only a count.
#[derive(Default, Serialize, Deserialize)]
struct Source(u64);

impl App for Source {
    type Command = (usize, Duration);
    type Response = String;

    fn apply(&mut self, _: &Context, (bytes, time): Self::Command) -> String {
        compute(time);
        self.0 += 1;
        "x".repeat(bytes)
    }
}

async fn connect(world: &World) -> Caller {
    let connecting = world.machine(9).spawn(Caller::connect([world.machine(1).address()]));
    connecting.await.expect("runs").expect("connects")
}

/// Starts a node, and lets ten callers fetch a response of this size each.
async fn called_node(world: &World, bytes: usize) -> (Node<Source>, Vec<Remote<Source>>) {
    let program =
        |builder: Builder| builder.serve_callers(CallerLimits::default()).start(Source(0));
    let node = world.start(1, program).await.get(1).await;
    assert_eq!(kilobytes(&node).await, 0); // The first comparison begins the newest format.
    let mut remotes = Vec::new();
    for _ in 0..10 {
        let remote = connect(world).await.root::<Source>();
        remote.execute((bytes, Duration::ZERO)).await.expect("executed");
        remotes.push(remote);
    }
    (node, remotes)
}

/// Returns the size in the status, in thousands of bytes, after the comparison that follows a command.
async fn kilobytes(node: &Node<Source>) -> u64 {
    node.execute((0, Duration::ZERO)).await.expect("executed");
    sleep(15 * SECOND).await;
    node.status().app.expect("it has an app").state_bytes / 1000
}

#[test]
fn a_caller_closes_its_session_when_it_is_dropped() {
    World::run(0, async |world| {
        let (node, remotes) = called_node(&world, 10_000).await;
        assert_eq!(kilobytes(&node).await, 100);
        drop(remotes);
        assert_eq!(kilobytes(&node).await, 0);
    });
}

#[test]
fn an_idle_caller_gives_large_responses_back_and_can_call_again() {
    World::run(0, async |world| {
        let (node, remotes) = called_node(&world, 100_000).await;
        assert_eq!(kilobytes(&node).await, 0);
        assert_eq!(remotes[0].execute((1, Duration::ZERO)).await, Ok("x".into()));
    });
}

#[test]
fn the_session_of_a_caller_that_has_died_ends_after_a_minute() {
    World::run(0, async |world| {
        let (node, _remotes) = called_node(&world, 10_000).await;
        world.machine(9).kill();
        assert_eq!(kilobytes(&node).await, 100);
        sleep(60 * SECOND).await;
        assert_eq!(kilobytes(&node).await, 0);
    });
}

#[test]
fn busy_groups_leave_room_on_the_connection_of_a_caller() {
    World::run(0, async |world| {
        let program = |builder: Builder| {
            let builder = builder.serve_callers(CallerLimits::default());
            builder.start_host(Source(0), |group| group.start(Source(0)))
        };
        let host = world.start(1, program).await.get(1).await;
        let caller = connect(&world).await;
        let mut calls = JoinSet::new();
        let mut remotes = Vec::new();
        for group in [GroupId(1), GroupId(2)] {
            host.create(group, [1], "").await.expect("created");
            let remote = caller.remote::<Source>(group);
            // The window grows to more than half of the connection's limit.
            let outcomes = remote.execute_many(vec![(0, Duration::ZERO); 5000]).await;
            assert!(outcomes.iter().all(Result::is_ok));
            remotes.push(remote);
        }
        let root = caller.root::<Source>();
        root.execute((0, Duration::ZERO)).await.expect("the session is open");
        for remote in remotes {
            let mut commands = vec![(0, Duration::ZERO); 5000];
            commands[0].1 = 3 * SECOND;
            calls.spawn(async move { remote.execute_many(commands).await });
        }
        sleep(SECOND / 4).await;
        let outcome = timeout(SECOND, root.execute((1, Duration::ZERO))).await;
        assert_eq!(outcome, Ok(Ok("x".into())));
    });
}
