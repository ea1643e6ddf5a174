//! Decides the next step of a start: bootstrap (*found*) a group, join one, resume, wait or fail.
//!
//! Invariants:
//! - An empty disk takes only an id for which the reply names no disk. The reply may be stale, so
//!   the disk counts only once it is [recorded](kontiki_core::Raft::restore) in the
//!   membership.
//! - A node founds a group without evidence only if no group that has had a leader replies to its
//!   first RPC, because one node has to be the first. A group that its settings give up does not
//!   count. The node's log is then [provisional](Provisional) until a leader writes to it.
//! - An empty disk takes part in a first election only if its node, or the node that replies, may found a
//!   group. Otherwise it could replace a lost disk beside a founder that no leader has reached.
//! - A node that an existing group has called founds none, and a node that has always been alone does not
//!   start beside another group at the addresses in its settings.
//! - Only a provisional log is deleted, and only when the node can join the group with a new log.
//!
//! The disk decides first. With an empty one, the node asks its peers, and then founds or joins.
//! With a log, it resumes, unless all groups that reply *supersede* the log: they will never count
//! it. A log with entries is then set aside, once the group expects the node again. Among several
//! groups, the node prefers one that has had a leader and expects it, then one that it can ask to
//! take it back, and then one that expects it but has had no leader.

use kontiki_core::{Index, LogPosition, NodeId};

use super::action::{Cause, Need, OldLog, Standing, StartAction};
use super::facts::{Disk, Heard, Intent, Knows, Log, Provisional, Recovery, Reply, Senders};
use super::ids::is_known;

/// Returns the next step of a node's start, if anyone may have sent the replies.
pub fn decide(intent: &Intent, disk: &Disk, heard: Heard<'_>) -> StartAction {
    decide_with(intent, disk, heard, Senders::Anyone)
}

/// Returns the next step of a node's start.
pub fn decide_with(
    intent: &Intent,
    disk: &Disk,
    heard: Heard<'_>,
    senders: Senders,
) -> StartAction {
    match disk {
        Disk::Empty => begin(intent, heard),
        Disk::Closed { cluster, id } => open(intent, *cluster, *id),
        Disk::Open(log) => resume(intent, log, heard, senders),
    }
}

/// Returns a group that supersedes a log, if all groups that reply agree on that.
pub fn superseding<'a>(intent: &Intent, log: &Log, replies: &'a [Reply]) -> Option<&'a Reply> {
    superseding_with(intent, log, replies, Senders::Anyone)
}

fn superseding_with<'a>(
    intent: &Intent,
    log: &Log,
    replies: &'a [Reply],
    senders: Senders,
) -> Option<&'a Reply> {
    let groups = || replies.iter().filter(|group| exists(intent, log.id, group));
    groups().next().filter(|_| groups().all(|group| supersedes(intent, group, log, senders)))
}

fn begin(intent: &Intent, heard: Heard<'_>) -> StartAction {
    let id = intent.id;
    if intent.is_rolled_back {
        return StartAction::Refuse(Cause::NothingRolledBack);
    }
    let replies = match heard {
        Heard::NotAsked => return StartAction::Ask,
        Heard::First(replies) => replies,
        Heard::Again(replies) => return join(intent, id, None, replies),
    };
    let groups = || replies.iter().filter(|group| exists(intent, id, group));
    let is_first = groups().next().is_none();
    // The survivor of a recovery may have lost its disk since, and then joins like the others.
    if intent.is_survivor() && is_first {
        return StartAction::Refuse(Cause::NothingToRecover);
    }
    // The other nodes of a recovery would otherwise found the lost group again.
    let may_found = !intent.only_joins() && intent.recovery.is_none();
    let expects_founder =
        |group: &Reply| is_founder_of(intent, group, id) && !group.joined.contains(&id);
    if may_found && (is_first || groups().any(expects_founder)) {
        let standing = if is_first { Standing::Founding } else { Standing::Expected };
        return if intent.has_backup {
            StartAction::Restore(standing)
        } else {
            StartAction::Found(standing)
        };
    }
    if !intent.has_seeds {
        return StartAction::Refuse(Cause::NothingToJoin);
    }
    // The group must not replace a member for a node that cannot start.
    if intent.applied > Index::ZERO {
        return StartAction::Refuse(Cause::StateAhead);
    }
    join(intent, id, None, replies)
}

