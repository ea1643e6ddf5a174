//! A replicated counter on the core, the log and the transport, without the engine.
//! docs/embed/own-loop.md shows how to run it, and lists the duties of its loop.
//!
//! ```text
//!   clients ──┐                          ┌──▶ disk:    writes and syncs the log
//!   network ──┼──▶ inbox ──▶ node ───────┼──▶ counter: applies commands, serves reads
//!   results ──┘              (the core)  └──▶ short threads: load entries, save and send snapshots
//! ```
//! Each part has a thread of its own, so the core never waits for the disk or for the state.

mod clients;
mod counter;
mod disk;
mod network;
mod node;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::Duration;

use kontiki_core::{Config, Incarnation, Instant, LogStore, Membership, NodeId, Raft};
use kontiki_storage::{AppliedState, Identity, Options, Recovered, SnapshotError, Wal};

use crate::node::{Node, Parts};

type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T = ()> = std::result::Result<T, Error>;

const USAGE: &str = "usage: own-loop serve DIRECTORY ID CLIENT_ADDRESS [--join] ID=PEER_ADDRESS...
       own-loop ask CLIENT_ADDRESS REQUEST";
/// Give each of your groups another id, so that their nodes refuse each other.
const CLUSTER_ID: u64 = 7;
/// The number of inputs that may wait for the core. Further senders block.
const INBOX_CAPACITY: usize = 1024;

/// The command line of a node.
struct Settings {
    dir: PathBuf,
    id: NodeId,
    client_address: String,
    /// True if an empty node waits to be added. Otherwise the peers are the founders of the group.
    joins: bool,
    /// The addresses of this node and of the other members.
    peers: BTreeMap<NodeId, String>,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let result = match &words[..] {
        ["serve", rest @ ..] => parse_settings(rest).and_then(|settings| serve(&settings)),
        ["ask", address, request @ ..] => clients::ask(address, &request.join(" ")),
        _ => Err(USAGE.into()),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

/// Runs a node until it fails or is removed. Killing the process at any time is safe.
fn serve(settings: &Settings) -> Result {
    let (wal, recovered) = open_log(settings)?;
    let incarnation = Incarnation::new(wal.identity().incarnation).ok_or("the disk has no id")?;
    let config = Config {
        incarnation: Some(incarnation),
        // Each snapshot empties the log, so that even a short run sends snapshots. Keep the default.
        log_retention: Duration::ZERO,
        ..Config::new(settings.id)
    };
    let (counter, saved) = AppliedState::start(&wal, recovered);
    let raft = Raft::restore(config, saved, random(), Instant(0))?
        .with_knowledge(wal.knowledge())
        .counting_recorded_disks();

    let (inbox, inputs) = mpsc::sync_channel(INBOX_CAPACITY);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    // The transport starts tasks when the members change, so this thread stays in the runtime.
    let _context = runtime.enter();
    let parts = Parts {
        transport: network::start(&raft, &settings.peers, wal.snapshots(), &inbox)?,
        log: wal.reader(),
        snapshots: wal.snapshots(),
        disk: disk::start(wal, inbox.clone()),
        counter: counter::start(counter, inbox.clone()),
        inbox: inbox.clone(),
    };
    clients::start(&settings.client_address, inbox)?;
    eprintln!("node {:#} is serving at {}", settings.id, settings.client_address);
    if raft.membership().members().is_empty() {
        eprintln!("this node is in no group yet, and waits until a member adds it");
    }
    Node::new(raft, parts).run(&inputs)
}

fn open_log(settings: &Settings) -> Result<(Wal, Recovered)> {
    let options = Options::default();
    // A new disk gets a new incarnation, by which the other members notice that the old one is lost.
    let new = Identity { cluster_id: CLUSTER_ID, node_id: settings.id, incarnation: random() };
    if Wal::exists(&settings.dir, &options)? {
        let (wal, recovered) = Wal::open(&settings.dir, new.owner(), &options)?;
        for repair in &recovered.repairs {
            eprintln!("repaired the log: {repair}");
        }
        // Opening reads only the ends of a snapshot. If the rest is damaged, the log must be repaired
        // too, so that the leader sends the state again.
        if let Err(SnapshotError::Damaged(damage)) = wal.snapshots().verify(recovered.snapshot) {
            eprintln!("setting a snapshot aside: {damage}");
            wal.snapshots().set_aside(recovered.snapshot)?;
            wal.close()?;
            return open_log(settings);
        }
        return Ok((wal, recovered));
    }
    let founders = if settings.joins {
        Membership::unknown()
    } else {
        let peers = settings.peers.iter().map(|(id, address)| (*id, address.as_str()));
        Membership::founded(peers).ok_or("a group needs a founder")?
    };
    Ok(Wal::create(&settings.dir, new, &founders, &options)?)
}

fn parse_settings(words: &[&str]) -> Result<Settings> {
    let [dir, id, client_address, rest @ ..] = words else { return Err(USAGE.into()) };
    let id = parse_id(id)?;
    let joins = rest.contains(&"--join");
    let mut peers = BTreeMap::new();
    for word in rest.iter().filter(|word| **word != "--join") {
        let (peer, address) = parse_peer(word)?;
        if peers.insert(peer, address).is_some() {
            return Err(format!("node {peer:#} is listed twice; give each node its own id").into());
        }
    }
    if !peers.contains_key(&id) {
        return Err(format!("node {id:#} has no peer address; add {id:#}=HOST:PORT").into());
    }
    let client_address = (*client_address).to_owned();
    Ok(Settings { dir: dir.into(), id, client_address, joins, peers })
}

fn parse_id(word: &str) -> Result<NodeId> {
    let id = word.parse().ok().and_then(NodeId::new);
    Ok(id.ok_or_else(|| format!("`{word}` is no node id; use a number from 1"))?)
}

/// Parses `ID=HOST:PORT`. The address is checked here, because the log keeps it.
fn parse_peer(word: &str) -> Result<(NodeId, String)> {
    let has_port = |address: &str| {
        address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
    };
    match word.split_once('=') {
        Some((id, address)) if has_port(address) => Ok((parse_id(id)?, address.to_owned())),
        _ => Err(format!("`{word}` is no peer; write ID=HOST:PORT").into()),
    }
}

/// Returns a random number other than zero.
fn random() -> u64 {
    RandomState::new().hash_one(0) | 1
}
