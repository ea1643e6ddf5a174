//! The ports and Unix sockets for clients, and the first bytes of their connections.
//!
//! ```text
//!   http:// and https:// with one address ─▶ one listener
//!   first byte 0x16 ─▶ TLS handshake ─▶ HTTP         https://
//!   any other byte  ─▶ HTTP                          http://
//!                   ─▶ refused                       only https://
//! ```

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::Extensions;
use kontiki::kontiki_grpc;
use kontiki_tls::RevocationCheck;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, copy, sink};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;
use tokio_stream::Stream;

use super::limits::CLOSE_TIME_MAX;
use super::tls::Security;
use crate::config::{ServeConfig, ServerUrl, bound_address};
use crate::server::ServeError;

/// The first byte of a TLS connection: the type of a handshake record (RFC 8446 §5.1).
const TLS_HANDSHAKE: u8 = 22;
/// The number of bytes that are read to recognise the protocol.
const FIRST_BYTES: usize = 64;
/// The first bytes of HTTP/2 (RFC 9113 §3.4).
const HTTP_2: &[u8] = b"PRI * HTTP/2.0";

/// The answer to an HTTP/1 request without TLS, with the text of Go's HTTP server.
const BAD_REQUEST: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// The same answer in HTTP/2: empty SETTINGS, and a GOAWAY with INADEQUATE_SECURITY (RFC 9113 §7)
/// before the first request.
const GOAWAY: &[u8] = b"\0\0\0\x04\0\0\0\0\0\
    \0\0\x1e\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0cuse https://, not http";
/// The same for a certificate with another name than the allowed ones.
pub(crate) const NOT_ALLOWED: &[u8] = b"\0\0\0\x04\0\0\0\0\0\
    \0\0\x1f\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0ccertificate not allowed";

/// A connection of any kind.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// The requests that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    All,
    Grpc,
    /// JSON and pages.
    Http,
}

/// The protocols and requests that a port accepts.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// Accepts connections without TLS.
    accepts_plain: bool,
    /// Accepts connections with TLS.
    security: Option<Security>,
    traffic: Traffic,
}

/// Accepts all requests without TLS.
impl Default for Rules {
    fn default() -> Self {
        Self { accepts_plain: true, security: None, traffic: Traffic::All }
    }
}

/// An accepted connection, with the rules of its port.
pub(crate) struct Incoming {
    pub(crate) socket: Box<dyn Socket>,
    /// `None` for a Unix socket.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) rules: Arc<Rules>,
}

/// A connection that is ready for HTTP.
pub(crate) struct Opened {
    pub(crate) socket: Box<dyn Socket>,
    /// The extensions of its requests.
    pub(crate) extensions: Extensions,
    /// Exists if the client has a certificate.
    pub(crate) revocation: Option<RevocationCheck>,
}

/// A listening port or Unix socket.
pub(crate) struct Listener {
    source: Source,
    rules: Arc<Rules>,
}

enum Source {
    Tcp(kontiki_grpc::Connections),
    Unix(UnixListener, PathBuf),
}

/// Listens on the URLs for clients. `security` exists if a URL uses TLS.
pub(crate) async fn for_clients(
    config: &ServeConfig,
    security: Option<&Security>,
) -> Result<Vec<Listener>, ServeError> {
    let http_urls = &config.listen_client_http_urls;
    let traffic = if http_urls.is_empty() { Traffic::All } else { Traffic::Grpc };
    let all = Group { purpose: "clients", setting: "listen-client-urls", traffic };
    let mut listeners = all.listen(&config.listen_client_urls, security).await?;
    let http = Group { setting: "listen-client-http-urls", traffic: Traffic::Http, ..all };
    listeners.extend(http.listen(http_urls, security).await?);
    Ok(listeners)
}

/// Listens on the URLs for metrics.
pub(crate) async fn for_metrics(
    config: &ServeConfig,
    security: Option<&Security>,
) -> Result<Vec<Listener>, ServeError> {
    let (purpose, setting, traffic) = ("metrics", "listen-metrics-urls", Traffic::All);
    Group { purpose, setting, traffic }.listen(&config.listen_metrics_urls, security).await
}

/// The URLs of one setting.
struct Group {
    purpose: &'static str,
    setting: &'static str,
    traffic: Traffic,
}

