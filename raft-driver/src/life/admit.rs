//! Admission of members: turns a node's request to join or rejoin into a membership change.
//!
//! Invariants:
//! - An empty disk never gets the id of a disk that the membership has recorded.
//! - Only a silent member loses its membership or its address. The leader decides that, and calls
//!   the node back first. A node at another address may be a duplicate, so the member gets time to
//!   return.
//! - A voter leaves only for a *successor*, the new member that replaces it, so no request lowers
//!   the number of voters.
//! - A repeated request changes nothing.
//!
//! A node that replaces a member must answer at the member's stored address. It may bring another
//! address only if anyone may join, or if rejoins are allowed and it has the member's certificate.
//! A voter that returns with its recorded disk may do so too, unless its certificate names another
//! host.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{
    Change, ChangeError, Incarnation, Member, MemberState, Membership, NewMember, NodeId,
};

use super::ids::{current_id, unused_id};
use super::request::{Claim, Refusal, Request};

/// The rights of one request, from the settings of the member and the certificate of the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// True if new nodes may add themselves, and removed ones may return.
    pub joins: bool,
    /// True if a member that has lost its disk is replaced.
    pub rejoins: bool,
    /// The certificate with which the request has come.
    pub certificate: Certificate,
    /// The silence after which a new voter replaces another.
    pub replaces_after: Option<Duration>,
    /// The silence after which a member is replaced by a node with its id at another address.
    pub moves_after: Duration,
}

/// The relation between the certificate of a request and the member that the node claims to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Certificate {
    /// The group asks for no certificate.
    #[default]
    Absent,
    /// A certificate that comes from the secret, or names the member's id or the host of its stored address.
    OfMember,
    /// A certificate that names only other hosts.
    OfOtherHost,
}

/// The state of the group, as the member that decides sees it.
#[derive(Clone, Debug)]
pub struct Liveness {
    /// The member that decides.
    pub own: NodeId,
    /// The leader.
    pub leader: NodeId,
    /// The members that are silent, each with the time for which it has been.
    pub silences: BTreeMap<NodeId, Duration>,
}

/// A granted request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// The changes, as one set. Empty if the node is a member already.
    pub changes: Vec<Change>,
    /// The address at which the node must reply before the changes are made.
    pub call_back: Option<String>,
}

/// Returns the changes that make a node a member of `group`.
///
/// # Errors
/// See [`Refusal`].
pub fn admit(
    group: &Membership,
    request: &Request,
    liveness: &Liveness,
    policy: Policy,
) -> Result<Admission, Refusal> {
    let case = Case { group, request, liveness, policy };
    match (request.claim, group.member(current_id(group, request.id))) {
        (Claim::NewVoter | Claim::NewLearner, None) if !policy.joins => Err(Refusal::NoJoins),
        _ if group.is_joint() => Err(Refusal::Changing),
        (Claim::KeptDisk(disk), Some(newest)) => case.keep(disk, newest),
        (_, Some(member)) if member.incarnation.is_none() => case.expect(member),
        (Claim::LostDisk, Some(member)) => case.renew(member),
        (Claim::NewVoter | Claim::NewLearner, None) => case.add(),
        (_, Some(member)) => case.check_silent(member).and(Err(Refusal::Changing)),
        (_, None) => Err(Refusal::Changing),
    }
}

/// Returns the next generation of the member `id`, and the changes that announce it at the same address.
/// The list is empty if the node is announced, and has not come yet.
///
/// # Errors
/// Fails if no generation of `id` is a member.
pub fn replacement(group: &Membership, id: NodeId) -> Result<(NodeId, Vec<Change>), ChangeError> {
    let old = group.member(current_id(group, id)).ok_or(ChangeError::UnknownMember(id))?;
    if old.id != id && old.incarnation.is_none() {
        return Ok((old.id, Vec::new()));
    }
    let new = unused_id(group, old.id).ok_or(ChangeError::UnknownMember(id))?;
    Ok((new, next_generation(old, new, &old.address, &old.metadata)))
}

struct Case<'a> {
    group: &'a Membership,
    request: &'a Request,
    liveness: &'a Liveness,
    policy: Policy,
}

