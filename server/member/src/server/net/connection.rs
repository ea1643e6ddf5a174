//! Client connections, with limits on their number and idle time.
//!
//! ```text
//!   accept ─▶ below the limit? ──no──▶ close the connection that has been idle longest
//!                └─yes─▶ TLS ─▶ serve ─▶ idle for too long, or asked to close ─▶ GOAWAY ─▶ closed
//! ```
//! A connection is idle while it has no complete request. An incomplete TLS handshake, preface,
//! header or body does not count. A watch is an open request, so its connection is never idle.
//! A connection that becomes a [WebSocket](super::websocket) stays under the same limits.

mod activity;
mod intake;

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use kontiki_tls::RevocationCheck;
use parking_lot::{Mutex, MutexGuard};
use slab::Slab;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep, timeout};
use tokio_stream::{StreamExt, StreamMap};
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use super::client::Peer;
use super::cork::Corked;
use super::h2_authority::WithValidAuthority;
use super::limits::{
    self, ACCEPT_PAUSE, CONNECTION_WINDOW, HANDSHAKE_TIME_MAX, HTTP1_BUFFER_MAX, HTTP2_HEADERS_MAX,
    IDLE_TIME_MAX, STREAM_WINDOW,
};
use super::listener::{Incoming, Listener, Opened};
use super::tracking::Tracked;
use crate::config::ServeConfig;
pub(crate) use activity::Activity;
use intake::CANCELLED_CALLS_MAX;
pub(crate) use intake::Intake;

/// The interval for closing idle connections while the limit is reached.
const CLOSE_INTERVAL: Duration = Duration::from_millis(10);
/// The minimum interval between warnings about the limit.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The minimum interval between warnings about refused connections.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The client connections of a node, on all ports. Clones share them.
#[derive(Clone)]
pub(crate) struct Connections {
    permits: Arc<Semaphore>,
    all: Arc<Mutex<Slab<Arc<Activity>>>>,
    http: Builder<TokioExecutor>,
    idle_time_max: Duration,
    refusal_logged_at: Arc<Mutex<Option<Instant>>>,
    hooks: Hooks,
}

/// The calls of connections into the layers above.
#[derive(Clone)]
pub(crate) struct Hooks {
    /// Returns true if a path accepts a stream of requests.
    pub(crate) is_client_streaming: fn(&str) -> bool,
    /// With this hook, requests also carry the address of their [`Peer`].
    pub(crate) audit_refusal: Option<AuditRefusal>,
}

/// Writes a refused connection and the reason to the audit log.
pub(crate) type AuditRefusal = Arc<dyn Fn(&Peer, &str) + Send + Sync>;

impl Connections {
    pub(crate) fn new(max: usize, config: &ServeConfig, hooks: Hooks) -> Self {
        limits::log_budgets(max);
        let mut http = Builder::new(TokioExecutor::new());
        // `idle_time_max` limits the time for headers too.
        http.http1().header_read_timeout(None).max_buf_size(HTTP1_BUFFER_MAX);
        http.http2()
            .timer(TokioTimer::new())
            .auto_date_header(false)
            .max_concurrent_streams(config.max_concurrent_streams)
            .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
            .max_header_list_size(HTTP2_HEADERS_MAX)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        if let Some((interval, timeout)) = config.keepalive {
            http.http2().keep_alive_interval(interval).keep_alive_timeout(timeout);
        }
        let (permits, all) = (Arc::new(Semaphore::new(max)), Arc::default());
        let refusal_logged_at = Arc::default();
        Self { permits, all, http, idle_time_max: IDLE_TIME_MAX, refusal_logged_at, hooks }
    }

