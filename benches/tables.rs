//! A large state in tables, and many small ones, on three hosts in three processes. Needs Linux, and
//! four times the size of the state in the temporary directory.
//!
//! ```text
//!   cargo bench --bench tables [-- --megabytes SIZE]      10,000 by default
//! ```

#[path = "groups/process.rs"]
mod process;

use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use kontiki::host::HostError;
use kontiki::{App, Context, GroupId, Host, Node, Table, Tables};
use serde::{Deserialize, Serialize};
use tokio::time::{interval, sleep};

use process::{Failure, Process, Usage};

const ROWS: Table<u64, String> = Table::new("rows");
const VALUE_BYTES: u64 = 975;
/// With its key and its hash.
const ROW_BYTES: u64 = 1000;
/// The group with the large state, whose only replica begins on host 1.
const LARGE: GroupId = GroupId(1);
const SMALL_GROUPS: u64 = 1000;

#[derive(Default, Serialize, Deserialize)]
struct Store(Tables);

impl App for Store {
    /// The keys to write.
    type Command = Range<u64>;
    type Response = ();

    fn apply(&mut self, context: &Context, keys: Range<u64>) {
        let value = format!("{:x<1$}", context.index.0, VALUE_BYTES as usize);
        keys.for_each(|key| drop(self.0.insert(ROWS, key, &value)));
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.0)
    }
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let value = |flag| arguments.iter().position(|it| it == flag).map(|at| &arguments[at + 1..]);
    let megabytes: u64 = match (value("--host"), value("--megabytes")) {
        (Some([id, parent, dir]), _) => return serve(id.parse()?, parent.parse()?, Path::new(dir)),
        (_, Some([size, ..])) => size.parse()?,
        _ => 10_000,
    };
    many_groups(tempfile::tempdir()?.path())?;
    large_state(tempfile::tempdir()?.path(), megabytes.max(1) * 1_000_000 / ROW_BYTES)
}

fn many_groups(dir: &Path) -> Result<(), Failure> {
    let mut hosts = [Process::start(1, dir)?, Process::start(2, dir)?, Process::start(3, dir)?];
    let modified = || fs::metadata(dir.join("1/tables.db"))?.modified();
    for groups in [SMALL_GROUPS / 100, SMALL_GROUPS] {
        hosts[0].ask(&format!("groups {groups}"))?;
        let before = modified()?;
        std::thread::sleep(Duration::from_secs(11)); // Tokio's spare threads end after ten.
        let Usage { threads, descriptors, resident, .. } = hosts[0].usage()?;
        let writes = if modified()? == before { "no" } else { "some" };
        println!(
            "{groups} idle groups: {threads} threads, {descriptors} descriptors, {} MB, {writes} writes to the tables",
            resident * 1024 / 1_000_000
        );
    }
    Ok(())
}

fn large_state(dir: &Path, rows: u64) -> Result<(), Failure> {
    let mut hosts = [Process::start(1, dir)?, Process::start(2, dir)?, Process::start(3, dir)?];
    let bytes = (rows * ROW_BYTES) as f64;
    let peak = |host: &Process| host.usage().map(|it| it.peak_resident * 1024 / 1_000_000);
    for rows in [rows / 100, rows / 10, rows] {
        hosts[0].ask(&format!("fill {rows}"))?;
        let before = hosts[0].usage()?.cpu;
        let writes = hosts[0].ask("write 4")?;
        let cpu = (hosts[0].usage()?.cpu - before) / writes as u32;
        println!(
            "{rows} rows: {} random writes per second, {cpu:.1?} of CPU time each",
            writes / 4
        );
    }
    let slowest = Duration::from_micros(hosts[0].ask("merge 60")?);
    println!("beside 5,000 random writes per second, the slowest command takes {slowest:.1?}");
    println!("the peak of the memory so far: {} MB", peak(&hosts[0])?);

    for end in ["kill", "shutdown"] {
        hosts[0].ask("write 1")?;
        if end == "shutdown" {
            hosts[0].ask(end)?;
        }
        hosts[0].child.kill()?;
        hosts[0].child.wait()?;
        let began = Instant::now();
        hosts[0] = Process::start(1, dir)?;
        assert_eq!(hosts[0].ask("count")?, rows);
        println!("after a {end}, a linearizable read returns in {:.2?}", began.elapsed());
    }

    let began = Instant::now();
    let mut copy = tempfile::tempfile_in(dir)?;
    std::io::copy(
        &mut std::io::Read::take(File::open(dir.join("1/tables.db"))?, rows * ROW_BYTES),
        &mut copy,
    )?;
    copy.sync_all()?;
    println!("a plain copy takes {:.1?}", began.elapsed());
    drop(copy);

    let written = |host: &Process| host.usage().map(|usage| usage.written);
    let before = [written(&hosts[0])?, written(&hosts[1])?];
    let began = Instant::now();
    let slowest = Duration::from_micros(hosts[0].ask("begin-move")?);
    assert_eq!(hosts[1].ask("count")?, rows);
    println!(
        "a new replica serves after {:.1?}, and the slowest command meanwhile takes {slowest:.1?}",
        began.elapsed()
    );
    let share = |host| Ok::<_, Failure>((written(&hosts[host])? - before[host]) as f64 / bytes);
    println!("the old host writes {:.2} times the state, the new one {:.2}", share(0)?, share(1)?);
    println!(
        "the peaks of the memory: {} MB on the old host, {} MB on the new one",
        peak(&hosts[0])?,
        peak(&hosts[1])?
    );
    Ok(())
}

