//! cargo run -p kontiki-client --example elector -- host-1
//!
//! Elects a leader as Kubernetes does, with one record that the leader renews. SIGTERM and Ctrl-C
//! release it. Give each process its own name. Needs the store at `KONTIKI_ENDPOINTS`, or
//! `kontiki cluster`.

mod common;

use kontiki_client::concurrency::elector::{ElectorOptions, LeaderCallbacks};
use kontiki_client::concurrency::{LeaseElector, Token};
use tokio_util::sync::CancellationToken;

struct Worker;

impl LeaderCallbacks for Worker {
    fn on_started_leading(&mut self, token: Token, until: CancellationToken) {
        println!("started leading with token {token}");
        tokio::spawn(until.run_until_cancelled_owned(async {
            loop {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                println!("working");
            }
        }));
    }
    fn on_stopped_leading(&mut self) {
        println!("stopped leading");
    }
    fn on_new_leader(&mut self, identity: &str) {
        println!("the leader is {identity}");
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let identity = std::env::args().nth(1).ok_or("pass a unique name as the first argument")?;
    let client = common::client()?;
    let stop = common::stop_requested()?;
    let elector = LeaseElector::new(&client, ElectorOptions::new("example-record", identity))?;
    elector.run(&mut Worker, stop).await;
    Ok(())
}
