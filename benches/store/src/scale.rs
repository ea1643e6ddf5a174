//! `kontiki-bench scale`: operates a cluster with many gigabytes while clients write at a fixed
//! rate.
//!
//! ```text
//! fill ─▶ rest ─▶ compact ─▶ defragment each node ─▶ back up ─▶ restart a node ─▶ replace it
//! ```
//! A fifth of the data are old versions, which the compaction deletes. The backup is received, but
//! not stored. The replaced node starts with an empty directory, as a new member.

pub(super) mod catch_up;
mod steady;

use std::iter::once;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use kontiki_client::proto::etcdserverpb::CompactionRequest;
use kontiki_client::{Client, ClientUrl};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use super::comparison::{self, ComparisonArgs, Outcome, Running};
use super::fill::fill;
use super::load::Mix;
use super::positive;
use super::requests::Requests;
use super::system::{NODES, Outage, Setup};
use super::wire::{Access, CallError, Connection, Rpc};
use kontiki_server::cli::{Align, Failure, Table, seconds};
use steady::{Phase, SteadyLoad, until_idle};

/// One of this many keys is written twice.
const OVERWRITTEN: usize = 4;
/// The disk space for the logs of all nodes.
const LOGS_BYTES: u64 = 3 << 30;
/// Time limit for each operation.
const OPERATION_MAX: Duration = Duration::from_secs(3600);
/// Pause between attempts to read from a node that starts.
const RETRY_AFTER: Duration = Duration::from_millis(5);

#[derive(Args)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    comparison: ComparisonArgs,
    /// Size of all values on each node, old versions included, in gigabytes
    #[arg(long = "gigabytes", value_name = "GB", default_value = "8", value_parser = gigabytes)]
    bytes: u64,
    /// Run one node instead of three, which needs much less disk space; no member is replaced
    #[arg(long)]
    single_node: bool,
    /// Size of each value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 4000, value_parser = positive)]
    value_size: usize,
    /// Writes per second during each operation
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
    /// Seconds to measure each operation at least
    #[arg(long, value_name = "S", default_value = "20", value_parser = seconds)]
    duration: Duration,
}

/// The result for one system.
#[derive(Debug, Serialize)]
struct Measured {
    version: String,
    keys: u64,
    /// Time for writing all values as fast as the cluster accepts them.
    fill_s: f64,
    phases: Vec<Phase>,
    /// Time from the start of a process until it answers a serializable read.
    restart_local_s: f64,
    /// The same for a linearizable read.
    restart_s: f64,
    /// The disk space of the largest node, in bytes.
    disk_filled: u64,
    disk_defragmented: u64,
}

pub(super) fn run(args: &ScaleArgs) -> Result<ExitCode, Failure> {
    args.comparison.require_space(space_bytes(args))?;
    let nodes = if args.single_node { 1 } else { NODES };
    let setup = Setup { nodes, flags: vec![quota(args.bytes)], ..args.comparison.setup() };
    comparison::run_with(&args.comparison, &[setup], async |running: &mut Running| {
        measure(running, args).await
    })
}

/// Returns the flag with a quota for these values. They need more space in pages and in merges.
fn quota(bytes: u64) -> String {
    format!("--quota-backend-bytes={}", bytes.saturating_mul(4) + (1 << 30))
}

/// Returns the disk space that is needed. A defragmentation needs a second copy of the values. Three
/// nodes need the most while a new member receives a snapshot.
fn space_bytes(args: &ScaleArgs) -> u64 {
    let copies = if args.single_node { 2 } else { 6 };
    args.bytes.saturating_mul(copies).saturating_add(LOGS_BYTES)
}

async fn measure(running: &mut Running, args: &ScaleArgs) -> Result<Measured, Failure> {
    let Running { kind, system, endpoints } = running;
    let client = Client::new(endpoints.clone(), system.options.clone());
    let client = client.with_command_timeout(OPERATION_MAX);
    let last = endpoints.last().ok_or_else(|| Failure::new("the cluster has no nodes"))?.clone();

    let keys = args.bytes / args.value_size as u64 * OVERWRITTEN as u64 / (OVERWRITTEN as u64 + 1);
    let keys = keys.max(1);
    eprintln!("{kind:?}: writing {keys} keys, and one of {OVERWRITTEN} again");
    let mut connections = Vec::with_capacity(endpoints.len());
    for endpoint in endpoints.iter() {
        connections.push(Connection::open(endpoint, &Access::default()).await.map_err(failed)?);
    }
    let started = Instant::now();
    fill(&connections, 0..keys, args.value_size).await?;
    fill(&connections, (0..keys).step_by(OVERWRITTEN), args.value_size).await?;
    let fill_s = started.elapsed().as_secs_f64();
    eprintln!("{kind:?}: filled in {fill_s:.0} s");

    if !args.single_node {
        connections.pop(); // The last node is replaced during the writes.
    }
    let requests = Requests::new(0, Mix::puts(), keys, args.value_size);
    let (rate, duration_min) = (args.rate, args.duration);
    let mut load = SteadyLoad { connections, requests, rate, duration_min, usual: None };
    until_idle(system).await;
    let disk_filled = system.disk_max();
    let mut phases = vec![load.during("normal operation", system, async { Ok(()) }).await?];
    phases.push(load.during("compaction", system, compact(&client)).await?);
    phases.push(load.during("defragmentation", system, defragment(&client)).await?);
    let disk_defragmented = system.disk_max();
    phases.push(load.during("backup", system, back_up(&client)).await?);

    system.fail(&last, Outage::Terminated).await?;
    system.recover(&last)?;
    let started = Instant::now();
    until_read(&last, 0, true).await?;
    let restart_local_s = started.elapsed().as_secs_f64();
    until_read(&last, 0, false).await?;
    let restart_s = started.elapsed().as_secs_f64();
    eprintln!("{kind:?}: restarted in {restart_s:.2} s");

    if !args.single_node {
        system.replace(&last).await?;
        phases.push(
            load.during("catch-up of a new member", system, until_read(&last, 0, false)).await?,
        );
    }
    Ok(Measured {
        version: system.version(),
        keys,
        fill_s,
        phases,
        restart_local_s,
        restart_s,
        disk_filled,
        disk_defragmented,
    })
}

