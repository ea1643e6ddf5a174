//! The TLS server: its settings, and the acceptor that performs handshakes with reloaded
//! certificates.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::own::OwnCertificate;
use crate::reload::Reloaded;
use crate::revocation::RevocationCheck;
use crate::trusted::Trusted;
use crate::verifier::Verifier;
use crate::{Authority, Expiry, Identity, PeerCertificate, Protocol, TlsError};

/// The time for a client to receive the reason for a failed handshake.
const ALERT_TIME: Duration = Duration::from_millis(500);

/// The settings of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerTls {
    /// The certificate and key of the server.
    pub identity: Identity,
    /// The authorities of client certificates, which are then required. `None`: clients need no
    /// certificate.
    #[doc(alias("mTLS", "mutual TLS", "client-cert-auth"))]
    pub clients: Option<Authority>,
    /// The accepted protocol versions and cipher suites.
    pub protocol: Protocol,
}

impl ServerTls {
    fn load(
        &self,
        own: Arc<OwnCertificate>,
    ) -> Result<(Arc<ServerConfig>, Arc<Verifier>), TlsError> {
        let verifier = Verifier::load(self.clients.as_ref())?;
        for reason in verifier.trusted.iter().flat_map(Trusted::unusable) {
            tracing::warn!(reason, "the clients of an authority will be refused");
        }
        let mut config = ServerConfig::builder_with_provider(self.protocol.provider())
            .with_protocol_versions(&self.protocol.versions())
            .map_err(|error| self.identity.certificate.invalid(error))?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(own);
        if self.clients.is_some() {
            // A resumed session does not verify the certificate again, which may have been revoked.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok((Arc::new(config), verifier))
    }
}

/// Accepts TLS connections. Clones share the loaded certificates.
#[derive(Clone)]
pub struct Acceptor {
    own: Arc<OwnCertificate>,
    loaded: Arc<Reloaded<(Arc<ServerConfig>, Arc<Verifier>)>>,
}

impl Acceptor {
    /// Loads the certificates.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or if its content is invalid.
    pub fn new(settings: ServerTls) -> Result<Self, TlsError> {
        Self::new_if(settings, |_| Ok(()))
    }

    /// Does the same as [`new`](Self::new), but `accepts` checks the server's own certificate
    /// whenever it is loaded. Its error is the reason why the certificate cannot be used.
    ///
    /// # Errors
    /// Fails like [`new`](Self::new), and with the error of `accepts`.
    pub fn new_if(
        settings: ServerTls,
        accepts: impl Fn(&PeerCertificate) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let own = OwnCertificate::load(settings.identity.clone(), accepts)?;
        let sources: Vec<_> =
            settings.clients.iter().flat_map(Authority::sources).cloned().collect();
        let resolver = Arc::clone(&own);
        let loaded = Reloaded::new(&sources, move || settings.load(Arc::clone(&resolver)))?;
        Ok(Self { own, loaded: Arc::new(loaded) })
    }

    /// Returns the validity of the certificates and revocation lists that are in use.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.own.expiries().into_iter().chain(self.loaded.current().1.expiries()).collect()
    }

    /// Returns a check that notices when the certificate of a client is revoked.
    pub fn revocation_check(&self, certificate: PeerCertificate) -> RevocationCheck {
        RevocationCheck::new(Arc::clone(&self.loaded), certificate)
    }

    /// Verifies the chain of a client whose handshake another server has performed.
    ///
    /// # Errors
    /// Fails if [`accept`](Self::accept) would not accept the chain.
    pub fn verify(
        &self,
        chain: &[CertificateDer<'static>],
    ) -> Result<PeerCertificate, rustls::Error> {
        let (own, others) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        self.loaded.current().1.verify_client_cert(own, others, UnixTime::now())?;
        Ok(PeerCertificate::new(chain.to_vec()))
    }

    /// Performs the server's side of the handshake. The caller limits its duration.
    ///
    /// # Errors
    /// Fails if the client sends no valid certificate although one is required, if the client
    /// rejects the server's, or if the connection breaks.
    pub async fn accept<S>(&self, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.loaded.current().0));
        match acceptor.accept(stream).into_fallible().await {
            Ok(stream) => Ok(stream),
            Err((error, mut stream)) => {
                // Closing a socket with unread bytes resets the connection, and the client would
                // not receive the alert that tells it the reason.
                if stream.shutdown().await.is_ok() {
                    let _ = timeout(ALERT_TIME, copy(&mut stream, &mut sink())).await;
                }
                Err(error)
            }
        }
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Acceptor")
    }
}
