//! The reasons for a rejected handshake: [`HandshakeError`] with a message for the operator, and
//! [`Refused`] for programs.
//!
//! A rejection travels as the gRPC status `FAILED_PRECONDITION`, with its reason in the metadata. A
//! status without that metadata is an ordinary failure. Only the reasons on which a program can act
//! have a code. All others, and the codes of later releases, arrive as `Refused::Other`, which may
//! be temporary.

use kontiki_core::{Incarnation, NodeId};
use prost::Message as _;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::VERSION;
use super::proto::{self, refused::Reason};
use crate::config::ClusterId;

const KEY: &str = "kontiki-refused-bin";

/// The reason why a peer rejected this node's handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refused {
    /// This node was removed from the cluster. It will never be accepted again.
    Removed,
    /// This node's data directory is not the one that the cluster knows. Its votes and acknowledged
    /// entries may be lost.
    Incarnation {
        /// The incarnation that the peer accepts.
        known: Incarnation,
    },
    /// The peer belongs to another cluster.
    Cluster {
        /// The peer's cluster.
        theirs: ClusterId,
    },
    /// Another process with this node's identity is running, because its data directory was copied.
    /// This process may lack the votes and entries of the other one. Store
    /// [`is_restored`](kontiki_core::Knowledge::is_restored), and stop it.
    Twin,
    /// Another reason, which may be temporary. See the error message.
    Other,
    /// The node at the peer's address belongs to another group with the same cluster id.
    Stranger,
    /// This node founds a group with the peer, which already belongs to a group without this node.
    NotMember,
    /// The peer's port is shared with other services, and its node does not run.
    Stopped,
    /// The peer has lost its disk, and the member that it was still has its address. That ends by itself.
    Replaced,
}

/// A rejection as the caller receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) reason: Refused,
    /// True if the server has the disk that the caller has named. `None` if the caller has named
    /// none.
    pub(crate) is_named_disk: Option<bool>,
}

/// A failed handshake. The messages name both nodes and the action to take.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error(
        "no handshake of a Kontiki node ({0}); check that this is a peer address, and that the node behind a proxy runs"
    )]
    InvalidHello(&'static str),
    #[error(
        "the other side uses version {theirs} of the peer protocol, node {node:#} uses version \
         {VERSION}; run releases with the same version"
    )]
    Version { theirs: u32, node: NodeId },
    #[error(
        "node {from:#} belongs to cluster {theirs}, node {node:#} to cluster {ours}; one of them has \
         the peer address or the data directory of another cluster, or began with another backup"
    )]
    Cluster { from: NodeId, theirs: ClusterId, node: NodeId, ours: ClusterId },
    #[error(
        "node {from:#} connects to node {wanted:#}, but reached node {node:#}; correct the peer \
         address of node {wanted:#} at node {from:#}"
    )]
    Destination { from: NodeId, wanted: NodeId, node: NodeId },
    #[error(
        "node {node:#} answers instead of node {wanted:#}, as is usual while a lost disk is replaced"
    )]
    Replaced { wanted: NodeId, node: NodeId },
    #[error(
        "node {found:#} answers at the address of node {expected:#}; correct the peer \
         address of node {expected:#} at node {node:#}"
    )]
    Sender { found: NodeId, expected: NodeId, node: NodeId },
    #[error(
        "node {from:#} was removed from the cluster, says node {node:#}; if it was replaced, start it \
         with its newer data directory; to add it again, give it a new id and a new data directory"
    )]
    Removed { from: NodeId, node: NodeId },
    #[error(
        "node {from:#} is not a member known to node {node:#}, and no other member confirms it \
         ({reason}); add it to the cluster first, or correct its id"
    )]
    Unknown { from: NodeId, node: NodeId, reason: String },
    #[error(
        "node {node:#} cannot confirm the handshake of node {from:#}: {reason}; make sure that node \
         {from:#} is reachable at its peer address in the membership, or correct that address"
    )]
    Unconfirmed { from: NodeId, node: NodeId, reason: String },
    #[error(
        "node {node:#} cannot confirm the handshake of node {from:#} in time, so the caller retries; only \
         if that lasts, check that node {from:#} is reachable at its peer address"
    )]
    Late { from: NodeId, node: NodeId },
    #[error(
        "the caller is not node {from:#}, says node {node:#}: node {from:#} has not sent this handshake; \
         give the caller its own id and data directory"
    )]
    Denied { from: NodeId, node: NodeId },
    #[error(
        "node {from:#} is not a member known to node {node:#}, which has reached its limit of {max} \
         such nodes; retry later"
    )]
    TooManyUnknown { from: NodeId, node: NodeId, max: usize },
    #[error(
        "node {from:#} has another data directory than before, says node {node:#}: incarnation \
         {theirs} instead of {known}; its data was lost or it runs twice: a new member must \
         replace it, which Builder::rejoin arranges; without that, call replace_member on a running node"
    )]
    Incarnation { from: NodeId, known: Incarnation, theirs: Incarnation, node: NodeId },
    #[error(
        "another process of node {from:#} with the same data directory is running, says node {node:#}; \
         keep the process that was first, and delete the copy of the second one"
    )]
    Duplicate { from: NodeId, node: NodeId },
    #[error(
        "node {from:#} and node {node:#} belong to different groups, which were founded apart and have \
         different data; find out which group is yours, then stop the nodes of the other one, or \
         correct their addresses"
    )]
    Foreign { from: NodeId, node: NodeId },
    #[error(
        "node {from:#} cannot found a group with node {node:#}, which belongs to one already; stop node \
         {node:#} if its group was given up; otherwise add this node to that group \
         (Handle::change_membership), and let it join with an empty directory"
    )]
    NotMember { from: NodeId, node: NodeId },
    #[error("the server runs, but its node does not; start the node, or wait until it has started")]
    Stopped,
    #[error(
        "the caller's certificate is for {named}, not for node {from:#}, says node {node:#}; start \
         each node with its own certificate"
    )]
    #[cfg(feature = "tls")]
    Certificate { from: NodeId, named: String, node: NodeId },
    #[error(
        "the caller's certificate names neither node {from:#} nor the host of its peer addresses \
         ({addresses}), says node {node:#}; issue one that does"
    )]
    CertificateHost { from: NodeId, node: NodeId, addresses: String },
}