/// Deletes all old versions, and waits until one node has removed them from its disk.
async fn compact(client: &Client) -> Result<(), Failure> {
    let revision = client.status().await?.header.map_or(0, |header| header.revision);
    client.compact(CompactionRequest { revision, physical: true }).await?;
    Ok(())
}

async fn defragment(client: &Client) -> Result<(), Failure> {
    for (_, node) in client.per_endpoint() {
        node.defragment().await?;
    }
    Ok(())
}

/// Receives a backup from the leader.
async fn back_up(client: &Client) -> Result<(), Failure> {
    let mut chunks = client.snapshot().await?;
    let mut remaining_bytes = u64::MAX;
    let failed = |reason: &str| Failure::new(format!("the backup is incomplete: {reason}"));
    while let Some(chunk) = chunks.message().await.map_err(|status| failed(status.message()))? {
        remaining_bytes = chunk.remaining_bytes;
    }
    if remaining_bytes == 0 { Ok(()) } else { Err(failed("the stream ended early")) }
}

/// Reads a key that exists until the node returns it. A linearizable read succeeds once the node has
/// applied everything.
async fn until_read(endpoint: &ClientUrl, key: u64, serializable: bool) -> Result<(), Failure> {
    let read = Requests::new(0, Mix { read_percent: 100, serializable }, 1, 0).range(key);
    let found = async || {
        let mut connection = Connection::open(endpoint, &Access::default()).await?;
        Ok::<_, CallError>(connection.call(Rpc::Range, read.clone()).await?.has_keys)
    };
    let until_found = async {
        while !matches!(found().await, Ok(true)) {
            sleep(RETRY_AFTER).await;
        }
    };
    let limited = timeout(OPERATION_MAX, until_found).await;
    limited.map_err(|_| Failure::new(format!("{endpoint} does not answer")))
}

fn failed(error: CallError) -> Failure {
    Failure::new(error.to_string())
}

fn gigabytes(text: &str) -> Result<u64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number < 1e6 => Ok((number * 1e9) as u64),
        _ => Err("expected a positive number of gigabytes".to_owned()),
    }
}

impl Outcome for Measured {
    fn table(results: &[Self]) -> Table {
        let versions = results.iter().map(|result| (&*result.version, Align::Right));
        let mut table = Table::new(once(("", Align::Left)).chain(versions));
        let mut row = |name: String, cell: &dyn Fn(&Self) -> String| {
            table.row(once(name).chain(results.iter().map(cell)));
        };
        row("writing all values, s".to_owned(), &|result| format!("{:.0}", result.fill_s));
        let phases: Vec<_> = results[0].phases.iter().map(|phase| phase.name).enumerate().collect();
        for &(at, name) in &phases {
            row(format!("puts during {name}: p50 / p99 / slowest, ms"), &|result| {
                result.phases[at].puts.to_string()
            });
        }
        for &(at, name) in &phases[1..] {
            row(format!("{name}, s"), &|result| format!("{:.1}", result.phases[at].seconds));
        }
        row("restart until a local / linearizable read, s".to_owned(), &|result| {
            format!("{:.2} / {:.2}", result.restart_local_s, result.restart_s)
        });
        row("memory of a node at rest / at most, MB".to_owned(), &|result| {
            let most = result.phases.iter().map(|phase| phase.memory_max).max().unwrap_or(0);
            let rest = result.phases[0].memory_max;
            format!("{:.0} / {:.0}", rest as f64 / 1e6, most as f64 / 1e6)
        });
        row("disk space of a node, then defragmented, GB".to_owned(), &|result| {
            let (filled, defragmented) = (result.disk_filled, result.disk_defragmented);
            format!("{:.2} / {:.2}", filled as f64 / 1e9, defragmented as f64 / 1e9)
        });
        table
    }

    /// Slow or failed writes are a result. An operation that fails ends the program.
    fn has_passed(&self) -> bool {
        true
    }
}
