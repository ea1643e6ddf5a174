//! The identity of a client: its address, and the name in its certificate.

use std::net::SocketAddr;
use std::sync::Arc;

/// The common name in the verified certificate of a client, which is its user name unless the
/// request has a token.
///
/// It is an extension of each request on the client's connection if `--client-cert-auth` is set.
/// As in etcd, it is not used for JSON requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CertificateName(pub(crate) Arc<str>);

/// The client of a connection, for the audit log. It is an extension of each request if there is such
/// a log, also of those that the JSON gateway makes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    /// `None` for a Unix socket.
    pub(crate) address: Option<SocketAddr>,
    /// The common name in the verified certificate.
    pub(crate) certificate: Option<Arc<str>>,
}
