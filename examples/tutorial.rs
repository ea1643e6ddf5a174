//! cargo run --example tutorial -- 1
//!
//! The finished program of the tutorial, `docs/learn/tutorial.md`: a shop that runs on three nodes.
//! Start the nodes 2 and 3 in other terminals.

use std::time::Duration;

use kontiki::status::FencingToken;
use kontiki::{App, Context, Node};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// An order that has not arrived after this time is lost, and may be repeated.
const DELIVERY_TIME: Duration = Duration::from_secs(10);

#[derive(Default, Serialize, Deserialize)]
struct Shop {
    stock: u32,
    /// The earliest time of the next order.
    next_order: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Deliver(u32),
    Sell,
    Order,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Refusal {
    SoldOut,
    AlreadyOrdered,
}

impl App for Shop {
    type Command = Command;
    type Response = Result<u32, Refusal>;

    fn apply(&mut self, context: &Context, command: Command) -> Result<u32, Refusal> {
        match command {
            Command::Deliver(items) => self.stock = self.stock.saturating_add(items),
            Command::Sell => self.stock = self.stock.checked_sub(1).ok_or(Refusal::SoldOut)?,
            Command::Order if context.time < self.next_order => {
                return Err(Refusal::AlreadyOrdered);
            }
            Command::Order => self.next_order = context.time + DELIVERY_TIME,
        }
        Ok(self.stock)
    }
}

#[tokio::main]
async fn main() -> Result<(), kontiki::Error> {
    let id = std::env::args().nth(1).and_then(|id| id.parse().ok()).unwrap_or(1);
    let node = Node::builder(id)
        .members([(1, "127.0.0.1:7401"), (2, "127.0.0.1:7402"), (3, "127.0.0.1:7403")])
        .data_dir(format!("data/{id}"))
        .start(Shop { stock: 200, ..Shop::default() })
        .await?;
    println!("node {id} has started");
    tokio::spawn(keep_stocked(node.clone()));

    let mut ctrl_c = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            _ = &mut ctrl_c => break,
            reason = node.stopped() => return Err(reason.into()),
            () = sleep(Duration::from_secs(1)) => {}
        }
        let role = node.status().leadership.role;
        match node.execute(Command::Sell).await {
            Ok(Ok(stock)) => println!("{role:?}: sold one, {stock} left"),
            Ok(Err(refusal)) => println!("{role:?}: not sold: {refusal:?}"),
            Err(error) => println!("{error}"),
        }
    }
    node.shutdown().await;
    Ok(())
}

/// Orders new items when few are left. Runs on every node, and acts on the leader only.
async fn keep_stocked(node: Node<Shop>) {
    loop {
        sleep(Duration::from_secs(1)).await;

        // Take the token before the decision: if another node leads by then, its token is larger.
        let Some(token) = node.fencing_token() else { continue };
        let stock = node.read(|shop| shop.stock).await;
        if !stock.is_ok_and(|stock| stock < 5) {
            continue;
        }
        let Ok(Ok(_)) = node.execute(Command::Order).await else { continue };

        match order(token, 30) {
            Ok(true) => println!("delivered: {:?}", node.execute(Command::Deliver(30)).await),
            Ok(false) => println!("the supplier has refused the order: another node leads"),
            Err(error) => println!("the supplier cannot be reached: {error}"),
        }
    }
}

/// Sends an order to the supplier, a database outside of the group. It accepts an order only if it
/// has seen no larger token.
fn order(token: FencingToken, items: u32) -> rusqlite::Result<bool> {
    let supplier = Connection::open("data/supplier.sqlite")?;
    supplier.execute_batch("CREATE TABLE IF NOT EXISTS orders (token BIGINT, items INTEGER)")?;
    let accept = "INSERT INTO orders SELECT ?1, ?2
                  WHERE ?1 >= (SELECT coalesce(max(token), 0) FROM orders)";
    Ok(supplier.execute(accept, (token.0, items))? == 1)
}

#[cfg(test)]
mod tests {
    use kontiki_testkit::simulation::{Search, Simulation};

    use super::*;

    #[test]
    fn a_lost_order_is_repeated() {
        let mut shop = Shop::default();
        let mut order_at = |seconds| {
            let mut context = Context::default();
            context.time = Duration::from_secs(seconds);
            shop.apply(&context, Command::Order)
        };
        assert_eq!(order_at(1), Ok(0));
        assert_eq!(order_at(2), Err(Refusal::AlreadyOrdered));
        assert_eq!(order_at(11), Ok(0));
    }

    fn shop() -> Simulation<Shop> {
        Simulation::new(Shop::default)
    }

    #[test]
    fn all_nodes_have_the_same_stock() {
        Search::new(shop, |dice| match dice.below(10) {
            0 => Command::Deliver(10),
            1 => Command::Order,
            _ => Command::Sell,
        })
        .seeds(1..=10)
        .run();
    }
}
