//! Durable metadata beside the hard state: facts about the group's history that the log does not
//! show, such as a committed entry that this node lacks, and the leaders of recent terms. Two
//! different leaders of one term prove that two histories have diverged.
//!
//! They protect the group from a disk that was rolled back to an older copy; `raft/reports.rs` has
//! the rules. One further field keeps a lease promise across a restart; see `lease.rs`.

use alloc::vec::Vec;
use core::fmt;

use crate::{Index, LogPosition, NodeId, RepairTarget, Term};

/// The number of terms whose leadership a node remembers.
pub(crate) const LEADERSHIPS_MAX: usize = 64;

/// Facts about the group's past that a node's log does not show. The core passes them to
/// storage in a [`Write`](crate::Write::knowledge), and needs them in [`Saved`](crate::Saved::knowledge).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Knowledge {
    /// True if the disk was restored from a copy, until all other voters have reported.
    pub is_restored: bool,
    /// The end that the log may have had before it lost entries.
    pub repair_target: Option<RepairTarget>,
    /// An entry that a peer knew to be committed when this node did not have it.
    pub committed: LogPosition,
    /// The reason why this node no longer takes part in its group.
    pub contradiction: Option<Contradiction>,
    /// The last term of the backup with which the log was created, or zero. Every leader of the group has
    /// a later term.
    pub backup_term: Term,
    /// The longest time for which a leader may rely on a heartbeat reply of this node, in milliseconds.
    pub lease_promise_ms: u32,
    /// The newest leaderships, by ascending term.
    pub(crate) leaderships: Vec<Leadership>,
}

/// Identifies the leader of a term. Two different values for one term prove that it had two
/// leaders, whose entries cannot be told apart by index and term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leadership {
    pub(crate) term: Term,
    /// The random number that the leader drew when it started.
    pub(crate) session: u64,
}

/// A leader has another history than this node, so the group has lost committed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Contradiction {
    /// The leader.
    pub leader: NodeId,
    /// An entry of this node that the leader does not have.
    pub entry: LogPosition,
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { leader, entry: LogPosition { term, index } } = self;
        write!(
            f,
            "entry {index} of term {term} on this node contradicts the log of leader {leader:#}: a \
             member was probably restored from an old copy, and the group has lost acknowledged \
             writes that this node still has; keep a copy of this data directory, then replace \
             this node with a new member, or make a new group from its data"
        )
    }
}

impl Knowledge {
    /// Encodes the knowledge for storage, in at most 1,100 bytes.
    ///
    /// ```text
    ///   is restored          u64: 0 or 1
    ///   repair target        index, term: u64 each; zeros: none
    ///   committed            index, term
    ///   contradiction        leader, index, term; zeros: none
    ///   leaderships          their number, then term and session of each
    ///   backup term          absent if zero, or if the leaderships leave no space
    ///   lease promise        u32: milliseconds; absent if zero
    ///
    ///   All numbers are little-endian. A later version may append bytes, if it omits no field.
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Writer::default();
        bytes.number(self.is_restored.into());
        bytes.position(self.repair_target.map_or(LogPosition::ZERO, |target| target.last));
        bytes.position(self.committed);
        bytes.number(self.contradiction.map_or(0, |it| it.leader.get()));
        bytes.position(self.contradiction.map_or(LogPosition::ZERO, |it| it.entry));
        bytes.leaderships(&self.leaderships);
        if self.backup_term.0 > 0 && self.leaderships.len() < LEADERSHIPS_MAX {
            bytes.number(self.backup_term.0);
        }
        if self.lease_promise_ms > 0 {
            bytes.0.extend(self.lease_promise_ms.to_le_bytes());
        }
        bytes.0
    }

    /// Decodes the result of [`encode`](Self::encode). Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut bytes = Reader(bytes);
        let is_restored = bytes.number()? != 0;
        let last = bytes.position()?;
        let repair_target = (last != LogPosition::ZERO).then_some(RepairTarget { last });
        let committed = bytes.position()?;
        let leader = NodeId::new(bytes.number()?);
        let entry = bytes.position()?;
        let contradiction = leader.map(|leader| Contradiction { leader, entry });
        let leaderships = bytes.leaderships()?;
        let backup_term = Term(bytes.number().unwrap_or_default());
        let lease_promise_ms = bytes.0.first_chunk().copied().map_or(0, u32::from_le_bytes);
        Some(Self {
            is_restored,
            repair_target,
            committed,
            contradiction,
            backup_term,
            lease_promise_ms,
            leaderships,
        })
    }

    /// Returns whether the two differ, and only in the leaders of past terms, as after an election.
    pub fn differs_only_in_leaderships(&self, other: &Self) -> bool {
        self != other && Self { leaderships: other.leaderships.clone(), ..self.clone() } == *other
    }

    /// Returns the oldest term for which `theirs` names another leader.
    pub(crate) fn disputed_term(&self, theirs: &[Leadership]) -> Option<Term> {
        let is_disputed = |own: &&Leadership| {
            theirs.iter().any(|other| other.term == own.term && other.session != own.session)
        };
        self.leaderships.iter().find(is_disputed).map(|own| own.term)
    }

    /// Adds leaderships, which replace those of the same terms. Returns whether anything changed.
    pub(crate) fn add_leaderships(&mut self, added: &[Leadership]) -> bool {
        let mut all: Vec<Leadership> = added.iter().chain(&self.leaderships).copied().collect();
        all.sort_by_key(|it| it.term);
        all.dedup_by_key(|it| it.term);
        all.drain(..all.len().saturating_sub(LEADERSHIPS_MAX));
        let has_changed = all != self.leaderships;
        self.leaderships = all;
        has_changed
    }
}

