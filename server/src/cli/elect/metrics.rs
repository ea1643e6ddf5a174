//! Serves the metrics of a candidate.

use std::net::SocketAddr;
use std::time::Duration;

use http::{Request, Response, StatusCode, header};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kontiki_client::Client;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cli::Failure;

/// The maximum number of open connections. Further ones wait.
const CONNECTIONS_MAX: usize = 16;
/// The time limit of a connection, which carries one request.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Binds `address`, and serves `/metrics` in the background.
pub(super) async fn serve(address: SocketAddr, client: Client) -> Result<(), Failure> {
    let listener = TcpListener::bind(address).await.map_err(|error| {
        Failure::new(format!("cannot bind {address}: {error}; pass another --listen-metrics"))
    })?;
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            if connections.len() == CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let Ok((stream, _)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let client = client.clone();
            let service = service_fn(move |request| std::future::ready(answer(&client, &request)));
            let http =
                Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
            connections.spawn(timeout(CONNECTION_TIME_MAX, http));
        }
    });
    Ok(())
}

fn answer<B>(client: &Client, request: &Request<B>) -> http::Result<Response<String>> {
    let response = Response::builder().header(header::CONTENT_TYPE, prometheus::TEXT_FORMAT);
    match request.uri().path() {
        "/metrics" => response.body(client.metrics()),
        _ => response.status(StatusCode::NOT_FOUND).body("see /metrics\n".to_owned()),
    }
}
