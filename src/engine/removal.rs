//! The outcome of a membership change that removes the node on which it was requested.
//!
//! The other members close their connections to a node as soon as its removal is committed, so the
//! leader's answer may never arrive. The node learns of its removal nevertheless, from its log or
//! from a refused connection, and that is the answer.

use kontiki_core::{Change, ChangeSet, Index, MemberState, Membership, NodeId};
use tokio::time::{Instant, timeout_at};

use crate::engine::link::Link;
use crate::sync::lock;

/// Waits for evidence that `set` was made, after the engine has reported an unknown outcome. Returns
/// the index of the newest configuration that this node has.
pub(crate) async fn confirm<R>(
    link: &Link<R>,
    set: &ChangeSet,
    deadline: Instant,
) -> Option<Index> {
    let own = lock(&link.status).id;
    if !set.changes.contains(&Change::Remove(own)) {
        return None;
    }
    let mut is_removed = link.is_removed.clone();
    timeout_at(deadline, is_removed.wait_for(|is_removed| *is_removed)).await.ok()?.ok()?;
    let members = link.members.borrow();
    is_made(set, own, &members.membership).then_some(members.index)
}

/// Returns true if all changes are known to be made, given that `own` was removed. Another request
/// may have removed it, so the configuration without it must show each further change.
fn is_made(set: &ChangeSet, own: NodeId, newest: &Membership) -> bool {
    let mut further = set.changes.iter().filter(|change| **change != Change::Remove(own));
    further.all(|change| newest.was_removed(own) && shows(newest, change))
}

fn shows(members: &Membership, change: &Change) -> bool {
    let state = |id: &NodeId| members.member(*id).map(|it| it.state);
    match change {
        Change::AddVoter(new) => members.is_voter(new.id),
        Change::AddLearner(new) => state(&new.id) == Some(MemberState::LEARNER),
        Change::Promote(id) => members.is_voter(*id),
        Change::Demote(id) => state(id) == Some(MemberState::LEARNER),
        Change::Remove(id) => members.was_removed(*id),
        Change::SetAddress(id, new) => members.member(*id).is_some_and(|it| it.address == *new),
        Change::SetPriority(id, new) => members.member(*id).is_some_and(|it| it.priority == *new),
        Change::SetMetadata(id, new) => members.member(*id).is_some_and(|it| it.metadata == *new),
        Change::SetIncarnation(id, new) => {
            members.member(*id).is_some_and(|it| it.incarnation == Some(*new))
        }
        // It leaves no trace.
        Change::Cancel => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_by_another_request_does_not_confirm_further_changes() {
        let id = |id| NodeId::new(id).expect("not zero");
        let before = Membership::founded([1, 2, 3].map(|n| (id(n), ""))).expect("voters");
        let after = |changes: &[Change]| {
            let joint = before.changed(changes, |_| true).expect("valid changes");
            joint.after_joint().expect("a joint phase")
        };
        let alone = ChangeSet::from(Change::Remove(id(1)));
        let mut both = alone.clone();
        both.changes.push(Change::SetPriority(id(2), 9));

        assert!(is_made(&alone, id(1), &before), "the node has missed the entry");
        assert!(is_made(&both, id(1), &after(&both.changes)));
        assert!(!is_made(&both, id(1), &after(&alone.changes)));
        assert!(!is_made(&both, id(1), &before));
    }
}
