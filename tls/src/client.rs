//! The TLS client: its settings, and the connector that performs handshakes with reloaded
//! certificates.

use std::error::Error;
use std::fmt;
use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::own::OwnCertificate;
use crate::reload::Reloaded;
use crate::revocation::RevocationCheck;
use crate::verifier::Verifier;
use crate::{Authority, Expiry, Identity, PeerCertificate, Protocol, TlsError};

/// The settings of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// The authorities of the servers' certificates. `None` accepts every certificate: connections
    /// are encrypted, but anyone can pose as the server.
    pub servers: Option<Authority>,
    /// The certificate and key of the client, for servers that require one.
    #[doc(alias("mTLS", "mutual TLS"))]
    pub identity: Option<Identity>,
    /// The accepted protocol versions and cipher suites.
    pub protocol: Protocol,
}

impl ClientTls {
    fn load(
        &self,
        own: Option<Arc<OwnCertificate>>,
    ) -> Result<(Arc<ClientConfig>, Arc<Verifier>), TlsError> {
        let verifier = Verifier::load(self.servers.as_ref())?;
        let builder = ClientConfig::builder_with_provider(self.protocol.provider())
            .with_protocol_versions(&self.protocol.versions())
            .map_err(TlsError::Protocol)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone());
        let mut config = match own {
            None => builder.with_no_client_auth(),
            Some(own) => builder.with_client_cert_resolver(own),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        // A resumed session does not verify the certificate again, which may have been revoked.
        config.resumption = Resumption::disabled();
        Ok((Arc::new(config), verifier))
    }
}

/// Opens TLS connections. Clones share the loaded certificates.
#[derive(Clone)]
pub struct Connector {
    own: Option<Arc<OwnCertificate>>,
    loaded: Arc<Reloaded<(Arc<ClientConfig>, Arc<Verifier>)>>,
    /// Whether the certificates of servers are verified.
    is_authenticated: bool,
}

impl Connector {
    /// Loads the certificates.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or if its content is invalid.
    pub fn new(settings: ClientTls) -> Result<Self, TlsError> {
        Self::new_if(settings, |_| Ok(()))
    }

    /// Does the same as [`new`](Self::new), but `accepts` checks the client's own certificate
    /// whenever it is loaded. Its error is the reason why the certificate cannot be used.
    ///
    /// # Errors
    /// Fails like [`new`](Self::new), and with the error of `accepts`.
    pub fn new_if(
        settings: ClientTls,
        accepts: impl Fn(&PeerCertificate) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let own =
            settings.identity.clone().map(|it| OwnCertificate::load(it, accepts)).transpose()?;
        let sources: Vec<_> =
            settings.servers.iter().flat_map(Authority::sources).cloned().collect();
        let is_authenticated = settings.servers.is_some();
        let resolver = own.clone();
        let loaded = Reloaded::new(&sources, move || settings.load(resolver.clone()))?;
        Ok(Self { own, loaded: Arc::new(loaded), is_authenticated })
    }

    /// Returns the validity of the certificates and revocation lists that are in use.
    pub fn expiries(&self) -> Vec<Expiry> {
        let own = self.own.iter().flat_map(|own| own.expiries());
        own.chain(self.loaded.current().1.expiries()).collect()
    }

    /// Returns a check that notices when the certificate of a server is revoked.
    pub fn revocation_check(&self, certificate: PeerCertificate) -> RevocationCheck {
        RevocationCheck::new(Arc::clone(&self.loaded), certificate)
    }

    /// Performs the client's side of the handshake. The server's certificate must be valid for
    /// `name`, a DNS name or an IP address.
    ///
    /// # Errors
    /// Fails if `name` is invalid, if the server's certificate is not valid for it, if the server
    /// rejects the client's certificate, or if the connection breaks.
    pub async fn connect<S>(&self, name: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.connect_if(name, stream, |certificate| certificate.check_host(name)).await
    }

    /// Does the same as [`connect`](Self::connect), but `accepts` checks the names in the server's
    /// certificate. It is not called if every certificate is accepted.
    ///
    /// # Errors
    /// Fails like [`connect`](Self::connect), and with the error of `accepts`.
    pub async fn connect_if<S, E>(
        &self,
        name: &str,
        stream: S,
        accepts: impl FnOnce(&PeerCertificate) -> Result<(), E>,
    ) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let name = ServerName::try_from(name.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let config = Arc::clone(&self.loaded.current().0);
        let stream = TlsConnector::from(config).connect(name, stream).await?;
        if self.is_authenticated {
            let certificate = PeerCertificate::of(stream.get_ref().1);
            let certificate = certificate.ok_or(io::ErrorKind::InvalidData)?;
            let refused = |error: E| io::Error::new(io::ErrorKind::InvalidData, error);
            accepts(&certificate).map_err(refused)?;
        }
        Ok(stream)
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}
