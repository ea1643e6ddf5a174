//! cargo run -p kontiki-client --example lock
//!
//! Holds a lock for three seconds. Start several: they take turns in the order of their arrival.
//! SIGTERM and Ctrl-C unlock at once. Needs the store at `KONTIKI_ENDPOINTS`, or `kontiki cluster`.

mod common;

use std::error::Error;
use std::time::Duration;

use kontiki_client::concurrency::{Mutex, Session, SessionOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = common::client()?;
    let stop = common::stop_requested()?;
    let session = Session::open(&client, SessionOptions::new(Duration::from_secs(5))).await?;
    let outcome = stop.run_until_cancelled(work(&session)).await;
    // Releases the lock, or the place in its queue.
    session.close().await?;
    outcome.unwrap_or(Ok(()))
}

async fn work(session: &Session) -> Result<(), Box<dyn Error>> {
    let mutex = Mutex::new(session, "example-lock");
    let guard = match mutex.try_lock().await? {
        Some(guard) => guard,
        None => {
            println!("locked by another process: waiting");
            mutex.lock().await?
        }
    };
    println!("locked with token {}", guard.token());
    // Stops the work if the session is lost, because another process may then hold the lock.
    session.run(tokio::time::sleep(Duration::from_secs(3))).await?;
    guard.unlock().await?;
    println!("unlocked");
    Ok(())
}
