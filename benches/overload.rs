//! Offers more commands than `apply` can execute, from callers that give up. Prints the share of the
//! executed commands that are answered.
//!
//!   cargo bench --bench overload
//!
//! Three nodes run in one process, with synced logs. `apply` sleeps, so the cores do not limit it. The
//! connections of the callers need a limit of 4,096 open files.

use std::time::{Duration, Instant};

use kontiki::{App, Caller, CallerLimits, Context, Error, Node};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

const COMMAND_TIME: Duration = Duration::from_millis(5);
/// The measurement begins when the overload is steady.
const WARM_TIME: Duration = Duration::from_secs(8);
const MEASURED_TIME: Duration = Duration::from_secs(5);

/// Counts its commands.
#[derive(Default, Serialize, Deserialize)]
struct Worker(u64);

impl App for Worker {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, _: &Context, (): ()) -> u64 {
        std::thread::sleep(COMMAND_TIME);
        self.0 += 1;
        self.0
    }
}

#[derive(Clone, Copy, Debug)]
enum Via {
    OneNode,
    AllNodes,
    /// So many callers with a session each.
    Callers(usize),
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    println!("| via | load | timeout, ms | executed per second | answered, % |");
    println!("|---|--:|--:|--:|--:|");
    let mut number = 0;
    for via in [Via::OneNode, Via::AllNodes, Via::Callers(1), Via::Callers(100)] {
        let runs = [(2, 2000), (2, 250), (6, 2000), (6, 250)].map(|(load, timeout_ms)| {
            number += 1;
            let run = measure(number, via, load, Duration::from_millis(timeout_ms));
            (load, timeout_ms, tokio::spawn(run))
        });
        for (load, timeout_ms, run) in runs {
            let (executed, answered) = run.await.expect("the run does not panic")?;
            let rate = executed as f64 / MEASURED_TIME.as_secs_f64();
            let share = 100.0 * answered as f64 / executed as f64;
            println!("| {via:?} | {load} | {timeout_ms} | {rate:.0} | {share:.0} |");
        }
    }
    Ok(())
}

/// Returns the number of commands that were executed in the measured time, and of those that were answered.
async fn measure(run: usize, via: Via, load: u32, limit: Duration) -> Result<(u64, usize), Error> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let address = |id: u64| format!("127.0.89.{run}:{}", 7100 + id);
    let start = |id: u64| {
        let builder = Node::builder(id).members([1, 2, 3].map(|id| (id, address(id))));
        let builder = builder.data_dir(dir.path().join(id.to_string()));
        builder.serve_callers(CallerLimits::default()).start(Worker(0))
    };
    let nodes = <[_; 3]>::from(tokio::try_join!(start(1), start(2), start(3))?);
    nodes[0].execute(()).await?;
    let mut remotes = Vec::new();
    while matches!(via, Via::Callers(count) if remotes.len() < count) {
        remotes.push(Caller::connect([address(1)]).await?.root::<Worker>());
    }

    let mut calls = JoinSet::new();
    let mut ticks = interval(COMMAND_TIME);
    let mut counts = Vec::new();
    for time in [WARM_TIME, MEASURED_TIME] {
        let began = Instant::now();
        while began.elapsed() < time {
            ticks.tick().await;
            for _ in 0..load {
                let at = if matches!(via, Via::AllNodes) { calls.len() % 3 } else { 0 };
                let node = nodes[at].clone();
                let remote = remotes.get(calls.len() % remotes.len().max(1)).cloned();
                calls.spawn(async move {
                    match remote {
                        Some(remote) => timeout(limit, remote.execute(())).await.ok()?.ok(),
                        None => timeout(limit, node.execute(())).await.ok()?.ok(),
                    }
                });
            }
        }
        let node = nodes[0].clone();
        counts.push(tokio::spawn(async move { node.read(|worker| worker.0).await }));
    }
    let last = counts.remove(1).await.expect("the read does not panic")?;
    let first = counts.remove(0).await.expect("the read does not panic")?;
    let responses = calls.join_all().await.into_iter().flatten();
    let answered = responses.filter(|number| (first + 1..=last).contains(number)).count();
    for node in nodes {
        node.shutdown().await;
    }
    Ok((last - first, answered))
}
