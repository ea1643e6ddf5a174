//! `kontiki-bench compare`: measures etcd, Kontiki and the null server with the same load, ports
//! and timeouts, and prints one Markdown table: throughput, latency, CPU time, failover and memory.
//!
//! Only one system runs at a time. Each round measures all of them, so that other load on the
//! machine affects all equally. The table shows the median of the rounds.

mod failover;
mod table;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kontiki_client::{ClientUrl, Options};
use serde::Serialize;

use super::load::{self, Load, Mix};
use super::positive;
use super::report::Report;
use super::system::{Kind, NODES, Setup, System, Transport, Workplace};
use kontiki_harness::ports::free_base;
use kontiki_server::cli::{Failure, block_on, seconds, stop_requested};

/// Pause before the memory of an idle system is read.
const REST: Duration = Duration::from_secs(3);

#[derive(Args)]
pub(crate) struct CompareArgs {
    /// Path of etcd, or of another server that has its API and its flags
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    etcd: PathBuf,
    /// Systems to measure
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', default_value = "etcd,kontiki,null")]
    systems: Vec<Kind>,
    /// Directory for the data, on the disk to measure [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// First client port of each system [default: a free port]
    #[arg(long, value_name = "PORT", default_value_t = free_base(), hide_default_value = true)]
    base_port: u16,
    /// Seconds to measure each case
    #[arg(long, value_name = "S", default_value = "10", value_parser = seconds)]
    duration: Duration,
    /// Seconds to run each case before measuring
    #[arg(long, value_name = "S", default_value = "2", value_parser = seconds)]
    warmup: Duration,
    /// Number of rounds; the result is their median
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = positive)]
    rounds: usize,
    /// Number of times in each round that the leader is killed, shut down and frozen
    #[arg(long, value_name = "N", default_value_t = 3)]
    outages: usize,
    /// Maximum number of connections, spread over the nodes and starting with the leader
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = positive)]
    conns: usize,
    /// Size of each value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    value_size: usize,
    /// Number of different keys, chosen at random
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = positive)]
    key_space: usize,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
}

/// A row of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Case {
    name: &'static str,
    mix: Mix,
    clients: usize,
}

fn cases() -> [Case; 4] {
    let (put, get) = (Mix::puts(), Mix::gets());
    [
        Case { name: "put", mix: put, clients: 1 },
        Case { name: "put", mix: put, clients: 64 },
        Case { name: "put", mix: put, clients: 256 },
        Case { name: "linearizable get", mix: get, clients: 64 },
    ]
}

/// The result for one system.
#[derive(Debug, Serialize)]
struct Measured {
    kind: Kind,
    version: String,
    /// The memory of the largest process, in bytes.
    rss_at_rest: u64,
    rss_after: u64,
    /// The same at the end of each case.
    rss_of_cases: Vec<u64>,
    /// One report per case.
    reports: Vec<Report>,
    /// One gap per outage of the leader.
    gaps: Vec<failover::Gap>,
}