    /// Serves the listeners until `stop` changes, then waits until all connections are closed.
    /// Dropping the future closes them immediately.
    pub(crate) async fn serve<S, B>(
        self,
        listeners: Vec<Listener>,
        service: S,
        mut stop: watch::Receiver<()>,
    ) where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible>
            + Clone
            + Send
            + 'static,
        S::Future: Send,
        B: http_body::Body<Data = Bytes, Error = Status> + Send + Unpin + 'static,
    {
        let (mut serving, mut warned_at) = (JoinSet::new(), None);
        {
            let mut incoming: StreamMap<usize, Listener> =
                listeners.into_iter().enumerate().collect();
            loop {
                let connection = tokio::select! {
                    _ = stop.changed() => break,
                    Some(_) = serving.join_next() => continue,
                    connection = incoming.next() => connection,
                };
                let incoming = match connection {
                    Some((_, Ok(incoming))) => incoming,
                    Some((_, Err(error))) => {
                        tracing::warn!(%error, "cannot accept connections");
                        sleep(ACCEPT_PAUSE).await;
                        continue;
                    }
                    None => break,
                };
                let permit = tokio::select! {
                    _ = stop.changed() => break,
                    permit = self.acquire(&mut warned_at) => permit,
                };
                let (service, stop) = (service.clone(), stop.clone());
                serving.spawn(self.clone().serve_one(incoming, permit, service, stop));
            }
        }
        while serving.join_next().await.is_some() {}
    }

    /// Waits until the number of connections is below the limit. Closes idle connections in the
    /// meantime.
    async fn acquire(&self, warned_at: &mut Option<Instant>) -> OwnedSemaphorePermit {
        loop {
            if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
                return permit;
            }
            if warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
                *warned_at = Some(Instant::now());
                let connections = self.all().len();
                tracing::warn!(
                    connections,
                    "connection limit reached, closing idle connections; raise the open file limit \
                    to allow more"
                );
            }
            self.close_one_idle();
            let permit = timeout(CLOSE_INTERVAL, Arc::clone(&self.permits).acquire_owned()).await;
            if let Ok(Ok(permit)) = permit {
                return permit;
            }
        }
    }

    /// Asks an idle connection to close, preferably one that never had a request.
    fn close_one_idle(&self) {
        let all = self.all();
        let idle =
            all.iter().filter_map(|(_, activity)| Some((activity.closing_rank()?, activity)));
        if let Some((_, activity)) = idle.min_by_key(|(rank, _)| *rank) {
            activity.request_close();
        }
    }

    async fn serve_one<S, B>(
        self,
        Incoming { socket, address, rules }: Incoming,
        _permit: OwnedSemaphorePermit,
        service: S,
        mut stop: watch::Receiver<()>,
    ) where
        S: Service<Request<Body>, Response = Response<B>, Error = Infallible>
            + Clone
            + Send
            + 'static,
        S::Future: Send,
        B: http_body::Body<Data = Bytes, Error = Status> + Send + Unpin + 'static,
    {
        let activity = Arc::new(Activity::new());
        let _entry = Entry { all: &self.all, key: self.all().insert(Arc::clone(&activity)) };
        let opened = tokio::select! {
            opened = rules.open(socket) => opened,
            () = activity.close_due(HANDSHAKE_TIME_MAX.min(self.idle_time_max)) => return,
            _ = stop.changed() => return,
        };
        let Opened { socket, mut extensions, revocation } = match opened {
            Ok(opened) => opened,
            Err(error) => return self.log_refusal(address, &error),
        };
        if self.hooks.audit_refusal.is_some() {
            extensions.get_or_insert_default::<Peer>().address = address;
        }
        let intake = Intake::default();
        let tracked = Tracked {
            service,
            activity: Arc::clone(&activity),
            intake: intake.clone(),
            extensions,
            is_client_streaming: self.hooks.is_client_streaming,
            websocket: Arc::default(),
        };
        let socket = Corked::new(Box::new(WithValidAuthority::new(socket)));
        let connection =
            TokioIo::new(tokio::io::join(intake.reader(socket.clone()), socket.clone()));
        let mut served =
            pin!(self.http.serve_connection_with_upgrades(connection, tracked.clone()));
        let mut is_intolerable = pin!(async {
            tokio::select! {
                () = activity.unread_too_long() => {}
                error = revoked(revocation) => self.log_refusal(address, &error),
            }
        });
        let ended = tokio::select! {
            ended = intake.drive(socket.drive(served.as_mut())) => Some(ended),
            () = is_intolerable.as_mut() => return,
            () = activity.close_due(self.idle_time_max) => None,
            _ = stop.changed() => None,
        };
        let ended = match (ended, tracked.websocket.get().cloned()) {
            (Some(Ok(())), Some(websocket)) => {
                let going_away = async {
                    tokio::select! {
                        () = activity.close_due(self.idle_time_max) => {}
                        _ = stop.changed() => {}
                    }
                    activity.close_timeout().await;
                };
                // Boxed, so that other connections need no memory for it.
                let mut served = Box::pin(async {
                    websocket.serve(tracked, going_away).await;
                    Ok(())
                });
                tokio::select! {
                    ended = intake.drive(socket.drive(served.as_mut())) => ended,
                    () = is_intolerable => return,
                }
            }
            (Some(ended), _) => ended,
            (None, _) => {
                served.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = intake.drive(socket.drive(served)) => ended,
                    () = is_intolerable => return,
                    () = activity.close_timeout() => Ok(()),
                }
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "client connection failed");
        }
    }

    /// Logs a connection whose certificate is not accepted, at most once per
    /// [`REFUSAL_LOG_INTERVAL`] except in the audit log.
    fn log_refusal(&self, address: Option<SocketAddr>, error: &io::Error) {
        // Health checks of load balancers often connect without sending anything.
        let is_closed = error.kind() == io::ErrorKind::UnexpectedEof;
        if let Some(audit) = self.hooks.audit_refusal.as_ref().filter(|_| !is_closed) {
            let peer = Peer { address, certificate: None };
            audit(&peer, &error.to_string());
        }
        let mut logged_at = self.refusal_logged_at.lock();
        if is_closed || logged_at.is_some_and(|at| at.elapsed() < REFUSAL_LOG_INTERVAL) {
            tracing::debug!(%error, "client connection refused");
        } else {
            *logged_at = Some(Instant::now());
            tracing::warn!(%error, "client connection refused");
        }
    }

    fn all(&self) -> MutexGuard<'_, Slab<Arc<Activity>>> {
        self.all.lock()
    }
}

