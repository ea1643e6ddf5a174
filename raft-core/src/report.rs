//! The log summary that members exchange for rollback protection; `raft/reports.rs` has the rules.
//!
//! A node whose disk was restored from an older copy learns from it which terms and committed
//! entries it has forgotten.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::knowledge::{Leadership, Reader, Writer};
use crate::{LogPosition, Membership, NodeId, Term};

/// A summary of a node's log, for a peer that may have lost a part of its own. A report is both the
/// request and the reply of an exchange; see [`Raft::report`](crate::Raft::report).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerReport {
    pub(crate) from: NodeId,
    pub(crate) term: Term,
    pub(crate) leads: bool,
    /// True if the sender was restored from a copy, and has not resumed since.
    pub(crate) is_restored: bool,
    /// The last entry that the sender has or had. No entry that it knows to be committed, or may
    /// yet commit, is later.
    pub(crate) last: LogPosition,
    /// The last entry that the sender knows to be committed.
    pub(crate) committed: LogPosition,
    pub(crate) leaderships: Vec<Leadership>,
    /// The configuration in force on the sender.
    pub(crate) membership: Arc<Membership>,
}

impl PeerReport {
    /// Returns the sender.
    pub fn from(&self) -> NodeId {
        self.from
    }

    /// Encodes the report for a transport.
    ///
    /// ```text
    ///   from, term           u64 each
    ///   leads, is restored   u64 each
    ///   last, committed      index, term: u64 each
    ///   leaderships          their number, then term and session of each
    ///   membership           its length, then the encoded configuration
    ///
    ///   All numbers are little-endian. A later version may append bytes.
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Writer::default();
        bytes.number(self.from.get());
        bytes.number(self.term.0);
        bytes.number(self.leads.into());
        bytes.number(self.is_restored.into());
        bytes.position(self.last);
        bytes.position(self.committed);
        bytes.leaderships(&self.leaderships);
        bytes.number(self.membership.encoded_len() as u64);
        bytes.0.extend(self.membership.encode());
        bytes.0
    }

    /// Decodes the result of [`encode`](Self::encode). Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut bytes = Reader(bytes);
        let from = NodeId::new(bytes.number()?)?;
        let term = Term(bytes.number()?);
        let leads = bytes.number()? != 0;
        let is_restored = bytes.number()? != 0;
        let last = bytes.position().filter(|last| last.term <= term)?;
        let committed = bytes.position().filter(|committed| *committed <= last)?;
        let leaderships = bytes.leaderships()?;
        let length = usize::try_from(bytes.number()?).ok()?;
        let membership = Arc::new(Membership::decode(bytes.0.get(..length)?).ok()?);
        Some(Self { from, term, leads, is_restored, last, committed, leaderships, membership })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Index;

    fn report(term: u64, last: u64, committed: u64) -> PeerReport {
        let from = NodeId::new(1).expect("not zero");
        PeerReport {
            from,
            term: Term(term),
            leads: true,
            is_restored: true,
            last: LogPosition { term: Term(3), index: Index(last) },
            committed: LogPosition { term: Term(3), index: Index(committed) },
            leaderships: alloc::vec![Leadership { term: Term(2), session: 6 }],
            membership: Arc::new(Membership::new([from]).expect("a voter")),
        }
    }

    #[test]
    fn round_trips_and_rejects_malformed_bytes() {
        let bytes = report(4, 9, 8).encode();
        assert_eq!(PeerReport::decode(&bytes), Some(report(4, 9, 8)));
        assert!((0..bytes.len()).all(|len| PeerReport::decode(&bytes[..len]).is_none()));
        assert_eq!(PeerReport::decode(&report(2, 9, 8).encode()), None, "an entry after its term");
        assert_eq!(PeerReport::decode(&report(4, 7, 8).encode()), None, "a commit after the end");
    }
}