pub(super) fn run(args: CompareArgs) -> Result<ExitCode, Failure> {
    let place = Workplace::open(args.dir.as_deref())?;
    let mut kinds = args.systems.clone();
    kinds.sort_unstable();
    kinds.dedup();

    let rounds = block_on(async {
        tokio::select! {
            rounds = measure_all(&kinds, &args, place.path()) => rounds,
            // Dropping the system kills its processes.
            () = stop_requested() => Err(Failure::new("interrupted")),
        }
    })??;
    let results: Vec<Measured> = rounds.into_iter().map(Measured::median).collect();
    if args.json {
        println!("{}", serde_json::to_string_pretty(&results).map_err(Failure::new)?);
    } else {
        print!("{}", table::markdown(&results));
        println!("\n{}", conditions(&args, &results, &place.file_system));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the results of all rounds for each system.
async fn measure_all(
    kinds: &[Kind],
    args: &CompareArgs,
    dir: &Path,
) -> Result<Vec<Vec<Measured>>, Failure> {
    let mut rounds: Vec<Vec<Measured>> = kinds.iter().map(|_| Vec::new()).collect();
    for round in 1..=args.rounds {
        for (&kind, measured) in kinds.iter().zip(&mut rounds) {
            let dir = dir.join(round.to_string());
            eprintln!("{kind:?}: round {round} of {}", args.rounds);
            measured.push(measure(kind, args, &dir).await?);
        }
    }
    Ok(rounds)
}

async fn measure(kind: Kind, args: &CompareArgs, dir: &Path) -> Result<Measured, Failure> {
    let setup = Setup {
        nodes: NODES,
        etcd: args.etcd.clone(),
        base_port: args.base_port,
        value_bytes: args.value_size,
        transport: Transport::Plain,
        flags: Vec::new(),
    };
    let mut system = System::start(kind, &setup, dir).await?;
    let endpoints = system.wait_until_ready().await?;
    tokio::time::sleep(REST).await;
    let rss_at_rest = system.rss_max();
    let mut reports = Vec::new();
    let mut rss_of_cases = Vec::new();
    for case in cases() {
        let load = load_of(case, args, &endpoints, system.processes());
        let run = tokio::task::spawn_blocking(move || load::run(&load));
        let report = run.await.map_err(Failure::new)??;
        rss_of_cases.push(system.rss_max());
        eprintln!(
            "{kind:?}: {}, {} clients: {:.0} op/s, p50 {:.2} ms, p99 {:.2} ms, \
             {:.0} µs of CPU time{}",
            case.name,
            case.clients,
            report.throughput,
            report.latency_ms.p50,
            report.latency_ms.p99,
            report.cpu_us,
            if report.errors.is_empty() { "" } else { ", with errors" }
        );
        reports.push(report);
    }
    let rss_after = system.rss_max();
    let gaps = match kind {
        Kind::Null => Vec::new(),
        Kind::Etcd | Kind::Kontiki => failover::gaps(&mut system, args.outages).await?,
    };
    let version = system.version();
    system.stop().await;
    Ok(Measured { kind, version, rss_at_rest, rss_after, rss_of_cases, reports, gaps })
}

fn load_of(case: Case, args: &CompareArgs, endpoints: &[ClientUrl], processes: Vec<u32>) -> Load {
    Load {
        endpoints: endpoints.to_vec(),
        options: Options::default(),
        mix: case.mix,
        clients: case.clients,
        connections: args.conns.min(case.clients),
        value_bytes: args.value_size,
        key_space: args.key_space as u64,
        fill: case.mix.read_percent > 0,
        warmup: args.warmup,
        duration: args.duration,
        workers: 1,
        progress: false,
        processes,
    }
}

impl Measured {
    /// Returns the median report of each case, all gaps, and the maximum memory.
    fn median(rounds: Vec<Self>) -> Self {
        let reports = (0..cases().len()).map(|case| {
            let mut reports: Vec<_> = rounds.iter().map(|round| &round.reports[case]).collect();
            reports.sort_by(|a, b| a.throughput.total_cmp(&b.throughput));
            reports[reports.len() / 2].clone()
        });
        let most = |bytes: &dyn Fn(&Self) -> u64| rounds.iter().map(bytes).max().unwrap_or(0);
        Self {
            kind: rounds[0].kind,
            version: rounds[0].version.clone(),
            rss_at_rest: most(&|round| round.rss_at_rest),
            rss_after: most(&|round| round.rss_after),
            rss_of_cases: (0..cases().len()).map(|at| most(&|it| it.rss_of_cases[at])).collect(),
            reports: reports.collect(),
            gaps: rounds.iter().flat_map(|round| &round.gaps).copied().collect(),
        }
    }
}

/// Describes the conditions of the measurement.
fn conditions(args: &CompareArgs, results: &[Measured], file_system: &str) -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let versions: Vec<_> = results.iter().map(|result| result.version.as_str()).collect();
    format!(
        "{}; {cores} cores shared with the load generator, {file_system}, heartbeat 100 ms, \
         election timeout 1000 ms; values of {} bytes, {} keys at random, up to {} connections \
         spread over the nodes (one client: the leader), {} s a case, median of {} rounds.",
        versions.join(", "),
        args.value_size,
        args.key_space,
        args.conns,
        args.duration.as_secs_f64(),
        args.rounds
    )
}