/// Waits until the certificate of a client has been revoked.
async fn revoked(check: Option<RevocationCheck>) -> io::Error {
    match check {
        Some(check) => check.revoked().await,
        None => pending().await,
    }
}

/// Removes a connection from the list when it is closed.
struct Entry<'a> {
    all: &'a Mutex<Slab<Arc<Activity>>>,
    key: usize,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.all.lock().remove(self.key);
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use http_body_util::{BodyExt, Full};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::config::Settings;
    use crate::server::net::listener::{self, Rules};

    /// A safety timeout, longer than any step takes.
    const TIMEOUT: Duration = Duration::from_secs(60);
    const LARGE_BYTES: usize = 1 << 20;
    const REQUEST: &str = "POST / HTTP/1.1\r\nhost: test\r\ncontent-length: 3\r\n\r\nall";

    fn connections(max: usize, idle_time_max: Duration) -> Connections {
        let config = ServeConfig::resolve(Settings::default()).expect("valid defaults");
        let hooks = Hooks { is_client_streaming: |_| false, audit_refusal: None };
        Connections { idle_time_max, ..Connections::new(max, &config, hooks) }
    }

    /// Connects a client without TLS, which sends `text`.
    async fn connect(connections: &Connections, text: &str) -> DuplexStream {
        connect_with(connections, text.as_bytes(), Rules::default()).await
    }

    /// Connects a client to a port with these rules.
    async fn connect_with(connections: &Connections, text: &[u8], rules: Rules) -> DuplexStream {
        let service = tower::service_fn(async |request: Request<Body>| {
            let path = request.uri().path().to_owned();
            let mut body =
                request.into_body().collect().await.expect("the body arrives").to_bytes();
            match path.as_str() {
                "/endless" => pending().await,
                "/large" => body = vec![b'a'; LARGE_BYTES].into(),
                _ => {}
            }
            Ok::<_, Infallible>(Response::new(Body::new(Full::new(body))))
        });
        let permit = connections.acquire(&mut None).await;
        let (mut client, server) = duplex(1 << 10);
        let connections = connections.clone();
        tokio::spawn(async move {
            let (_running, stop) = watch::channel(());
            let incoming =
                Incoming { socket: Box::new(server), address: None, rules: Arc::new(rules) };
            connections.serve_one(incoming, permit, service, stop).await;
        });
        client.write_all(text).await.expect("written");
        client
    }

    /// Waits until the server closes the connection, and returns the bytes that it sent.
    async fn closed(mut client: DuplexStream) -> String {
        let mut received = Vec::new();
        let read = timeout(TIMEOUT, client.read_to_end(&mut received))
            .await
            .expect("the connection is closed");
        drop(read); // Ignore the error: the server may reset the connection.
        String::from_utf8_lossy(&received).into_owned()
    }

    #[tokio::test]
    async fn closes_only_connections_without_a_complete_request() {
        let connections = connections(100, Duration::from_millis(50));
        let endless = REQUEST.replace("POST /", "POST /endless");
        let busy = connect(&connections, &endless).await;
        for text in [
            "",
            "PRI * HT",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\u{4}\0\0\0\0\0",
            "GET / HTTP/1.1\r\nhost: te",
            "POST / HTTP/1.1\r\nhost: test\r\ncontent-length: 9\r\n\r\nhalf",
        ] {
            let client = connect(&connections, text).await;
            let received = closed(client).await;
            assert!(!received.contains("200 OK"), "{text:?}: {received}");
        }
        let received = closed(connect(&connections, REQUEST).await).await;
        assert!(received.contains("200 OK") && received.ends_with("all"), "{received}");
        assert_eq!(connections.all().len(), 1);
        drop(busy);
    }

    #[tokio::test]
    async fn unfinished_tls_handshakes_are_closed_at_the_limit_and_in_time() {
        let rules = || listener::tests::secured(false);
        let brief = connections(1, Duration::from_millis(50));
        for text in [&b""[..], b"\x16\x03\x01\x02"] {
            assert_eq!(closed(connect_with(&brief, text, rules()).await).await, "");
        }
        let patient = connections(1, TIMEOUT);
        let stalled = connect_with(&patient, b"\x16\x03\x01\x02", rules()).await;
        let next = read_response(connect(&patient, REQUEST).await).await;
        assert_eq!(closed(stalled).await, "");
        drop(next);
    }

    // With paused time, the first two idle connections are equally old, however busy the machine is.
    #[tokio::test(start_paused = true)]
    async fn at_the_limit_closes_idle_connections_and_unused_ones_first() {
        let connections = connections(3, TIMEOUT);
        let busy = connect(&connections, &REQUEST.replace("POST /", "POST /endless")).await;
        let served = connect(&connections, REQUEST).await;
        let (mut served, silent) = (read_response(served).await, connect(&connections, "").await);

        let newer = read_response(connect(&connections, REQUEST).await).await;
        assert_eq!(closed(silent).await, "");
        sleep(CLOSE_INTERVAL).await;
        served.write_all(REQUEST.as_bytes()).await.expect("the connection is open");
        let served = read_response(served).await;

        let newest = read_response(connect(&connections, REQUEST).await).await;
        closed(newer).await;
        assert_eq!(connections.all().len(), 3);
        drop((busy, served, newest));
    }

    #[tokio::test]
    async fn a_slow_reader_receives_the_whole_response() {
        let connections = connections(2, Duration::from_millis(50));
        let slow = connect(&connections, &REQUEST.replace("POST /", "POST /large")).await;
        // By now, the first connection has been idle for too long too.
        closed(connect(&connections, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await).await;
        let received = closed(slow).await;
        assert!(received.len() > LARGE_BYTES, "{} bytes", received.len());
    }

    #[tokio::test]
    async fn closes_an_idle_http_2_connection_gracefully() {
        // The request must arrive within this time, also on a busy machine.
        let connections = connections(1, Duration::from_secs(1));
        let client = connect(&connections, "").await;
        let (mut requests, connection) = h2::client::handshake(client).await.expect("HTTP/2");
        let ended = tokio::spawn(connection);
        let request = Request::post("http://test/").body(()).expect("a request");
        let (answer, _) = requests.send_request(request, true).expect("sent");
        assert_eq!(answer.await.expect("a response").status(), StatusCode::OK);
        let ended =
            timeout(TIMEOUT, ended).await.expect("the connection is closed").expect("no panic");
        ended.expect("a graceful close");
    }

    async fn read_response(mut client: DuplexStream) -> DuplexStream {
        let mut answer = Vec::new();
        while !answer.ends_with(b"\r\n\r\nall") {
            let read = timeout(TIMEOUT, client.read_buf(&mut answer)).await;
            assert_ne!(read.expect("the server responds").expect("the connection is open"), 0);
        }
        client
    }
}
