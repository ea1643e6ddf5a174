//! The work that no load may postpone. There is no fault, and each duty must end within the bound that
//! `docs/learn/progress.md` states. Change both together.

use std::mem;

use kontiki::GroupId;
use kontiki::membership::{Change, ChangeMembershipError};
use kontiki_platform::JoinSet;
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::cluster::{Member, host_of, hosts_of, retry, until, within};
use crate::commands::engine::operator::node_id;
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, GLITCH};

/// A group of at least three running voters, under a steady load.
struct Busy {
    group: GroupId,
    leader: Member,
    followers: Vec<Member>,
    _load: Vec<JoinSet<()>>,
}

impl Busy {
    async fn among(episode: &Episode, groups: Vec<GroupId>) -> Option<Self> {
        for group in episode.shuffled(groups) {
            let mut followers = episode.members(group).await;
            let membership = followers[0].node.status().members.membership;
            let counts = [membership.members().len(), membership.voters().len()];
            if followers.len() >= 3 && counts == [followers.len(); 2] && followers[0].leads() {
                let _load = episode.start_steady_load(group);
                sleep(SECOND / 2).await;
                return Some(Self { group, leader: followers.remove(0), followers, _load });
            }
        }
        None
    }

    async fn any(episode: &Episode) -> Option<Self> {
        Self::among(episode, episode.groups()).await
    }
}

/// Adds a machine to the root, where it is a learner until it has caught up.
pub(super) async fn promote(episode: &Episode) {
    let Some(Busy { leader, .. }) = &Busy::among(episode, vec![GroupId::ROOT]).await else {
        return;
    };
    let new = within(2 * SECOND, "a membership change", episode.add_machine()).await;
    new.start().await.expect("there is no fault");
    let votes = async || {
        let membership = leader.node.status().members.membership;
        membership.is_voter(node_id(new.id())) && !membership.is_joint()
    };
    within(3 * SECOND, "the promotion of a learner", until(votes)).await;
}

/// Asks for two voters, of which one has a disk that has just stalled. Then demotes a voter, and
/// promotes it again.
pub(super) async fn change_voters(episode: &Episode) {
    let Some(Busy { group, leader, followers, .. }) = &Busy::any(episode).await else { return };
    followers[0].machine.delay_disk(60 * SECOND);
    // A write that has begun escapes the stall, and could still store the leader's probe.
    sleep(SECOND / 20).await;
    let changes: Vec<_> = followers[1..].iter().map(|member| Change::Demote(member.id)).collect();
    let changing = episode.request(&leader.machine, *group, &changes);
    let result = within(2 * SECOND, "the refusal of an impossible change", changing).await;
    let is_refused = matches!(result, Some(Err(ChangeMembershipError::Refused(_))));
    assert!(is_refused, "an impossible change gets {result:?}");
    followers[0].machine.heal();
    change(leader, Change::Demote(followers[0].id)).await;
    change(leader, Change::Promote(followers[0].id)).await;
}

/// Lets a follower lead, by a transfer or by its priority. It may be further away than the others.
pub(super) async fn change_leader(episode: &Episode) {
    let Some(Busy { leader, followers, .. }) = &Busy::any(episode).await else { return };
    let next = &followers[0];
    let delay = episode.pick([0, 60]) * SECOND / 1000;
    episode.world.network().delay(leader.machine.id(), next.machine.id(), delay);
    if episode.chance(500) {
        let transfer = until(async || leader.node.transfer_leadership(Some(next.id)).await.is_ok());
        return within(2 * SECOND, "a transfer of leadership", transfer).await;
    }
    let before = next.node.status().members.membership.member(next.id).expect("a member").priority;
    change(leader, Change::SetPriority(next.id, u8::MAX)).await;
    within(13 * SECOND, "the transfer to a preferred leader", until(async || next.leads())).await;
    change(next, Change::SetPriority(next.id, before)).await;
}

/// Lets a follower vanish while large commands fill the buffers of its connections. After its return,
/// the group must survive the failure of others.
pub(super) async fn return_member(episode: &Episode) {
    let Some(Busy { group, leader, followers, .. }) = &Busy::any(episode).await else { return };
    let call = async |bytes| {
        let call = episode.execute(&leader.machine, *group, Command::ballast(bytes));
        within(3 * SECOND, "a call beside a silent member", call).await.expect("a majority runs");
    };
    let absent = &followers[0];
    absent.machine.vanish();
    for bytes in [100_000, 100_000, 100_000, 0] {
        call(bytes).await;
    }
    episode.pause(4000).await;
    let committed = leader.node.status().committed;
    absent.machine.start().await.expect("there is no fault");
    let has_log =
        |member: &Member| member.id == absent.id && member.node.status().durable >= committed;
    let catching_up = until(async || episode.members(*group).await.iter().any(has_log));
    within(4 * SECOND, "the log's way to a member that has returned", catching_up).await;
    followers[1..=followers.len() / 2].iter().for_each(|member| member.machine.kill());
    call(0).await;
}

/// Takes a snapshot, and a backup of all groups.
pub(super) async fn save(episode: &Episode) {
    let Some(Busy { group, leader, followers, .. }) = &Busy::any(episode).await else { return };
    let machine = &episode.pick([leader, &followers[0]]).machine;
    episode.execute(machine, *group, Command::ballast(0)).await.expect("there is no fault");
    within(2 * SECOND, "a snapshot", episode.snapshot(machine, *group)).await;
    within(15 * SECOND, "a backup", retry(async || episode.back_up(&episode.machine).await)).await;
}

/// Lets one replica diverge. A comparison must find that, and a repair must follow.
pub(super) async fn repair(episode: &Episode) {
    let Some(Busy { group, leader, followers, .. }) = &Busy::any(episode).await else { return };
    if mem::replace(&mut episode.facts().has_glitched, true) {
        return; // A second repair would have to wait for ten minutes.
    }
    GLITCH.set(true);
    // The outcome is unknown if the replica of the caller diverges.
    drop(episode.execute(&leader.machine, *group, Command::Glitch).await);
    let apps = || followers.iter().chain([leader]).filter_map(|member| member.node.status().app);
    let is_found = async || apps().any(|app| app.divergence.is_some() || app.repairs > 0);
    within(3 * SECOND, "a comparison", until(is_found)).await;
    let is_repaired = async || apps().any(|app| app.divergence.is_none() && app.repairs > 0);
    within(4 * SECOND, "a repair", until(is_repaired)).await;
}

pub(super) async fn move_replica(episode: &Episode) {
    episode.ensure_spare().await;
    let Some(Busy { group, leader, .. }) = &Busy::among(episode, episode.shards()).await else {
        return;
    };
    let used = hosts_of(&leader.node);
    let to = episode
        .pick(episode.world.machines().iter().map(host_of).filter(|host| !used.contains(host)));
    let moving = episode.move_between(&leader.machine, *group, episode.pick(used), to);
    assert!(within(4 * SECOND, "a move", moving).await, "under load, group {group} does not move");
}

/// Repeats a change until it succeeds, because an earlier one may be in progress.
async fn change(member: &Member, change: Change) {
    let changing =
        until(async || member.node.change_membership(change.clone().into()).await.is_ok());
    within(2 * SECOND, "a membership change", changing).await;
}
