//! Three hosts with many groups, each in its own process: the cost of idle groups, the throughput of
//! busy ones, failovers and a restart. Needs Linux.
//!
//! ```text
//!   cargo bench --bench groups [-- --groups COUNT]      10,000 by default
//!   cargo bench --bench groups -- --soak ROUNDS GROUPS  see groups/soak.rs
//! ```

#[path = "groups/process.rs"]
mod process;
#[path = "groups/soak.rs"]
mod soak;

use std::path::Path;
use std::time::{Duration, Instant};

use kontiki::host::HostLimits;
use kontiki::{App, Context, GroupId, Host, Node};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use process::{Failure, Process, Usage};

/// The groups up to this id are led by host 1, and take the load.
const BUSY: u64 = 64;
/// The number of calls at once while groups are created.
const CREATING: u64 = 32;

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    const IS_QUICK: bool = true;

    type Command = String;
    type Response = u64;

    fn apply(&mut self, _: &Context, text: String) -> u64 {
        self.0 += text.len() as u64;
        self.0
    }
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let value = |flag| arguments.iter().position(|it| it == flag).map(|at| &arguments[at + 1..]);
    match (value("--host"), value("--groups"), value("--soak")) {
        (Some([id, parent, dir]), ..) => {
            let limits = value(soak::SMALL_LIMITS).map(|_| soak::limits()).unwrap_or_default();
            serve(id.parse()?, parent.parse()?, Path::new(dir), limits)
        }
        _ if !cfg!(target_os = "linux") => Ok(()),
        (_, Some([count, ..]), _) => measure(count.parse()?, Duration::from_secs(3)),
        (.., Some([rounds, groups, ..])) => soak::measure(soak::Work {
            rounds: rounds.parse()?,
            groups: groups.parse()?,
            commands: 10,
        }),
        _ if value("--bench").is_some() => measure(10_000, Duration::from_secs(3)),
        // `cargo test` checks that both work.
        _ => measure(BUSY + 6, Duration::from_millis(30))
            .and_then(|()| soak::measure(soak::Work { rounds: 1, groups: 2, commands: 1 })),
    }
}

fn measure(groups: u64, time: Duration) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let start = |id| Process::start(id, dir.path());
    let mut hosts = [start(1)?, start(2)?, start(3)?];
    hosts[0].ask(&format!("create 1 {BUSY}"))?;
    rest(&mut hosts)?;
    let load = |host: &mut Process, groups, callers| {
        host.ask(&format!("load {groups} {callers} {}", time.as_millis()))
    };
    let (one, all) = (load(&mut hosts[0], 1, 256)?, load(&mut hosts[0], BUSY, 256)?);
    println!("writes per second, 256 callers: {one} to one group, {all} to {BUSY} groups");
    let alone = load(&mut hosts[0], 1, 64)?;

    // Start again, so that the memory of the load does not count.
    drop(hosts);
    let mut hosts = [start(1)?, start(2)?, start(3)?];
    rest(&mut hosts)?;
    let before = hosts[1].usage()?;
    let began = Instant::now();
    hosts[0].ask(&format!("create {} {groups}", BUSY + 1))?;
    rest(&mut hosts)?;
    println!("{groups} groups are created and asleep after {:.2?}", began.elapsed());
    idle(&hosts[1], &before, groups, 4 * time)?;
    let beside = load(&mut hosts[0], 1, 64)?;
    println!("writes per second, 64 callers, one group: {alone} alone, {beside} beside the others");

    let led = hosts[2].ask("leads")?;
    for signal in ["STOP", "KILL"] {
        hosts[2].ask(&format!("lead {led}"))?;
        rest(&mut hosts)?;
        let began = Instant::now();
        hosts[2].signal(signal)?;
        hosts[0].ask("led-without 3")?;
        println!(
            "the {led} groups of a host are led again {:.2?} after SIG{signal}",
            began.elapsed()
        );
        hosts[2].child.kill()?;
        hosts[2].child.wait()?;
        hosts[2] = start(3)?;
    }
    rest(&mut hosts)?;
    drop(hosts);
    let began = Instant::now();
    let mut hosts = [start(1)?, start(2)?, start(3)?];
    hosts[0].ask("led-without 0")?;
    println!("after a restart of all hosts, all groups are led in {:.2?}", began.elapsed());
    rest(&mut hosts)?;
    println!("they are asleep after {:.2?}", began.elapsed());
    Ok(())
}

