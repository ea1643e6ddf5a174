//! The changes of a group's members, by host.

use kontiki_core::{AdminRequest, ChangeSet, Membership, NewMember};
use kontiki_driver::ReadKind;
use kontiki_driver::host::placement::{
    MoveRefused, member_for, on_host, overlaps, plan_move, plan_preference,
};

use crate::cluster::node;
use crate::sim::Submission;

/// A change of the members or of the leader of a group. The numbers are hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Replaces a member by one with the same role and priority, as `Host::move_replica` does. A
    /// voter leaves once the new one has caught up.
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
    pub(in crate::simulation) fn request(
        self,
        membership: &Membership,
    ) -> Result<Submission, String> {
        use kontiki_core::Change::{AddLearner, AddVoter, Demote, Promote, Remove};

        let absent = |host| format!("host {host} has no member");
        let present = |host| format!("host {host} has a member already");
        let member = |host| on_host(membership, host).map(|it| it.id).ok_or_else(|| absent(host));
        let id = |host| member_for(membership, node(host));
        let new = |host| match on_host(membership, host) {
            Some(_) => Err(present(host)),
            None => Ok(NewMember { id: id(host), address: String::new() }),
        };
        let changes = match self {
            Self::Move { from, to } if overlaps(membership, from, id(to)) => {
                return Err(kontiki_core::ChangeError::Replacing.to_string());
            }
            Self::Move { from, to } => match plan_move(membership, from, id(to)) {
                // The move has begun before. A read confirms that this node still leads.
                Ok(changes) if changes.is_empty() => {
                    return Ok(Submission::Read(ReadKind::Confirmed));
                }
                Ok(changes) => changes,
                Err(MoveRefused::NoReplica) => return Err(absent(from)),
                Err(MoveRefused::HasReplica) => return Err(present(to)),
            },
            Self::AddVoter(host) => vec![AddVoter(new(host)?)],
            Self::AddLearner(host) => vec![AddLearner(new(host)?)],
            Self::Promote(host) => vec![Promote(member(host)?)],
            Self::Demote(host) => vec![Demote(member(host)?)],
            Self::Remove(host) => vec![Remove(member(host)?)],
            Self::Prefer(host) => plan_preference(membership, member(host)?),
            Self::Transfer(host) => {
                return Ok(Submission::Admin(AdminRequest::Transfer(Some(member(host)?))));
            }
        };
        let set = ChangeSet { changes, expected: None, force: false };
        Ok(Submission::Admin(AdminRequest::Change(set)))
    }
}
