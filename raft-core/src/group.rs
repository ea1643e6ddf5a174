//! Multi-Raft: the types with which a *host* runs many groups on one log and one transport.
//!
//! A host is a node of the group [`GroupId::ROOT`], whose members are the hosts. It has at most one
//! *replica* of each other group. The member id of a replica is the id of its host, with a
//! *generation* in the upper 16 bits, so that a group can return to a host that it has left.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use crate::{Change, Envelope, Knowledge, Lane, Membership, NodeId, Saved, Write};

/// The number of bits of a member id that name its host.
const HOST_BITS: u32 = 48;
/// The bit in the first byte of an encoded founding that is set if it names a backup.
const HAS_BACKUP: u8 = 0x80;

/// The id of a group. The application chooses it.
#[doc(alias = "multi-raft")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct GroupId(pub u64);

impl GroupId {
    /// The group whose members are the hosts.
    pub const ROOT: Self = Self(0);
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Members of the groups of a host.
impl NodeId {
    /// The highest id of a host.
    pub const HOST_MAX: u64 = (1 << HOST_BITS) - 1;

    /// Returns the host of this member. An id whose lower 48 bits are zero is returned unchanged,
    /// and names no host.
    #[must_use]
    pub fn host(self) -> Self {
        Self::new(self.get() & Self::HOST_MAX).unwrap_or(self)
    }

    /// Returns the number of members that the group had on the same host before this one.
    pub fn generation(self) -> u16 {
        (self.get() >> HOST_BITS) as u16
    }

    /// Returns the member of this generation on the same host.
    #[must_use]
    pub fn with_generation(self, generation: u16) -> Self {
        Self::new(self.get() & Self::HOST_MAX | u64::from(generation) << HOST_BITS).unwrap_or(self)
    }
}

/// A member of a group. Work for a replica is addressed by both ids, so that it never reaches a
/// later replica of the group on the same host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId {
    /// The group.
    pub group: GroupId,
    /// The id of the replica in its group.
    pub member: NodeId,
}

/// The arguments with which a group was bootstrapped (*founded*). They never change.
#[doc(alias = "bootstrap")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Founding {
    kind: Arc<str>,
    founders: Vec<NodeId>,
    backup: Option<u32>,
}

impl Founding {
    /// The maximum size of a kind in bytes.
    pub const KIND_BYTES_MAX: usize = 64;
    /// The maximum number of founders.
    pub const FOUNDERS_MAX: usize = 15;

    /// Returns `None` if the kind is too long, or unless the founders are between one and
    /// [`FOUNDERS_MAX`](Self::FOUNDERS_MAX) different hosts. Their order does not matter.
    pub fn new(kind: &str, founders: impl IntoIterator<Item = NodeId>) -> Option<Self> {
        let mut founders: Vec<_> = founders.into_iter().take(Self::FOUNDERS_MAX + 1).collect();
        founders.sort_unstable();
        let is_valid = kind.len() <= Self::KIND_BYTES_MAX
            && (1..=Self::FOUNDERS_MAX).contains(&founders.len())
            && founders.iter().all(|id| id.generation() == 0)
            && founders.windows(2).all(|pair| pair[0] != pair[1]);
        is_valid.then(|| Self { kind: kind.into(), founders, backup: None })
    }

    /// Returns the founding of a group that begins with the backup that has this checksum.
    #[must_use]
    pub fn with_backup(self, check: u32) -> Self {
        Self { backup: Some(check), ..self }
    }

    /// Returns the checksum of the backup with which the group began.
    pub fn backup(&self) -> Option<u32> {
        self.backup
    }

    /// Returns the name by which the application selects the state machine.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Returns the first voters, in ascending order.
    pub fn founders(&self) -> &[NodeId] {
        &self.founders
    }

    /// Returns a hash of the founding, which every message of the group carries. Two groups that
    /// were created with one id and different arguments therefore cannot mix. The function is part
    /// of the peer protocol: FNV-1a of [`encode`](Self::encode).
    pub fn fingerprint(&self) -> u64 {
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        self.encode().iter().fold(0xcbf2_9ce4_8422_2325, step)
    }

    /// Returns the configuration with which an empty replica begins. In a group that began with a
    /// backup it is unknown, so that no replica campaigns without that state.
    pub fn first_membership(&self, replica: ReplicaId) -> Membership {
        match self.backup.is_none() && self.founders.contains(&replica.member) {
            true => self.membership(replica.group),
            false => Membership::unknown(),
        }
    }

    /// Returns the configuration of the founders. One of them, which depends on the group's id, has
    /// a higher priority, so that the leaders of many groups spread over the hosts.
    pub fn membership(&self, group: GroupId) -> Membership {
        // Multiplicative hashing, because ids with a stride would all choose the same founder.
        let hash = group.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let preferred = self.founders[((hash * self.founders.len() as u64) >> 32) as usize];
        let equals = Membership::new(self.founders.iter().copied()).expect("a group has founders");
        equals.changed(&[Change::SetPriority(preferred, 1)], |_| false).expect("a founder")
    }

    /// Encodes the number of founders (`u8`), their ids (`u64`), the checksum of the backup (`u32`)
    /// if the highest bit of that number is set, and the kind. Numbers are little-endian.
    pub fn encode(&self) -> Vec<u8> {
        let count = self.founders.len() as u8 | self.backup.map_or(0, |_| HAS_BACKUP);
        let founders = self.founders.iter().flat_map(|id| id.get().to_le_bytes());
        let backup = self.backup.into_iter().flat_map(u32::to_le_bytes);
        [count].into_iter().chain(founders).chain(backup).chain(self.kind.bytes()).collect()
    }