impl Group {
    /// Listens on `urls`. URLs with the same address share a listener.
    async fn listen(
        &self,
        urls: &[ServerUrl],
        security: Option<&Security>,
    ) -> Result<Vec<Listener>, ServeError> {
        let mut listeners: BTreeMap<String, Listener> = BTreeMap::new();
        for url in urls {
            let address = bound_address(url, urls);
            let mut listener = match listeners.remove(&address) {
                Some(listener) => listener,
                None => {
                    let (purpose, setting) = (self.purpose, self.setting);
                    let failed =
                        |error| ServeError::Listen { purpose, setting, url: url.clone(), error };
                    let source = Source::bind(url, &address).await.map_err(failed)?;
                    let rules =
                        Rules { accepts_plain: false, security: None, traffic: self.traffic };
                    Listener { source, rules: Arc::new(rules) }
                }
            };
            let rules = Arc::make_mut(&mut listener.rules);
            match url.has_tls() {
                true => rules.security = security.cloned(),
                false => rules.accepts_plain = true,
            }
            listeners.insert(address, listener);
            tracing::info!(purpose = self.purpose, %url, "listening");
        }
        Ok(listeners.into_values().collect())
    }
}

impl Source {
    async fn bind(url: &ServerUrl, address: &str) -> io::Result<Self> {
        Ok(match url {
            ServerUrl::Http(_) => Self::Tcp(kontiki_grpc::listen(address).await?.into()),
            ServerUrl::Unix(url) => {
                remove_unused(url.path()).await?;
                Self::Unix(UnixListener::bind(url.path())?, url.path().to_owned())
            }
        })
    }
}

/// Removes the socket of a process that has ended.
async fn remove_unused(path: &Path) -> io::Result<()> {
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            std::fs::remove_file(path)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Err(io::ErrorKind::AddrInUse.into()),
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            // Ignore the error: the next start removes the socket.
            let _ = std::fs::remove_file(path);
        }
    }
}

impl Stream for Listener {
    type Item = io::Result<Incoming>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let accepted: io::Result<(Box<dyn Socket>, _)> = match &mut self.source {
            Source::Tcp(connections) => match ready!(Pin::new(connections).poll_next(context)) {
                Some(stream) => stream.map(|stream| {
                    // A port for both protocols sees IPv4 clients as `::ffff:a.b.c.d`.
                    let address = stream.peer_addr().ok();
                    let address =
                        address.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
                    (Box::new(stream) as _, address)
                }),
                None => return Poll::Ready(None),
            },
            Source::Unix(listener, _) => ready!(listener.poll_accept(context))
                .map(|(stream, _)| (Box::new(stream) as _, None)),
        };
        let incoming =
            |(socket, address)| Incoming { socket, address, rules: Arc::clone(&self.rules) };
        Poll::Ready(Some(accepted.map(incoming)))
    }
}

impl Rules {
    /// Performs the TLS handshake, if the client begins one. The caller limits the duration.
    pub(crate) async fn open(&self, socket: Box<dyn Socket>) -> io::Result<Opened> {
        let mut extensions = Extensions::new();
        if self.traffic != Traffic::All {
            extensions.insert(self.traffic);
        }
        let Some(security) = &self.security else {
            return Ok(Opened { socket, extensions, revocation: None });
        };
        let mut socket = BufReader::with_capacity(FIRST_BYTES, socket);
        match socket.fill_buf().await? {
            [] => Err(io::ErrorKind::UnexpectedEof.into()),
            [TLS_HANDSHAKE, ..] => {
                let (socket, revocation) = security.accept(socket, &mut extensions).await?;
                Ok(Opened { socket: Box::new(socket), extensions, revocation })
            }
            _ if self.accepts_plain => {
                Ok(Opened { socket: Box::new(socket), extensions, revocation: None })
            }
            first => {
                let is_http_2 = first.starts_with(&HTTP_2[..first.len().min(HTTP_2.len())]);
                refuse(&mut socket, if is_http_2 { GOAWAY } else { BAD_REQUEST }).await;
                Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
            }
        }
    }
}

/// Tells a client why its connection is refused.
pub(crate) async fn refuse(socket: &mut (impl AsyncRead + AsyncWrite + Unpin), answer: &[u8]) {
    let answering = async {
        socket.write_all(answer).await?;
        socket.shutdown().await?;
        // Closing a socket with unread bytes would discard the answer.
        copy(socket, &mut sink()).await
    };
    // Ignore errors: the client has closed the connection, or does not read.
    let _ = timeout(CLOSE_TIME_MAX, answering).await;
}

#[cfg(test)]
pub(super) mod tests {
    use kontiki_tls::{Authority, ClientTls, Connector, Identity, Pem, Protocol, ServerTls};
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;
    use crate::config;
    use crate::server::net::client::CertificateName;
    use crate::server::net::tls::Encrypted;

