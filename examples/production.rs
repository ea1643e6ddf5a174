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
use kontiki::{App, Builder, Context, Node, Retry, Secret, StartError, StopReason};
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

/// Starts the node. After the loss of its disk, it waits until the other members replace it.
async fn start(builder: Builder) -> Result<Node<Catalog>, StartError> {
    loop {
        match builder.clone().start(Catalog::default()).await {
            Err(error) if error.retry() == Retry::Later => eprintln!("retrying the start: {error}"),
            result => return result,
        }
        sleep(Duration::from_secs(1)).await;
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

/// Waits for the SIGTERM of a service manager.
async fn stop_requested() -> std::io::Result<()> {
    #[cfg(unix)]
    tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?.recv().await;
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await?;
    Ok(())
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
    let node = start(builder).await?;

    let listener = TcpListener::bind(format!("127.0.0.1:{}", 7400 + id)).await?;
    println!("node {id} is serving on {}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, routes(&node)).into_future());
    tokio::spawn(back_up(node.clone(), dir.join(format!("{id}.backup"))));

    let reason = tokio::select! {
        Ok(()) = stop_requested() => node.shutdown().await,
        reason = node.stopped() => reason,
    };
    if reason != StopReason::Shutdown {
        return Err(reason.into());
    }
    Ok(())
}
