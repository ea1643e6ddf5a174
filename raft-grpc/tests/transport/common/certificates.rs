//! The certificates and the TLS settings of nodes.

use std::time::Duration;

use kontiki_grpc::kontiki_tls::{Authority, Identity, Pem};
use kontiki_grpc::{Config, PeerTls, node_uri};
use kontiki_harness::certificates::Issuer;
use kontiki_harness::certificates::rcgen::SanType;

use super::{host, id};

/// The methods of an authority of nodes.
pub trait NodeIssuer {
    /// Issues a certificate that carries the id of a node.
    fn node(&self, node: u64) -> [String; 2];

    /// Returns the settings of a node with this certificate, which trusts this authority. The
    /// timeouts are long, because TLS takes much time without optimisation on a busy machine.
    fn config(&self, certificate: [String; 2]) -> Config;
}

impl NodeIssuer for Issuer {
    fn node(&self, node: u64) -> [String; 2] {
        self.issue(|params| params.subject_alt_names = vec![uri(node), address()])
    }

    fn config(&self, [certificate, key]: [String; 2]) -> Config {
        let identity = Identity { certificate: Pem::text(certificate), key: Pem::text(key) };
        let authority = Authority { certificates: Pem::text(self.pem()), revocations: None };
        let tls = PeerTls { authority: Some(authority), identity, ..PeerTls::files("", "", "") };
        let timeout = Duration::from_secs(8);
        Config {
            tls: Some(tls),
            connect_timeout: timeout,
            handshake_timeout: timeout,
            ..Config::default()
        }
    }
}

/// The name of a node in its certificate.
pub fn uri(node: u64) -> SanType {
    SanType::URI(node_uri(id(node)).try_into().expect("ASCII"))
}

/// The address of all nodes.
pub fn address() -> SanType {
    SanType::IpAddress(host().into())
}
