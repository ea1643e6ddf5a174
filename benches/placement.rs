//! Hosts with placement, each in its own process: a caller outside, growth from three hosts to five, a
//! backup, and the loss of a host. Also times the planner alone. Needs Linux.
//!
//! ```text
//!   cargo bench --bench placement [-- --groups COUNT]      1,000 by default
//! ```

#[path = "groups/planner.rs"]
mod planner;
#[path = "groups/process.rs"]
mod process;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use kontiki::host::{HostState, PlacementStatus};
use kontiki::membership::{Change, ChangeSet, NewMember};
use kontiki::{
    App, Caller, CallerLimits, Context, ExecuteError, GroupId, Host, Node, NodeId, Placement,
    Queries, Query,
};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

use process::{Failure, Process, address};

const TASKS: u64 = 64;
const LOAD_TIME: Duration = Duration::from_secs(2);
const TEXT: &str = "sixteen bytes...";

/// The number of replicas that this process has started.
static STARTS: AtomicU64 = AtomicU64::new(0);

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

const COUNT: Query<Counter, (), u64> = Query::new("count", |counter, ()| counter.0);

impl App for Counter {
    const IS_QUICK: bool = true;
    const QUERIES: Queries<Self> = &[&COUNT];
    type Command = String;
    type Response = u64;

    fn apply(&mut self, _: &Context, _: String) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().collect();
    let value = |flag| arguments.iter().position(|it| it == flag).map(|at| &arguments[at + 1..]);
    match (value("--host"), value("--groups")) {
        (Some([id, parent, dir]), _) => serve(id.parse()?, parent.parse()?, Path::new(dir)).await,
        (_, Some([count, ..])) => measure(count.parse()?).await,
        _ => measure(1000).await,
    }
}

async fn measure(groups: u64) -> Result<(), Failure> {
    planner::measure();
    let dir = tempfile::tempdir()?;
    let start = |id| Process::start(id, dir.path());
    let mut hosts = vec![start(1)?, start(2)?, start(3)?];
    hosts[0].ask("create 1")?;
    let caller = Caller::connect([address(1, std::process::id())]).await?;
    compare_callers(&mut hosts, &caller).await?;

    hosts[0].ask(&format!("create {groups}"))?;
    hosts[0].ask("add")?;
    let began = Instant::now();
    hosts.extend([start(4)?, start(5)?]);
    hosts[0].ask("rest")?;
    let time = began.elapsed();
    let moves = ask_all(&mut hosts, "starts")?.iter().sum::<u64>() - 3 * groups;
    sleep(Duration::from_secs(12)).await; // A new leader keeps its role for ten election timeouts.
    println!(
        "three hosts become five in {time:.1?}, with {moves} moves; the least is {}",
        groups * 6 / 5
    );
    println!(
        "replicas {:?}, leaders {:?}",
        ask_all(&mut hosts, "replicas")?,
        ask_all(&mut hosts, "leaders")?
    );

    let (time, calls) = under_load(&caller, groups, || hosts[0].ask("backup")).await?;
    println!("a backup of all groups takes {time} ms; {calls}");
    let lose = || {
        hosts[2].signal("KILL")?;
        hosts[0].ask("repair 3")
    };
    let (time, calls) = under_load(&caller, groups, lose).await?;
    println!("the replicas of a lost host are rebuilt {time} ms after the decision; {calls}");
    Ok(())
}

fn ask_all(hosts: &mut [Process], line: &str) -> Result<Vec<u64>, Failure> {
    hosts.iter_mut().map(|host| host.ask(line)).collect()
}

async fn compare_callers(hosts: &mut [Process], caller: &Caller) -> Result<(), Failure> {
    for _ in 0..3 {
        let follower =
            ask_all(hosts, "leaders")?.iter().position(|it| *it == 0).ok_or("all lead")?;
        let inside = hosts[follower].ask("load")?;
        let outside = rate(caller.remote::<Counter>(GroupId(1)), |it| async move {
            it.execute(TEXT.into()).await
        })
        .await?;
        let share = 100 * outside / inside;
        println!(
            "writes per second, {TASKS} tasks: {inside} on a follower, {outside} outside, {share} %"
        );
    }
    let before = ask_all(hosts, "syncs")?;
    for _ in 0..200 {
        caller.remote(GroupId(1)).query(COUNT, ()).await?;
    }
    let syncs = ask_all(hosts, "syncs")?.iter().sum::<u64>() - before.iter().sum::<u64>();
    println!("200 queries cause {syncs} syncs");
    Ok(())
}

