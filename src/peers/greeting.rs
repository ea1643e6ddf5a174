//! The handshake on a custom transport: each node sends a *greeting* with its cluster, its id and
//! its disk id. [`decide`] then admits or refuses the sender, so that a node which has lost its
//! disk cannot vote twice.
//!
//! ```text
//!   0        1       2         10     18     26     34            42
//!   | format | flags | cluster | from | disk | to   | their disk  |    little-endian; zero: no record
//! ```
//!
//! A greeting stops its receiver only if it comes from a disk that the receiver knows, or if the
//! receiver belongs to no group yet. So a node of another group cannot stop a member.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kontiki_core::internal::handshake::{Claim, Facts, Known, Standing, Verdict, decide};
use kontiki_core::{Incarnation, Membership, NodeId};

use super::Notice;

const FORMAT: u8 = 1;
const IS_RECORDED: u8 = 1;
const REMOVES_RECEIVER: u8 = 2;
/// The most peers whose disks a node remembers, besides those of members.
const SEEN_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Greeting {
    cluster: u64,
    pub(super) from: NodeId,
    pub(super) disk: Incarnation,
    /// True if the sender knows the record of its own disk to be committed.
    is_recorded: bool,
    to: NodeId,
    /// The disk of the receiver in the sender's membership.
    their_disk: Option<Incarnation>,
    /// True if the sender knows the removal of the receiver to be committed.
    removes_receiver: bool,
}

/// The identity of a node, and its knowledge of the disks in its group.
pub(crate) struct Records {
    cluster: u64,
    id: NodeId,
    disk: Incarnation,
    newest: Membership,
    committed: Membership,
    /// The disk of each peer that was admitted since the start.
    seen: BTreeMap<NodeId, Incarnation>,
}

/// The reason why a greeting is refused.
#[derive(Debug)]
pub(super) struct Rejection {
    pub(super) reason: String,
    /// Set if the receiver of the greeting must stop.
    pub(super) stop: Option<Notice>,
}

impl Records {
    pub(crate) fn new(cluster: u64, id: NodeId, disk: Incarnation) -> Self {
        let newest = Membership::unknown();
        Self { cluster, id, disk, committed: newest.clone(), newest, seen: BTreeMap::new() }
    }

    pub(crate) fn on_changed(&mut self, membership: &Membership) {
        if !kontiki_core::internal::handshake::predates(membership, self.id, self.disk) {
            self.newest = membership.clone();
        }
    }

