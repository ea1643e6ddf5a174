//! Encodes and decodes the description of a snapshot, with which a transfer or a backup begins.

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
