//! The wire format of the control messages (*notes*) that multi-Raft hosts exchange besides those
//! of Raft. A *pulse* is the heartbeat between two hosts, for all of their groups together. Other
//! notes reconcile which host leads which group, invite a new member, report a removed one, or
//! carry a log summary.
//!
//! Notes are part of the peer protocol, in bincode's standard encoding. Append variants, and never
//! change one: a host ignores a note that it cannot decode.

use bytes::Bytes;
use kontiki_core::{GroupId, HostMessage, Instant, NodeId, Term};
use serde::{Deserialize, Serialize};

use crate::threshold::Threshold;

/// The maximum number of claims in one note. Each takes at most 18 bytes.
pub(super) const CLAIMS_MAX: Threshold = Threshold { usual: 3000, shrunk: 1 };
/// The size of a note with the report of a usual group.
const USUAL_BYTES: usize = 256;
/// The memory that a decoded note may take.
const DECODED_BYTES_MAX: usize = 4 * HostMessage::NOTE_BYTES_MAX;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Note {
    Pulse(Pulse),
    Following(Following),
    /// The sender does not lead the receiver in these groups and terms.
    NotLeading(Vec<(GroupId, Term)>),
    /// A committed configuration of the group names this member.
    Invite {
        group: GroupId,
        member: NodeId,
        founding: Vec<u8>,
    },
    Group {
        group: GroupId,
        fingerprint: u64,
        note: GroupNote,
    },
    /// The log of the sender is stalled. It says so with each pulse.
    Stalled,
}

/// A note that only a replica with the same fingerprint accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum GroupNote {
    /// The sender has received a message for a member that it does not have. It may have another.
    Absent {
        member: NodeId,
        other: Option<NodeId>,
    },
    /// This member has no leader, and asks whether it was removed.
    WasRemoved(NodeId),
    /// A committed configuration of the group has removed this member.
    Removed(NodeId),
    Report(Report),
}

/// The heartbeat between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pulse {
    pub(super) stamp: Stamp,
    /// The stamp of the receiver's last pulse.
    pub(super) echo: Option<Stamp>,
    /// The digest of the groups in which the sender leads the receiver.
    pub(super) leading: u64,
}

/// A time on the clock of one run of a host. A run lasts from a start to the end of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) run: u64,
    pub(super) at: Instant,
}

/// All groups from `first` to `last` in which the sender follows the receiver, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Following {
    pub(super) first: GroupId,
    pub(super) last: GroupId,
    pub(super) claims: Vec<(GroupId, Term)>,
}

/// An encoded [`PeerReport`](kontiki_core::PeerReport), as a request or as its reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) is_reply: bool,
    /// The id of the request: the run of the requesting host, and the round of its replica.
    pub(super) request_id: (u64, u64),
    pub(super) report: Bytes,
}

/// Returns whether a message is a pulse, which hosts exchange however many groups they have.
#[doc(alias = "heartbeat")]
pub fn is_pulse(message: &HostMessage) -> bool {
    matches!(message, HostMessage::Note { bytes, .. } if bytes.first() == Some(&0))
}

impl Note {
    pub(super) fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bincode::serde::encode_into_std_write(self, &mut bytes, bincode::config::standard())
            .expect("a note is plain data");
        bytes.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
        bincode::serde::decode_from_slice(bytes, config).ok().map(|(note, _)| note)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_of_notes_never_changes() {
        let [one, two] = [1, 2].map(|id| NodeId::new(id).expect("not zero"));
        let (group, stamp) = (GroupId(7), Stamp { run: 3, at: Instant(4) });
        let claims = vec![(group, Term(5))];
        let of_group = |note| Note::Group { group, fingerprint: 9, note };
        let report = Bytes::from_static(&[8]);
        let report = Report { from: one, to: two, is_reply: true, request_id: (3, 4), report };
        let following = Following { first: GroupId(0), last: group, claims: claims.clone() };
        let notes: [(Note, &[u8]); 9] = [
            (Note::Pulse(Pulse { stamp, echo: Some(stamp), leading: 6 }), &[0, 3, 4, 1, 3, 4, 6]),
            (Note::Following(following), &[1, 0, 7, 1, 7, 5]),
            (Note::NotLeading(claims), &[2, 1, 7, 5]),
            (Note::Invite { group, member: two, founding: vec![8] }, &[3, 7, 2, 1, 8]),
            (of_group(GroupNote::Absent { member: two, other: Some(one) }), &[4, 7, 9, 0, 2, 1, 1]),
            (of_group(GroupNote::WasRemoved(two)), &[4, 7, 9, 1, 2]),
            (of_group(GroupNote::Removed(two)), &[4, 7, 9, 2, 2]),
            (of_group(GroupNote::Report(report)), &[4, 7, 9, 3, 1, 2, 1, 3, 4, 1, 8]),
            (Note::Stalled, &[5]),
        ];
        for (note, bytes) in notes {
            assert_eq!(note.encode(), bytes, "{note:?}");
            assert_eq!(Note::decode(bytes), Some(note));
            assert!((0..bytes.len()).all(|len| Note::decode(&bytes[..len]).is_none()));
        }
    }

    #[test]
    fn the_largest_set_of_claims_fits_into_a_note() {
        let last = GroupId(u64::MAX);
        let claims = vec![(last, Term(u64::MAX)); CLAIMS_MAX.get()];
        let note = Note::Following(Following { first: last, last, claims });
        assert!(note.encode().len() <= HostMessage::NOTE_BYTES_MAX);
        assert_eq!(Note::decode(&note.encode()), Some(note));
    }
}
