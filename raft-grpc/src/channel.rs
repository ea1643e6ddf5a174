//! Opens connections to other nodes: TCP, then TLS if the address asks for it, then HTTP/2.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use kontiki_core::NodeId;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, StdError};

use crate::address;
use crate::config::Config;
use crate::failure::Failure;
use crate::liveness::{self, Ticking, Watchdog};
use crate::sockets::Runtime;
use crate::stream::Stream;
use crate::tls::Tls;

/// One connection for gRPC calls. It does not reconnect. Keep a clone until all calls have ended.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    requests: SendRequest<Body>,
    address: Uri,
    _ticking: Option<Arc<Ticking>>,
}

/// The certificate that a server needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    /// One for this node.
    Node(NodeId),
    /// One for any node.
    AnyNode,
    /// One for the host in the address.
    Host,
}

/// The settings for new connections.
pub(crate) struct Dialer<'a> {
    pub(crate) runtime: &'a Runtime,
    pub(crate) config: &'a Config,
    pub(crate) tls: Option<&'a Tls>,
    /// The time for TCP's handshake, and for that of TLS. Resolving a name does not count.
    pub(crate) patience: Duration,
}

impl Dialer<'_> {
    /// Opens a connection for one short call.
    pub(crate) async fn call(&self, expected: Expected, address: &Uri) -> Result<Channel, Failure> {
        let connected = self.connect(expected, address, Watchdog::patient(self.config)).await;
        connected.map_err(|error| Failure::caused_by(&*error))
    }

    /// Opens a connection that is [kept alive](liveness).
    pub(crate) async fn keep(
        &self,
        expected: Expected,
        address: &Uri,
        watchdog: Watchdog,
    ) -> Result<Channel, Failure> {
        let connected = self.connect(expected, address, watchdog).await;
        let channel = connected.map_err(|error| Failure::caused_by(&*error))?;
        let ticking = liveness::start_ticking(self.runtime, self.config, channel.clone());
        Ok(Channel { _ticking: Some(Arc::new(ticking)), ..channel })
    }

    async fn connect(
        &self,
        expected: Expected,
        address: &Uri,
        watchdog: Watchdog,
    ) -> Result<Channel, StdError> {
        let socket = watchdog.watch(self.runtime.connect(address, self.patience).await?);
        // An address with https was accepted only because this node has certificates.
        let stream = match self.tls.filter(|_| address.scheme_str() == Some("https")) {
            Some(tls) => {
                timeout(self.patience, tls.connect(expected, address::host(address), socket))
                    .await??
            }
            None => Stream::new(socket, None),
        };
        let (requests, connection) = Builder::new(self.runtime.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(liveness::ping_interval(self.config))
            .keep_alive_timeout(liveness::PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(self.config.window_bytes)
            .initial_connection_window_size(self.config.window_bytes)
            .handshake(TokioIo::new(stream))
            .await?;
        self.runtime.spawn(connection); // The calls report its error.
        Ok(Channel { requests, address: address.clone(), _ticking: None })
    }
}

impl Channel {
    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.requests.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let mut uri = self.address.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from_parts(uri).expect("a call has a path");
        Box::pin(self.requests.send_request(request))
    }
}
