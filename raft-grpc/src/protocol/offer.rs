//! Converts an *offer* to and from protobuf. An offer is the description of a snapshot with which a
//! transfer (InstallSnapshot) or a backup begins: its last entry, membership, length and checksum.
//!
//! Decoding refuses a malformed membership, and a term, an index or a length above 2^56. The sender
//! is not part of the offer: the caller of the decoder names it.

use std::sync::Arc;

use kontiki_core::{Membership, NodeId, Snapshot, SnapshotOffer};

use super::fields::{DecodeError, index, number, position, term};
use super::proto;

pub(crate) fn encode_offer(offer: &SnapshotOffer) -> proto::SnapshotOffer {
    let Snapshot { last, membership, membership_index } = &offer.snapshot;
    proto::SnapshotOffer {
        term: offer.term.0,
        transfer: offer.transfer,
        last_term: last.term.0,
        last_index: last.index.0,
        membership: membership.encode().into(),
        membership_index: membership_index.0,
        len_bytes: offer.len_bytes,
        check: offer.check,
    }
}

pub(crate) fn decode_offer(
    wire: &proto::SnapshotOffer,
    from: NodeId,
) -> Result<SnapshotOffer, DecodeError> {
    let snapshot = Snapshot {
        last: position("offer.last", wire.last_term, wire.last_index)?,
        membership: Arc::new(Membership::decode(&wire.membership)?),
        membership_index: index("offer.membership_index", wire.membership_index)?,
    };
    Ok(SnapshotOffer {
        from,
        term: term("offer.term", wire.term)?,
        transfer: wire.transfer,
        snapshot,
        len_bytes: number("offer.len_bytes", wire.len_bytes)?,
        check: wire.check,
    })
}
