//! cargo run --example undo
//!
//! A shop undoes a purge while it serves: it reads the lost orders from its past, and puts them back by a command.
//!
//! Do not restore the state before the harm and then execute the later commands again. They would meet another
//! state, at another time:
//!
//! - The clock jumps ahead at a restore, so an order expires before its payment is repeated.
//! - The counter gives a repeated order another id, so a payment goes to the wrong order.
//! - The later keys are gone, so a customer's retry orders twice.
//!
//! A new command leaves the ids, the timers and the keys of all other commands as they are. It carries its data,
//! because `apply` must not read files. Split a large repair into several commands, each with its own key.

mod shop;

use std::path::Path;
use std::time::Duration;

use kontiki::replay::{Replay, Source};
use kontiki::{Index, Node};
use shop::{Command, ORDERS, Orders, Shop};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns the entry that has removed an order, and all orders that it has removed.
fn find_loss(dir: &Path, backup: &Path, missing: u64) -> Result<(Index, Orders), Failure> {
    let mut replay = Replay::open(Source::new(dir).start_from(backup), Shop::default)?;
    let harm = replay.find(|shop| shop.tables.get(ORDERS, missing).is_none())?.ok_or("not lost")?;
    let after = replay.read(Shop::orders)?;
    replay.seek(harm.index.prev())?;
    let mut lost = replay.read(Shop::orders)?;
    lost.retain(|id, _| !after.contains_key(id));
    println!("{:?} has removed the orders {:?}", harm.command, lost.keys());
    Ok((harm.index, lost))
}

async fn place(node: &Node<Shop>, customer: &str) -> Result<u64, Failure> {
    let order = Command::Place { customer: customer.into(), time_to_pay: Duration::from_secs(900) };
    Ok(node.execute_with_key(format!("cart of {customer}"), order).await?.ok_or("not placed")?)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let [data, backup] = ["data", "backup"].map(|name| dir.path().join(name));
    // The log must reach back to the last backup.
    let builder = Node::builder(1).data_dir(&data).log_retention(Duration::from_secs(25 * 3600));
    let node = builder.start(Shop::default()).await?;
    node.backup(&backup).await?;
    let anna = place(&node, "anna").await?;
    node.execute(Command::Pay(anna)).await?;
    place(&node, "ben").await?;
    node.execute(Command::Purge(String::new())).await?; // The caller has forgotten the prefix.
    let cleo = place(&node, "cleo").await?;
    node.execute(Command::Pay(cleo)).await?;

    let (harm, lost) =
        tokio::task::spawn_blocking(move || find_loss(&data, &backup, anna)).await??;
    node.execute_with_key(format!("undo {harm}"), Command::PutBack(lost)).await?;

    assert_eq!(place(&node, "cleo").await?, cleo, "a retry orders nothing");
    for (id, order) in node.read(Shop::orders).await? {
        println!("{id} {} {}", order.customer, order.expiry.map_or("paid", |_| "open"));
    }
    node.shutdown().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_loss_is_found_after_the_tables_have_replaced_all_snapshots() -> Result<(), Failure>
    {
        let dir = tempfile::tempdir()?;
        let [data, backup] = ["data", "backup"].map(|name| dir.path().join(name));
        let node = Node::builder(1).data_dir(&data).start(Shop::default()).await?;
        let anna = place(&node, "anna").await?;
        node.backup(&backup).await?;
        node.execute(Command::Purge(String::new())).await?;
        node.snapshot().await?;
        // The node would remove these files after ten minutes.
        for entry in data.read_dir()? {
            let path = entry?.path();
            if path.extension().is_some_and(|end| end == "snap" || end == "past") {
                std::fs::remove_file(path)?;
            }
        }
        let (_, lost) = find_loss(&data, &backup, anna)?;
        assert_eq!(Vec::from_iter(lost.into_keys()), [anna]);
        Ok(())
    }
}