fn rest(hosts: &mut [Process]) -> Result<(), Failure> {
    hosts.iter_mut().try_for_each(|host| host.ask("rest").map(drop))
}

fn idle(host: &Process, empty: &Usage, groups: u64, time: Duration) -> Result<(), Failure> {
    let first = host.usage()?;
    std::thread::sleep(time);
    let Usage { cpu, written, resident, threads, descriptors, .. } = host.usage()?;
    let percent = 100.0 * (cpu - first.cpu).as_secs_f64() / time.as_secs_f64();
    let replica = resident.saturating_sub(empty.resident) as f64 / (groups - BUSY) as f64;
    let written = written - first.written;
    println!(
        "an idle host: {percent:.1} % of a core, {written} bytes written in {time:?}, {replica:.1} KiB \
         for each replica, {threads} threads, {descriptors} descriptors"
    );
    Ok(())
}

#[tokio::main]
async fn serve(id: u64, parent: u32, dir: &Path, limits: HostLimits) -> Result<(), Failure> {
    let builder = process::builder(id, parent, dir).host_limits(limits);
    let host =
        builder.start_host(Counter::default(), |group| group.start(Counter::default())).await?;
    process::answer(async |name, numbers| execute(&host, name, numbers).await).await
}

async fn execute(host: &Host<Counter>, name: &str, numbers: &[u64]) -> Result<u64, Failure> {
    let leader = |status: &kontiki::status::Status| status.leadership.leader;
    let mut tasks = JoinSet::<Result<u64, Failure>>::new();
    match (name, numbers) {
        ("create", &[first, last]) => {
            for start in first..first + CREATING {
                tasks.spawn(create(host.clone(), (start..=last).step_by(CREATING as usize)));
            }
        }
        ("load", &[groups, callers, millis]) => {
            for caller in 0..callers {
                let node = host.open(GroupId(1 + caller % groups)).await?;
                tasks.spawn(write(node, Duration::from_millis(millis)));
            }
            let writes: u64 = tasks.join_all().await.into_iter().sum::<Result<_, _>>()?;
            return Ok(writes * 1000 / millis);
        }
        ("execute", &[first, last, commands]) => {
            return soak::execute(host, first..=last, commands).await;
        }
        ("remove", &[first, last]) => return soak::remove(host, first, last).await,
        ("rest", []) => loop {
            let groups = host.groups().await?;
            if groups.iter().all(|it| it.is_asleep && it.status.as_ref().and_then(leader).is_some())
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        },
        ("leads", []) => return leads(host).await,
        ("lead", &[count]) => {
            while leads(host).await? < count {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        ("led-without", &[lost]) => {
            for group in host.groups().await? {
                let mut leadership = host.open::<Counter>(group.id).await?.leadership();
                leadership.wait_for(|now| now.leader.is_some_and(|id| id.get() != lost)).await;
            }
        }
        _ => return Err(format!("unknown line {name}").into()),
    }
    tasks.join_all().await.into_iter().sum()
}

async fn leads(host: &Host<Counter>) -> Result<u64, Failure> {
    let groups = host.groups().await?;
    let leaders = groups.iter().filter_map(|it| it.status.as_ref()?.leadership.leader);
    Ok(leaders.filter(|id| *id == host.id()).count() as u64)
}

async fn create(host: Host<Counter>, groups: impl Iterator<Item = u64>) -> Result<u64, Failure> {
    for group in groups.map(GroupId) {
        host.create(group, [1, 2, 3], "").await?;
        if group.0 <= BUSY {
            host.prefer_leader(group, 1).await?;
        }
    }
    Ok(0)
}

/// Writes 16 bytes at a time. Returns the number of writes in `time`, after a third of it to warm up.
async fn write(node: Node<Counter>, time: Duration) -> Result<u64, Failure> {
    let first = Instant::now() + time / 3;
    let mut count = 0;
    loop {
        node.execute("sixteen bytes...".to_owned()).await?;
        match Instant::now().checked_duration_since(first) {
            Some(elapsed) if elapsed >= time => return Ok(count),
            elapsed => count += u64::from(elapsed.is_some()),
        }
    }
}
