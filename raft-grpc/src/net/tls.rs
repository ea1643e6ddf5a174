//! Mutual TLS between nodes: decides which certificate is accepted from which node.
//!
//! A certificate names a node in one of three ways:
//!
//! | it contains | it is valid for |
//! |---|---|
//! | the URI `urn:kontiki:node:ID` ([`node_uri`]) | the node with this id, at any address |
//! | only DNS names and IP addresses, as for etcd | the node whose address has one of these hosts |
//! | [`MEMBER_URI`], as those from a [secret](crate::Secret) do | every node |
//!
//! A certificate with [`CALLER_URI`] or [`OPERATOR_URI`] is valid for no node.
//!
//! Both sides check it. A node that connects knows which node it wants. A node that accepts a
//! connection compares the certificate with the sender of the handshake, and with the address at
//! which that node has confirmed the handshake.

use std::io;
use std::sync::Arc;

use kontiki_core::NodeId;
use kontiki_platform::Socket;
pub(crate) use kontiki_tls::PeerCertificate;
use kontiki_tls::rustls::pki_types::CertificateDer;
use kontiki_tls::rustls::{CertificateError, Error, InvalidMessage};
use kontiki_tls::{Acceptor, ClientTls, Connector, Expiry, RevocationCheck, ServerTls, TlsError};
use tokio::io::{AsyncRead, AsyncWrite};

use super::Expected;
use super::stream::Stream;
use crate::config::tls::{CALLER_URI, MEMBER_URI, OPERATOR_URI};
use crate::config::{AllowedNames, PeerTls};
use crate::protocol::refusal::HandshakeError;

const NODE_URI: &str = "urn:kontiki:node:";

/// Returns the certificates that the caller has presented to another server.
pub(crate) type ReadCertificates =
    fn(&tonic::Request<()>) -> Option<Arc<Vec<CertificateDer<'static>>>>;

/// Returns the URI with which a certificate names a node.
pub fn node_uri(node: NodeId) -> String {
    format!("{NODE_URI}{node}")
}

impl PeerTls {
    /// Loads the files, to report errors early.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or if its content is invalid.
    pub fn check(&self) -> Result<(), TlsError> {
        Tls::load(self).map(drop)
    }

    /// Also checks that other members will accept the key usages. Only Kontiki's own crates need it.
    ///
    /// # Errors
    /// Fails like [`check`](Self::check), or if a usage is missing.
    pub fn check_for_peers(&self) -> Result<(), TlsError> {
        Tls::load_checked(self, self.authority.is_some()).map(drop)
    }
}

/// The loaded certificates.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    acceptor: Acceptor,
    has_authority: bool,
    connector: Connector,
    allowed: Arc<AllowedNames>,
    check_caller_host: bool,
}

impl Tls {
    pub(crate) fn load(settings: &PeerTls) -> Result<Self, TlsError> {
        Self::load_checked(settings, false)
    }

    fn load_checked(settings: &PeerTls, checks_usage: bool) -> Result<Self, TlsError> {
        let PeerTls { node, identity, client_identity, authority, protocol, .. } = settings.clone();
        let client_identity = client_identity.unwrap_or_else(|| identity.clone());
        if let Some(authority) = &authority {
            authority.check_algorithms(&identity)?;
            authority.check_algorithms(&client_identity)?;
        }
        let (clients, protocol_of_client) = (authority.clone(), protocol.clone());
        let has_authority = authority.is_some();
        let suits_server = move |own: &PeerCertificate| {
            let is_of_member = !Self::is_of_caller(own) && !Self::is_of_operator(own);
            if checks_usage && is_of_member && !own.allows_server_auth() {
                return Err(lacks_usage("serverAuth"));
            }
            check_own(own, node)
        };
        let suits_client = move |own: &PeerCertificate| {
            if checks_usage && !own.allows_client_auth() {
                return Err(lacks_usage("clientAuth"));
            }
            check_own(own, node)
        };
        let server = ServerTls { identity, clients, protocol };
        let client = ClientTls {
            servers: authority,
            identity: Some(client_identity),
            protocol: protocol_of_client,
        };
        Ok(Self {
            acceptor: Acceptor::new_if(server, suits_server)?,
            connector: Connector::new_if(client, suits_client)?,
            has_authority,
            allowed: Arc::new(settings.allowed.clone()),
            check_caller_host: settings.check_caller_host,
        })
    }

