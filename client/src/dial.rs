//! Opens connections to endpoints: over TCP or a Unix socket, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use kontiki_tls::rustls;
use kontiki_tls::{Authority, ClientTls, Connector, Protocol};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use crate::error::root_cause;
use crate::liveness::{Liveness, TlsMismatch};
use crate::options::Options;
use crate::url::{ClientUrl, HttpUrl, ServerUrl};

/// Interval of HTTP/2 pings on open streams. etcd closes connections that ping more often than
/// every five seconds.
const PING_INTERVAL: Duration = Duration::from_secs(6);
/// Time limit for the answer to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The HTTP/2 window of a connection. Each stream has a window of 2 MiB, which limits its memory. This one
/// is as large as possible, so that streams which nobody reads leave room for the other calls.
const CONNECTION_WINDOW: u32 = i32::MAX as u32;

/// An open connection of any kind.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Opens connections with the settings of a client.
#[derive(Debug)]
pub(crate) struct Dialer {
    tls: Option<Connector>,
    server_name: Option<String>,
    /// For `https://` endpoints without TLS settings. Loaded on first use.
    system: OnceLock<Connector>,
}

impl Dialer {
    pub(crate) fn new(options: &Options) -> Self {
        let (tls, server_name) = (options.tls.clone(), options.server_name.clone());
        Self { tls, server_name, system: OnceLock::new() }
    }

    /// Opens a gRPC connection within `timeout`, and observes it.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        endpoint: &ClientUrl,
        addresses: &[SocketAddr],
        timeout: Duration,
        liveness: &Arc<Liveness>,
    ) -> Result<Channel, String> {
        let url = self.url(endpoint);
        let scheme = if url.has_tls() { "https" } else { "http" };
        // The authority of a Unix socket only has to be valid.
        let authority = url.http().map_or_else(|| "localhost".to_owned(), HttpUrl::authority);
        let uri = |scheme| {
            let uri = Uri::builder().scheme(scheme).authority(authority.as_str());
            uri.path_and_query("/").build().map_err(|error| error.to_string())
        };
        // The dialer adds TLS, not tonic, which therefore needs an `http` address.
        let endpoint = Endpoint::from(uri("http")?)
            .origin(uri(scheme)?)
            .connect_timeout(timeout)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT);
        let (dialer, liveness) = (Arc::clone(self), Arc::clone(liveness));
        let addresses = addresses.to_vec();
        let connector = service_fn(move |_: Uri| {
            let addresses = addresses.clone();
            let (dialer, liveness, url) = (dialer.clone(), liveness.clone(), url.clone());
            async move {
                let begun_at = Instant::now();
                let stream = dialer.open(&url, addresses).await.inspect_err(|error| {
                    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
                    let is_plaintext = matches!(cause, Some(rustls::Error::InvalidMessage(_)));
                    // All errors of TLS have this kind.
                    if error.kind() == io::ErrorKind::InvalidData && !is_plaintext {
                        liveness.tls_mismatch.get_or_init(|| TlsMismatch::Handshake);
                    }
                })?;
                io::Result::Ok(TokioIo::new(liveness.observe(stream, begun_at)))
            }
        });
        endpoint.connect_with_connector(connector).await.map_err(|error| root_cause(&error))
    }

    /// Returns the URL of an endpoint, which has TLS by default if there are TLS settings.
    pub(crate) fn url(&self, endpoint: &ClientUrl) -> ServerUrl {
        if self.tls.is_some() { endpoint.url_with_tls() } else { endpoint.url().clone() }
    }

    /// Opens a connection to one of these addresses, or else to any address of the host.
    pub(crate) async fn open(
        &self,
        url: &ServerUrl,
        addresses: Vec<SocketAddr>,
    ) -> io::Result<Box<dyn Stream>> {
        let (stream, name): (Box<dyn Stream>, _) = match url {
            ServerUrl::Http(url) => (Box::new(open_tcp(url, addresses).await?), url.host()),
            ServerUrl::Unix(url) => {
                let name = url.path().file_name().and_then(|name| name.to_str());
                let name = name.unwrap_or_default();
                // As in etcd, a port is not part of the name.
                let name = name.split_once(':').map_or(name, |(name, _)| name);
                (open_unix(url.path()).await?, name)
            }
        };
        if !url.has_tls() {
            return Ok(stream);
        }
        let name = self.server_name.as_deref().unwrap_or(name);
        Ok(Box::new(self.connector()?.connect(name, stream).await?))
    }

    fn connector(&self) -> io::Result<&Connector> {
        if let Some(connector) = self.tls.as_ref().or_else(|| self.system.get()) {
            return Ok(connector);
        }
        let servers = Some(Authority::system().map_err(io::Error::other)?);
        let tls = ClientTls { servers, identity: None, protocol: Protocol::default() };
        let connector = Connector::new(tls).map_err(io::Error::other)?;
        Ok(self.system.get_or_init(|| connector))
    }
}

/// Connects to the addresses of a host. If it has several, a slow one does not delay the others.
async fn open_tcp(
    url: &HttpUrl,
    mut addresses: Vec<SocketAddr>,
) -> io::Result<tokio::net::TcpStream> {
    if addresses.is_empty() {
        addresses.extend(tokio::net::lookup_host((url.host(), url.port())).await?);
    }
    let uri = Uri::builder().scheme("http").authority(url.authority()).path_and_query("/").build();
    let resolver =
        service_fn(move |_| std::future::ready(io::Result::Ok(addresses.clone().into_iter())));
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.set_nodelay(true);
    let stream = connector.call(uri.map_err(io::Error::other)?).await;
    let stream = stream.map_err(|error| io::Error::other(root_cause(&error)))?;
    Ok(stream.into_inner())
}

#[cfg(unix)]
async fn open_unix(path: &Path) -> io::Result<Box<dyn Stream>> {
    Ok(Box::new(tokio::net::UnixStream::connect(path).await?))
}

#[cfg(not(unix))]
async fn open_unix(path: &Path) -> io::Result<Box<dyn Stream>> {
    let message = format!(
        "cannot connect to {}: Unix sockets are not supported on this system; use an http:// or \
         https:// endpoint",
        path.display()
    );
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}