    /// Returns a certificate for `localhost` with the common name `user`, which is its own
    /// authority.
    fn certificate() -> (Identity, Authority) {
        let key = rcgen::KeyPair::generate().expect("a key");
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
        params.distinguished_name.push(rcgen::DnType::CommonName, "user");
        let certificate = Pem::text(params.self_signed(&key).expect("signed").pem());
        let authority = Authority { certificates: certificate.clone(), revocations: None };
        (Identity { certificate, key: Pem::text(key.serialize_pem()) }, authority)
    }

    fn rules(identity: Identity, clients: Option<Authority>, config: config::ClientTls) -> Rules {
        let settings = ServerTls { identity, clients, protocol: Protocol::default() };
        let security = Security::new(settings, config).expect("a valid certificate");
        Rules { accepts_plain: false, security: Some(security), traffic: Traffic::All }
    }

    /// Returns the rules of a port with TLS.
    pub(crate) fn secured(accepts_plain: bool) -> Rules {
        let (identity, _) = certificate();
        Rules { accepts_plain, ..rules(identity, None, config::ClientTls::default()) }
    }

    /// Connects with a certificate, and returns the extensions of the requests.
    async fn connect(rules: &Rules, identity: &Identity) -> io::Result<Extensions> {
        let tls = ClientTls {
            servers: None,
            identity: Some(identity.clone()),
            protocol: Protocol::default(),
        };
        let connector = Connector::new(tls).expect("a valid certificate");
        let (client, server) = duplex(1 << 14);
        let connecting = connector.connect("localhost", client);
        let (opened, _client) = tokio::join!(rules.open(Box::new(server)), connecting);
        opened.map(|opened| opened.extensions)
    }

    #[tokio::test]
    async fn the_name_in_a_client_certificate_is_an_extension_of_its_requests() {
        let (identity, authority) = certificate();
        let open = |config| rules(identity.clone(), Some(authority.clone()), config);
        let plain = config::ClientTls::default();
        let named = config::ClientTls { client_cert_auth: true, ..plain.clone() };
        let found = connect(&open(named.clone()), &identity).await.expect("accepted");
        assert_eq!(found.get(), Some(&CertificateName("user".into())));
        let found = connect(&open(plain), &identity).await.expect("accepted");
        assert_eq!(found.get::<CertificateName>(), None);
        assert!(found.get::<Encrypted>().is_some());

        let words = |word: &str| vec!["other".to_owned(), word.to_owned()];
        for (cn, host, is_allowed) in
            [("user", "localhost", true), ("users", "localhost", false), ("user", "local", false)]
        {
            let (allowed_cns, allowed_hostnames) = (words(cn), words(host));
            let config = config::ClientTls { allowed_cns, allowed_hostnames, ..named.clone() };
            let outcome = connect(&open(config), &identity).await;
            assert_eq!(outcome.is_ok(), is_allowed, "{cn} {host}: {:?}", outcome.err());
        }
    }

    #[tokio::test]
    async fn a_port_may_serve_plain_requests_beside_tls() {
        let both = secured(true);
        connect(&both, &certificate().0).await.expect("accepted");
        let (mut client, server) = duplex(1 << 14);
        client.write_all(b"GET / HTTP/1.1").await.expect("sent");
        drop(client);
        let opened = both.open(Box::new(server)).await.expect("accepted");
        let Opened { mut socket, extensions, .. } = opened;
        let mut text = String::new();
        socket.read_to_string(&mut text).await.expect("readable");
        assert_eq!(text, "GET / HTTP/1.1");
        assert!(extensions.get::<Encrypted>().is_none());
    }

    #[tokio::test]
    async fn a_port_with_tls_tells_other_clients_to_use_it() {
        let rules = secured(false);
        let (mut client, server) = duplex(1 << 14);
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
        let asking = async {
            let mut answer = Vec::new();
            client.read_to_end(&mut answer).await.expect("an answer");
            drop(client);
            answer
        };
        let (opened, answer) = tokio::join!(rules.open(Box::new(server)), asking);
        assert!(opened.is_err());
        assert_eq!(answer, BAD_REQUEST);

        let (client, server) = duplex(1 << 14);
        let asking = async {
            let (requests, connection) = h2::client::handshake(client).await.expect("HTTP/2");
            let error = connection.await.expect_err("refused");
            drop(requests);
            error
        };
        let (opened, error) = tokio::join!(rules.open(Box::new(server)), asking);
        assert!(opened.is_err());
        assert_eq!(error.reason(), Some(h2::Reason::INADEQUATE_SECURITY));
        assert!(error.to_string().contains("use https://, not http"), "{error}");
    }
}
