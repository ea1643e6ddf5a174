//! The handshake message: both sides of a stream identify themselves with a [`Hello`] in the gRPC
//! metadata.
//!
//! A `Hello` is valid only if it has this protocol version and cluster id, and names the node that
//! receives it. `handshake/admission.rs` checks the sender.

use bytes::Bytes;
use kontiki_core::internal::handshake;
use kontiki_core::{Incarnation, Lane, NodeId};
use prost::Message as _;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::proto::{self, Standing};
use super::refusal::HandshakeError;
use super::{REVISION, VERSION};
use crate::config::{ClusterId, Identity};

const KEY: &str = "kontiki-hello-bin";

/// The first message in each direction of a stream, sent as metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) from: Identity,
    pub(crate) to: NodeId,
    pub(crate) stream: StreamKind,
    /// A random number that identifies the sender's process. Known only to sender and receiver.
    pub(crate) session: u64,
    pub(crate) reason: ConnectReason,
    /// True if the sender takes the messages of other groups than the root.
    pub(crate) is_host: bool,
    pub(crate) claim: Claim,
}

/// The sender's evidence of its group, by which the receiver detects a foreign node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) standing: Standing,
    /// The disk with which the sender knows the receiver.
    pub(crate) your_disk: Option<Incarnation>,
    /// True if the sender is connected to a majority of its group.
    pub(crate) has_majority: bool,
}

/// The reason for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectReason {
    /// The receiver is a peer of the sender.
    Peer,
    /// The receiver is an unknown member to the sender, which needs a stream to answer it.
    CallBack,
}

/// The contents of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    Messages(Lane),
    Snapshot,
}

impl Standing {
    /// Returns this standing as the rules of admission take it.
    pub(crate) fn for_rules(self) -> handshake::Standing {
        match self {
            Self::Unspecified => handshake::Standing::Unspecified,
            Self::Founding => handshake::Standing::Founding,
            Self::Expected => handshake::Standing::Expected,
            Self::Recorded => handshake::Standing::Recorded,
        }
    }
}

impl Hello {
    pub(crate) fn write(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(KEY, MetadataValue::from_bytes(&self.encode()));
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let lane = match self.stream {
            StreamKind::Messages(Lane::Control) => proto::Lane::Control,
            StreamKind::Messages(Lane::Bulk) => proto::Lane::Bulk,
            StreamKind::Snapshot => proto::Lane::Snapshot,
        };
        let wire = proto::Hello {
            version: VERSION,
            cluster: self.from.cluster.0,
            from: self.from.node.get(),
            to: self.to.get(),
            incarnation: self.from.incarnation.get(),
            lane: lane.into(),
            session: self.session,
            calls_back: self.reason == ConnectReason::CallBack,
            revision: REVISION,
            is_host: self.is_host,
            standing: self.claim.standing.into(),
            to_incarnation: self.claim.your_disk.map_or(0, Incarnation::get),
            has_majority: self.claim.has_majority,
        };
        wire.encode_to_vec()
    }

    /// Reads the `Hello` that `node` received.
    pub(crate) fn read(metadata: &MetadataMap, node: NodeId) -> Result<Self, HandshakeError> {
        let bytes =
            metadata.get_bin(KEY).ok_or(HandshakeError::InvalidHello("the header is missing"))?;
        let bytes = bytes.to_bytes().map_err(|_| HandshakeError::InvalidHello("not base64"))?;
        Self::decode(bytes, node)
    }

    pub(crate) fn decode(bytes: Bytes, node: NodeId) -> Result<Self, HandshakeError> {
        let wire =
            proto::Hello::decode(bytes).map_err(|_| HandshakeError::InvalidHello("malformed"))?;
        // Check the version first, because another one may define the other fields differently.
        if wire.version != VERSION {
            return Err(HandshakeError::Version { theirs: wire.version, node });
        }
        let from =
            NodeId::new(wire.from).ok_or(HandshakeError::InvalidHello("the sender is zero"))?;
        let to =
            NodeId::new(wire.to).ok_or(HandshakeError::InvalidHello("the receiver is zero"))?;
        let incarnation = Incarnation::new(wire.incarnation)
            .ok_or(HandshakeError::InvalidHello("the incarnation is zero"))?;
        let stream = match proto::Lane::try_from(wire.lane) {
            Ok(proto::Lane::Control) => StreamKind::Messages(Lane::Control),
            Ok(proto::Lane::Bulk) => StreamKind::Messages(Lane::Bulk),
            Ok(proto::Lane::Snapshot) => StreamKind::Snapshot,
            Ok(proto::Lane::Unspecified) | Err(_) => {
                return Err(HandshakeError::InvalidHello("the lane is missing"));
            }
        };
        let from = Identity { cluster: ClusterId(wire.cluster), node: from, incarnation };
        let reason = match wire.calls_back {
            true => ConnectReason::CallBack,
            false => ConnectReason::Peer,
        };
        let session = wire.session;
        let claim = Claim {
            standing: wire.standing(),
            your_disk: Incarnation::new(wire.to_incarnation),
            has_majority: wire.has_majority,
        };
        Ok(Self { from, to, stream, session, reason, is_host: wire.is_host, claim })
    }

