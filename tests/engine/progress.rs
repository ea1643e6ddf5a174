//! Neither a silent member, nor slow commands and queries, delay the calls that do not need them.

use std::cell::Cell;
use std::time::Duration;

use kontiki::{App, Builder, Caller, CallerLimits, Consistency, Context, GroupId, Node};
use kontiki::{Host, Queries, Query};
use kontiki_testkit::world::{Cluster, World, compute};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const OUTSIDE: u64 = 9;

thread_local! {
    static SCANS: Cell<u32> = const { Cell::new(0) };
}

const SCAN: Query<Worker, Duration, ()> = Query::new("scan", |_, time| {
    SCANS.set(SCANS.get() + 1);
    compute(time);
});

#[derive(Default, Serialize, Deserialize)]
struct Worker {}

#[derive(Serialize, Deserialize)]
enum Task {
    Compute(Duration),
    Carry(String),
}

const NOTHING: Task = Task::Compute(Duration::ZERO);

impl App for Worker {
    const QUERIES: Queries<Self> = &[&SCAN];
    type Command = Task;
    type Response = ();

    fn apply(&mut self, _: &Context, task: Task) {
        if let Task::Compute(time) = task {
            compute(time);
        }
    }
}

fn large() -> Task {
    Task::Carry("x".repeat(300_000))
}

fn serving(builder: Builder) -> Builder {
    builder.serve_callers(CallerLimits::default()).lease_reads(20_000, Duration::from_millis(5))
}

async fn lead(node: &Node<Worker>) {
    node.execute(NOTHING).await.expect("executed");
    while node.transfer_leadership(Some(node.status().id)).await.is_err() {
        sleep(SECOND / 10).await;
    }
    node.execute(NOTHING).await.expect("executed");
}

/// Starts nodes, of which the first leads.
async fn start_nodes(world: &World, count: u64) -> Cluster<Node<Worker>> {
    let nodes = world.start(count, |builder| serving(builder).start(Worker::default())).await;
    world.settle().await;
    lead(&nodes.get(1).await).await;
    nodes
}

/// Starts three hosts, and returns the replicas of the first, which lead the groups from 1 on.
async fn start_groups<const N: usize>(world: &World) -> [Node<Worker>; N] {
    let start = |builder| {
        serving(builder).start_host(Worker::default(), |group| group.start(Worker::default()))
    };
    let host: Host<Worker> = world.start(3, start).await.get(1).await;
    let mut nodes = Vec::new();
    for group in (1..=N as u64).map(GroupId) {
        host.create(group, [1, 2, 3], "worker").await.expect("created");
        host.prefer_leader(group, 1).await.expect("preferred");
        let node = host.open(group).await.expect("opens");
        lead(&node).await;
        nodes.push(node);
    }
    nodes.try_into().expect("one for each group")
}

async fn connect(world: &World) -> Caller {
    let connecting = Caller::connect([world.machine(1).address()]);
    world.machine(OUTSIDE).spawn(connecting).await.expect("runs").expect("connects")
}

#[test]
fn a_member_gets_entries_after_a_power_cut_that_has_filled_its_connection() {
    World::run(0, async |world| {
        world.network().set_buffer_bytes(64 << 10);
        let leader = start_nodes(&world, 3).await.get(1).await;
        world.machine(2).vanish();
        leader.execute(large()).await.expect("executed");
        sleep(3 * SECOND).await;
        world.machine(2).start().await.expect("starts");
        sleep(2 * SECOND).await;
        world.machine(3).kill();
        assert_eq!(timeout(SECOND, leader.execute(NOTHING)).await, Ok(Ok(())));
    });
}

#[test]
fn a_caller_reaches_a_node_after_a_power_cut_that_has_filled_its_connection() {
    World::run(0, async |world| {
        world.network().set_buffer_bytes(64 << 10);
        start_nodes(&world, 1).await;
        let root = connect(&world).await.root::<Worker>();
        root.execute(NOTHING).await.expect("executed");
        world.machine(1).vanish();
        root.execute(large()).await.expect_err("the node is down");
        world.machine(1).start().await.expect("starts");
        assert_eq!(root.execute(NOTHING).await, Ok(()));
    });
}

#[test]
fn a_caller_does_not_return_to_a_leader_that_applies_slowly() {
    World::run(0, async |world| {
        let nodes = start_nodes(&world, 3).await;
        let root = connect(&world).await.root::<Worker>();
        root.execute(NOTHING).await.expect("executed");
        world.machine(1).slow_down(60_000);
        let slow = Task::Compute(Duration::from_millis(1));
        nodes.get(2).await.execute(slow).await.expect("executed");
        root.execute(NOTHING).await.expect("another node answers");
        for _ in 0..15 {
            assert_eq!(timeout(SECOND / 2, root.execute(NOTHING)).await, Ok(Ok(())));
            sleep(SECOND).await;
        }
    });
}

#[test]
fn long_queries_run_once_and_do_not_stop_their_host() {
    World::run(0, async |world| {
        let [_, _, bystander] = start_groups(&world).await;
        let caller = connect(&world).await;
        let remote = caller.remote::<Worker>(GroupId(3));
        let term = bystander.status().leadership.term;
        SCANS.set(0);
        let scan = async |group, consistency| {
            let remote = caller.remote::<Worker>(GroupId(group));
            remote.query_with(consistency, SCAN, 5 * SECOND).await
        };
        let beside = async {
            sleep(SECOND).await;
            timeout(SECOND / 2, remote.execute(NOTHING)).await
        };
        let results =
            tokio::join!(scan(1, Consistency::Linearizable), scan(2, Consistency::Lease), beside);
        assert_eq!(results, (Ok(()), Ok(()), Ok(Ok(()))));
        assert_eq!((SCANS.get(), bystander.status().leadership.term), (2, term));
    });
}

#[test]
fn commands_that_occupy_all_threads_of_a_host_do_not_stop_another_group() {
    World::run(0, async |world| {
        let [bystander, slow @ ..] = start_groups::<4>(&world).await;
        let began = Instant::now();
        let calls = slow
            .map(|node| world.spawn(async move { node.execute(Task::Compute(5 * SECOND)).await }));
        sleep(SECOND).await;
        assert_eq!(timeout(SECOND / 2, bystander.execute(NOTHING)).await, Ok(Ok(())));
        for call in calls {
            assert_eq!(call.await.expect("runs"), Ok(()));
        }
        assert_eq!(began.elapsed().as_secs(), 5, "the slow commands run at the same time");
    });
}
