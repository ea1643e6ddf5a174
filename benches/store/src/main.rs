//! `kontiki-bench`: measures stores with the etcd v3 API, and compares them.
//!
//! The load is a closed loop: each client sends its next request after the response to the last
//! one. The generator has its own minimal HTTP/2 client (`wire`), because it shares the machine
//! with the store. Keys are random, and values do not compress.
//!
//! The program starts itself as a node of this store (`serve`) and as a candidate (`elect`), so it
//! needs no other binary.

mod compare;
mod comparison;
mod fill;
mod handover;
mod leases;
mod load;
mod null;
mod report;
mod requests;
mod resources;
mod scale;
mod security;
mod sessions;
mod soak;
mod stats;
mod system;
mod watch;
mod wire;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use kontiki_client::{ClientUrl, Timeouts};

use kontiki_server::cli::{self, Access, Failure, seconds};
use load::{Load, Mix};

/// Measure Kontiki or any other store with the etcd v3 API
#[derive(Parser)]
#[command(name = "kontiki-bench", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Write random keys
    Put(LoadArgs),
    /// Read random keys
    Get(ReadArgs),
    /// Read and write random keys
    Mixed(MixedArgs),
    /// Run a server that answers without doing anything: the limit of the gRPC stack
    Null(null::NullArgs),
    /// Kill the leader of a cluster with many sessions; exit code 1 if a session is lost
    Sessions(sessions::SessionsArgs),
    /// Measure how fast `kontiki elect` and `etcdctl lock` pass the leadership on, on Kontiki and
    /// on etcd
    Handover(handover::HandoverArgs),
    /// Keep many leases alive, on Kontiki and on etcd; exit code 1 if a lease is lost
    Leases(leases::LeasesArgs),
    /// Measure watches, with many watchers of one key and many idle watches, on Kontiki and on
    /// etcd; exit code 1 if an event is missing or repeated
    Watch(watch::WatchArgs),
    /// Measure what TLS and users cost, on Kontiki and on etcd
    Security(security::SecurityArgs),
    /// Measure how a cluster with many gigabytes is compacted, defragmented, backed up, restarted
    /// and extended while clients write, on Kontiki and on etcd
    Scale(scale::ScaleArgs),
    /// Measure only how a new member receives many gigabytes, on Kontiki and on etcd
    CatchUp(scale::catch_up::CatchUpArgs),
    /// Replace keys, leases, watches and connections for a long time, on Kontiki and on etcd; exit
    /// code 1 if a request fails, or if disk, memory or descriptors do not level off
    Soak(soak::SoakArgs),
    /// Measure etcd, Kontiki and the null server, and print one table
    Compare(compare::CompareArgs),
}

#[derive(Args)]
struct LoadArgs {
    /// Endpoints of the store; connections are spread over them
    #[arg(
        long,
        env = "KONTIKI_ENDPOINTS",
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        default_value = "127.0.0.1:2379"
    )]
    endpoints: Vec<ClientUrl>,
    #[command(flatten)]
    access: Access,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = positive)]
    clients: usize,
    /// Number of connections that the clients share
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = positive)]
    conns: usize,
    /// Size of each value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    value_size: usize,
    /// Seconds to measure
    #[arg(long, value_name = "S", default_value = "10", value_parser = seconds)]
    duration: Duration,
    /// Seconds to run before measuring
    #[arg(long, value_name = "S", default_value_t = 1.0)]
    warmup: f64,
    /// Number of different keys (bench/0 to bench/N-1), chosen at random
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = positive)]
    key_space: usize,
    /// Threads of the load generator; use more than one only if the machine has spare cores
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = positive)]
    workers: usize,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Do not print progress
    #[arg(long)]
    quiet: bool,
}

#[derive(Args)]
struct ReadArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Read from the local state of the node, which may be stale
    #[arg(long)]
    serializable: bool,
    /// Write all keys before measuring
    #[arg(long)]
    fill: bool,
}

#[derive(Args)]
struct MixedArgs {
    #[command(flatten)]
    read: ReadArgs,
    /// Percentage of reads
    #[arg(long, value_name = "PERCENT", default_value_t = 80, value_parser = clap::value_parser!(u8).range(0..=100))]
    reads: u8,
}

/// The allocator of the `kontiki` binary, because this one also runs the nodes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    kontiki_server::allocator::release_memory_promptly();
    if let Some(code) = cli::run_as_node() {
        return code;
    }
    run(Cli::parse().command).unwrap_or_else(Failure::report)
}

fn run(command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Put(args) => measure(args, Mix::puts(), false),
        Command::Get(args) => {
            let mix = Mix { read_percent: 100, serializable: args.serializable };
            measure(args.load, mix, args.fill)
        }
        Command::Mixed(args) => {
            let serializable = args.read.serializable;
            let mix = Mix { read_percent: args.reads, serializable };
            measure(args.read.load, mix, args.read.fill)
        }
        Command::Null(args) => null::run(args),
        Command::Sessions(args) => sessions::run(&args),
        Command::Handover(args) => handover::run(&args),
        Command::Leases(args) => leases::run(&args),
        Command::Watch(args) => watch::run(&args),
        Command::Security(args) => security::run(&args),
        Command::Scale(args) => scale::run(&args),
        Command::CatchUp(args) => scale::catch_up::run(&args),
        Command::Soak(args) => soak::run(&args),
        Command::Compare(args) => compare::run(args),
    }
}

fn measure(args: LoadArgs, mix: Mix, fill: bool) -> Result<ExitCode, Failure> {
    let warmup = Duration::try_from_secs_f64(args.warmup)
        .map_err(|_| Failure::usage("--warmup: give a number of seconds"))?;
    let load = Load {
        endpoints: args.endpoints,
        options: args.access.options(Timeouts::default())?,
        mix,
        clients: args.clients,
        connections: args.conns.min(args.clients),
        value_bytes: args.value_size,
        key_space: args.key_space as u64,
        fill,
        warmup,
        duration: args.duration,
        workers: args.workers,
        progress: !args.quiet,
        processes: Vec::new(),
    };
    let report = load::run(&load)?;
    if args.json {
        println!("{}", report.json());
    } else {
        print!("{report}");
    }
    Ok(ExitCode::from(u8::from(report.operations == 0)))
}

fn positive(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number @ 1..) => Ok(number),
        _ => Err("give a whole number above zero".to_owned()),
    }
}
