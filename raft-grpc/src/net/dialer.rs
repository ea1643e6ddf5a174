//! Opens connections to other nodes: TCP, then TLS, then HTTP/2. A connection never reconnects by
//! itself.
//!
//! With certificates, an `http` address is upgraded to TLS unless the settings
//! [allow plaintext](super::plaintext) there. The dialer never falls back to plaintext after a
//! failed TLS handshake. A long-lived connection also exchanges *ticks*: keep-alive messages, whose
//! absence reveals a dead peer.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use http::{Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, StdError};

use super::checked::Checked;
use super::failure::Failure;
use super::liveness::{self, TICK_BYTES_MAX, Ticks, Watchdog, drain};
use super::plaintext::{Plaintext, encrypted, is_plain};
use super::sockets::Runtime;
use super::stream::Stream;
use super::tls::Tls;
use super::{Expected, address};
use crate::config::{CONNECT_TIMEOUT_FACTOR_MAX, Config, ConfigError};
use crate::protocol::proto::peer_client::PeerClient;

/// One connection for gRPC calls. It does not reconnect. Keep a clone until all calls have ended.
pub(crate) type Channel = Checked<Connection>;

/// The HTTP/2 connection below a [`Channel`].
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    requests: SendRequest<Body>,
    address: Uri,
    _ticking: Option<Arc<Ticking>>,
}

/// Ends the ticks of a connection when it is dropped.
type Ticking = oneshot::Sender<Infallible>;

/// Opens connections with the settings and the certificates of one node or caller.
///
/// The argument `timeout_factor` multiplies the [time](Config::connect_timeout) for TCP's handshake, and for the
/// handshake of TLS. Resolving a name does not count.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) runtime: Runtime,
    pub(crate) config: Config,
    /// `None`: there are no certificates.
    pub(crate) tls: Option<Tls>,
    /// Unless this is set, every address counts as a setting, and its scheme decides.
    plaintext: OnceLock<Plaintext>,
}

impl Dialer {
    /// Loads the certificates.
    pub(crate) fn new(config: Config) -> Result<Self, ConfigError> {
        let tls = config.tls.as_ref().map(Tls::load).transpose();
        let tls = tls.map_err(|error| ConfigError::Tls(error.to_string()))?;
        Ok(Self { runtime: Runtime::current(), config, tls, plaintext: OnceLock::new() })
    }

    /// Limits plaintext to what the settings allow. Has no effect without certificates.
    pub(crate) fn limit_plaintext(&self, settings: Plaintext) {
        if self.tls.is_some() {
            self.plaintext.get_or_init(|| settings);
        }
    }

    pub(crate) fn plaintext(&self) -> Option<&Plaintext> {
        self.plaintext.get()
    }

    /// Returns whether connections to this address use TLS although its scheme is `http`.
    pub(crate) fn upgrades(&self, address: &Uri) -> bool {
        is_plain(address) && self.plaintext().is_some_and(|settings| !settings.allows(address))
    }

    /// Returns the `https` form of an address at which this process uses plaintext, but could use TLS.
    pub(crate) fn with_tls(&self, address: &Uri) -> Option<Uri> {
        let has_choice = self.tls.is_some() && is_plain(address) && !self.upgrades(address);
        has_choice.then(|| encrypted(address))
    }

    /// Parses addresses that commas separate. The error describes the problem.
    pub(crate) fn parse(&self, addresses: &str) -> Result<Vec<Uri>, String> {
        address::parse_all(addresses, self.tls.is_some())
    }

    /// Returns whether a certificate proves anything, because an authority must have signed it.
    pub(crate) fn has_authority(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::has_authority)
    }

    /// Opens a connection for one short call.
    pub(crate) async fn call(
        &self,
        expected: Expected,
        address: &Uri,
        timeout_factor: u32,
    ) -> Result<Channel, Failure> {
        let watchdog = Watchdog::lenient(&self.config);
        let connected = self.connect(expected, address, watchdog, timeout_factor).await;
        connected.map_err(|error| Failure::caused_by(&*error))
    }

    /// Opens a connection that is [kept alive](liveness).
    pub(crate) async fn keep(
        &self,
        expected: Expected,
        address: &Uri,
        watchdog: Watchdog,
        timeout_factor: u32,
    ) -> Result<Channel, Failure> {
        let connected = self.connect(expected, address, watchdog, timeout_factor).await;
        let mut channel = connected.map_err(|error| Failure::caused_by(&*error))?;
        let ticking = self.start_ticking(channel.clone());
        channel.channel._ticking = Some(Arc::new(ticking));
        Ok(channel)
    }

    /// Exchanges ticks with the server of `channel`.
    fn start_ticking(&self, channel: Channel) -> Ticking {
        let (ticking, dropped) = oneshot::channel();
        let ticks = Ticks::until(&self.config, async { _ = dropped.await });
        let mut client = PeerClient::new(channel).max_decoding_message_size(TICK_BYTES_MAX);
        self.runtime.spawn(async move {
            // Ignore the error: the other calls fail too, or the server answers pings instead.
            if let Ok(response) = client.keep_alive(ticks).await {
                drain(response.into_inner()).await;
            }
        });
        ticking
    }

    async fn connect(
        &self,
        expected: Expected,
        address: &Uri,
        watchdog: Watchdog,
        timeout_factor: u32,
    ) -> Result<Channel, StdError> {
        let address = &if self.upgrades(address) { encrypted(address) } else { address.clone() };
        let max_wait = self.config.connect_timeout * timeout_factor.min(CONNECT_TIMEOUT_FACTOR_MAX);
        let senders = watchdog.senders();
        let socket = watchdog.watch(self.runtime.connect(address, expected, max_wait).await?);
        // An address with https was accepted only because this node has certificates.
        let stream = match self.tls.as_ref().filter(|_| !is_plain(address)) {
            Some(tls) => {
                timeout(max_wait, tls.connect(expected, address::host(address), socket)).await??
            }
            None => Stream::plain(socket),
        };
        let (requests, connection) = Builder::new(self.runtime.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(liveness::ping_interval(&self.config))
            .keep_alive_timeout(liveness::PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(self.config.window_bytes)
            .initial_connection_window_size(self.config.window_bytes)
            .handshake(TokioIo::new(stream))
            .await?;
        self.runtime.spawn(connection); // The calls report its error.
        Ok(Checked::watched(
            Connection { requests, address: address.clone(), _ticking: None },
            senders,
        ))
    }
}

impl Channel {}

impl Service<Request<Body>> for Connection {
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