    pub(crate) fn on_committed(&mut self, membership: &Membership) {
        if !kontiki_core::internal::handshake::predates(membership, self.id, self.disk) {
            self.committed = membership.clone();
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.id
    }

    pub(super) fn is_member(&self, peer: NodeId) -> bool {
        self.newest.member(peer).is_some()
    }

    pub(super) fn greeting(&self, to: NodeId) -> Greeting {
        Greeting {
            cluster: self.cluster,
            from: self.id,
            disk: self.disk,
            is_recorded: self.is_recorded(),
            to,
            their_disk: self.recorded_disk(to),
            removes_receiver: self.committed.was_removed(to),
        }
    }

    /// Admits the sender of a greeting. `identify` reports a new disk to the core, and returns false if it
    /// cannot.
    pub(super) fn admit(
        &mut self,
        greeting: &Greeting,
        identify: impl FnOnce() -> bool,
    ) -> Result<(), Rejection> {
        let Greeting { from, disk, .. } = *greeting;
        self.check(greeting)?;
        if self.seen.get(&from) != Some(&disk) {
            let has_room = self.seen.len() < SEEN_MAX || self.is_member(from);
            if !(has_room && identify()) {
                return refuse(format!("node {:#} is busy or has stopped; retry", self.id));
            }
            self.seen.insert(from, disk);
        }
        Ok(())
    }

    fn check(&self, greeting: &Greeting) -> Result<(), Rejection> {
        let Greeting { cluster, from, to, .. } = *greeting;
        let id = self.id;
        match decide(&self.facts(greeting)) {
            Verdict::OtherCluster => refuse(format!(
                "node {from:#} belongs to cluster {cluster:x}, and node {id:#} to cluster {:x}; correct \
                 the addresses or the cluster id",
                self.cluster
            )),
            _ if to != id || from == id => refuse(format!(
                "node {from:#} has called node {to:#}, and reached node {id:#}; correct the addresses"
            )),
            Verdict::ReceiverRejected if greeting.removes_receiver => Err(Rejection {
                reason: format!("node {id:#} was removed, says node {from:#}"),
                stop: Some(Notice::Removed),
            }),
            Verdict::ReceiverRejected => {
                let reason = lost_disk(id, from);
                Err(Rejection { reason: reason.clone(), stop: Some(Notice::WrongDisk(reason)) })
            }
            Verdict::Foreign | Verdict::NotMember => refuse(foreign(from, id)),
            Verdict::OtherDisk | Verdict::OtherRecordedDisk => refuse(lost_disk(from, id)),
            Verdict::Admit => Ok(()),
        }
    }

    fn facts(&self, greeting: &Greeting) -> Facts {
        // A greeting does not say whether its sender founds a group.
        let standing =
            |is_recorded| if is_recorded { Standing::Recorded } else { Standing::Expected };
        let known = match (self.recorded_disk(greeting.from), self.seen.get(&greeting.from)) {
            (Some(recorded), _) => Known::Recorded(recorded),
            // An earlier greeting of the same disk does not prove that the disk belongs to this group.
            (None, Some(seen)) if *seen != greeting.disk && !self.awaits_first_leader() => {
                Known::Seen(*seen)
            }
            (None, _) => Known::Nothing,
        };
        let claim = if greeting.removes_receiver {
            Claim::Removed
        } else {
            Claim::of_disk(greeting.their_disk, self.disk)
        };
        Facts {
            is_same_cluster: greeting.cluster == self.cluster,
            receiver: standing(self.is_recorded()),
            sender: standing(greeting.is_recorded),
            sender_disk: greeting.disk,
            known,
            claim,
        }
    }

    /// The first election needs every founder, also one that has lost its disk meanwhile.
    fn awaits_first_leader(&self) -> bool {
        let members = self.newest.members();
        !members.is_empty() && members.iter().all(|member| member.incarnation.is_none())
    }

    fn is_recorded(&self) -> bool {
        self.committed.member(self.id).is_some_and(|own| own.incarnation.is_some())
    }

    fn recorded_disk(&self, peer: NodeId) -> Option<Incarnation> {
        self.newest.member(peer)?.incarnation
    }
}

impl Greeting {
    pub(super) fn encode(&self) -> Bytes {
        let flags = (u8::from(self.is_recorded) * IS_RECORDED)
            | (u8::from(self.removes_receiver) * REMOVES_RECEIVER);
        let their_disk = self.their_disk.map_or(0, Incarnation::get);
        let numbers = [self.cluster, self.from.get(), self.disk.get(), self.to.get(), their_disk];
        [FORMAT, flags].into_iter().chain(numbers.into_iter().flat_map(u64::to_le_bytes)).collect()
    }

    /// Ignores further bytes and flags, which a later release may add.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let [FORMAT, flags, numbers @ ..] = bytes else { return None };
        let mut numbers = numbers;
        let mut next = || numbers.try_get_u64_le().ok();
        Some(Self {
            cluster: next()?,
            from: NodeId::new(next()?)?,
            disk: Incarnation::new(next()?)?,
            to: NodeId::new(next()?)?,
            their_disk: Incarnation::new(next()?),
            is_recorded: flags & IS_RECORDED != 0,
            removes_receiver: flags & REMOVES_RECEIVER != 0,
        })
    }
}

