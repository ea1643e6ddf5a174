//! Entry points for fuzzers and round-trip tests: the transport's own protobuf encoders and
//! decoders, without a connection.
//!
//! Decoding never panics, whatever the bytes are. The size that the limits count for a message is
//! at least its size on the wire. The sender and the receiver are not encoded, because they are
//! properties of a stream.

use bytes::Bytes;
use kontiki_core::{Envelope, HostMessage, NodeId};
use prost::Message as _;

use crate::protocol::checksum::{Checksum, PIECE_BYTES_MAX};
use crate::protocol::fields::DecodeError;
use crate::protocol::hello::Hello;
use crate::protocol::{decode, encode, hosts, offer, proto, split};

/// Encodes `envelopes` as one gRPC message. The sender and the receiver are not included.
pub fn encode(envelopes: &[Envelope]) -> Bytes {
    encode::batch(envelopes.iter().cloned()).encode_to_vec().into()
}

/// Decodes one gRPC message that was sent by `from` to `to`.
///
/// # Errors
/// Returns an error that names the first invalid field. Never panics.
pub fn decode(bytes: Bytes, from: NodeId, to: NodeId) -> Result<Vec<Envelope>, DecodeError> {
    decode::batch(batch(bytes)?, from, to)
}

/// Returns the size of `envelope` as counted by all size limits: at least its size in a gRPC
/// message.
pub fn size_bytes(envelope: &Envelope) -> usize {
    split::size_bytes(envelope)
}

/// Does the same as [`encode()`] for the messages of a host.
pub fn encode_for_host(messages: &[HostMessage]) -> Bytes {
    hosts::encode(messages.iter().cloned()).encode_to_vec().into()
}

/// Does the same as [`decode()`] for the messages of a host. Returns the notes first.
///
/// # Errors
/// Returns an error that names the first invalid field. Never panics.
pub fn decode_for_host(
    bytes: Bytes,
    from: NodeId,
    to: NodeId,
) -> Result<Vec<HostMessage>, DecodeError> {
    hosts::decode(&mut batch(bytes)?, from, to)
}

/// Does the same as [`size_bytes`] for the message of a host.
pub fn size_bytes_for_host(message: &HostMessage) -> usize {
    hosts::size_bytes(message)
}

/// Adds the checksum to the headers of a request. Returns a function that adds them to the next bytes of
/// its body.
pub fn seal(request: &mut http::Request<()>) -> impl FnMut(&[u8]) -> Bytes + use<> {
    let mut checksum = Checksum::of_path(request.uri().path());
    checksum.seal_headers(request.headers_mut());
    move |bytes| {
        let seal = |piece| [&checksum.seal_piece(piece)[..], piece].concat();
        bytes.chunks(PIECE_BYTES_MAX).map(seal).collect::<Vec<_>>().concat().into()
    }
}

fn batch(bytes: Bytes) -> Result<proto::Batch, DecodeError> {
    proto::Batch::decode(bytes).map_err(|error| DecodeError::Malformed(error.to_string()))
}

/// A part of the protocol other than Raft messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The `Hello` on a new stream.
    Hello,
    /// The offer of a snapshot.
    Offer,
}

impl Part {
    /// All parts.
    pub const ALL: [Self; 2] = [Self::Hello, Self::Offer];

    /// Decodes bytes that `from` sent to `to`, and encodes them again. Returns `None` if they are
    /// invalid. Never panics.
    pub fn rewritten(self, bytes: Bytes, from: NodeId, to: NodeId) -> Option<Bytes> {
        let again = match self {
            Self::Hello => Hello::decode(bytes, to).ok()?.encode(),
            Self::Offer => {
                let wire = proto::SnapshotOffer::decode(bytes).ok()?;
                let decoded = offer::decode_offer(&wire, from).ok()?;
                offer::encode_offer(&decoded).encode_to_vec()
            }
        };
        Some(again.into())
    }
}