fn open(intent: &Intent, cluster: u64, found: NodeId) -> StartAction {
    let id = if intent.owns(found) { found } else { intent.id };
    match intent.recovery {
        Some(_) if intent.is_survivor() => StartAction::Recover(id),
        Some(Recovery { survivor, .. }) if intent.is_lost_cluster(cluster) => {
            StartAction::Refuse(Cause::LostGroup { survivor })
        }
        _ if id == found && intent.accepts_cluster(cluster) => StartAction::Open { cluster, id },
        _ => StartAction::Open { cluster: intent.cluster_id.unwrap_or_default(), id },
    }
}

fn resume(intent: &Intent, log: &Log, heard: Heard<'_>, senders: Senders) -> StartAction {
    let lacks_address = intent.listens_as_member && log.knows != Knows::Itself;
    let needs_group = intent.has_seeds && (lacks_address || log.knows == Knows::Nobody);
    let may_be_superseded = intent.has_seeds && (log.provisional.is_some() || intent.returns);
    let may_be_second = intent.has_seeds && log.is_alone;
    let replies = match heard {
        Heard::NotAsked if needs_group || may_be_superseded || may_be_second => {
            return StartAction::Ask;
        }
        Heard::NotAsked => &[],
        Heard::Again([]) => return StartAction::Wait(Cause::Unreachable),
        Heard::First(replies) | Heard::Again(replies) => replies,
    };
    if let Some(group) = superseding_with(intent, log, replies, senders) {
        let shared = match log.provisional {
            Some(Provisional::Restored(last)) if group.cluster == log.cluster => last,
            _ => LogPosition::ZERO,
        };
        if intent.applied > shared.index {
            return StartAction::Refuse(Cause::StateAhead);
        }
        let old = log.provisional.map_or(OldLog::SetAside, |_| OldLog::Delete { shared });
        return join(intent, log.id, Some(old), replies);
    }
    if needs_group {
        return join(intent, log.id, Some(OldLog::Keep), replies);
    }
    if lacks_address {
        return StartAction::Refuse(Cause::NoAddress(log.id));
    }
    // The only founder may have elected itself while it stopped.
    if intent.was_called && (log.provisional.is_some() || log.marks.len() == 1) {
        let cause = Cause::FoundedBefore;
        return if may_be_superseded {
            StartAction::Wait(cause)
        } else {
            StartAction::Refuse(cause)
        };
    }
    let is_other = |group: &&Reply| !group.joined.is_empty() && !shares_disk(group, log);
    if let Some(group) = replies.iter().find(is_other).filter(|_| log.is_alone) {
        return StartAction::Refuse(Cause::OwnGroup { peer: group.node });
    }
    match log.provisional {
        // The group that has superseded this log a moment ago no longer replies.
        _ if matches!(heard, Heard::Again(_)) => StartAction::Wait(Cause::Unreachable),
        Some(Provisional::Unused) => StartAction::Resume(Standing::Founding),
        Some(Provisional::Restored(_)) if intent.has_backup => {
            StartAction::Resume(Standing::Founding)
        }
        _ => StartAction::Resume(Standing::Expected),
    }
}

/// Chooses the group to join. A node of a foreign cluster may reply too, so the most promising
/// reply decides.
fn join(intent: &Intent, id: NodeId, old: Option<OldLog>, replies: &[Reply]) -> StartAction {
    // A group that has never had a leader may have been bootstrapped by mistake, so it supersedes
    // no log.
    let is_superseded = old.is_some_and(|old| old != OldLog::Keep);
    let groups =
        replies.iter().enumerate().filter(|(_, group)| !is_superseded || !group.joined.is_empty());
    let rank = |step: &StartAction| match step {
        StartAction::Join { reply, .. } if !replies[*reply].joined.is_empty() => 0,
        StartAction::Request { need: Need::Replacement | Need::Return, .. } => 1,
        StartAction::Join { .. } => 2,
        StartAction::Request { .. } | StartAction::Wait(_) => 3,
        _ => 4,
    };
    let steps = groups.map(|group| step_for_group(intent, group, id, old));
    steps.min_by_key(rank).unwrap_or(StartAction::Wait(Cause::Unreachable))
}