impl Case<'_> {
    /// Adds a node that the group does not know, or has removed.
    fn add(&self) -> Result<Admission, Refusal> {
        let Request { id, address, claim, metadata } = self.request;
        let id = self.unused_id(*id)?;
        let new = NewMember { id, address: address.clone() };
        let metadata = Change::SetMetadata(id, metadata.clone());
        let (add, replaced) = match claim {
            Claim::NewVoter => (Change::AddVoter(new), self.silent_voter()?),
            _ => (Change::AddLearner(new), None),
        };
        match (replaced, self.holder(address)) {
            (Some(old), _) => self.take_over(address, vec![Change::Remove(old), add, metadata]),
            (None, Some(holder)) => Err(Refusal::AddressTaken(holder)),
            (None, None) => Ok(Admission { changes: vec![add, metadata], call_back: None }),
        }
    }

    /// Returns the member that a new voter replaces. If the node joined beside a voter that may
    /// still return, the majority would grow, and the next loss could stop the group. So it waits.
    fn silent_voter(&self) -> Result<Option<NodeId>, Refusal> {
        let Some(limit) = self.policy.replaces_after else { return Ok(None) };
        let is_voter_or_awaited =
            |member: &&Member| member.state == MemberState::VOTER || is_awaited(member);
        let voters = self.group.members().iter().filter(is_voter_or_awaited);
        let silent = voters.filter_map(|member| {
            let silence = *self.liveness.silences.get(&member.id)?;
            Some((member.address == self.request.address, silence, member.id))
        });
        match silent.max() {
            Some((_, silence, member)) if silence < limit => {
                Err(Refusal::Undecided { member, remaining: limit.saturating_sub(silence) })
            }
            longest => Ok(longest.map(|(_, _, member)| member)),
        }
    }

    /// Confirms a member that was announced, and corrects its address.
    fn expect(&self, member: &Member) -> Result<Admission, Refusal> {
        let address = self.address_for(member);
        if address == member.address {
            return Ok(Admission::default());
        }
        self.check_silent(member)?;
        self.take_over(address, vec![Change::SetAddress(member.id, address.to_owned())])
    }

    /// Replaces a member that has lost its disk by its next generation.
    fn renew(&self, old: &Member) -> Result<Admission, Refusal> {
        self.check_silent(old)?;
        self.check_rejoins()?;
        // The member is being removed, and a lost disk must not undo that.
        let is_coming = |member: &Member| is_awaited(member) && self.check_silent(member).is_err();
        if is_retiring(old) && self.group.members().iter().any(is_coming) {
            return Err(Refusal::Changing);
        }
        let address = self.address_for(old);
        let silence = self.liveness.silences.get(&old.id).copied().unwrap_or_default();
        let remaining = self.policy.moves_after.saturating_sub(silence);
        if address != old.address && !remaining.is_zero() {
            return Err(Refusal::Undecided { member: old.id, remaining });
        }
        let given = &self.request.metadata;
        let metadata = if given.is_empty() { &old.metadata } else { given };
        self.take_over(
            address,
            next_generation(old, self.unused_id(self.request.id)?, address, metadata),
        )
    }

    /// Withdraws the successor of a voter whose disk has returned.
    fn keep(&self, disk: Incarnation, newest: &Member) -> Result<Admission, Refusal> {
        let Request { id, address, .. } = self.request;
        let own = self.group.member(*id).filter(|own| own.incarnation == Some(disk));
        if successor(self.group, own.ok_or(Refusal::Changing)?.id).is_none() {
            return Ok(Admission::default());
        }
        self.check_silent(newest)?;
        self.check_rejoins()?;
        // Other members know the disk id too, so it does not outweigh a certificate.
        let is_other_host = self.policy.certificate == Certificate::OfOtherHost;
        let address = if is_other_host { self.address_for(newest) } else { address };
        self.take_over(
            address,
            vec![Change::Remove(newest.id), Change::SetAddress(*id, address.to_owned())],
        )
    }

    /// Grants changes that displace another process. A silent member with the same address loses
    /// that address, because the call back proves that it is no longer there.
    fn take_over(&self, address: &str, mut changes: Vec<Change>) -> Result<Admission, Refusal> {
        self.check_leader()?;
        if let Some(holder) = self.holder(address) {
            if !self.liveness.silences.contains_key(&holder) {
                return Err(Refusal::AddressTaken(holder));
            }
            let release = Change::SetAddress(holder, String::new());
            if !changes.contains(&release) {
                changes.insert(0, release);
            }
        }
        Ok(Admission { changes, call_back: Some(address.to_owned()) })
    }

    /// Returns the address that the node gets when it replaces `member`. Unless anyone may join
    /// anyway, a node without the member's certificate proves its identity only by answering at the
    /// stored address.
    fn address_for<'a>(&'a self, member: &'a Member) -> &'a str {
        let Policy { joins, rejoins, certificate, .. } = self.policy;
        let is_authenticated = certificate == Certificate::OfMember;
        if joins || rejoins && is_authenticated { &self.request.address } else { &member.address }
    }

    fn holder(&self, address: &str) -> Option<NodeId> {
        let has_address = |member: &&Member| !address.is_empty() && member.address == address;
        self.group.members().iter().find(has_address).map(|member| member.id)
    }

    fn unused_id(&self, id: NodeId) -> Result<NodeId, Refusal> {
        let used_up = || format!("node {id:#} has used all its generations; give it another id");
        unused_id(self.group, id).ok_or_else(|| Refusal::Failed(used_up()))
    }

    fn check_silent(&self, member: &Member) -> Result<(), Refusal> {
        if self.liveness.silences.contains_key(&member.id) {
            return Ok(());
        }
        Err(Refusal::Running { member: member.id, address: member.address.clone() })
    }

    fn check_rejoins(&self) -> Result<(), Refusal> {
        self.check_leader()?;
        if self.policy.rejoins { Ok(()) } else { Err(Refusal::NoRejoins) }
    }

    fn check_leader(&self) -> Result<(), Refusal> {
        let Liveness { own, leader, .. } = *self.liveness;
        if own == leader {
            return Ok(());
        }
        let address = self.group.member(leader).ok_or(Refusal::Changing)?.address.clone();
        Err(Refusal::NotLeader { leader, address })
    }
}

/// Returns the later generation that is about to replace the voter `id`.
pub fn successor(group: &Membership, id: NodeId) -> Option<&Member> {
    group.member(id).filter(|own| is_retiring(own) && own.address.is_empty())?;
    group.member(current_id(group, id)).filter(|newest| is_awaited(newest))
}

fn next_generation(old: &Member, id: NodeId, address: &str, metadata: &str) -> Vec<Change> {
    let new = NewMember { id, address: address.to_owned() };
    let add = if old.state == MemberState::LEARNER { Change::AddLearner } else { Change::AddVoter };
    vec![
        Change::SetAddress(old.id, String::new()),
        Change::Remove(old.id),
        add(new),
        Change::SetMetadata(id, metadata.to_owned()),
        Change::SetPriority(id, old.priority),
    ]
}

fn is_awaited(member: &Member) -> bool {
    member.state == MemberState::Learner { promote: true }
}

fn is_retiring(member: &Member) -> bool {
    matches!(member.state, MemberState::Voter { retiring: Some(_) })
}

#[cfg(test)]
mod tests;
