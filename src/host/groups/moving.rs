//! Replica migration: moves a replica to another host by a membership change. Each call derives the
//! progress of the move from the group's membership, so it is idempotent.
//!
//! The change is a compare-and-swap on the membership. The call then waits until the old member has
//! left and the new one has a replica. If the target host turns out to be full or leaving, or to
//! have removed the group, the call cancels the move. With placement (the automatic rebalancer),
//! the call first pins the group, so that placement does not undo the move.

use kontiki_core::{Change, ChangeError, ChangeSet, GroupId, MemberState, Membership, NodeId};
use kontiki_driver::host::placement::{
    MoveRefused, is_moved, member_for, on_host, overlaps, plan_move,
};
use kontiki_driver::protocol::Directive;
use kontiki_driver::sessions::Answer;
use tokio::time::{sleep, timeout};

use super::{creating, search};
use crate::engine::link::Link;
use crate::error::{ChangeMembershipError, StopReason};
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::messages::{Presence, Reply, Rpc};
use crate::host::replicas::LocalHost;
use crate::status::Members;

pub(super) async fn move_replica(
    local: &LocalHost,
    group: GroupId,
    from: u64,
    to: u64,
) -> Result<(), HostError> {
    match move_through_replica(local, group, from, to).await {
        // The replica that moves may be deleted before the call, or at any of its steps.
        Err(HostError::NoReplica { .. } | HostError::Members(_))
            if from == local.cluster.this_host.get() && has_moved(local, group, to).await? =>
        {
            Ok(())
        }
        moved => moved,
    }
}

/// Starts or resumes a move through this host's replica, and waits until it completes.
async fn move_through_replica(
    local: &LocalHost,
    group: GroupId,
    from: u64,
    to: u64,
) -> Result<(), HostError> {
    let link = local.started(group).await?.link.clone();
    if local.cluster.staying_host(to).is_err() {
        local.cluster.root().link().newest_members().await?;
    }
    let target = local.cluster.known_host(to)?;
    let Members { index, membership } = link.newest_members().await?;
    let new = member_for(&membership, target);
    let changes = plan_move(&membership, from, new).map_err(|refusal| match refusal {
        MoveRefused::NoReplica => HostError::NoReplica { group, host: from },
        MoveRefused::HasReplica => HostError::HasReplica { group, host: to },
    })?;
    if !changes.is_empty() {
        check_capacity(&local.cluster, group, new).await?;
        if overlaps(&membership, from, new) {
            return Err(ChangeMembershipError::Refused(ChangeError::Replacing).into());
        }
        pin_for_move(&local.cluster, group).await?;
        let set = ChangeSet { changes, expected: Some(index), force: false };
        match link.change_membership(set).await {
            // This replica may be deleted before it learns the outcome.
            Err(ChangeMembershipError::Unknown) if from == local.cluster.this_host.get() => {}
            changed => drop(changed?),
        }
    }
    // Other groups may fill the target host meanwhile.
    let refused = async {
        loop {
            sleep(local.cluster.election_timeout).await;
            if let Err(refusal) = check_capacity(&local.cluster, group, new).await {
                return refusal;
            }
        }
    };
    tokio::select! {
        biased;
        moved = wait_for_move(local, group, &link, &membership, from, new) => moved,
        () = cancelled(&link, from, new) => Err(HostError::MoveCancelled { group, host: to }),
        refusal = refused => cancel_move(&link, to).await.and(Err(refusal)),
    }
}

/// Keeps placement from undoing a move of the application.
async fn pin_for_move(cluster: &Cluster, group: GroupId) -> Result<(), HostError> {
    if !cluster.has_placement {
        return Ok(());
    }
    match cluster.record(Directive::Pin(group.0)).await {
        Err(HostError::NoGroup(_)) => Ok(()),
        recorded => recorded,
    }
}

