//! A replicated key-value store: three processes, each with a gRPC API. Copy this package to begin
//! a service of your own, and correct the path of `kontiki` in its `Cargo.toml`.
//!
//! Start each node in a terminal of its own. The group begins when all three run:
//!
//! ```sh
//! cargo run -p kv -- serve 1
//! cargo run -p kv -- serve 2
//! cargo run -p kv -- serve 3
//! ```
//!
//! Then use it from a fourth one. One node may be down:
//!
//! ```sh
//! cargo run -p kv -- put greeting hello
//! cargo run -p kv -- get greeting
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use kontiki::{App, Builder, Context, Node, ReadError, Retry};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status};
use tracing_subscriber::filter::LevelFilter;

use api::kv_client::KvClient;
use api::kv_server::{Kv, KvServer};
use api::{GetRequest, GetResponse, SetRequest, SetResponse};

/// The types that `build.rs` generates from `proto/kv.proto`.
mod api {
    #![allow(missing_docs, unused_qualifications, clippy::all)]
    tonic::include_proto!("kv");
}

/// The time for which the client waits for a read, before it asks the next node.
const READ_TIME: Duration = Duration::from_secs(3);
/// The time for which it waits for a write. A running node reports the outcome earlier.
const WRITE_TIME: Duration = Duration::from_secs(10);

/// The replicated state. Every node has a copy.
#[derive(Default, Serialize, Deserialize)]
struct Store {
    values: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Set { key: String, value: Option<String> },
}

impl App for Store {
    type Command = Command;
    type Response = Option<String>;

    fn apply(&mut self, _: &Context, command: Command) -> Option<String> {
        match command {
            Command::Set { key, value: Some(value) } => self.values.insert(key, value),
            Command::Set { key, value: None } => self.values.remove(&key),
        }
    }
}

/// The API of one node. Any node serves any request.
struct Api {
    node: Node<Store>,
}

#[tonic::async_trait]
impl Kv for Api {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let key = request.into_inner().key;
        let value = self.node.read(|store| store.values.get(&key).cloned()).await;
        let value = value.map_err(|error: ReadError| Status::unavailable(error.to_string()))?;
        Ok(Response::new(GetResponse { value }))
    }

    async fn set(&self, request: Request<SetRequest>) -> Result<Response<SetResponse>, Status> {
        let SetRequest { key, value } = request.into_inner();
        let previous = self.node.execute(Command::Set { key, value }).await;
        let previous = previous.map_err(|error| match error.retry() {
            Retry::Later | Retry::Elsewhere => Status::unavailable(error.to_string()),
            _ => Status::unknown(error.to_string()),
        })?;
        Ok(Response::new(SetResponse { previous }))
    }
}

/// A replicated key-value store.
#[derive(Parser)]
struct Arguments {
    /// The address of each node for the other nodes, in the order of their ids
    #[arg(long, env = "KV_PEERS", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103")]
    peers: Vec<String>,
    /// The address of each node for clients, in the order of their ids
    #[arg(long, env = "KV_NODES", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203")]
    nodes: Vec<SocketAddr>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Run a node until Ctrl-C or SIGTERM
    Serve {
        /// The id of the node: 1, 2 or 3
        id: usize,
        /// The directory in which each node has a directory of its own
        #[arg(long, default_value = "kv-data")]
        data: PathBuf,
    },
    /// Store a value
    Put { key: String, value: String },
    /// Print a value
    Get { key: String },
    /// Remove a key
    Delete { key: String },
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Arguments::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: Arguments) -> Result<(), Box<dyn Error>> {
    let nodes = &arguments.nodes;
    match arguments.action {
        Action::Serve { id, data } => {
            let builder = Node::builder(id as u64)
                .members((1..).zip(&arguments.peers))
                .data_dir(data.join(id.to_string()))
                .rejoin();
            serve(id, builder, nodes).await?
        }
        Action::Put { key, value } => set(nodes, key, Some(value)).await?,
        Action::Get { key } => {
            let (found, _) = get(nodes, &key).await?;
            println!("{}", found.value.ok_or("there is no such key")?);
        }
        Action::Delete { key } => set(nodes, key, None).await?,
    }
    Ok(())
}

async fn serve(id: usize, builder: Builder, nodes: &[SocketAddr]) -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_max_level(LevelFilter::INFO).init();
    let address = id.checked_sub(1).and_then(|position| nodes.get(position));
    let address = *address.ok_or_else(|| format!("there is no node {id} in --nodes"))?;
    let incoming = TcpIncoming::bind(address).map_err(|error| format!("{address}: {error}"))?;
    let node = builder.start(Store::default()).await?;
    println!("node {id} is serving on {address}");

    let api = KvServer::new(Api { node: node.clone() });
    tokio::select! {
        served = Server::builder().add_service(api).serve_with_incoming(incoming) => served?,
        reason = node.stopped() => return Err(reason.into()),
        signal = stop_requested() => signal?,
    }
    // A leader hands over first, so the other nodes need not wait for an election.
    node.shutdown().await;
    Ok(())
}

/// Waits for Ctrl-C, or for the SIGTERM of a service manager.
async fn stop_requested() -> std::io::Result<()> {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminated = signal(SignalKind::terminate())?;
        tokio::select! {
            interrupted = tokio::signal::ctrl_c() => interrupted,
            _ = terminated.recv() => Ok(()),
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}

/// Writes through a node that has just answered a read. The write is sent only once, because a node
/// that falls silent may still execute it. To repeat requests, see `Node::execute_with_key`.
async fn set(
    nodes: &[SocketAddr],
    key: String,
    value: Option<String>,
) -> Result<(), Box<dyn Error>> {
    let (_, mut client) = get(nodes, &key).await?;
    match timeout(WRITE_TIME, client.set(SetRequest { key, value })).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(status)) => Err(format!("the write is not confirmed: {}", reason(&status)).into()),
        Err(_) => Err("the node does not answer; it may still execute the write".into()),
    }
}

/// Asks one node after the other for a value. Returns the first answer, and the client of that node.
async fn get(
    nodes: &[SocketAddr],
    key: &str,
) -> Result<(GetResponse, KvClient<Channel>), Box<dyn Error>> {
    let mut failures = BTreeMap::new();
    // An election may end during the first round.
    for node in nodes.iter().chain(nodes) {
        let attempt = async {
            let client = KvClient::connect(format!("http://{node}")).await;
            let mut client = client.map_err(|_| "it cannot be reached".to_owned())?;
            let found = client.get(GetRequest { key: key.to_owned() }).await;
            Ok((found.map_err(|status| reason(&status))?.into_inner(), client))
        };
        let late = |_| Err("it does not answer".to_owned());
        match timeout(READ_TIME, attempt).await.unwrap_or_else(late) {
            Ok(answer) => return Ok(answer),
            Err(reason) => failures.insert(node, reason),
        };
    }
    let advice = "two of the three must run; start them with `kv serve ID`";
    Err(format!("no node has answered: {failures:?}; {advice}").into())
}

fn reason(status: &Status) -> String {
    match status.message() {
        "" => status.code().to_string(),
        message => message.to_owned(),
    }
}
