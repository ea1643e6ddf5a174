//! The work of a group that no load may postpone. Each function makes one thing pending.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki::membership::{Change, ChangeMembershipError, ChangeSet, NewMember};
use kontiki::{GroupId, NodeId};
use kontiki_testkit::Dice;
use tokio::time::sleep;

use super::{Member, POLL, Subject, TIMEOUT, members, until, within};
use crate::commands::engine::service::{Command, GLITCH};
use crate::commands::engine::site::{Site, hosts_of, pick, root};
use crate::commands::engine::{callers, operator};

/// The most machines of a run, which keeps it cheap.
const MACHINES_MAX: usize = 5;

/// Adds a machine to the root, where it is a learner until it has caught up.
pub(super) async fn promote(site: &Arc<Site>) {
    let has_room = site.world.machines().len() < MACHINES_MAX;
    let subject = Subject::of(site, GroupId::ROOT).await.filter(|_| has_room);
    let Some(Subject { leader, .. }) = subject else { return };
    let new = site.world.machine(site.facts().releases.len() as u64 + 1);
    let id = NodeId::new(new.id()).expect("not zero");
    let added = Change::AddVoter(NewMember { id, address: new.address() });
    within(2, "a membership change", change(&leader, added)).await;
    site.install(new.id(), 2);
    new.start().await.expect("there is no fault");
    let votes = || {
        let membership = leader.node.status().members.membership;
        membership.is_voter(id) && !membership.is_joint()
    };
    within(3, "the promotion of a learner", until(votes)).await;
}

/// Demotes a voter, and promotes it again. Each change has a joint configuration.
pub(super) async fn change_voters(Subject { leader, followers, .. }: &Subject) {
    for step in [Change::Demote(followers[0].id), Change::Promote(followers[0].id)] {
        within(2, "a membership change", change(leader, step)).await;
    }
}

/// Asks for two voters, of which one has a disk that has just stalled.
pub(super) async fn refuse_change(subject @ Subject { leader, followers, .. }: &Subject) {
    followers[0].machine.delay_disk(60 * TIMEOUT);
    let changes = followers[1..].iter().map(|member| Change::Demote(member.id)).collect();
    let changing = leader.node.change_membership(ChangeSet { changes, ..ChangeSet::default() });
    let result = within(2, "the refusal of an impossible change", changing).await;
    let error = result.expect_err("the change is impossible");
    assert!(
        matches!(error, ChangeMembershipError::Refused(_)),
        "an impossible change gets {error:?}"
    );
    followers[0].machine.heal();
    change_voters(subject).await;
}

/// Gives a follower the highest priority. It may be further away than the others.
pub(super) async fn prefer_leader(site: &Site, subject: &Subject, dice: &mut Dice) {
    let preferred = distant_follower(site, subject, dice);
    let membership = preferred.node.status().members.membership;
    let before = membership.member(preferred.id).expect("it is a member").priority;
    let raised = Change::SetPriority(preferred.id, u8::MAX);
    within(2, "a membership change", change(&subject.leader, raised)).await;
    within(13, "the transfer to a preferred leader", until(|| preferred.leads())).await;
    let lowered = Change::SetPriority(preferred.id, before);
    within(2, "a membership change", change(preferred, lowered)).await;
}

pub(super) async fn transfer(site: &Site, subject: &Subject, dice: &mut Dice) {
    let next = distant_follower(site, subject, dice);
    let transferring = async {
        while subject.leader.node.transfer_leadership(Some(next.id)).await.is_err() {
            sleep(POLL).await;
        }
    };
    within(2, "a transfer of leadership", transferring).await;
}

/// Lets a follower vanish while large commands fill the buffers of its connections. After its return,
/// the group must survive the failure of others.
pub(super) async fn return_member(site: &Site, subject: &Subject, dice: &mut Dice) {
    let Subject { group, leader, followers } = subject;
    let absent = &followers[0].machine;
    absent.vanish();
    for bytes in [100_000, 100_000, 100_000, 0] {
        let call = callers::execute(site, &leader.machine, *group, Command::ballast(bytes));
        within(3, "a call beside a silent member", call).await.expect("a majority runs");
    }
    sleep(dice.within((Duration::ZERO, 4 * TIMEOUT))).await;
    let committed = leader.node.status().committed;
    absent.start().await.expect("there is no fault");
    let catching_up = async {
        let has_log = |member: &Member| {
            member.machine.id() == absent.id() && member.node.status().durable >= committed
        };
        while !members(site, *group).await.iter().any(has_log) {
            sleep(POLL).await;
        }
    };
    within(4, "the log's way to a member that has returned", catching_up).await;
    let dispensable = followers.len() / 2;
    followers[1..=dispensable].iter().for_each(|member| member.machine.kill());
    let call = callers::execute(site, &leader.machine, *group, Command::ballast(0));
    within(3, "a call that needs a member that has returned", call).await.expect("a majority runs");
}

pub(super) async fn snapshot(site: &Site, subject: &Subject, dice: &mut Dice) {
    let member = if dice.chance(500) { &subject.leader } else { &subject.followers[0] };
    let call = callers::execute(site, &member.machine, subject.group, Command::ballast(0));
    within(3, "a call", call).await.expect("there is no fault");
    // The load may have caused a snapshot just now, so the call may have nothing to do.
    let taken = within(2, "a snapshot", member.node.snapshot()).await;
    site.world.note(format_args!("the snapshot ends with {taken:?}"));
}

/// Lets one replica diverge. A comparison must find that, and a repair must follow.
pub(super) async fn repair(site: &Site, subject: &Subject) {
    if mem::replace(&mut site.facts().has_glitched, true) {
        return; // A second repair would have to wait for ten minutes.
    }
    let Subject { group, leader, followers } = subject;
    GLITCH.set(true);
    // The outcome is unknown if the replica of the caller diverges.
    drop(callers::execute(site, &leader.machine, *group, Command::Glitch).await);
    let apps = || followers.iter().chain([leader]).filter_map(|member| member.node.status().app);
    let is_found = || apps().any(|app| app.divergence.is_some() || app.repairs > 0);
    within(3, "a comparison", until(is_found)).await;
    let is_repaired = || apps().any(|app| app.divergence.is_none() && app.repairs > 0);
    within(4, "a repair", until(is_repaired)).await;
}

pub(super) async fn move_replica(site: &Site, subject: &Subject, dice: &mut Dice) {
    let Subject { group, leader, .. } = subject;
    let used = hosts_of(&leader.node);
    let hosts = hosts_of(&root(&leader.machine).expect("it runs"));
    let Some(to) = pick(dice, hosts.into_iter().filter(|host| !used.contains(host))) else {
        return;
    };
    let moving = operator::move_between(site, &leader.machine, *group, dice.pick(&used), to);
    assert!(within(4, "a move", moving).await, "under load, a move of group {group} fails");
}

/// Returns a follower, whose entries may from now on arrive after those of the others.
fn distant_follower<'a>(site: &Site, subject: &'a Subject, dice: &mut Dice) -> &'a Member {
    let follower = &subject.followers[0];
    let delay = Duration::from_millis(dice.pick(&[0, 60]));
    site.world.network().delay(subject.leader.machine.id(), follower.machine.id(), delay);
    follower
}

/// Repeats a change until it succeeds, because an earlier one may be in progress.
async fn change(member: &Member, change: Change) {
    while member.node.change_membership(change.clone().into()).await.is_err() {
        sleep(POLL).await;
    }
}