fn step_for_group(
    intent: &Intent,
    (reply, group): (usize, &Reply),
    id: NodeId,
    old: Option<OldLog>,
) -> StartAction {
    let is_new_disk = old != Some(OldLog::Keep);
    let id = if is_new_disk { intent.id_in(&group.membership, id) } else { id };
    let not_expected = |need| Cause::NotExpected { reply, id, need };
    let request = |need| StartAction::Request { reply, id, need };
    let step = if group.membership.was_removed(id) {
        if !(intent.auto_joins && is_new_disk) {
            return StartAction::Refuse(not_expected(Need::Return));
        }
        request(Need::Return)
    } else if group.membership.member(id).is_none() {
        if !intent.auto_joins {
            return StartAction::Wait(not_expected(Need::Membership));
        }
        request(Need::Membership)
    } else if is_new_disk && is_unwanted_founding(intent, group) {
        StartAction::Wait(Cause::NoHistory { peer: group.node })
    } else if !(is_new_disk && group.joined.contains(&id)) {
        StartAction::Join { reply, id, old }
    } else if intent.rejoins {
        request(Need::Replacement)
    } else {
        StartAction::Refuse(not_expected(Need::Replacement))
    };
    if !intent.accepts_cluster(group.cluster) || intent.is_lost_cluster(group.cluster) {
        return StartAction::Refuse(Cause::WrongCluster(group.cluster));
    }
    step
}

/// Returns whether both nodes were started for an existing group, of which neither knows anything.
fn is_unwanted_founding(intent: &Intent, group: &Reply) -> bool {
    group.joined.is_empty() && group.expects_history && intent.only_joins()
}

/// Returns whether a group has had a leader, and the settings do not give it up. Its ids need not be
/// those in the settings, because the store derives its ids from addresses, which change.
fn exists(intent: &Intent, id: NodeId, group: &Reply) -> bool {
    // Another cluster id or a backup says that a new group succeeds one with the same members.
    let is_succeeded = !intent.accepts_cluster(group.cluster)
        || intent.has_backup
            && !intent.would_found(group.cluster)
            && !intent.yields_to(group.cluster, group.has_majority);
    let is_predecessor =
        is_known(&group.membership, id) && is_succeeded || intent.is_lost_cluster(group.cluster);
    !group.joined.is_empty() && !is_predecessor
}

/// Returns whether a group has the voters and the cluster id with which this node would found it.
fn is_founder_of(intent: &Intent, group: &Reply, id: NodeId) -> bool {
    let members = &group.membership;
    intent.would_found(group.cluster)
        && intent.id_in(members, id) == id
        && members.members().len() == intent.founders.len()
        && intent.founders.iter().all(|founder| members.is_voter(*founder))
}

/// Returns whether a group will never count this log, and the node may give the log up.
fn supersedes(intent: &Intent, group: &Reply, log: &Log, senders: Senders) -> bool {
    let id = log.id;
    let is_same_cluster = group.cluster == log.cluster;
    let is_removed = is_same_cluster && group.membership.was_removed(id);
    let has_other_disk =
        is_same_cluster && group.marks.get(&id).is_some_and(|mark| *mark != log.mark);
    let Some(provisional) = log.provisional else {
        // The own group shares no disk either, once it has replaced them all.
        let is_renewed = senders == Senders::Certified
            && log.marks.keys().all(|id| group.membership.was_removed(*id));
        // The disk was away before its record was committed, and another one has taken its id.
        let is_supplanted = has_other_disk && intent.rejoins;
        let is_given_up =
            (is_removed || is_supplanted) && shares_disk(group, log) || is_removed && is_renewed;
        return intent.returns && is_given_up;
    };
    if !is_same_cluster && intent.is_deliberate(log) {
        return false;
    }
    let has_missed_restore = !is_same_cluster && intent.is_own_cluster(group.cluster, log);
    let has_restored_in_vain = !is_same_cluster
        && is_known(&group.membership, id)
        && intent.yields_to(group.cluster, group.has_majority);
    // A stale reply knows only the generations before this one.
    let is_replaced = is_known(&group.membership, id) && intent.id_in(&group.membership, id) != id;
    let has_other_founders = provisional == Provisional::Unused
        && !intent.founders.is_empty()
        && !is_founder_of(intent, group, id)
        && !group.joined.contains(&id);
    has_missed_restore
        || has_restored_in_vain
        || is_replaced
        || has_other_disk
        || has_other_founders
        || is_removed
}

/// A foreign group may have the same ids as that of the log, but none of the same disks.
fn shares_disk(group: &Reply, log: &Log) -> bool {
    log.marks.iter().any(|(id, mark)| group.marks.get(id) == Some(mark))
}

#[cfg(test)]
mod tests;