    /// Decodes the result of [`encode`](Self::encode). Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (&count, rest) = bytes.split_first()?;
        let (founders, rest) = rest.split_at_checked(8 * usize::from(count & !HAS_BACKUP))?;
        let (backup, kind) = rest.split_at_checked(if count & HAS_BACKUP == 0 { 0 } else { 4 })?;
        let founders = founders.as_chunks().0.iter().map(|id| NodeId::new(u64::from_le_bytes(*id)));
        let founders = founders.collect::<Option<Vec<_>>>()?;
        let backup = backup.try_into().ok().map(u32::from_le_bytes);
        Some(Self { backup, ..Self::new(str::from_utf8(kind).ok()?, founders)? })
    }
}

/// A write of a replica to the log of its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupWrite {
    /// The replica. Its group is not the root.
    pub replica: ReplicaId,
    /// The change.
    pub change: GroupChange,
}

/// A change of the durable state of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupChange {
    /// Creates the replica, with an empty log and its
    /// [first configuration](Founding::first_membership). The host has no other replica of the
    /// group, and no tombstone of this generation or a later one.
    Create(Founding),
    /// Performs a write of the replica's core.
    Write(Write),
    /// Replaces the replica's knowledge; see [`LogStore::remember`](crate::LogStore::remember).
    Remember(Box<Knowledge>),
    /// Removes the replica if it exists, and leaves a *tombstone*: this generation and all earlier
    /// ones never return to the host.
    Remove,
}

/// A replica that a host has found in its log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SavedReplica {
    /// The replica.
    pub id: ReplicaId,
    /// The arguments with which its group was created.
    pub founding: Founding,
    /// Its log. `applied` is zero until the state machine is known.
    pub saved: Saved,
}

impl SavedReplica {
    /// Returns a replica that was just created.
    pub fn new(id: ReplicaId, founding: Founding) -> Self {
        let saved = Saved::first_start(founding.first_membership(id));
        Self { id, founding, saved }
    }
}

/// A message between two hosts, about other groups than the root.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostMessage {
    /// A message between two replicas.
    Raft {
        /// Their group.
        group: GroupId,
        /// The [fingerprint](Founding::fingerprint) of the sender's group.
        fingerprint: u64,
        /// The message, with member ids.
        envelope: Envelope,
    },
    /// A message of the hosts themselves, which the transport does not interpret.
    Note {
        /// The sending host.
        from: NodeId,
        /// The receiving host.
        to: NodeId,
        /// At most [`NOTE_BYTES_MAX`](Self::NOTE_BYTES_MAX) bytes.
        bytes: Bytes,
    },
}

impl HostMessage {
    /// The maximum size of a note in bytes.
    pub const NOTE_BYTES_MAX: usize = 64 << 10;

    /// Returns the sending host.
    pub fn from(&self) -> NodeId {
        match self {
            Self::Raft { envelope, .. } => envelope.from.host(),
            Self::Note { from, .. } => *from,
        }
    }

    /// Returns the receiving host.
    pub fn to(&self) -> NodeId {
        match self {
            Self::Raft { envelope, .. } => envelope.to.host(),
            Self::Note { to, .. } => *to,
        }
    }

    /// Returns the lane in which the message keeps its order.
    pub fn lane(&self) -> Lane {
        match self {
            Self::Raft { envelope, .. } => envelope.message.lane(),
            Self::Note { .. } => Lane::Control,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    #[test]
    fn a_member_id_consists_of_a_generation_and_a_host() {
        let member = id(7).with_generation(2);
        assert_eq!((member, member.host(), member.generation()), (id(2 << 48 | 7), id(7), 2));
        assert_eq!(member.with_generation(0), id(7));
        assert_eq!(id(1 << 48).host(), id(1 << 48));
    }

    #[test]
    fn a_founding_has_one_encoding_and_fingerprint() {
        let founding = Founding::new("map", [id(2), id(1)]).expect("valid");
        assert_eq!(founding.encode(), b"\x02\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0map");
        assert_eq!(founding.fingerprint(), 0xac05_10b6_2368_86a0);
        let restored = founding.clone().with_backup(9);
        assert_eq!(restored.encode(), b"\x82\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x09\0\0\0map");
        assert_eq!(Founding::decode(&restored.encode()), Some(restored));
        assert_eq!(Founding::decode(&founding.encode()), Some(founding));
        for bytes in
            [&b""[..], b"\0", b"\x01\x01", b"\x01\0\0\0\0\0\0\0\0", b"\x01\x01\0\0\0\0\0\x01\0"]
        {
            assert_eq!(Founding::decode(bytes), None, "{bytes:?}");
        }
        assert_eq!(Founding::new("map", [id(1), id(1)]), None);
        assert_eq!(Founding::new("map", (1..=16).map(id)), None);
        assert_eq!(Founding::new(&"x".repeat(65), [id(1)]), None);
    }

    #[test]
    fn the_preferred_leaders_of_many_groups_spread_evenly() {
        let founding = Founding::new("", [1, 2, 3].map(id)).expect("valid");
        for stride in [1, 3, 1000] {
            let mut led = [0; 3];
            for group in (1..=300).map(|number| GroupId(number * stride)) {
                let membership = founding.first_membership(ReplicaId { group, member: id(1) });
                for (led, member) in led.iter_mut().zip(membership.members()) {
                    *led += u32::from(member.priority);
                }
            }
            assert!(led.iter().all(|led| (90..=110).contains(led)), "{stride}: {led:?}");
        }
    }
}
