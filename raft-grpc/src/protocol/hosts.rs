//! Encodes and decodes the messages of hosts, and computes their size.
//!
//! The hosts are properties of the stream. A message carries only the *generations* of its members
//! (the part of a member id besides its host), so it cannot claim another sender or receiver.

use bytes::Bytes;
use kontiki_core::{GroupId, HostMessage, NodeId};

use super::fields::{DecodeError, invalid};
use super::proto::envelope::Message as Wire;
use super::{decode, encode, proto, split};

/// The size that is counted for the group, the fingerprint and the generations of a message.
pub(crate) const GROUP_BYTES: usize = 32;
/// The size from which a received payload shares its receive buffer. A smaller one is copied,
/// because a group that falls idle would keep the entries of all its neighbours in memory.
const SHARED_BYTES_MIN: usize = 64 << 10;

/// Returns the size of `message` as counted by all size limits: at least its size on the wire.
pub(crate) fn size_bytes(message: &HostMessage) -> usize {
    match message {
        HostMessage::Raft { envelope, .. } => GROUP_BYTES + split::size_bytes(envelope),
        HostMessage::Note { bytes, .. } => GROUP_BYTES + split::OVERHEAD_BYTES + bytes.len(),
        _ => GROUP_BYTES + split::OVERHEAD_BYTES,
    }
}

/// Encodes a batch of messages.
pub(crate) fn encode(messages: impl IntoIterator<Item = HostMessage>) -> proto::Batch {
    let mut batch = proto::Batch::default();
    for message in messages {
        match message {
            HostMessage::Raft { group, fingerprint, envelope } => {
                batch.groups.push(proto::GroupEnvelope {
                    group: group.0,
                    fingerprint,
                    from_generation: envelope.from.generation().into(),
                    to_generation: envelope.to.generation().into(),
                    envelope: Some(encode::envelope(envelope)),
                });
            }
            HostMessage::Note { bytes, .. } => batch.notes.push(bytes),
            _ => {} // The queue accepts no other kind.
        }
    }
    batch
}

/// Takes the messages of hosts out of a batch that was sent by `from` to `to`, notes first.
pub(crate) fn decode(
    batch: &mut proto::Batch,
    from: NodeId,
    to: NodeId,
) -> Result<Vec<HostMessage>, DecodeError> {
    let mut messages = Vec::with_capacity(batch.notes.len() + batch.groups.len());
    for note in std::mem::take(&mut batch.notes) {
        if note.len() > HostMessage::NOTE_BYTES_MAX {
            return Err(invalid("batch.notes", note.len() as u64, "a note exceeds 64 KiB"));
        }
        messages.push(HostMessage::Note { from, to, bytes: Bytes::copy_from_slice(&note) });
    }
    for wire in std::mem::take(&mut batch.groups) {
        messages.push(group_message(wire, from, to)?);
    }
    Ok(messages)
}

fn group_message(
    wire: proto::GroupEnvelope,
    from: NodeId,
    to: NodeId,
) -> Result<HostMessage, DecodeError> {
    let group = GroupId(wire.group);
    if group == GroupId::ROOT {
        return Err(invalid("groups.group", wire.group, "the root group has its own envelopes"));
    }
    let from = member("groups.from_generation", from, wire.from_generation)?;
    let to = member("groups.to_generation", to, wire.to_generation)?;
    let mut envelope = wire.envelope.ok_or(DecodeError::Missing("groups.envelope"))?;
    copy_small_payloads(&mut envelope);
    let envelope = decode::envelope(envelope, from, to)?;
    Ok(HostMessage::Raft { group, fingerprint: wire.fingerprint, envelope })
}

/// Returns the member of this generation on `host`.
fn member(field: &'static str, host: NodeId, generation: u64) -> Result<NodeId, DecodeError> {
    if host.generation() != 0 {
        // The member would seem to be on another host.
        return Err(invalid(field, generation, "the id of the host exceeds 48 bits"));
    }
    let too_large = |_| invalid(field, generation, "above the limit of 65535");
    Ok(host.with_generation(generation.try_into().map_err(too_large)?))
}

/// Copies the payloads below [`SHARED_BYTES_MIN`] out of their receive buffer.
pub(crate) fn copy_small_payloads(envelope: &mut proto::Envelope) {
    let payloads = match &mut envelope.message {
        Some(Wire::Append(append)) => &mut append.payloads,
        Some(Wire::Propose(propose)) => &mut propose.payloads,
        _ => return, // Other messages have no entries.
    };
    for payload in payloads.iter_mut().filter(|it| it.len() < SHARED_BYTES_MIN) {
        *payload = Bytes::copy_from_slice(payload);
    }
}
