//! The settings for mutual TLS between nodes, and the URIs that give a certificate a role: a member
//! with any id, a caller (commands and queries only), or an operator (the admin service only).
//!
//! With a certificate authority, a peer needs a certificate that this authority has signed. Without
//! one, every certificate is accepted: connections are encrypted, but not authenticated. Files are
//! read again when they change. `net/tls.rs` enforces the settings.

use std::path::PathBuf;

use kontiki_core::NodeId;
use kontiki_tls::{Authority, Identity, Pem, Protocol};

/// The URI in a certificate that allows commands and queries, and nothing else.
pub const CALLER_URI: &str = "urn:kontiki:caller";
/// The URI in a certificate that allows the admin service, and nothing else.
pub(crate) const OPERATOR_URI: &str = "urn:kontiki:operator";
/// The URI in a certificate that is valid for every node, at any address.
pub(crate) const MEMBER_URI: &str = "urn:kontiki:member";

/// The certificates of a node for its connections to other nodes. Files are read again when they
/// change.
///
/// ```
/// // `kontiki cert` makes these files.
/// let tls = kontiki_grpc::PeerTls::files("ca.crt", "node1.crt", "node1.key");
/// assert!(tls.authority.is_some());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(alias = "mTLS")]
pub struct PeerTls {
    /// The id of this node. If it is set, a certificate of this node that names another id is not
    /// used, because the other nodes would refuse it.
    pub node: Option<NodeId>,
    /// The certificate and key of this node.
    pub identity: Identity,
    /// The certificate and key for connections that this node opens. `None`: `identity`.
    pub client_identity: Option<Identity>,
    /// The authorities that sign the certificates of nodes. `None` accepts every certificate:
    /// connections are encrypted, but a caller that controls a member's address can pose as it.
    pub authority: Option<Authority>,
    /// The accepted protocol versions and cipher suites.
    pub protocol: Protocol,
    /// A further condition on the certificates of nodes.
    pub allowed: AllowedNames,
    /// If true, a caller's certificate without a node id must name the caller's host. A server's
    /// certificate without a node id must always name its host.
    pub check_caller_host: bool,
}

/// A condition on the certificates of nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AllowedNames {
    /// All names are allowed.
    #[default]
    Any,
    /// The common name must be one of these.
    CommonNames(Vec<String>),
    /// The certificate must be valid for one of these hosts.
    Hosts(Vec<String>),
}

impl PeerTls {
    /// Returns the settings for mutual TLS with these files: the certificates of the authorities,
    /// the certificate of this node, and its key.
    pub fn files(
        authority: impl Into<PathBuf>,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        Self {
            node: None,
            identity: Identity { certificate: Pem::file(certificate), key: Pem::file(key) },
            client_identity: None,
            authority: Some(Authority { certificates: Pem::file(authority), revocations: None }),
            protocol: Protocol::default(),
            allowed: AllowedNames::Any,
            check_caller_host: true,
        }
    }
}
