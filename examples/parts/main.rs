//! cargo run --example parts
//!
//! Three groups: on a log of their own, on a transport of their own, and on both. The parts first pass
//! the conformance suites. In each group, one node stops, misses some commands, and catches up from a
//! snapshot.

mod conformance;
mod log;
mod network;
mod snapshots;

use std::error::Error;
use std::time::Duration;

use kontiki::{App, Builder, Context, Node};
use serde::{Deserialize, Serialize};

use log::MemoryLog;
use network::Network;

const MEMBERS: [(u64, &str); 3] =
    [(1, "127.0.0.1:7461"), (2, "127.0.0.1:7462"), (3, "127.0.0.1:7463")];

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

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tokio::task::block_in_place(conformance::check)?;

    run_group("own log", |builder| with_log(builder, MemoryLog::default())).await?;
    let network = Network::default();
    run_group("own transport", |builder| with_transport(builder, network.clone())).await?;
    let network = Network::default();
    let both = |builder| with_transport(with_log(builder, MemoryLog::default()), network.clone());
    run_group("both", both).await
}

fn with_log(builder: Builder, log: MemoryLog) -> Builder {
    builder.log(move || Ok(log.clone()))
}

fn with_transport(builder: Builder, network: Network) -> Builder {
    builder.transport(move |endpoint| Ok(network.connect(endpoint)))
}

async fn run_group(name: &str, plug: impl Fn(Builder) -> Builder) -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let builders = MEMBERS.map(|(id, _)| {
        let builder = Node::builder(id).members(MEMBERS).data_dir(dir.path().join(id.to_string()));
        // Compact the log early, so that a node that was down needs a snapshot.
        plug(builder).snapshot_entries(10).log_retention(Duration::ZERO)
    });
    let start = |number: usize| builders[number].clone().start(Sum::default());
    let first = start(0).await?;
    let second = start(1).await?;
    let third = start(2).await?;
    third.execute(1).await?;

    third.shutdown().await;
    for amount in 2..=100 {
        first.execute(amount).await?;
    }
    let third = start(2).await?;
    println!("{name}: node 3 reads {} after its restart", third.read(|sum| sum.0).await?);

    for node in [first, second, third] {
        node.shutdown().await;
    }
    Ok(())
}
