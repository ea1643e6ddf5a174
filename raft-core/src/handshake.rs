//! The rules by which a transport admits a peer. Only Kontiki's own crates need it.
//!
//! Raft assumes that a member keeps its votes and entries (Raft §5.2). A member that returns with
//! an empty disk could vote twice in one term, and so could a node of another group with the same
//! id. So each disk has a random [`Incarnation`], which the leader records in the membership, and
//! each handshake compares the disks that its two sides know.
//!
//! **A disk is trusted on first use.** Another disk under the same id is rejected, unless the group
//! has recorded the new disk and the first one was only seen. Two nodes that are both recorded, but
//! know nothing of each other's disk, belong to different groups.
//!
//! [`decide`] serves the gRPC handshake and the greeting on a transport of the user's. Each of them
//! gathers the [`Facts`] from its own wire format, and has its own message for each [`Verdict`].

use crate::{Incarnation, Membership, NodeId};

/// Returns whether a membership may be older than the node with this id and disk. A new member replays
/// such memberships while it catches up. It must not refuse a peer because of them, since a recovery
/// frees ids for other disks.
pub fn predates(membership: &Membership, own: NodeId, own_disk: Incarnation) -> bool {
    let member = membership.member(own);
    member.is_none_or(|member| member.incarnation.is_some_and(|disk| disk != own_disk))
}

/// A handshake, and the knowledge of the node that receives it.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// True if both nodes have the same cluster id.
    pub is_same_cluster: bool,
    /// The standing of the receiver.
    pub receiver: Standing,
    /// The standing of the sender.
    pub sender: Standing,
    /// The disk of the sender.
    pub sender_disk: Incarnation,
    /// The receiver's knowledge of the node with the sender's id.
    pub known: Known,
    /// The sender's statement about the receiver.
    pub claim: Claim,
}

/// The evidence that a node has of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The node does not say.
    Unspecified,
    /// The node is about to found a group.
    Founding,
    /// The node expects its group to exist.
    Expected,
    /// The node knows that the record of its own disk is committed.
    Recorded,
}

/// The knowledge of a node about a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    /// The node does not know the id.
    Nothing,
    /// The node knows that the peer was removed.
    Removed,
    /// The node knows the id, but no disk.
    Id,
    /// The node has admitted this disk, and knows of no recorded one.
    Seen(Incarnation),
    /// The group has recorded this disk.
    Recorded(Incarnation),
}

/// The statement of a handshake about its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The sender knows no disk of the receiver.
    Nothing,
    /// The sender knows the receiver with its present disk.
    SameDisk,
    /// The sender knows the receiver with another disk.
    OtherDisk,
    /// The sender knows that the receiver was removed.
    Removed,
}

/// The result of comparing the disk of a peer with the known one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskMatch {
    /// No disk is known.
    Unknown,
    /// The peer has the known disk.
    Same,
    /// The group has recorded the peer's disk, which replaces the one that was only seen. If the peer
    /// leads, no other node can bring that record.
    Replaces,
    /// The known disk may have votes and entries that the peer lacks.
    Other,
}

/// The outcome of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The sender is admitted.
    Admit,
    /// The sender is about to found a group, but is no founder of the receiver's.
    NotMember,
    /// The sender has another cluster id.
    OtherCluster,
    /// The sender belongs to another group with the same cluster id.
    Foreign,
    /// The sender rejects the receiver, which has no reason to doubt the sender.
    ReceiverRejected,
    /// The receiver knows the sender with another disk.
    OtherDisk,
    /// The receiver knows the sender with another disk, although the disks of both nodes are recorded.
    OtherRecordedDisk,
}

/// Decides whether the receiver of a handshake admits its sender.
pub fn decide(facts: &Facts) -> Verdict {
    let Facts { receiver, sender, sender_disk, known, claim, .. } = *facts;
    // Every membership names all founders of its group, as members or as removed.
    if receiver == Standing::Recorded && sender == Standing::Founding && known == Known::Nothing {
        return Verdict::NotMember;
    }
    if !facts.is_same_cluster {
        return Verdict::OtherCluster;
    }
    if matches!(claim, Claim::OtherDisk | Claim::Removed) {
        match receiver {
            // A member believes only a recorded disk, so that another group cannot stop it.
            Standing::Recorded if known != Known::Recorded(sender_disk) => return Verdict::Foreign,
            Standing::Recorded | Standing::Expected => return Verdict::ReceiverRejected,
            Standing::Founding | Standing::Unspecified => {}
        }
    }
    let are_recorded = receiver == Standing::Recorded && sender == Standing::Recorded;
    match known.compare(sender_disk, sender) {
        DiskMatch::Other if are_recorded => Verdict::OtherRecordedDisk,
        DiskMatch::Other => Verdict::OtherDisk,
        // Of two recorded members, the one with the newer membership knows the other's disk, or has
        // removed it.
        DiskMatch::Unknown | DiskMatch::Replaces
            if are_recorded && claim == Claim::Nothing && known != Known::Removed =>
        {
            Verdict::Foreign
        }
        DiskMatch::Unknown | DiskMatch::Replaces | DiskMatch::Same => Verdict::Admit,
    }
}

/// Returns enough of an incarnation to tell disks apart, but too little to pose as one.
pub fn mark(disk: Incarnation) -> u32 {
    (disk.get() & 0xffff) as u32
}