    /// Checks that this `Hello` was sent to `ours`, by a node of the same cluster.
    pub(crate) fn check(&self, ours: &Identity) -> Result<(), HandshakeError> {
        let (from, node) = (self.from.node, ours.node);
        if self.from.cluster != ours.cluster {
            let (theirs, ours) = (self.from.cluster, ours.cluster);
            return Err(HandshakeError::Cluster { from, theirs, node, ours });
        }
        // The id of a replacement differs from the old one only above the 32nd bit.
        if self.to != node && self.to.get() as u32 == node.get() as u32 {
            return Err(HandshakeError::Replaced { wanted: self.to, node });
        }
        if self.to != node {
            return Err(HandshakeError::Destination { from, wanted: self.to, node });
        }
        Ok(())
    }

    /// Checks that this `Hello` comes from `expected`.
    pub(crate) fn check_sender(
        &self,
        expected: NodeId,
        node: NodeId,
    ) -> Result<(), HandshakeError> {
        match self.from.node == expected {
            true => Ok(()),
            false => Err(HandshakeError::Sender { found: self.from.node, expected, node }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(node: u64) -> NodeId {
        NodeId::new(node).expect("not zero")
    }

    fn hello() -> Hello {
        let incarnation = Incarnation::new(9).expect("not zero");
        Hello {
            from: Identity { cluster: ClusterId(7), node: id(1), incarnation },
            to: id(2),
            stream: StreamKind::Messages(Lane::Bulk),
            session: 11,
            reason: ConnectReason::CallBack,
            is_host: true,
            claim: Claim {
                standing: Standing::Recorded,
                your_disk: Incarnation::new(5),
                has_majority: true,
            },
        }
    }

    fn read(wire: &proto::Hello) -> Result<Hello, HandshakeError> {
        let mut metadata = MetadataMap::new();
        metadata.insert_bin(KEY, MetadataValue::from_bytes(&wire.encode_to_vec()));
        Hello::read(&metadata, id(2))
    }

    #[test]
    fn round_trips_through_metadata() {
        for stream in [
            StreamKind::Messages(Lane::Control),
            StreamKind::Messages(Lane::Bulk),
            StreamKind::Snapshot,
        ] {
            let (mut metadata, sent) = (MetadataMap::new(), Hello { stream, ..hello() });
            sent.write(&mut metadata);
            assert_eq!(Hello::read(&metadata, id(2)), Ok(sent));
        }
    }

    #[test]
    fn rejects_invalid_fields() {
        let good = proto::Hello {
            version: VERSION,
            cluster: 7,
            from: 1,
            to: 2,
            incarnation: 9,
            lane: proto::Lane::Bulk.into(),
            session: 11,
            calls_back: true,
            revision: REVISION,
            is_host: true,
            standing: Standing::Recorded.into(),
            to_incarnation: 5,
            has_majority: true,
        };
        assert_eq!(read(&good), Ok(hello()));
        let newer = read(&proto::Hello { version: 4, ..good }).expect_err("refused").to_string();
        assert!(newer.contains("uses version 4") && newer.contains("node 2"), "{newer}");
        for bad in [
            proto::Hello { from: 0, ..good },
            proto::Hello { to: 0, ..good },
            proto::Hello { incarnation: 0, ..good },
            proto::Hello { lane: 0, ..good },
            proto::Hello { lane: 7, ..good },
        ] {
            assert!(matches!(read(&bad), Err(HandshakeError::InvalidHello(_))), "{bad:?}");
        }

        let mut metadata = MetadataMap::new();
        assert!(matches!(Hello::read(&metadata, id(2)), Err(HandshakeError::InvalidHello(_))));
        metadata.insert_bin(KEY, MetadataValue::from_bytes(b"\xff\xff"));
        assert!(matches!(Hello::read(&metadata, id(2)), Err(HandshakeError::InvalidHello(_))));
    }

    #[test]
    fn checks_receiver_cluster_and_sender() {
        let ours = Identity { node: id(2), ..hello().from };
        assert_eq!(hello().check(&ours), Ok(()));
        let elsewhere = Identity { node: id(3), ..ours };
        assert!(matches!(hello().check(&elsewhere), Err(HandshakeError::Destination { .. })));
        let other = Identity { cluster: ClusterId(8), ..ours };
        assert!(matches!(hello().check(&other), Err(HandshakeError::Cluster { .. })));
        assert_eq!(hello().check_sender(id(1), id(2)), Ok(()));
        assert!(matches!(hello().check_sender(id(3), id(2)), Err(HandshakeError::Sender { .. })));
    }
}
