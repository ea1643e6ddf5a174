//! Self-removal: membership changes that remove the node on which they were requested.
//!
//! The other members close their connections to a node as soon as its removal is committed, so the
//! leader's reply may never arrive. The node still learns of its removal, from its log or from a
//! refused connection, and takes that as the reply. If the request was lost with its leader, the
//! node learns nothing, so it retries. That is safe, because a member is removed only once.
//!
//! For the same reason, a command that is in flight at the removal would end as unknown. So a node
//! that leaves lets those end first, and holds new ones back. It refuses them only once it is removed.

use std::pin::pin;
use std::sync::atomic::Ordering;

use kontiki_core::{Change, ChangeError, ChangeSet, Index, MemberState, Membership, NodeId};
use kontiki_driver::life::{ID_STEP, successor};
use tokio::time::{Instant, timeout};

use crate::engine::link::Link;
use crate::error::ChangeMembershipError::{self, Refused, Unknown};

/// The number of election timeouts for which a removal holds commands back. One that takes longer
/// may wait for another change, or fail, while the group could execute them.
const HOLD_TIMEOUTS: u32 = 3;

/// Removes this node once its commands in flight have ended, or have had an election timeout for that.
pub(crate) async fn leave<R: Send + 'static>(
    link: &Link<R>,
    own: NodeId,
) -> Result<(), ChangeMembershipError> {
    let alone = link.check_change(Change::Remove(own).into()).await?;
    let deadline = link.deadline();
    let mut removing = pin!(async {
        remove(link, own, alone, deadline).await.inspect(|()| link.proposals.close())
    });
    {
        let mut draining = pin!(link.proposals.drain());
        let _held = timeout(link.election_timeout.min(link.call_timeout / 4), &mut draining).await;
        if let Ok(result) = timeout(HOLD_TIMEOUTS * link.election_timeout, &mut removing).await {
            return result;
        }
    }
    removing.await
}

/// Removes this node together with the voter that it is about to replace, which would otherwise
/// stay as a dead voter.
async fn remove<R: Send + 'static>(
    link: &Link<R>,
    own: NodeId,
    alone: ChangeSet,
    deadline: Instant,
) -> Result<(), ChangeMembershipError> {
    let group = link.members.borrow().membership.clone();
    let first = link.first_id.get().copied().unwrap_or(own);
    for earlier in predecessors(&group, first, own) {
        let mut both = alone.clone();
        both.changes.push(Change::Remove(earlier));
        match link.make_change(both, deadline).await {
            Err(Refused(ChangeError::UnknownMember(id))) if id == earlier => {}
            Err(Unknown) if *link.is_removed.borrow() => return Ok(()),
            result => return result.map(drop),
        }
    }
    link.make_change(alone, deadline).await.map(drop)
}

/// Returns the members that `own` may be about to replace. Until it has received its own entry, these are
/// all its generations since `first`, the newest first.
fn predecessors(group: &Membership, first: NodeId, own: NodeId) -> Vec<NodeId> {
    if group.member(own).is_some() {
        let is_replaced = |id: &NodeId| successor(group, *id).is_some_and(|next| next.id == own);
        return group.voters().filter(is_replaced).collect();
    }
    let generations = own.get().saturating_sub(first.get()) / ID_STEP;
    (1..=generations).filter_map(|back| NodeId::new(own.get() - back * ID_STEP)).collect()
}

/// Notes whether `set` removes this node, so that it takes the notice of its removal as the reply.
pub(super) fn note_request<R>(link: &Link<R>, set: &ChangeSet) {
    if set.changes.contains(&Change::Remove(link.status.lock().id)) {
        link.has_asked_to_leave.store(true, Ordering::Release);
    }
}

/// Finds the outcome of `set` after the engine has reported it as unknown. A node that has missed the new
/// configuration returns the index of the newest one that it has.
pub(crate) async fn conclude<R: Send + 'static>(
    link: &Link<R>,
    set: &ChangeSet,
    deadline: Instant,
) -> Result<Index, ChangeMembershipError> {
    let own = link.status.lock().id;
    if !set.changes.contains(&Change::Remove(own)) {
        return Err(Unknown);
    }
    let mut result = Err(Unknown);
    while result == Err(Unknown) && Instant::now() < deadline {
        result = link.request_change(set, deadline).await;
    }
    let members = link.members.borrow();
    match result {
        _ if *link.is_removed.borrow() && is_made(set, own, &members.membership) => {
            Ok(members.index)
        }
        // No earlier request can have removed the last voter either.
        Ok(_) | Err(Refused(ChangeError::NoVoterLeft)) => result,
        Err(_) => Err(Unknown),
    }
}

/// Returns true if all changes are known to be made, given that `own` was removed. Another request
/// may have removed it, so the configuration without it must show each further change.
fn is_made(set: &ChangeSet, own: NodeId, newest: &Membership) -> bool {
    let mut further = set.changes.iter().filter(|change| **change != Change::Remove(own));
    further.all(|change| newest.was_removed(own) && shows(newest, change))
}

/// Returns whether the membership has the effect of the change.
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
        // A cancellation cannot be seen in the membership.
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