impl Known {
    /// Compares the disk of a peer that has this standing. This is the step of [`decide`] that prevents
    /// double votes. A transport whose handshakes overlap repeats it when it stores the disk.
    pub fn compare(self, disk: Incarnation, standing: Standing) -> DiskMatch {
        match self {
            Self::Nothing | Self::Removed | Self::Id => DiskMatch::Unknown,
            Self::Seen(known) | Self::Recorded(known) if known == disk => DiskMatch::Same,
            Self::Seen(_) if standing == Standing::Recorded => DiskMatch::Replaces,
            Self::Seen(_) | Self::Recorded(_) => DiskMatch::Other,
        }
    }
}

impl Claim {
    /// Returns the claim of a handshake that names this disk for a receiver with the disk `own`.
    pub fn of_disk(named: Option<Incarnation>, own: Incarnation) -> Self {
        match named {
            None => Self::Nothing,
            Some(disk) if disk == own => Self::SameDisk,
            Some(_) => Self::OtherDisk,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Standing::{Expected, Founding, Recorded, Unspecified};
    use super::*;

    const STANDINGS: [Standing; 4] = [Unspecified, Founding, Expected, Recorded];
    const CLAIMS: [Claim; 4] = [Claim::Nothing, Claim::SameDisk, Claim::OtherDisk, Claim::Removed];

    fn disk(number: u64) -> Incarnation {
        Incarnation::new(number).expect("not zero")
    }

    /// Returns the facts of a handshake from the disk 1.
    fn facts(receiver: Standing, sender: Standing, known: Known, claim: Claim) -> Facts {
        Facts { is_same_cluster: true, receiver, sender, sender_disk: disk(1), known, claim }
    }

    fn all_with(known: Known) -> impl Iterator<Item = Facts> {
        let pairs = STANDINGS.into_iter().flat_map(|own| STANDINGS.map(|theirs| (own, theirs)));
        pairs.flat_map(move |(own, theirs)| CLAIMS.map(|claim| facts(own, theirs, known, claim)))
    }

    #[test]
    fn a_second_disk_is_admitted_only_if_it_is_recorded_and_the_first_is_not() {
        for facts in all_with(Known::Recorded(disk(2))) {
            assert_ne!(decide(&facts), Verdict::Admit, "{facts:?}");
        }
        for facts in all_with(Known::Seen(disk(2))).filter(|facts| facts.sender != Recorded) {
            assert_ne!(decide(&facts), Verdict::Admit, "{facts:?}");
        }
        assert_eq!(Known::Seen(disk(2)).compare(disk(1), Recorded), DiskMatch::Replaces);
    }

    #[test]
    fn another_cluster_id_is_never_admitted() {
        for facts in all_with(Known::Recorded(disk(1))) {
            assert_eq!(decide(&Facts { is_same_cluster: false, ..facts }), Verdict::OtherCluster);
        }
    }

    #[test]
    fn a_member_believes_a_rejection_only_from_a_recorded_disk() {
        let doubted = [Known::Nothing, Known::Id, Known::Seen(disk(1)), Known::Recorded(disk(2))];
        for claim in [Claim::OtherDisk, Claim::Removed] {
            let verdict = |receiver, known| decide(&facts(receiver, Recorded, known, claim));
            assert_eq!(verdict(Recorded, Known::Recorded(disk(1))), Verdict::ReceiverRejected);
            for known in doubted {
                assert_eq!(verdict(Recorded, known), Verdict::Foreign);
                assert_eq!(verdict(Expected, known), Verdict::ReceiverRejected);
            }
        }
    }

    #[test]
    fn each_case_has_its_verdict() {
        let cases = [
            (Founding, Founding, Known::Id, Claim::Nothing, Verdict::Admit),
            (Founding, Recorded, Known::Id, Claim::OtherDisk, Verdict::Admit),
            (Expected, Founding, Known::Nothing, Claim::Nothing, Verdict::Admit),
            (Recorded, Founding, Known::Nothing, Claim::Nothing, Verdict::NotMember),
            (Recorded, Founding, Known::Id, Claim::Nothing, Verdict::Admit),
            (Recorded, Expected, Known::Nothing, Claim::Nothing, Verdict::Admit),
            (Recorded, Expected, Known::Seen(disk(2)), Claim::Nothing, Verdict::OtherDisk),
            (Expected, Recorded, Known::Recorded(disk(2)), Claim::Nothing, Verdict::OtherDisk),
            (
                Recorded,
                Recorded,
                Known::Recorded(disk(2)),
                Claim::SameDisk,
                Verdict::OtherRecordedDisk,
            ),
            (Recorded, Recorded, Known::Recorded(disk(1)), Claim::Nothing, Verdict::Admit),
            (Recorded, Recorded, Known::Nothing, Claim::SameDisk, Verdict::Admit),
            (Recorded, Recorded, Known::Nothing, Claim::Nothing, Verdict::Foreign),
            (Recorded, Recorded, Known::Seen(disk(2)), Claim::SameDisk, Verdict::Admit),
            (Recorded, Recorded, Known::Seen(disk(2)), Claim::Nothing, Verdict::Foreign),
            // The transport tells this sender of its removal.
            (Recorded, Recorded, Known::Removed, Claim::Nothing, Verdict::Admit),
        ];
        for (receiver, sender, known, claim, verdict) in cases {
            let facts = facts(receiver, sender, known, claim);
            assert_eq!(decide(&facts), verdict, "{facts:?}");
        }
    }

    #[test]
    fn a_claim_compares_the_named_disk() {
        let claims =
            [None, Some(disk(1)), Some(disk(2))].map(|named| Claim::of_disk(named, disk(1)));
        assert_eq!(claims, [Claim::Nothing, Claim::SameDisk, Claim::OtherDisk]);
    }
}
