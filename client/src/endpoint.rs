//! An endpoint and its shared connection. The connection is opened on first use and replaced after
//! it has failed a call.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex as SyncMutex;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;

use crate::dial::Dialer;
use crate::liveness::{Liveness, TlsMismatch};
use crate::url::ClientUrl;

/// The time for which an endpoint that has fallen silent is tried after all others.
const AVOIDED_FOR: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) url: ClientUrl,
    /// Some addresses of its host, or none for all.
    pub(crate) addresses: Vec<SocketAddr>,
    dialer: Arc<Dialer>,
    /// The observations of the last connection, or of the attempt at one.
    last: SyncMutex<Arc<Liveness>>,
    /// The current connection, if any.
    slot: Mutex<Option<Connection>>,
    silent_at: SyncMutex<Option<Instant>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Connection {
    pub(crate) channel: Channel,
    pub(crate) liveness: Arc<Liveness>,
}

impl Endpoint {
    pub(crate) fn new(url: ClientUrl, addresses: Vec<SocketAddr>, dialer: Arc<Dialer>) -> Self {
        Self {
            url,
            addresses,
            dialer,
            last: SyncMutex::default(),
            slot: Mutex::default(),
            silent_at: SyncMutex::default(),
        }
    }

    /// Returns the current connection, or opens one within `dial` and before `until`. Concurrent
    /// callers share one attempt.
    pub(crate) async fn connect(
        &self,
        dial: Duration,
        until: Instant,
    ) -> Result<Connection, String> {
        let until = until.min(Instant::now() + dial);
        let connected = timeout_at(until, async {
            let mut slot = self.slot.lock().await;
            if let Some(connection) = &*slot {
                return Ok(connection.clone());
            }
            let liveness = Arc::default();
            *self.last.lock() = Arc::clone(&liveness);
            let channel = self.dialer.connect(&self.url, &self.addresses, dial, &liveness).await?;
            Ok(slot.insert(Connection { channel, liveness }).clone())
        });
        connected.await.unwrap_or_else(|_| {
            self.avoid();
            Err(format!("no connection within {dial:?}"))
        })
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.slot.try_lock().is_ok_and(|slot| slot.is_some())
    }

    pub(crate) fn tls_mismatch(&self) -> Option<TlsMismatch> {
        self.last.lock().tls_mismatch.get().copied()
    }

    /// Discards the connection unless it was already replaced. Calls in flight keep using it.
    pub(crate) async fn forget(&self, connection: &Connection) {
        let is_same = |it: &mut Connection| Arc::ptr_eq(&it.liveness, &connection.liveness);
        self.slot.lock().await.take_if(is_same);
    }

    /// Checks in the background whether the server still answers, and closes the connection if it
    /// does not.
    pub(crate) fn check(self: &Arc<Self>, connection: &Connection) {
        if !connection.liveness.begin_check() {
            return;
        }
        let (endpoint, Connection { channel, liveness }) = (Arc::clone(self), connection.clone());
        tokio::spawn(async move {
            if liveness.is_silent(channel).await {
                // First, so that watches that end now are opened at another endpoint.
                endpoint.avoid();
                liveness.close();
            }
        });
    }

    fn avoid(&self) {
        *self.silent_at.lock() = Some(Instant::now());
    }

    /// Returns whether the endpoint has fallen silent recently.
    pub(crate) fn is_avoided(&self) -> bool {
        let silent_at = *self.silent_at.lock();
        silent_at.is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }
}
