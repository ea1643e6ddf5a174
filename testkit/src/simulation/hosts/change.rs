//! The changes of a group's members, by host.

use kontiki_core::{AdminRequest, ChangeSet, Membership, NewMember, NodeId};

/// A change of the members or of the leader of a group. The numbers are hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Adds a voter, and removes another one once the new one has caught up.
    Move {
        /// The host that loses its replica.
        from: u64,
        /// The host that gets one.
        to: u64,
    },
    /// Adds a learner that becomes a voter once it has caught up.
    AddVoter(u64),
    /// Adds a learner.
    AddLearner(u64),
    /// Makes a learner a voter.
    Promote(u64),
    /// Makes a voter a learner.
    Demote(u64),
    /// Removes a member.
    Remove(u64),
    /// Makes a voter the only one with a higher priority, so that it leads whenever it can.
    Prefer(u64),
    /// Transfers the leadership. It soon returns to a voter with a higher priority.
    Transfer(u64),
}

impl Change {
    pub(super) fn hosts(self) -> [u64; 2] {
        match self {
            Self::Move { from, to } => [from, to],
            Self::AddVoter(host)
            | Self::AddLearner(host)
            | Self::Promote(host)
            | Self::Demote(host)
            | Self::Remove(host)
            | Self::Prefer(host)
            | Self::Transfer(host) => [host, host],
        }
    }

    /// Returns the request for a group with these members.
    pub(super) fn request(self, membership: &Membership) -> Result<AdminRequest, String> {
        use kontiki_core::Change::{AddLearner, AddVoter, Demote, Promote, Remove, SetPriority};

        let ids = || membership.members().iter().map(|member| member.id);
        let find = |host| ids().find(|id| id.host().get() == host);
        let member = |host| find(host).ok_or_else(|| format!("host {host} has no member"));
        let new = |host| match find(host) {
            Some(_) => Err(format!("host {host} has a member already")),
            None => Ok(NewMember { id: next_member(membership, host), address: String::new() }),
        };
        let changes = match self {
            Self::Move { from, to } => vec![AddVoter(new(to)?), Remove(member(from)?)],
            Self::AddVoter(host) => vec![AddVoter(new(host)?)],
            Self::AddLearner(host) => vec![AddLearner(new(host)?)],
            Self::Promote(host) => vec![Promote(member(host)?)],
            Self::Demote(host) => vec![Demote(member(host)?)],
            Self::Remove(host) => vec![Remove(member(host)?)],
            Self::Prefer(host) => {
                let preferred = member(host)?;
                ids().map(|id| SetPriority(id, u8::from(id == preferred))).collect()
            }
            Self::Transfer(host) => return Ok(AdminRequest::Transfer(Some(member(host)?))),
        };
        Ok(AdminRequest::Change(ChangeSet { changes, expected: None, force: false }))
    }
}

/// Returns the member that follows all removed ones on this host.
fn next_member(membership: &Membership, host: u64) -> NodeId {
    let host = crate::cluster::node(host);
    let removed = membership.removed().iter().filter(|id| id.host() == host);
    host.with_generation(removed.map(|id| id.generation() + 1).max().unwrap_or(0))
}
