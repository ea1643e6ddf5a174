//! Measures an `App` with a large state: how long commands wait for snapshots, the memory of the
//! node, and the time of a restart. Run it with `cargo bench --bench state`, on Linux. Set
//! `BENCH_DIR` to a directory on the disk to measure; the default is the temporary directory.
//!
//! Each row is one node in a process of its own. Its state is a persistent map with values of 1,000
//! bytes. One caller overwrites random values while three snapshots are taken.

use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::time::{Duration, Instant};

use kontiki::{App, Context, Node};
use kontiki_benchkit::Table;
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error>;

const VALUE_BYTES: usize = 1000;
const SNAPSHOTS: usize = 3;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Map<const HAS_COPY: bool> {
    values: RedBlackTreeMapSync<u64, String>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Fill(u64),
    Put(u64, String),
}

impl<const HAS_COPY: bool> App for Map<HAS_COPY> {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _: &Context, command: Command) {
        match command {
            Command::Fill(count) => {
                (0..count).for_each(|key| self.values.insert_mut(key, value(key)))
            }
            Command::Put(key, value) => self.values.insert_mut(key, value),
        }
    }

    fn cheap_copy(&self) -> Option<Self> {
        HAS_COPY.then(|| self.clone())
    }
}

fn value(key: u64) -> String {
    format!("{key:x>VALUE_BYTES$}")
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [flag, step, count, dir] = &arguments[..]
        && flag == "--step"
    {
        let (count, dir) = (count.parse()?, Path::new(dir));
        let runtime = tokio::runtime::Runtime::new()?;
        match step.as_str() {
            "alone" => alone(count)?,
            "with" => runtime.block_on(node::<true>(count, dir))?,
            _ => runtime.block_on(node::<false>(count, dir))?,
        }
        return Ok(());
    }
    if !cfg!(target_os = "linux") {
        return Ok(());
    }
    let is_bench = arguments.iter().any(|argument| argument == "--bench");
    let base = std::env::var_os("BENCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let mut table = Table::new([
        "state MB",
        "cheap copy",
        "commands",
        "longest wait ms",
        "snapshot s",
        "restart s",
        "peak MB",
        "peak/state's own",
    ]);
    for count in if is_bench { &[100_000, 1_000_000][..] } else { &[1000] } {
        for copy in ["with", "without"] {
            let dir = tempfile::tempdir_in(&base)?;
            let run = |step| measure(step, *count, dir.path());
            let (own, first, second) = (run("alone")?, run(copy)?, run(copy)?);
            let ([own_mb], [commands, wait, snapshot, _, first_mb], [.., restart, second_mb]) =
                (&own[..], &first[..], &second[..])
            else {
                return Err("a step has failed".into());
            };
            let peak_mb = first_mb.max(*second_mb);
            table.row([
                (count * VALUE_BYTES as u64 / 1_000_000).to_string(),
                copy.to_owned(),
                commands.to_string(),
                format!("{:.0}", wait * 1000.0),
                format!("{snapshot:.1}"),
                format!("{restart:.1}"),
                format!("{peak_mb:.0}"),
                format!("{:.2}", peak_mb / own_mb),
            ]);
        }
    }
    println!("{table}");
    Ok(())
}

/// Runs a step in another process, and returns the numbers that it prints.
fn measure(step: &str, count: u64, dir: &Path) -> Result<Vec<f64>, Failure> {
    let mut process = Process::new(std::env::current_exe()?);
    let output = process.args(["--step", step, &count.to_string()]).arg(dir).output()?;
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr)?.into());
    }
    Ok(String::from_utf8(output.stdout)?
        .split_whitespace()
        .map(str::parse)
        .collect::<Result<_, _>>()?)
}

/// Prints the memory of the state without a node.
fn alone(count: u64) -> Result<(), Failure> {
    let mut map = Map::<false>::default();
    map.apply(&Context::default(), Command::Fill(count));
    println!("{}", peak_mb()?);
    Ok(())
}

/// Starts a node. If its state is empty, fills it and takes snapshots under load.
async fn node<const HAS_COPY: bool>(count: u64, dir: &Path) -> Result<(), Failure> {
    let started = Instant::now();
    let builder = Node::builder(1).data_dir(dir).call_timeout(Duration::from_secs(600));
    let node = builder.start(Map::<HAS_COPY>::default()).await?;
    let is_empty = node.read(|map| map.values.is_empty()).await?;
    let restart = started.elapsed();
    let (mut commands, mut wait, mut snapshot) = (0_u64, Duration::ZERO, Duration::ZERO);
    if is_empty {
        node.execute(Command::Fill(count)).await?;
        let taker = node.clone();
        let snapshots = tokio::spawn(async move {
            let started = Instant::now();
            for _ in 0..SNAPSHOTS {
                while taker.snapshot().await.is_err() {} // Nothing was applied since the last one.
            }
            started.elapsed() / SNAPSHOTS as u32
        });
        while !snapshots.is_finished() {
            let (key, started) = (rand::random_range(0..count), Instant::now());
            node.execute(Command::Put(key, value(commands))).await?;
            wait = wait.max(started.elapsed());
            commands += 1;
        }
        snapshot = snapshots.await?;
    }
    node.shutdown().await;
    let [wait, snapshot, restart] = [wait, snapshot, restart].map(|time| time.as_secs_f64());
    println!("{commands} {wait} {snapshot} {restart} {}", peak_mb()?);
    Ok(())
}

/// Returns the peak resident memory of this process.
fn peak_mb() -> Result<f64, Failure> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("no VmHWM")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1024.0 / 1e6)
}