/// Writes the parts of an encoded [`Knowledge`] or [`PeerReport`](crate::PeerReport).
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Default for Writer {
    /// Reserves enough memory for the report of a typical group.
    fn default() -> Self {
        Self(Vec::with_capacity(256))
    }
}

impl Writer {
    pub(crate) fn number(&mut self, number: u64) {
        self.0.extend(number.to_le_bytes());
    }

    pub(crate) fn position(&mut self, position: LogPosition) {
        self.number(position.index.0);
        self.number(position.term.0);
    }

    pub(crate) fn leaderships(&mut self, leaderships: &[Leadership]) {
        self.number(leaderships.len() as u64);
        for leadership in leaderships {
            self.number(leadership.term.0);
            self.number(leadership.session);
        }
    }
}

/// Reads the bytes of a [`Writer`].
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl Reader<'_> {
    pub(crate) fn number(&mut self) -> Option<u64> {
        let (number, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_le_bytes(*number))
    }

    pub(crate) fn position(&mut self) -> Option<LogPosition> {
        Some(LogPosition { index: Index(self.number()?), term: Term(self.number()?) })
    }

    pub(crate) fn leaderships(&mut self) -> Option<Vec<Leadership>> {
        let count = self.number().filter(|count| *count <= LEADERSHIPS_MAX as u64)?;
        let leadership =
            |_| Some(Leadership { term: Term(self.number()?), session: self.number()? });
        (0..count).map(leadership).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led(terms: impl Iterator<Item = u64>, session: u64) -> Vec<Leadership> {
        terms.map(|term| Leadership { term: Term(term), session }).collect()
    }

    #[test]
    fn round_trips_and_rejects_every_shorter_encoding() {
        let at = |index, term| LogPosition { term: Term(term), index: Index(index) };
        let leader = NodeId::new(5).expect("not zero");
        let full = Knowledge {
            is_restored: true,
            repair_target: Some(RepairTarget { last: at(1, 2) }),
            committed: at(3, 4),
            contradiction: Some(Contradiction { leader, entry: at(6, 7) }),
            backup_term: Term(0),
            lease_promise_ms: 0,
            leaderships: led(1..=LEADERSHIPS_MAX as u64, 8),
        };
        for knowledge in [Knowledge::default(), full] {
            let bytes = knowledge.encode();
            assert!(bytes.len() <= 1100);
            assert!((0..bytes.len()).all(|len| Knowledge::decode(&bytes[..len]).is_none()));
            assert_eq!(Knowledge::decode(&bytes), Some(knowledge));
        }
    }

    #[test]
    fn the_backup_term_follows_the_bytes_that_earlier_releases_read() {
        let restored = Knowledge { backup_term: Term(0x0102), ..Knowledge::default() };
        let bytes = [&[0; 72][..], &[2, 1, 0, 0, 0, 0, 0, 0]].concat();
        assert_eq!(restored.encode(), bytes);
        assert_eq!(Knowledge::decode(&bytes), Some(restored));
        assert_eq!(Knowledge::decode(&bytes[..72]), Some(Knowledge::default()));
    }

    #[test]
    fn the_lease_promise_is_too_short_to_be_read_as_a_backup_term() {
        for (backup_term, terms) in [(0, 0), (9, 1), (0, LEADERSHIPS_MAX as u64)] {
            let leaderships = led(1..=terms, 8);
            let earlier =
                Knowledge { backup_term: Term(backup_term), leaderships, ..Knowledge::default() };
            let bytes = [&earlier.encode()[..], &[2, 1, 0, 0]].concat();
            let promised = Knowledge { lease_promise_ms: 0x0102, ..earlier };
            assert!(bytes.len() <= 1100);
            assert_eq!(promised.encode(), bytes);
            assert_eq!(Knowledge::decode(&bytes), Some(promised));
        }
    }

    #[test]
    fn keeps_only_the_newest_leaderships() {
        let mut knowledge = Knowledge::default();
        assert!(knowledge.add_leaderships(&led(1..=100, 7)));
        assert!(!knowledge.add_leaderships(&led(1..=40, 7)));
        assert_eq!(knowledge.leaderships, led(37..=100, 7));
        assert_eq!(knowledge.disputed_term(&led(1..=100, 7)), None);
        assert_eq!(knowledge.disputed_term(&led(50..=60, 8)), Some(Term(50)));
    }
}
