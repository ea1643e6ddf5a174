//! A node of openraft. Variants: `counter`, `orders` and `documents` have a synced log and TCP, and `memory` is three
//! counters in one process. With `linger-` before the first three, the leader waits for further commands.

mod log;
mod machine;
mod memory;
mod network;
mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fmt, slice};

use bytes::Bytes;
use engines_load::{Error, Member, Program};
use openraft::async_runtime::WatchReceiver;
use openraft::network::NetSnapshot;
use openraft::storage::RaftLogStorage;
use openraft::{Config, RaftNetworkFactory, ReadPolicy, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::log::Log;
use crate::machine::{Machine, Response, Service};
use crate::network::Network;

openraft::declare_raft_types!(Types: D = Command, R = Response, Node = ());

type Raft = openraft::Raft<Types, Machine>;

const LINGER_PREFIX: &str = "linger-";

fn main() -> Result<(), Error> {
    let program = Program::start()?;
    let runtime = &program.runtime;
    let serve = |nodes: &[Node]| {
        if program.id == 1 {
            // The node that initializes the group leads it.
            runtime.block_on(nodes[0].raft.initialize(BTreeSet::from([1, 2, 3])))?;
        }
        program.serve(nodes)
    };
    let service = match program.variant.trim_start_matches(LINGER_PREFIX) {
        "memory" => return serve(runtime.block_on(memory::start())?),
        "counter" => Service::Counter,
        "orders" => Service::Orders,
        "documents" => Service::Documents,
        other => return Err(format!("unknown variant {other}").into()),
    };
    serve(slice::from_ref(&runtime.block_on(start_on_disk(&program, service))?))
}

async fn start_on_disk(program: &Program, service: Service) -> Result<Node, Error> {
    let listener = TcpListener::bind(&program.addresses[program.id as usize - 1]).await?;
    let network = Network { addresses: program.addresses.clone() };
    let log = Log::create(&program.dir.join("log"))?;
    let machine = Machine::new(service, Some(program.dir.clone()));
    // The shortest wait that can be set. It helps many callers, and slows down few.
    let linger_ms = program.variant.starts_with(LINGER_PREFIX).then_some(1);
    let node = Node::start(program.id, network, log, machine, linger_ms).await?;
    tokio::spawn(network::serve(listener, node.raft.clone()));
    Ok(node)
}

#[derive(Clone)]
struct Node {
    raft: Raft,
    service: Service,
    count: Arc<AtomicU64>,
}

impl Node {
    async fn start(
        id: u64,
        network: impl RaftNetworkFactory<Types, Network: NetSnapshot<Types, SnapshotData = Bytes>>,
        log: impl RaftLogStorage<Types>,
        machine: Machine,
        linger_ms: Option<u64>,
    ) -> Result<Self, Error> {
        let config = Config {
            heartbeat_interval: 100,
            election_timeout_min: 1000,
            election_timeout_max: 2000,
            // These two are from openraft's own benchmark.
            max_payload_entries: 1024,
            purge_batch_size: 1024,
            // As for Kontiki. The default is a snapshot every 5,000 entries.
            snapshot_policy: SnapshotPolicy::LogsSinceLast(100_000),
            max_in_snapshot_log_to_keep: 100_000,
            api_batch_linger_ms: linger_ms,
            ..Config::default()
        };
        let service = machine.service();
        let count = machine.count();
        let raft = Raft::new(id, Arc::new(config.validate()?), network, log, machine).await?;
        Ok(Self { raft, service, count })
    }
}

impl Member for Node {
    async fn write(&self, bytes: Bytes) -> Result<(), Error> {
        let command = match self.service {
            Service::Counter => bytes,
            Service::Orders => wire::encode(&engines_orders::Command::place(bytes.len()))?,
            Service::Documents => {
                wire::encode_named(&engines_documents::Document::new(bytes.len()), bytes.len())?
            }
        };
        Ok(self.raft.client_write(Command(command)).await.map(drop)?)
    }

    async fn read(&self) -> Result<u64, Error> {
        self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
        Ok(self.count.load(Relaxed))
    }

    async fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }
}

/// An encoded command. A struct would be cloned for each reader of the log, and encoded again for the
/// disk and for each follower.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Command(Bytes);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}
