//! cargo run -p kontiki-client --example observe
//!
//! Prints each leader of the election in `examples/leader.rs`. Needs the store at
//! `KONTIKI_ENDPOINTS`, or `kontiki cluster`.

mod common;

use kontiki_client::concurrency::Election;
use kontiki_client::concurrency::observe::Observation;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = common::client()?;
    let stop = common::stop_requested()?;
    let mut observer = Election::observe(&client, "invoices").await?;
    while let Some(observation) = stop.run_until_cancelled(observer.next()).await {
        let Observation { revision, holder } = observation?;
        match holder {
            Some(holder) => {
                let value = String::from_utf8_lossy(&holder.value);
                println!("revision {revision}: {value}, token {}", holder.fence.token());
            }
            None => println!("revision {revision}: no leader"),
        }
    }
    Ok(())
}
