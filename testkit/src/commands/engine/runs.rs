//! The search of batches. Callers on every node, and one outside, execute many commands at once. Their
//! entries are too large for one message, and the links are slow, so a fault meets a run that is only
//! partly replicated. A new leader, a snapshot or a power failure then cuts it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kontiki::host::Remote;
use kontiki::{Caller, CallerLimits, ExecuteError, Node};
use kontiki_platform::JoinSet;
use kontiki_testkit::Dice;
use kontiki_testkit::world::{Cluster, Failure, Run, World};
use tokio::time::{sleep, timeout};

use super::service::{Command, HAS_TABLES, Lists};
use super::site::pause;

const OUTSIDE: u64 = 100;
const NODES: u64 = 3;
const ROUNDS: usize = 5;
const SECOND: Duration = Duration::from_secs(1);

type Service = Lists<2>;
type Outcome = Result<Vec<u64>, ExecuteError>;

/// The appends so far. Each appends its own position in this list.
#[derive(Clone, Default)]
struct Appends(Arc<Mutex<Vec<Append>>>);

struct Append {
    /// The greatest length that a caller had been told when this one began.
    floor: u64,
    /// `None` if its caller has stopped waiting.
    outcome: Option<Outcome>,
}

/// One way to call the group.
#[derive(Clone)]
enum Entrance {
    Node(Node<Service>),
    Outside(Remote<Service>),
}

/// Returns the number of appends.
pub(in crate::commands) fn run_seed(seed: u64) -> Result<Run<usize>, Failure> {
    World::try_run(seed, async |world| {
        HAS_TABLES.set(seed % 2 == 1);
        let dice = &mut Dice::new(seed);
        let nodes = start(&world, dice).await;
        let connecting = Caller::connect([world.machine(1).address()]);
        let caller = world.machine(OUTSIDE).spawn(connecting).await.expect("it runs");
        let outside = Entrance::Outside(caller.expect("there is no fault").root());
        let appends = Appends::default();
        for _ in 0..ROUNDS {
            let leader = nodes.get(1).await.leader().await.expect("the world has settled").get();
            for peer in (1..=NODES).filter(|peer| *peer != leader) {
                world.network().throttle(leader, peer, dice.pick(&[1 << 20, 4 << 20]));
            }
            let mut callers = JoinSet::new();
            for _ in 0..=dice.below(4) {
                let id = dice.pick(&[leader, 1, 2, 3, OUTSIDE]);
                let entrance = match id {
                    OUTSIDE => outside.clone(),
                    _ => Entrance::Node(nodes.get(id).await),
                };
                let calling =
                    world.machine(id).spawn(call(entrance, appends.clone(), world.dice()));
                callers.spawn(async move { drop(calling.await) }); // Its process may end.
            }
            pause(dice, 500).await;
            harm(&world, leader, dice);
            sleep(dice.pick(&[SECOND / 5, 2 * SECOND, 4 * SECOND])).await;
            world.heal().await;
            while callers.join_next().await.is_some() {}
            world.settle().await;
        }
        for entrance in [Entrance::Node(nodes.get(1).await), outside] {
            let outcomes = entrance.execute_many(vec![Command::Read(0); 20]).await;
            assert!(
                outcomes.iter().all(Result::is_ok),
                "a batch fails without a fault: {outcomes:?}"
            );
        }
        for id in 1..=NODES {
            appends
                .check(&nodes.get(id).await.read(|lists| lists.list(0)).await.expect("it serves"));
        }
        appends.lock().len()
    })
}

async fn start(world: &World, dice: &mut Dice) -> Cluster<Node<Service>> {
    let snapshot_entries = dice.pick(&[3, 11, 100_000]);
    let log_retention = dice.pick(&[Duration::ZERO, 60 * SECOND]);
    let recent_bytes = dice.pick(&[1, 32 << 20]);
    let call_timeout = dice.pick(&[2, 7]) * SECOND;
    let nodes = world.start(NODES, move |builder| {
        builder
            .snapshot_entries(snapshot_entries)
            .log_retention(log_retention)
            .recent_bytes_max(recent_bytes)
            .call_timeout(call_timeout)
            .serve_callers(CallerLimits::default())
            .start(Service::default())
    });
    let nodes = nodes.await;
    world.settle().await;
    nodes
}

