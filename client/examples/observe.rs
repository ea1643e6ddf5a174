//! cargo run -p kontiki-client --example observe
//!
//! Prints each leader of the election in `examples/leader.rs`. Needs a store on 127.0.0.1:2379; start
//! one with `cargo run --profile quick -- cluster`.

use kontiki_client::concurrency::Election;
use kontiki_client::{Client, Timeouts};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(vec!["127.0.0.1:2379".parse()?], Timeouts::default());
    let mut observer = Election::observe(&client, "invoices").await?;
    loop {
        let observation = observer.next().await?;
        match observation.holder {
            Some(holder) => {
                let value = String::from_utf8_lossy(&holder.value);
                println!(
                    "revision {}: {value}, token {}",
                    observation.revision,
                    holder.fence.token()
                );
            }
            None => println!("revision {}: no leader", observation.revision),
        }
    }
}
