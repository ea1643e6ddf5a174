//! Connections: addresses, sockets, TLS and HTTP/2, checksums, the limits of incoming connections, and the
//! detection of dead ones. This layer knows no peer.

pub(crate) mod accept;
pub(crate) mod address;
pub(crate) mod checked;
pub(crate) mod dialer;
pub(crate) mod failure;
pub(crate) mod incoming;
pub(crate) mod liveness;
pub(crate) mod plaintext;
pub(crate) mod sockets;
pub(crate) mod stream;
#[cfg_attr(not(feature = "tls"), path = "net/tls/absent.rs")]
pub(crate) mod tls;

use kontiki_core::NodeId;

/// The certificate that a server needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    /// One for this node.
    Node(NodeId),
    /// One for any node.
    AnyNode,
    /// One for the host in the address.
    Host,
}