/// Waits until the member on `from` has left, and the member `new` has a replica.
async fn wait_for_move(
    local: &LocalHost,
    group: GroupId,
    link: &Link<Answer>,
    before: &Membership,
    from: u64,
    new: NodeId,
) -> Result<(), HostError> {
    let host = local.cluster.this_host.get();
    // A redirected move still replaces the voter with which it began.
    let is_leaving = from == host
        || on_host(before, host)
            .is_some_and(|it| matches!(it.state, MemberState::Voter { retiring: Some(_) }));
    // A replica that leads stays until it has transferred its leadership.
    if from == host || !is_replaced(link, from, new).await {
        match link.stopped().await {
            StopReason::Removed if is_leaving => {}
            StopReason::Removed => return Err(HostError::NoReplica { group, host }),
            _ => return Err(HostError::of_stopped(link).await),
        }
    }
    // A voter has caught up before its promotion, but a learner is a member at once.
    let is_voter = link.members.borrow().membership.voters().any(|id| id == new);
    while !is_voter && !has_replica(&local.cluster, group, new.host()).await {
        local.cluster.pause().await;
    }
    Ok(())
}

/// Returns whether this host's replica was removed, and the host `to` has one.
async fn has_moved(local: &LocalHost, group: GroupId, to: u64) -> Result<bool, HostError> {
    let was_removed =
        matches!(creating::find(local, group).await?, Presence::Absent { was_removed: true, .. });
    Ok(was_removed && has_replica(&local.cluster, group, local.cluster.known_host(to)?).await)
}

/// Returns whether a host has a replica of the group. Retries until the host replies.
async fn has_replica(cluster: &Cluster, group: GroupId, host: NodeId) -> bool {
    loop {
        match cluster.ask(host, Rpc::Find(group)).await {
            Ok(Reply::Found(there)) => return matches!(there, Presence::Replica(_)),
            Ok(_) | Err(_) => cluster.pause().await,
        }
    }
}

/// Fails if the host of a new member replies that it cannot accept the replica.
async fn check_capacity(cluster: &Cluster, group: GroupId, new: NodeId) -> Result<(), HostError> {
    let host = new.host().get();
    let found =
        search::ask_all(cluster, &[new.host()], cluster.election_timeout, || Rpc::Find(group))
            .await;
    match found[..] {
        [(_, Presence::Replica(_))] => Ok(()),
        [(_, Presence::Absent { was_removed: true, .. })]
            if new.generation() == 0 || has_banned(cluster, group, new.host()).await =>
        {
            Err(HostError::Removed { group, host })
        }
        [(_, Presence::Absent { is_full: true, .. })] => {
            Err(HostError::TooManyGroups { group, host })
        }
        _ if cluster.is_leaving(new.host()) => Err(HostError::Leaving(host)),
        _ => Ok(()),
    }
}

async fn has_banned(cluster: &Cluster, group: GroupId, host: NodeId) -> bool {
    let reply = timeout(cluster.election_timeout, cluster.ask(host, Rpc::HasBanned(group)));
    matches!(reply.await, Ok(Ok(Reply::HasBanned(true))))
}

/// Removes the new member on `host`, and keeps the one that it was to replace.
async fn cancel_move(link: &Link<Answer>, host: u64) -> Result<(), HostError> {
    let Members { index, membership } = link.newest_members().await?;
    if let Some(new) = on_host(&membership, host).filter(|it| membership.is_learner(it.id)) {
        let changes = vec![Change::Remove(new.id)];
        link.change_membership(ChangeSet { changes, expected: Some(index), force: false }).await?;
    }
    Ok(())
}

/// Waits until the committed configuration has no member on `from`, and `new` awaits no promotion.
/// Returns false if this replica stops before.
async fn is_replaced(link: &Link<Answer>, from: u64, new: NodeId) -> bool {
    let mut members = link.members.clone();
    let replaced = members.wait_for(|it| is_moved(&it.membership, from, new));
    let Ok(index) = replaced.await.map(|members| members.index) else { return false };
    link.applied.clone().wait_for(|applied| *applied >= index).await.is_ok()
}

/// Waits until a committed configuration keeps the member on `from` instead of `new`, or has removed
/// `new` again.
async fn cancelled(link: &Link<Answer>, from: u64, new: NodeId) {
    let is_cancelled = |Members { membership, .. }: &Members| {
        let stays_learner =
            membership.member(new).is_some_and(|it| it.state == MemberState::LEARNER);
        membership.was_removed(new) || (stays_learner && on_host(membership, from).is_some())
    };
    let mut applied = link.applied.clone();
    let committed = applied.wait_for(|applied| {
        let members = link.members.borrow();
        members.index <= *applied && is_cancelled(&members)
    });
    if committed.await.is_err() {
        std::future::pending().await // The wait for the move reports why the replica has stopped.
    }
}
