//! cargo run --example production
//!
//! A node with what production needs: metrics, backups, a state that is followed, an orderly stop.
//! Its state offers a cheap copy, so that commands never wait for a snapshot.

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use kontiki::{App, Context, Node, StopReason};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Catalog {
    /// A persistent map: a clone shares all of its entries with the original.
    prices: RedBlackTreeMapSync<String, u64>,
}

impl App for Catalog {
    type Command = (String, u64);
    type Response = ();

    fn apply(&mut self, _: &Context, (item, price): (String, u64)) {
        self.prices.insert_mut(item, price);
    }

    fn cheap_copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let node = Node::builder(1).data_dir(dir.path().join("raft")).start(Catalog::default()).await?;

    let metered = node.clone();
    let routes = Router::new().route("/metrics", get(async move || metered.metrics()));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    tokio::spawn(axum::serve(listener, routes).into_future());

    let mut changes = node.changes();
    tokio::spawn(async move {
        while let Ok(items) = changes.next(|catalog| catalog.prices.size()).await {
            println!("the catalog has {items} items");
        }
    });

    node.execute(("tea".into(), 4)).await?;
    node.wait_for(|catalog| catalog.prices.contains_key("tea")).await?;
    node.backup(dir.path().join("catalog.backup")).await?;

    // A service waits for SIGTERM here.
    let terminated = tokio::time::sleep(Duration::from_millis(100));
    let reason = tokio::select! {
        () = terminated => node.shutdown().await,
        reason = node.stopped() => reason,
    };
    if reason != StopReason::Shutdown {
        return Err(reason.into());
    }
    Ok(())
}