    /// Returns the validity of the certificates and revocation lists of both directions.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let mut expiries = [self.acceptor.expiries(), self.connector.expiries()].concat();
        expiries.sort();
        expiries.dedup();
        expiries
    }

    /// Performs the server's side of the TLS handshake. Returns the certificate of the caller,
    /// which has one if there is an authority.
    pub(crate) async fn accept(
        &self,
        stream: impl Socket + 'static,
    ) -> io::Result<(Stream, Option<PeerCertificate>)> {
        let stream = self.acceptor.accept(stream).await?;
        let certificate = PeerCertificate::of(stream.get_ref().1);
        if let Some(certificate) = &certificate {
            self.check_allowed(certificate).map_err(io::Error::other)?;
        }
        let revocation = certificate.clone().map(|it| self.acceptor.revocation_check(it));
        Ok((until_revoked(stream, revocation), certificate))
    }

    /// Verifies the certificate of a caller whose TLS handshake another server has performed.
    pub(crate) fn verify_caller(
        &self,
        read: ReadCertificates,
        request: &tonic::Request<()>,
    ) -> Result<PeerCertificate, String> {
        let chain =
            read(request).ok_or("the caller has no certificate; let the server ask for one")?;
        let certificate = self.acceptor.verify(&chain).map_err(|error| error.to_string())?;
        self.check_allowed(&certificate)?;
        Ok(certificate)
    }

    pub(crate) fn is_of_caller(certificate: &PeerCertificate) -> bool {
        has_uri(certificate, CALLER_URI)
    }

    pub(crate) fn is_of_operator(certificate: &PeerCertificate) -> bool {
        has_uri(certificate, OPERATOR_URI)
    }

    /// Returns whether callers need a certificate.
    pub(crate) fn has_authority(&self) -> bool {
        self.has_authority
    }

    /// Performs the client's side of the TLS handshake.
    pub(crate) async fn connect(
        &self,
        expected: Expected,
        host: &str,
        stream: Box<dyn Socket>,
    ) -> io::Result<Stream> {
        let check = |certificate: &PeerCertificate| {
            self.check_allowed(certificate)?;
            let named = nodes(certificate);
            match expected {
                _ if Self::is_of_caller(certificate) => {
                    Err(format!("the server's certificate is for {CALLER_URI}, not for a node"))
                }
                _ if Self::is_of_operator(certificate) => {
                    Err(format!("the server's certificate is for {OPERATOR_URI}, not for a node"))
                }
                _ if has_uri(certificate, MEMBER_URI) => Ok(()),
                Expected::AnyNode if !named.is_empty() => Ok(()),
                Expected::Node(node) if named.contains(&node_uri(node)) => Ok(()),
                Expected::Node(node) if !named.is_empty() => Err(format!(
                    "the server's certificate is for {}, not for {}; correct the peer address, or \
                     start the node with its own certificate",
                    named.join(", "),
                    node_uri(node)
                )),
                _ => certificate.check_host(host).map_err(|error| error.to_string()),
            }
        };
        let connected = self.connector.connect_if(host, stream, check).await.map_err(|error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
            let reason = match cause {
                Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                    "the server does not use TLS; give it TLS too, or use http in its peer address".to_owned()
                }
                Some(Error::InvalidCertificate(CertificateError::BadSignature)) => {
                    format!("{error}; the server has another secret, or another authority of the same name")
                }
                _ => return error,
            };
            io::Error::new(io::ErrorKind::InvalidData, reason)
        })?;
        let certificate = PeerCertificate::of(connected.get_ref().1);
        let revocation = certificate.map(|it| self.connector.revocation_check(it));
        Ok(until_revoked(connected, revocation))
    }

    fn check_allowed(&self, certificate: &PeerCertificate) -> Result<(), String> {
        let (is_allowed, allowed) = match &*self.allowed {
            AllowedNames::Any => return Ok(()),
            AllowedNames::CommonNames(names) => {
                let name = certificate.common_name();
                (name.is_some_and(|name| names.contains(&name)), names)
            }
            AllowedNames::Hosts(hosts) => {
                (hosts.iter().any(|host| certificate.check_host(host).is_ok()), hosts)
            }
        };
        let name = certificate.common_name().unwrap_or_default();
        match is_allowed {
            true => Ok(()),
            false => Err(format!(
                "the certificate of the other side (common name {name:?}) has none of the allowed \
                 names: {}",
                allowed.join(", ")
            )),
        }
    }

    /// Checks that the certificate of a caller does not name another node than `from`.
    pub(crate) fn check_node(
        certificate: &PeerCertificate,
        from: NodeId,
        node: NodeId,
    ) -> Result<(), HandshakeError> {
        let named = nodes(certificate);
        match named.is_empty() || named.contains(&node_uri(from)) {
            true => Ok(()),
            false => Err(HandshakeError::Certificate { from, named: named.join(", "), node }),
        }
    }

    /// Returns whether the certificate of a caller names a host only, and has to be compared with
    /// the caller's address.
    pub(crate) fn must_name_host(&self, certificate: &PeerCertificate) -> bool {
        self.check_caller_host && !Self::names_member(certificate)
    }

    /// Returns whether a certificate names a node id or comes from a secret, so that it is valid on any host.
    pub(crate) fn names_member(certificate: &PeerCertificate) -> bool {
        !nodes(certificate).is_empty() || has_uri(certificate, MEMBER_URI)
    }
}

/// Returns a stream that fails when the certificate of the other node is revoked.
fn until_revoked(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
    mut revocation: Option<RevocationCheck>,
) -> Stream {
    Stream::checked(stream, move || revocation.as_mut().map_or(Ok(()), RevocationCheck::check))
}

/// Checks that the certificate of this node does not name another one.
fn check_own(certificate: &PeerCertificate, node: Option<NodeId>) -> Result<(), String> {
    let (Some(node), named) = (node, nodes(certificate)) else { return Ok(()) };
    match named.is_empty() || named.contains(&node_uri(node)) {
        true => Ok(()),
        false => Err(format!(
            "it is for {}, but the id of this node is {node:#}; issue one for this id, for example \
             with kontiki cert node --id {node}",
            named.join(", ")
        )),
    }
}

fn lacks_usage(usage: &str) -> String {
    format!(
        "its extended key usage lacks {usage}, so the members would refuse it; issue it again with \
         serverAuth and clientAuth"
    )
}

/// Returns the URIs of all nodes that the certificate names.
fn nodes(certificate: &PeerCertificate) -> Vec<String> {
    let mut uris = certificate.uris();
    uris.retain(|uri| uri.starts_with(NODE_URI));
    uris
}

fn has_uri(certificate: &PeerCertificate, uri: &str) -> bool {
    certificate.uris().iter().any(|named| named == uri)
}
