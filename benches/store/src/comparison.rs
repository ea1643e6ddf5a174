//! Shared parts of the benchmarks that compare Kontiki with etcd. They measure one cluster of three
//! nodes after the other, on the same ports and with the same clients, and print one table.
//!
//! The clients share the machine with the cluster, so all latencies include their own time. The
//! null server is excluded, because it has neither leases nor watches.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kontiki_client::{Client, ClientUrl, Options, Timeouts};
use serde::Serialize;
use tonic::transport::Channel;

use super::resources;
use super::system::{Kind, NODES, Setup, System, Transport, Workplace, or_temporary};
use kontiki_harness::ports::free_base;
use kontiki_server::cli::{Failure, Table, block_on, stop_requested};

/// Time limit for a connection.
const DIAL_MAX: Duration = Duration::from_secs(5);
const TIMEOUTS: Timeouts =
    Timeouts { dial: Duration::from_secs(1), command: Duration::from_secs(30) };

#[derive(Args)]
pub(super) struct ComparisonArgs {
    /// Systems to measure
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', default_value = "etcd,kontiki")]
    systems: Vec<Kind>,
    /// Path of the etcd binary
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    etcd: PathBuf,
    /// Directory for the data, on the disk to measure [default: the system's temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// First client port of each system [default: a free port]
    #[arg(long, value_name = "PORT", default_value_t = free_base(), hide_default_value = true)]
    base_port: u16,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
}

impl ComparisonArgs {
    /// Returns the settings of a cluster without TLS.
    pub(super) fn setup(&self) -> Setup {
        let (etcd, base_port) = (self.etcd.clone(), self.base_port);
        Setup {
            etcd,
            nodes: NODES,
            base_port,
            value_bytes: 0,
            transport: Transport::Plain,
            flags: Vec::new(),
        }
    }

    /// Fails if there is not enough disk space for the data.
    pub(super) fn require_space(&self, bytes: u64) -> Result<(), Failure> {
        resources::require_space(&or_temporary(self.dir.as_deref()), bytes)
    }
}

/// The result for one system.
pub(super) trait Outcome: Serialize {
    /// Formats the results of all systems.
    fn table(results: &[Self]) -> Table
    where
        Self: Sized;

    /// Returns `true` if the store kept all its guarantees.
    fn has_passed(&self) -> bool;
}

/// A system that is ready.
pub(super) struct Running {
    pub(super) kind: Kind,
    pub(super) system: System,
    /// The endpoints, starting with the leader's.
    pub(super) endpoints: Vec<ClientUrl>,
}

impl Running {
    /// Returns a client for all nodes that starts with the leader.
    pub(super) fn client(&self) -> Client {
        Client::new(self.endpoints.clone(), TIMEOUTS)
    }

    /// Returns clients that start with different nodes, to spread the load.
    pub(super) fn clients(&self, count: usize) -> Vec<Client> {
        let client = |number: usize| {
            let mut endpoints = self.endpoints.clone();
            let first = number % endpoints.len();
            endpoints.rotate_left(first);
            Client::new(endpoints, TIMEOUTS)
        };
        (0..count).map(client).collect()
    }

    /// Opens connections, spread over the nodes and starting with the leader.
    pub(super) async fn connect(&self, count: usize) -> Result<Vec<Channel>, Failure> {
        let mut channels = Vec::with_capacity(count);
        for endpoint in self.endpoints.iter().cycle().take(count) {
            channels.push(dial(endpoint).await?);
        }
        Ok(channels)
    }
}

/// Opens a connection to one node.
pub(super) async fn dial(endpoint: &ClientUrl) -> Result<Channel, Failure> {
    let connected = Options::from(Timeouts { dial: DIAL_MAX, ..TIMEOUTS }).connect(endpoint).await;
    connected.map_err(|error| Failure::new(format!("cannot connect to {endpoint}: {error}")))
}

/// Measures each system and prints the results. The exit code is 1 if a store broke a guarantee.
pub(super) fn run<T: Outcome>(
    args: &ComparisonArgs,
    measure: impl AsyncFn(&mut Running) -> Result<T, Failure>,
) -> Result<ExitCode, Failure> {
    run_with(args, &[args.setup()], measure)
}

/// Does the same as [`run`], with each of these settings.
pub(super) fn run_with<T: Outcome>(
    args: &ComparisonArgs,
    setups: &[Setup],
    measure: impl AsyncFn(&mut Running) -> Result<T, Failure>,
) -> Result<ExitCode, Failure> {
    if args.systems.contains(&Kind::Null) {
        return Err(Failure::usage(
            "the null server has no sessions, leases or watches; choose other --systems",
        ));
    }
    let measure_all = async {
        let mut results = Vec::new();
        let each = |&kind| setups.iter().map(move |setup| (kind, setup));
        for (kind, setup) in args.systems.iter().flat_map(each) {
            // Dropped after each system, to delete its data.
            let place = Workplace::open(args.dir.as_deref())?;
            let mut system = System::start(kind, setup, place.path()).await?;
            let endpoints = system.wait_until_ready().await?;
            let mut running = Running { kind, system, endpoints };
            results.push(measure(&mut running).await?);
            running.system.stop().await;
        }
        Ok(results)
    };
    let results = block_on(async {
        tokio::select! {
            results = measure_all => results,
            // Dropping the system kills its processes.
            () = stop_requested() => Err(Failure::new("interrupted")),
        }
    })??;
    if args.json {
        println!("{}", serde_json::to_string_pretty(&results).map_err(Failure::new)?);
    } else {
        print!("{}", T::table(&results).markdown());
    }
    Ok(ExitCode::from(u8::from(!results.iter().all(T::has_passed))))
}
