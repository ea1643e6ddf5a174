//! TLS on the ports for clients.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::Extensions;
use kontiki_tls::tokio_rustls::server::TlsStream;
use kontiki_tls::{
    Acceptor, Authority, Expiry, Identity, PeerCertificate, Pem, RevocationCheck, ServerTls,
    TlsError,
};
use tempfile::NamedTempFile;
use tokio::io::{AsyncRead, AsyncWrite};

use super::client::{CertificateName, Peer};
use super::listener::{NOT_ALLOWED, refuse};
use crate::certificates::self_signed;
use crate::config::{self, ServeConfig, ServerUrl};
use crate::server::ServeError;

/// The directory of the generated certificate in the data directory, as in etcd.
const GENERATED: &str = "fixtures/client";

/// Accepts TLS connections of clients. Clones share the loaded certificates.
#[derive(Clone, Debug)]
pub(crate) struct Security {
    acceptor: Acceptor,
    config: Arc<config::ClientTls>,
}

/// An extension of each request on a connection with TLS.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encrypted;

impl Security {
    /// Loads the certificates. Returns `None` if no URL for clients uses TLS. The data directory
    /// must exist.
    pub(crate) fn load(config: &ServeConfig) -> Result<Option<Self>, ServeError> {
        let Some(tls) = &config.client_tls else { return Ok(None) };
        let identity = server_identity(config, tls)?;
        let (clients, protocol) = (authority(tls), config.tls_protocol.clone());
        Self::new(ServerTls { identity, clients, protocol }, tls.clone())
            .map(Some)
            .map_err(ServeError::Certificate)
    }

    pub(crate) fn new(settings: ServerTls, config: config::ClientTls) -> Result<Self, TlsError> {
        Ok(Self { acceptor: Acceptor::new(settings)?, config: Arc::new(config) })
    }

    /// Returns the validity of the certificates and revocation lists that are in use.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.acceptor.expiries()
    }

    /// Performs the handshake, and adds what it tells about the client to `extensions`. Also returns
    /// the check of the client's certificate, if it has one.
    pub(crate) async fn accept<S>(
        &self,
        socket: S,
        extensions: &mut Extensions,
    ) -> io::Result<(TlsStream<S>, Option<RevocationCheck>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut stream = self.acceptor.accept(socket).await?;
        extensions.insert(Encrypted);
        let certificate = PeerCertificate::of(stream.get_ref().1);
        if let Some(certificate) = &certificate {
            let name = certificate.common_name().filter(|name| !name.is_empty());
            let name: Option<Arc<str>> = name.map(Into::into);
            if let Err(error) = self.check_allowed(certificate, name.as_deref().unwrap_or_default())
            {
                if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
                    refuse(&mut stream, NOT_ALLOWED).await;
                }
                return Err(error);
            }
            extensions.insert(Peer { address: None, certificate: name.clone() });
            if let Some(name) = name.filter(|_| self.config.client_cert_auth) {
                extensions.insert(CertificateName(name));
            }
        }
        let revocation = certificate.map(|it| self.acceptor.revocation_check(it));
        Ok((stream, revocation))
    }

    fn check_allowed(&self, certificate: &PeerCertificate, name: &str) -> io::Result<()> {
        let config::ClientTls { allowed_cns, allowed_hostnames, .. } = &*self.config;
        let has_name = allowed_cns.is_empty() || allowed_cns.iter().any(|allowed| allowed == name);
        let has_host = allowed_hostnames.is_empty()
            || allowed_hostnames.iter().any(|host| certificate.check_host(host).is_ok());
        if has_name && has_host {
            return Ok(());
        }
        let reason = format!("the client certificate of {name:?} has none of the allowed names");
        Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
    }
}

fn identity((certificate, key): &(PathBuf, PathBuf)) -> Identity {
    Identity { certificate: Pem::file(certificate), key: Pem::file(key) }
}

fn server_identity(config: &ServeConfig, tls: &config::ClientTls) -> Result<Identity, ServeError> {
    let Some(files) = &tls.identity else {
        return generated(config).map_err(ServeError::GenerateCertificate);
    };
    Ok(identity(files))
}

fn authority(tls: &config::ClientTls) -> Option<Authority> {
    tls.trusted_ca_file.as_ref().map(|file| Authority {
        certificates: Pem::file(file),
        revocations: tls.crl_file.as_ref().map(Pem::file),
    })
}

/// Returns the self-signed certificate in the data directory. Generates it at the first start, so
/// that clients can keep trusting it.
fn generated(config: &ServeConfig) -> io::Result<Identity> {
    let dir = config.data_dir.join(GENERATED);
    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| dir.join(name));
    if !certificate.exists() || !key.exists() {
        let urls = config.listen_client_urls.iter().chain(&config.advertise_client_urls);
        let urls = urls.chain(&config.listen_client_http_urls).chain(&config.listen_metrics_urls);
        let hosts = urls.filter_map(ServerUrl::http).map(|url| url.host().to_owned());
        let mut hosts: Vec<String> = hosts.chain(["localhost".to_owned()]).collect();
        hosts.sort();
        hosts.dedup();
        let made =
            self_signed(hosts, config.self_signed_cert_validity).map_err(io::Error::other)?;
        fs::create_dir_all(&dir)?;
        write(&dir, &key, &made.key)?;
        write(&dir, &certificate, &made.certificate)?;
        tracing::warn!(certificate = %certificate.display(), "generated a certificate for clients");
    }
    Ok(Identity { certificate: Pem::file(certificate), key: Pem::file(key) })
}

/// Writes a file at once, which only its owner may read.
fn write(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(dir)?;
    io::Write::write_all(&mut file, text.as_bytes())?;
    file.persist(path)?;
    Ok(())
}
