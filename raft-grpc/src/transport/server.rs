//! The HTTP/2 server of the peer port: serves each connection in a task of its own. A node with
//! certificates requires TLS, unless the listener accepts plaintext too; the first byte then tells
//! the two apart. A shutdown closes the streams of the peers, and waits for the other requests.
//!
//! This module uses hyper directly, because tonic's server spawns its tasks without the platform
//! layer, and chooses between events at random.

use std::future::poll_fn;
use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
use std::pin::pin;
use std::sync::Arc;

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kontiki_platform::{JoinSet, Listener};
use tokio::sync::Semaphore;
use tonic::body::Body;

use super::routes::Routes;
use crate::net::checked;
use crate::net::incoming::{Client, Connection};
use crate::net::liveness::{self, Senders, Watchdog};
use crate::net::sockets::Runtime;
use crate::net::stream::Stream;

/// The largest HTTP/2 frame that is accepted. Larger than the default, so that a full batch takes a
/// few frames instead of dozens.
const FRAME_BYTES: u32 = 128 << 10;
/// The most streams on one connection. Peers open one for ticks, and one for messages or calls. Earlier
/// releases open one for each call.
const STREAMS_MAX: u32 = 33;
/// The most streams on one connection that are reset before this node has seen them. A peer cancels
/// its RPCs if this node is paused. More resets close the connection.
const RESETS_MAX: usize = 4 * STREAMS_MAX as usize;
/// The size limit of a request's headers. Those of a peer take a few hundred bytes.
const HEADER_BYTES_MAX: u32 = 8 << 10;

/// The first byte of TLS (RFC 8446 §5.1). HTTP/2 begins with a letter.
const TLS_HANDSHAKE: u8 = 22;

/// The connections that a listener accepts if its node has certificates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accepts {
    OnlyTls,
    /// Members and callers can then change to TLS one at a time.
    PlaintextToo,
}

/// The server behind one listener.
pub(crate) struct Server {
    routes: Arc<Routes>,
    accepts: Accepts,
    /// Has no permits, and is closed when the shutdown begins.
    closing: Semaphore,
}

impl Server {
    pub(crate) fn new(routes: Arc<Routes>, accepts: Accepts) -> Arc<Self> {
        Arc::new(Self { routes, accepts, closing: Semaphore::new(0) })
    }

    /// Accepts connections until `shutdown` resolves, then waits for their open requests. Dropping
    /// the future closes the listener and the connections.
    pub(crate) async fn run(
        self: Arc<Self>,
        mut listener: Box<dyn Listener>,
        shutdown: impl Future<Output = ()>,
    ) {
        let mut shutdown = pin!(shutdown);
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                () = &mut shutdown => break,
                Some(_) = connections.join_next() => {}
                (socket, remote) = poll_fn(|context| listener.poll_accept(context)) => {
                    let watchdog = Watchdog::lenient(self.routes.handshaker.config());
                    let senders = watchdog.senders();
                    let connection = self.routes.connections.receive(watchdog.watch(socket), remote);
                    connections.spawn(Arc::clone(&self).serve(connection, senders));
                }
            }
        }
        drop(listener);
        // Peers keep their streams open, so a graceful shutdown has to close them.
        self.routes.close_streams();
        self.closing.close();
        while connections.join_next().await.is_some() {}
    }

    async fn serve(self: Arc<Self>, connection: Connection, senders: Senders) {
        let accepted = tokio::select! {
            biased;
            _ = self.closing.acquire() => None,
            accepted = self.encrypt(connection) => accepted,
        };
        let Some((stream, client)) = accepted else { return };
        let service = service_fn(|request: Request<Incoming>| {
            let route = |request| self.routes.route(client.clone(), request);
            checked::serve(request.map(Body::new), senders.clone(), route)
        });
        let mut serving = pin!(self.http2().serve_connection(TokioIo::new(stream), service));
        let served = tokio::select! {
            biased;
            served = &mut serving => served,
            _ = self.closing.acquire() => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        };
        if let Err(error) = served {
            tracing::debug!(%error, "a connection of a peer failed");
        }
    }

    /// Performs the TLS handshake, if there is one. Each reason for a failure is logged once a minute.
    async fn encrypt(&self, mut connection: Connection) -> Option<(Stream, Client)> {
        let mut client = connection.client.clone();
        let Some(tls) = &self.routes.handshaker.dialer.tls else {
            return Some((Stream::plain(connection), client));
        };
        if self.accepts == Accepts::PlaintextToo && connection.peek().await? != TLS_HANDSHAKE {
            return Some((Stream::plain(connection), client));
        }
        match tls.accept(connection).await {
            Ok((stream, certificate)) => {
                client.certificate = certificate.map(Arc::new);
                Some((stream, client))
            }
            // A probe of the port, or a peer that has cancelled its attempt, is no fault of TLS.
            Err(error) if matches!(error.kind(), UnexpectedEof | ConnectionReset) => None,
            Err(error) => {
                if self.routes.handshaker.should_log(&error.to_string()) {
                    let remote = client.remote();
                    tracing::warn!(remote, %error, "TLS handshake of a peer failed");
                }
                None
            }
        }
    }

    fn http2(&self) -> http2::Builder<Runtime> {
        let config = self.routes.handshaker.config();
        let mut http2 = http2::Builder::new(Runtime::current());
        http2
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .keep_alive_interval(liveness::ping_interval(config))
            .keep_alive_timeout(liveness::PING_TIMEOUT)
            .initial_stream_window_size(config.window_bytes)
            .initial_connection_window_size(config.window_bytes)
            .max_frame_size(FRAME_BYTES)
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(RESETS_MAX)
            // Late frames of cancelled RPCs must not add up to the end of a connection.
            .max_local_error_reset_streams(None)
            .max_header_list_size(HEADER_BYTES_MAX);
        http2
    }
}