fn harm(world: &World, leader: u64, dice: &mut Dice) {
    let follower = 1 + (leader + dice.below(2)) % NODES;
    let network = world.network();
    match dice.below(7) {
        0 | 1 => network.isolate(leader),
        2 => world.machine(leader).kill(),
        3 => world.machine(dice.pick(&[leader, follower])).disk().cut_after(dice.below(6)),
        4 => world.machines().iter().for_each(|machine| machine.cut_power()),
        5 => network.cut_one_way(leader, follower),
        _ => {
            network.cut_one_way(leader, OUTSIDE);
            world.machine(follower).kill();
        }
    }
}

/// Executes some batches: with one call, or with a task for each command, of which some give up.
async fn call(entrance: Entrance, appends: Appends, mut dice: Dice) {
    for _ in 0..=dice.below(3) {
        pause(&mut dice, 100).await;
        let mut commands = Vec::new();
        let ballast_bytes = dice.pick(&[0, 900, 60_000]);
        for _ in 0..dice.pick(&[2, 8]) {
            commands.extend([Command::Append(0, appends.begin()), Command::ballast(ballast_bytes)]);
        }
        if dice.chance(600) {
            let outcomes = entrance.execute_many(commands.clone()).await;
            commands
                .iter()
                .zip(outcomes)
                .for_each(|(command, outcome)| appends.end(command, outcome));
            continue;
        }
        let mut tasks = JoinSet::new();
        for command in commands {
            let patience = dice.pick(&[Duration::ZERO, SECOND / 10, 60 * SECOND, 60 * SECOND]);
            let entrance = entrance.clone();
            let appends = appends.clone();
            tasks.spawn(async move {
                if let Ok(outcome) = timeout(patience, entrance.execute(command.clone())).await {
                    appends.end(&command, outcome);
                }
            });
        }
        while tasks.join_next().await.is_some() {}
    }
}

impl Entrance {
    async fn execute(&self, command: Command) -> Outcome {
        match self {
            Self::Node(node) => node.execute(command).await,
            Self::Outside(remote) => remote.execute(command).await,
        }
    }

    async fn execute_many(&self, commands: Vec<Command>) -> Vec<Outcome> {
        match self {
            Self::Node(node) => node.execute_many(commands).await,
            Self::Outside(remote) => remote.execute_many(commands).await,
        }
    }
}

impl Appends {
    /// Returns the number to append.
    fn begin(&self) -> u64 {
        let mut appends = self.lock();
        let lengths = appends.iter().filter_map(|append| append.outcome.as_ref()?.as_ref().ok());
        let floor = lengths.flatten().copied().max().unwrap_or(0);
        appends.push(Append { floor, outcome: None });
        appends.len() as u64 - 1
    }

    fn end(&self, command: &Command, outcome: Outcome) {
        match command {
            Command::Append(_, number) => self.lock()[*number as usize].outcome = Some(outcome),
            _ => {
                assert!(outcome.iter().all(Vec::is_empty), "it has the response of another command")
            }
        }
    }

    /// Checks that each command was executed at most once, and that its caller was told the truth.
    fn check(&self, list: &[u64]) {
        assert_eq!(
            BTreeSet::from_iter(list).len(),
            list.len(),
            "a command was executed twice: {list:?}"
        );
        for (number, Append { floor, outcome }) in (0..).zip(&*self.lock()) {
            let length = list.iter().position(|other| *other == number).map(|at| at as u64 + 1);
            assert!(
                length.is_none_or(|length| length > *floor),
                "{number} precedes an earlier call"
            );
            match outcome {
                Some(Ok(response)) => assert_eq!(length.as_slice(), response, "append {number}"),
                Some(Err(ExecuteError::Unknown)) | None => {}
                Some(Err(error)) => {
                    assert_eq!(length, None, "append {number} has ended with: {error}")
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Append>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
