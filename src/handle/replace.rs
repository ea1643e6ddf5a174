//! Replaces a member that has lost its disk by a new member at the same address.
//!
//! The new member has [another id](crate::status::ids), which the node finds from its settings.

use kontiki_core::{Change, ChangeError, ChangeSet, MemberState, Membership, NewMember, NodeId};

use crate::engine::link::Link;
use crate::error::ChangeMembershipError;
use crate::handle::Handle;
use crate::status::ids::{current_id, next_id};

impl<R: Send + 'static> Handle<R> {
    /// Replaces a member that has lost its disk by a new one with the same address, metadata and
    /// priority, in one atomic change. Returns the new id, which is the previous one plus 2^32.
    /// Any node accepts the call; a majority of the voters must be running.
    ///
    /// Start the node with its former [`members`](crate::Builder::members) and an empty directory.
    /// The node takes the new id by itself, and the old member leaves when the new one has caught up.
    /// [`rejoin`](crate::Builder::rejoin) makes this call automatically.
    ///
    /// `id` may be the id in the node's settings, even after earlier replacements. If a replacement
    /// is announced and has not come yet, the call returns its id.
    ///
    /// # Errors
    /// See [`change_membership`](Self::change_membership).
    pub async fn replace_member(&self, id: NodeId) -> Result<NodeId, ChangeMembershipError> {
        self.link().replace_member(id).await
    }
}

impl<R: Send + 'static> Link<R> {
    pub(crate) async fn replace_member(&self, id: NodeId) -> Result<NodeId, ChangeMembershipError> {
        let group = self.newest_members().await?.membership;
        let (new, changes) = replacement(&group, id).map_err(ChangeMembershipError::Refused)?;
        if !changes.is_empty() {
            self.change_membership(ChangeSet { changes, ..ChangeSet::default() }).await?;
        }
        Ok(new)
    }
}

/// Returns the id of the replacement of `id`, and the changes that announce it, if any are left.
fn replacement(group: &Membership, id: NodeId) -> Result<(NodeId, Vec<Change>), ChangeError> {
    let old = group.member(current_id(group, id)).ok_or(ChangeError::UnknownMember(id))?;
    if old.id != id && old.incarnation.is_none() {
        return Ok((old.id, Vec::new()));
    }
    let new = next_id(old.id).ok_or(ChangeError::UnknownMember(id))?;
    let member = NewMember { id: new, address: old.address.clone() };
    let add = match old.state {
        MemberState::LEARNER => Change::AddLearner(member),
        _ => Change::AddVoter(member),
    };
    let changes = vec![
        Change::SetAddress(old.id, String::new()),
        Change::Remove(old.id),
        add,
        Change::SetMetadata(new, old.metadata.clone()),
        Change::SetPriority(new, old.priority),
    ];
    Ok((new, changes))
}

#[cfg(test)]
mod tests {
    use kontiki_core::Incarnation;

    use super::*;
    use crate::status::ids::ID_STEP;

    fn id(number: u64) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn changed(group: &Membership, changes: &[Change]) -> Membership {
        group.changed(changes, |_| true).expect("a valid change")
    }

    #[test]
    fn a_replacement_is_announced_once_and_can_itself_be_replaced() {
        let group = Membership::founded([(id(1), "a:1"), (id(2), "b:1"), (id(3), "c:1")]);
        let (first, changes) = replacement(group.as_ref().expect("voters"), id(3)).expect("known");
        let group = changed(&group.expect("voters"), &changes);
        assert_eq!(replacement(&group, id(3)), Ok((first, Vec::new())));

        let disk = Incarnation::new(9).expect("not zero");
        let group = changed(&group, &[Change::SetIncarnation(first, disk)]);
        let (second, changes) = replacement(&group, id(3)).expect("known");
        let group = changed(&group, &changes).promoted(|_| true).and_then(|it| it.after_joint());
        let group = group.expect("promoted");
        assert_eq!(group.voters().collect::<Vec<_>>(), [id(1), id(2), second]);
        assert_eq!((current_id(&group, id(3)), second), (second, id(3 + 2 * ID_STEP)));
        assert_eq!(replacement(&group, id(4)), Err(ChangeError::UnknownMember(id(4))));
    }
}
