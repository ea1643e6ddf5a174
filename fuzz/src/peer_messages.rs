//! Fuzzes the decoders for data from peers: message batches, handshakes and snapshot parts.
//!
//! No input may cause a panic. Decoded values must survive encoding and decoding, and an encoded
//! batch must not be larger than the size that the send queues count for it.

use bytes::Bytes;
use kontiki_core::NodeId;
use kontiki_grpc::internal::wire;

/// Runs each decoder on the input.
pub fn run(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    batch(&bytes);
    for part in wire::Part::ALL {
        let Some(encoded) = part.rewritten(bytes.clone(), node(1), node(2)) else { continue };
        let encoded_again = part.rewritten(encoded.clone(), node(1), node(2));
        assert_eq!(encoded_again.as_ref(), Some(&encoded), "{part:?} does not round-trip");
    }
}

fn batch(bytes: &Bytes) {
    let Ok(envelopes) = wire::decode(bytes.clone(), node(1), node(2)) else { return };
    for envelope in &envelopes {
        assert_eq!(
            (envelope.from, envelope.to),
            (node(1), node(2)),
            "the connection determines the sender and the recipient"
        );
    }
    let encoded = wire::encode(&envelopes);
    let counted: usize = envelopes.iter().map(wire::size_bytes).sum();
    assert!(encoded.len() <= counted, "encoded {} bytes, but counted {counted}", encoded.len());
    assert_eq!(
        wire::decode(encoded, node(1), node(2)),
        Ok(envelopes),
        "a batch does not round-trip"
    );
}

fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}
