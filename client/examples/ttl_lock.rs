//! cargo run -p kontiki-client --example ttl_lock
//!
//! Takes a lock with a time to live, as in Redis, for work that may occasionally be done twice.
//! SIGTERM and Ctrl-C release it. Needs the store at `KONTIKI_ENDPOINTS`, or `kontiki cluster`.

mod common;

use std::time::Duration;

use kontiki_client::concurrency::TtlLock;
use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = common::client()?;
    let stop = common::stop_requested()?;
    let lock = TtlLock::new(&client, "example-ttl-lock", Duration::from_secs(5));
    let Some(lock) = lock.acquire().await? else {
        println!("locked by another process");
        return Ok(());
    };
    println!("locked with token {}", lock.token());
    for part in 1..=4 {
        if stop.run_until_cancelled(sleep(Duration::from_secs(2))).await.is_none() {
            break;
        }
        println!("part {part} of 4 is done");
        lock.renew().await?; // Fails if the lock has expired.
    }
    println!("released: {}", lock.release().await?);
    Ok(())
}
