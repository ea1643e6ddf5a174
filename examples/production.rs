//! cargo run --example production -- ID DIR
//!
//! One of three nodes with what production needs: a secret, metrics, backups, a readiness probe, and an
//! orderly stop. Its state offers a cheap copy, so that commands never wait for a snapshot.
//!
//! The members' secret is in the file `DIR/secret`.

use std::path::PathBuf;
use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{get, put};
use kontiki::{App, Context, Node, Retry, Secret};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::sleep;

const MEMBERS: [(u64, &str); 3] =
    [(1, "127.0.0.1:7411"), (2, "127.0.0.1:7412"), (3, "127.0.0.1:7413")];
const BACKUP_INTERVAL: Duration = Duration::from_secs(3600);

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

fn routes(node: &Node<Catalog>) -> Router {
    let [metered, probed, writer] = [(); 3].map(|()| node.clone());
    let ready = async move || match probed.read(|_| ()).await {
        Ok(()) => StatusCode::OK,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    let set_price = async move |Path(price)| match writer.execute(price).await {
        Ok(()) => StatusCode::OK,
        Err(error) if error.retry() == Retry::Never => StatusCode::INTERNAL_SERVER_ERROR,
        // Setting a price twice does no harm.
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    Router::new()
        .route("/metrics", get(async move || metered.metrics()))
        .route("/ready", get(ready))
        .route("/prices/{item}/{price}", put(set_price))
}

/// Writes a backup at intervals. Copy the file to another machine.
async fn back_up(node: Node<Catalog>, file: PathBuf) {
    loop {
        sleep(BACKUP_INTERVAL).await;
        if let Err(error) = node.backup(&file).await {
            eprintln!("{error}");
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, dir] = &arguments[..] else { return Err("usage: production ID DIR".into()) };
    let id: u64 = id.parse()?;
    let dir = PathBuf::from(dir);
    let secret = std::fs::read_to_string(dir.join("secret"))
        .map_err(|error| format!("cannot read DIR/secret: {error}; use openssl rand -hex 32"))?;
    let builder = Node::builder(id)
        .members(MEMBERS)
        .data_dir(dir.join(id.to_string()))
        .secret(&Secret::new(secret)?)
        .log_retention(2 * BACKUP_INTERVAL)
        .rejoin();
    // After the loss of its disk, the node waits here until the other members replace it.
    let node = builder.start_when_ready(Catalog::default).await?;

    let listener = TcpListener::bind(format!("127.0.0.1:{}", 7400 + id)).await?;
    println!("node {id} is serving on {}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, routes(&node)).into_future());
    tokio::spawn(back_up(node.clone(), dir.join(format!("{id}.backup"))));
    Ok(node.run_until_signal().await?)
}
