//! A replicated counter on the core, the log and the transport, without the engine.
//! docs/embed/own-loop.md shows how to run it, and explains its loop.
//!
//! ```text
//!   clients ────┐                ┌──▶ transport: messages and snapshots
//!   transport ──┼──▶ node ───────┼──▶ disk:      writes and syncs the log
//!   results ────┘   (the core)   └──▶ counter:   applies commands, serves reads
//! ```
//! The disk and the counter have threads of their own, so the core never waits for them.

mod clients;
mod counter;
mod disk;
mod node;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use kontiki_core::{Config, Instant, Membership, NodeId, Raft};
use kontiki_grpc::{ClusterId, CoreTransport};
use kontiki_storage::{AppliedState, Identity, Options, Wal};
use tokio::net::TcpListener;

type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T = ()> = std::result::Result<T, Error>;

const USAGE: &str = "usage: own-loop serve DIRECTORY ID CLIENT_ADDRESS [--join] ID=PEER_ADDRESS...
       own-loop ask CLIENT_ADDRESS REQUEST";
/// Give each of your groups another id, so that their nodes refuse each other.
const CLUSTER_ID: u64 = 7;

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match &words[..] {
        ["serve", dir, id, address, rest @ ..] => serve(dir.as_ref(), id, address, rest).await,
        ["ask", address, request @ ..] => clients::ask(address, &request.join(" ")).await,
        _ => Err(USAGE.into()),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

/// Runs a node until it must stop. Killing the process at any time is safe.
async fn serve(dir: &Path, id: &str, client_address: &str, rest: &[&str]) -> Result {
    let id = parse_id(id)?;
    let peers = parse_peers(rest.iter().filter(|word| **word != "--join"))?;
    let address =
        peers.get(&id).ok_or(format!("node {id:#} has no peer address; add {id:#}=HOST:PORT"))?;
    let peer_listener = listen(address).await?;
    let client_listener = listen(client_address).await?;
    let founders = if rest.contains(&"--join") {
        Membership::unknown()
    } else {
        Membership::founded(peers.iter().map(|(id, address)| (*id, address.as_str())))
            .ok_or(USAGE)?
    };

    // A new disk gets a new incarnation, by which the other members notice that the old one is lost.
    let new = Identity { cluster_id: CLUSTER_ID, node_id: id, incarnation: random() };
    let options = Options::default();
    let (wal, recovered) = if Wal::exists(dir, &options)? {
        Wal::open(dir, new.owner(), &options)?
    } else {
        Wal::create(dir, new, &founders, &options)?
    };
    let (counter, saved) = AppliedState::start(&wal, recovered);
    // Each snapshot empties the log, so that even a short run sends snapshots. Keep the default.
    let config = Config { log_retention: Duration::ZERO, ..Config::new(id) };
    let raft = Raft::restore(config, saved, random(), Instant(0))?;
    // These settings neither encrypt nor authenticate the connections.
    let (cluster, network) = (ClusterId(CLUSTER_ID), kontiki_grpc::Config::default());
    let transport =
        CoreTransport::start(&raft, cluster, network, &peers, peer_listener, wal.snapshots())?;

    if raft.membership().members().is_empty() {
        tracing::info!("this node is in no group yet, and waits until a member adds it");
    }
    node::run(raft, transport, wal, counter, clients::start(client_listener)).await
}

async fn listen(address: &str) -> Result<TcpListener> {
    let listener = TcpListener::bind(address).await;
    Ok(listener.map_err(|error| format!("cannot listen at {address}: {error}"))?)
}

fn parse_id(word: &str) -> Result<NodeId> {
    let id = word.parse().ok().and_then(NodeId::new);
    Ok(id.ok_or_else(|| format!("`{word}` is no node id; use a number from 1"))?)
}

fn parse_peers<'a>(words: impl Iterator<Item = &'a &'a str>) -> Result<BTreeMap<NodeId, String>> {
    let mut peers = BTreeMap::new();
    for word in words {
        let (id, address) = parse_peer(word)?;
        if peers.insert(id, address).is_some() {
            return Err(format!("node {id:#} is listed twice; give each node its own id").into());
        }
    }
    Ok(peers)
}

/// Parses `ID=HOST:PORT`. The address is checked here, because the log keeps it.
fn parse_peer(word: &str) -> Result<(NodeId, String)> {
    let port = word.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    match word.split_once('=').filter(|_| port.is_some()) {
        Some((id, address)) => Ok((parse_id(id)?, address.to_owned())),
        None => Err(format!("`{word}` is no peer; write ID=HOST:PORT").into()),
    }
}

/// Returns a random number other than zero.
fn random() -> u64 {
    RandomState::new().hash_one(0) | 1
}
