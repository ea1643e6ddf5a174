//! cargo run --example parts
//!
//! Three nodes on a log, a snapshot store and a transport of their own, without files or sockets.
//! The parts first pass the conformance suites. Then one node stops, misses some commands, and
//! catches up from a snapshot.

mod conformance;
mod log;
mod network;
mod snapshots;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use kontiki::machine::{self, Config, Parts, StateMachine};
use kontiki::membership::Membership;
use kontiki::{App, Context, Node, NodeId, StartError};
use serde::{Deserialize, Serialize};

use log::MemoryLog;
use network::Network;
use snapshots::MemorySnapshots;

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl App for Sum {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> u64 {
        self.0 = self.0.wrapping_add(amount);
        self.0
    }
}

/// The storage of a node. It outlives the node, but not the process.
struct Disk {
    id: NodeId,
    log: MemoryLog,
    snapshots: MemorySnapshots,
}

fn main() -> Result<(), Box<dyn Error>> {
    conformance::check()?;
    tokio::runtime::Runtime::new()?.block_on(run_group())
}

async fn run_group() -> Result<(), Box<dyn Error>> {
    let ids = [1, 2, 3].map(|id| NodeId::new(id).expect("not zero"));
    let founders = Membership::new(ids).expect("three voters");
    let disks = ids.map(|id| Disk {
        id,
        log: MemoryLog::new(founders.clone()),
        snapshots: MemorySnapshots::default(),
    });
    let network = Network::default();
    let first = start(&disks[0], &network)?;
    let second = start(&disks[1], &network)?;
    let third = start(&disks[2], &network)?;
    println!("node 3 adds 1: {}", third.execute(1).await?);

    third.shutdown().await;
    for amount in 2..=100 {
        first.execute(amount).await?;
    }
    let third = start(&disks[2], &network)?;
    println!("node 3 reads after its restart: {}", third.read(|sum| sum.0).await?);

    for node in [first, second, third] {
        node.shutdown().await;
    }
    Ok(())
}

/// Starts or restarts the node that owns `disk`.
fn start(disk: &Disk, network: &Network) -> Result<Node<Sum>, StartError> {
    let mut config = Config::new(kontiki_core::Config::new(disk.id));
    // Compact the log early, so that a node that was down needs a snapshot.
    config.snapshot_entries = 10;
    config.raft.log_retention = Duration::ZERO;

    let (link, inbox) = network.connect(disk.id, disk.snapshots.clone());
    Node::start_with(Sum::default(), |machine| {
        let saved = disk.log.recover(machine.applied());
        let parts = Parts {
            store: disk.log.clone(),
            snapshots: Arc::new(disk.snapshots.clone()),
            transport: Arc::new(link),
            inbox,
            machine,
        };
        machine::start(config, saved, parts)
    })
}