fn refuse(reason: String) -> Result<(), Rejection> {
    Err(Rejection { reason, stop: None })
}

fn lost_disk(member: NodeId, reporter: NodeId) -> String {
    format!(
        "node {reporter:#} knows member {member:#} with another disk; put its log back, or remove the \
         member and add a node with a new id"
    )
}

fn foreign(peer: NodeId, own: NodeId) -> String {
    format!("node {peer:#} belongs to another group than node {own:#}; correct the addresses")
}

#[cfg(test)]
mod tests {
    use kontiki_core::Change;

    use super::*;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn disk(number: u64) -> Incarnation {
        Incarnation::new(number).expect("not zero")
    }

    /// Returns one of three founders, which knows these disks to be committed.
    fn node(number: u64, own_disk: u64, disks: &[(u64, u64)]) -> Records {
        let mut group = Membership::new([1, 2, 3].map(id)).expect("three voters");
        for (member, recorded) in disks {
            let record = Change::SetIncarnation(id(*member), disk(*recorded));
            group = group.changed(&[record], |_| false).expect("a member");
        }
        let mut records = Records::new(7, id(number), disk(own_disk));
        records.on_changed(&group);
        records.on_committed(&group);
        records
    }

    fn greet(sender: &Records, receiver: &mut Records) -> Result<(), Rejection> {
        let greeting = Greeting::decode(&sender.greeting(receiver.id).encode());
        receiver.admit(&greeting.expect("well formed"), || true)
    }

    #[test]
    fn a_lost_disk_is_refused_and_stops() {
        let mut member = node(1, 11, &[(1, 11), (2, 22), (3, 33)]);
        let mut lost = node(3, 99, &[]);
        assert_eq!(greet(&lost, &mut member).expect_err("another disk").stop, None);
        let stop = greet(&member, &mut lost).expect_err("another disk").stop;
        assert_eq!(stop, Some(Notice::WrongDisk(lost_disk(id(3), id(1)))));
        greet(&node(3, 33, &[]), &mut member).expect("the recorded disk");
    }

    #[test]
    fn a_second_disk_of_an_unrecorded_peer_is_admitted_only_once_it_is_recorded() {
        let mut founder = node(1, 11, &[]);
        greet(&node(3, 33, &[]), &mut founder).expect("the first disk");
        greet(&node(3, 99, &[]), &mut founder).expect("the first election needs this founder");

        let mut member = node(1, 11, &[(2, 22)]);
        greet(&node(3, 33, &[]), &mut member).expect("the first disk");
        greet(&node(3, 99, &[]), &mut member).expect_err("the first disk may have voted");
        greet(&node(3, 99, &[(2, 22), (3, 99)]), &mut member).expect("the group counts this one");
    }

    #[test]
    fn a_node_of_another_group_is_refused_and_stops_no_member() {
        let mut member = node(1, 11, &[(1, 11), (2, 22)]);
        let other_cluster = Records::new(8, id(2), disk(22));
        let same_ids = node(2, 92, &[(1, 91), (2, 92)]);
        let unrelated = node(3, 93, &[(2, 92), (3, 93)]);
        for sender in [other_cluster, same_ids, unrelated] {
            assert_eq!(greet(&sender, &mut member).expect_err("foreign").stop, None);
        }
        let for_another = node(2, 22, &[]).greeting(id(3));
        member.admit(&for_another, || true).expect_err("it has called node 3");
    }

    #[test]
    fn a_greeting_keeps_its_bytes_and_a_part_of_it_is_malformed() {
        let bytes = node(1, 11, &[(1, 11), (2, 22)]).greeting(id(2)).encode();
        let numbers = [7, 1, 11, 2, 22].map(u64::to_le_bytes);
        assert_eq!(bytes, [&[1, 1], numbers.as_flattened()].concat());
        assert!((0..bytes.len()).all(|len| Greeting::decode(&bytes[..len]).is_none()));
    }
}