impl From<&HandshakeError> for Refused {
    fn from(error: &HandshakeError) -> Self {
        match *error {
            HandshakeError::Removed { .. } => Self::Removed,
            HandshakeError::Incarnation { known, .. } => Self::Incarnation { known },
            HandshakeError::Cluster { ours, .. } => Self::Cluster { theirs: ours },
            HandshakeError::Duplicate { .. } => Self::Twin,
            HandshakeError::Foreign { .. } => Self::Stranger,
            HandshakeError::NotMember { .. } => Self::NotMember,
            HandshakeError::Stopped => Self::Stopped,
            HandshakeError::Replaced { .. } => Self::Replaced,
            _ => Self::Other, // A program cannot resolve these.
        }
    }
}

impl HandshakeError {
    /// Returns the response that carries this error; see [`Rejection::is_named_disk`].
    pub(crate) fn into_status(self, is_named_disk: Option<bool>) -> Status {
        let (reason, known) = match Refused::from(&self) {
            Refused::Removed => (Reason::Removed, 0),
            Refused::Incarnation { known } => (Reason::Incarnation, known.get()),
            Refused::Cluster { theirs } => (Reason::Cluster, theirs.0),
            Refused::Twin => (Reason::Twin, 0),
            Refused::Stranger => (Reason::Stranger, 0),
            Refused::NotMember => (Reason::NotMember, 0),
            Refused::Stopped => (Reason::Stopped, 0),
            Refused::Replaced => (Reason::Replaced, 0),
            Refused::Other => (Reason::Unspecified, 0),
        };
        let wire = proto::Refused { reason: reason.into(), known, is_named_disk };
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(KEY, MetadataValue::from_bytes(&wire.encode_to_vec()));
        Status::with_metadata(Code::FailedPrecondition, self.to_string(), metadata)
    }
}

impl Rejection {
    /// Reads the status of a rejected handshake. Returns `None` for other errors.
    pub(crate) fn read(status: &Status) -> Option<Self> {
        let bytes = status.metadata().get_bin(KEY)?.to_bytes().ok()?;
        let wire = proto::Refused::decode(bytes).ok()?;
        let reason = match wire.reason() {
            Reason::Removed => Refused::Removed,
            Reason::Incarnation => match Incarnation::new(wire.known) {
                Some(known) => Refused::Incarnation { known },
                None => Refused::Other,
            },
            Reason::Cluster => Refused::Cluster { theirs: ClusterId(wire.known) },
            Reason::Twin => Refused::Twin,
            Reason::Stranger => Refused::Stranger,
            Reason::NotMember => Refused::NotMember,
            Reason::Stopped => Refused::Stopped,
            Reason::Replaced => Refused::Replaced,
            Reason::Unspecified => Refused::Other,
        };
        Some(Self { reason, is_named_disk: wire.is_named_disk })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_round_trips_through_metadata() {
        let known = Incarnation::new(7).expect("not zero");
        let node = NodeId::new(1).expect("not zero");
        let from = node;
        for error in [
            HandshakeError::Removed { from, node },
            HandshakeError::Incarnation { from, known, theirs: known, node },
            HandshakeError::Cluster { from, theirs: ClusterId(8), node, ours: ClusterId(9) },
            HandshakeError::Duplicate { from, node },
            HandshakeError::Foreign { from, node },
            HandshakeError::NotMember { from, node },
            HandshakeError::Replaced { wanted: from, node },
            HandshakeError::Stopped,
            HandshakeError::Denied { from, node },
        ] {
            let sent = Rejection { reason: Refused::from(&error), is_named_disk: Some(false) };
            assert_eq!(Rejection::read(&error.into_status(Some(false))), Some(sent));
        }
        assert_eq!(Rejection::read(&Status::failed_precondition("removed")), None);
    }
}