/// Returns the calls per second, once the comparison of the replicas after them has ended.
async fn rate<T, F>(target: T, call: fn(T) -> F) -> Result<u64, Failure>
where
    T: Clone + Send + 'static,
    F: Future<Output = Result<u64, ExecuteError>> + Send + 'static,
{
    let first = call(target.clone()).await?;
    let end = Instant::now() + LOAD_TIME;
    let task = |target: T| async move {
        while Instant::now() < end {
            call(target.clone()).await.expect("there is no fault");
        }
    };
    JoinSet::from_iter((0..TASKS).map(|_| task(target.clone()))).join_all().await;
    let count = call(target).await? - first;
    sleep(Duration::from_millis(500)).await;
    Ok(count / LOAD_TIME.as_secs())
}

/// Performs an operation while 16 tasks call all groups in turn, each up to 50 times a second.
async fn under_load(
    caller: &Caller,
    groups: u64,
    operate: impl FnOnce() -> Result<u64, Failure>,
) -> Result<(u64, String), Failure> {
    let is_done = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for task in 0..16 {
        let caller = caller.clone();
        let is_done = Arc::clone(&is_done);
        tasks.spawn(async move {
            let mut calls = Vec::new();
            for number in (task * groups / 16..).take_while(|_| !is_done.load(Relaxed)) {
                let began = Instant::now();
                let result = caller
                    .remote::<Counter>(GroupId(1 + number % groups))
                    .execute(TEXT.into())
                    .await;
                calls.push((began.elapsed(), result.is_err()));
                sleep(Duration::from_millis(20)).await;
            }
            calls
        });
    }
    sleep(LOAD_TIME).await;
    let result = operate()?;
    is_done.store(true, Relaxed);
    let calls = tasks.join_all().await.concat();
    let failed = calls.iter().filter(|(_, has_failed)| *has_failed).count();
    let slowest = calls.iter().map(|(time, _)| *time).max().unwrap_or_default();
    Ok((result, format!("{failed} of {} calls fail, the slowest takes {slowest:.0?}", calls.len())))
}

async fn serve(id: u64, parent: u32, dir: &Path) -> Result<(), Failure> {
    let builder = match id {
        ..=3 => Node::builder(id).members([1, 2, 3].map(|id| (id, address(id, parent)))),
        _ => Node::builder(id).join([address(1, parent)]),
    };
    let host = builder
        .data_dir(dir.join(id.to_string()))
        .placement(Placement::new(3).gone_after(Duration::from_secs(5)))
        .serve_callers(CallerLimits::default())
        .start_host(Counter::default(), |group| {
            STARTS.fetch_add(1, Relaxed);
            group.start(Counter::default())
        })
        .await?;
    process::answer(async |name, numbers| execute(&host, parent, dir, name, numbers).await).await
}

/// Returns a count, or else the milliseconds that the line has taken.
async fn execute(
    host: &Host<Counter>,
    parent: u32,
    dir: &Path,
    name: &str,
    numbers: &[u64],
) -> Result<u64, Failure> {
    let own = async || {
        let found = host.placement().await?.hosts.into_iter().find(|it| it.id == host.id().get());
        Ok::<_, Failure>(found.ok_or("this host is unknown")?)
    };
    let mut began = Instant::now();
    match (name, numbers) {
        ("starts", []) => return Ok(STARTS.load(Relaxed)),
        ("replicas", []) => return Ok(own().await?.replicas),
        ("leaders", []) => return Ok(own().await?.leaders),
        ("syncs", []) => {
            let page = host.root().metrics();
            let mut counts = page
                .lines()
                .filter_map(|it| it.strip_prefix("kontiki_log_sync_duration_seconds_count "));
            return Ok(counts.next().ok_or("no such metric")?.parse()?);
        }
        ("load", []) => {
            return rate(host.open::<Counter>(GroupId(1)).await?, |it| async move {
                it.execute(TEXT.into()).await
            })
            .await;
        }
        ("create", &[groups]) => {
            for group in 1..=groups {
                host.create(GroupId(group), [], "").await?;
            }
            until(host, |it| it.is_at_rest).await?;
        }
        ("add", []) => {
            let add = |id: NodeId| {
                Change::AddLearner(NewMember { id, address: address(id.get(), parent) })
            };
            let changes = [4, 5].into_iter().filter_map(NodeId::new).map(add).collect();
            host.root().change_membership(ChangeSet { changes, ..ChangeSet::default() }).await?;
        }
        ("rest", []) => until(host, |it| it.is_at_rest).await?,
        ("backup", []) => drop(host.backup(dir.join("backup")).await?),
        ("repair", &[lost]) => {
            let at = lost as usize - 1;
            until(host, |it| it.hosts[at].state == HostState::Gone).await?;
            began = Instant::now();
            until(host, |it| it.hosts[at].replicas == 0 && it.at_risk.is_empty()).await?;
        }
        _ => return Err(format!("unknown line {name}").into()),
    }
    Ok(began.elapsed().as_millis() as u64)
}

async fn until(
    host: &Host<Counter>,
    holds: impl Fn(&PlacementStatus) -> bool,
) -> Result<(), Failure> {
    while !holds(&host.placement().await?) {
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
