//! The endpoints and the signals of all examples.

use std::io;

use kontiki_client::{Client, Timeouts, UrlError};
use tokio_util::sync::CancellationToken;

/// The nodes of `kontiki cluster`.
const ENDPOINTS: &str = "127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379";

/// Returns a client for the comma-separated endpoints in `KONTIKI_ENDPOINTS`.
pub fn client() -> Result<Client, UrlError> {
    let endpoints = std::env::var("KONTIKI_ENDPOINTS").unwrap_or(ENDPOINTS.to_owned());
    let endpoints = endpoints.split(',').map(str::parse).collect::<Result<_, _>>()?;
    Ok(Client::new(endpoints, Timeouts::default()))
}

/// Returns a token that SIGTERM and Ctrl-C cancel.
pub fn stop_requested() -> io::Result<CancellationToken> {
    #[cfg(unix)]
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = tokio::signal::windows::ctrl_shutdown()?;
    let stop = CancellationToken::new();
    let requested = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => requested.cancel(),
            _ = tokio::signal::ctrl_c() => requested.cancel(),
        }
    });
    Ok(stop)
}