#[tokio::main]
async fn serve(id: u64, parent: u32, dir: &Path) -> Result<(), Failure> {
    // The commands are tiny, so without this a new replica would get the log instead of a snapshot.
    let builder = process::builder(id, parent, dir).log_retention(Duration::ZERO);
    let host = builder.start_host(Store::default(), |group| group.start(Store::default())).await?;
    process::answer(async |name, numbers| match (name, numbers) {
        ("groups", &[count]) => fill_groups(&host, count).await,
        ("fill", &[rows]) => fill(&host, rows).await,
        ("write", &[seconds]) => write(&host, Duration::from_secs(seconds)).await,
        ("merge", &[seconds]) => merge(&host, Duration::from_secs(seconds)).await,
        ("count", []) => Ok(large(&host).await.1),
        ("begin-move", []) => begin_move(&host).await,
        ("shutdown", []) => Ok((host.shutdown().await == kontiki::StopReason::Shutdown).into()),
        _ => Err(format!("unknown line {name}").into()),
    })
    .await
}

/// Waits until this host serves the large group, and returns that with the number of its rows.
async fn large(host: &Host<Store>) -> (Node<Store>, u64) {
    loop {
        if let Ok(node) = host.open::<Store>(LARGE).await
            && let Ok(rows) = node.read(|store| store.0.count(ROWS)).await
        {
            return (node, rows);
        }
        sleep(Duration::from_millis(10)).await;
    }
}

async fn fill_groups(host: &Host<Store>, count: u64) -> Result<u64, Failure> {
    let fill = async |first| {
        for group in (first..=count).step_by(32).map(GroupId) {
            host.create(group, [1, 2, 3], "").await?;
            host.remote::<Store>(group, []).execute(0..10).await?;
        }
        Ok::<_, Failure>(())
    };
    futures_util::future::try_join_all((1..=32).map(fill)).await?;
    // The groups take turns to compare their replicas.
    sleep(Duration::from_millis(3000 + 10 * count)).await;
    Ok(0)
}

async fn fill(host: &Host<Store>, rows: u64) -> Result<u64, Failure> {
    host.create(LARGE, [1], "").await?;
    let (node, present) = large(host).await;
    for first in (present..rows).step_by(1000) {
        node.execute(first..rows.min(first + 1000)).await?;
    }
    Ok(node.snapshot().await?.0)
}

fn random_key(rows: u64) -> Range<u64> {
    let key = rand::random_range(0..rows);
    key..key + 1
}

/// Writes with 64 commands in flight, and returns their number.
async fn write(host: &Host<Store>, time: Duration) -> Result<u64, Failure> {
    let (node, rows) = large(host).await;
    let began = Instant::now();
    let mut count = 0;
    while began.elapsed() < time {
        for outcome in node.execute_many((0..64).map(|_| random_key(rows))).await {
            count += outcome.map(|()| 1)?;
        }
    }
    Ok(count)
}

/// Writes enough to cause merges. Returns the microseconds of the slowest command.
async fn merge(host: &Host<Store>, time: Duration) -> Result<u64, Failure> {
    let (node, rows) = large(host).await;
    let began = Instant::now();
    slowest_write(&node, rows, 50, || began.elapsed() >= time).await
}

/// Begins to move the large group, and writes until the new replica has the state. Returns the
/// microseconds of the slowest command.
async fn begin_move(host: &Host<Store>) -> Result<u64, Failure> {
    let (node, rows) = large(host).await;
    node.execute(random_key(rows)).await?;
    node.snapshot().await?;
    let host = host.clone();
    tokio::spawn(async move {
        while let Err(HostError::TimedOut(_)) = host.move_replica(LARGE, 1, 2).await {}
    });
    let has_state = || {
        let status = node.status();
        node.fencing_token().is_none() || status.peers.iter().any(|peer| peer.matched.0 > 0)
    };
    slowest_write(&node, rows, 1, has_state).await
}

/// Writes `count` rows 100 times per second. Returns the microseconds of the slowest time.
async fn slowest_write(
    node: &Node<Store>,
    rows: u64,
    count: usize,
    is_done: impl Fn() -> bool,
) -> Result<u64, Failure> {
    let mut ticks = interval(Duration::from_millis(10));
    let mut slowest = Duration::ZERO;
    while !is_done() {
        let began = Instant::now();
        let outcomes = node.execute_many((0..count).map(|_| random_key(rows))).await;
        outcomes.into_iter().collect::<Result<(), _>>()?;
        slowest = slowest.max(began.elapsed());
        ticks.tick().await;
    }
    Ok(slowest.as_micros() as u64)
}
