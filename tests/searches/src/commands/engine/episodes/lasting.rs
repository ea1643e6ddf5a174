//! Faults that last. A majority of a group's voters is healthy and connected, so the group must make
//! progress, whatever the other voters and their links do.

use std::time::Duration;

use futures_util::future::select_ok;
use kontiki::GroupId;
use kontiki::membership::{Change, ChangeError, ChangeMembershipError};
use kontiki_testkit::world::Machine;
use tokio::time::{Instant, sleep, timeout};

use super::{Episode, FAULTY_TIME};
use crate::commands::engine::cluster::{Member, retry};
use crate::commands::engine::plan::Need;
use crate::commands::engine::service::Command;

/// The number of election timeouts within which a calm period must begin, and its length. In that period,
/// all writes succeed in one term.
const PROGRESS_TIMEOUTS: u32 = 60;
const CALM_TIMEOUTS: u32 = 15;
/// The further election timeouts for each faulty voter, which may lead until its disk counts as stuck.
const STUCK_TIMEOUTS: u32 = 30;
/// The further time for each peer, in which the leader of a hosted group waits for its largest append: 1 MiB at
/// a sixteenth of 1 Mbit/s. A small entry may slip through a wrong MTU, and the next append then has all retries.
const SHARED_APPEND_TIME: Duration = Duration::from_secs(135);
/// The largest packet on a link with a wrong MTU.
const PACKET_BYTES_MAX: usize = 1400;
/// The delay of a disk that hangs.
const HUNG: Duration = Duration::from_secs(3600);

/// A group, and its voters before the faults. The leader comes first.
struct Voters<'a> {
    episode: &'a Episode,
    group: GroupId,
    all: Vec<Member>,
}

/// Causes random faults, and ends only those of a majority. The minority gets further ones.
pub(super) async fn heal_majority(episode: &Episode) {
    let Some(voters) = Voters::of(episode, episode.pick(episode.groups())).await else { return };
    // Placement sets the priorities itself.
    let is_ranked = |_: &&Member| episode.plan.has(Need::Unplaced) && episode.chance(400);
    let ranked: Vec<_> = voters.all.iter().filter(is_ranked).collect();
    let undo = voters.rank(&ranked).await;
    let load = episode.start_usual_load();
    episode.disturb(FAULTY_TIME).await;
    drop(load);
    let minority = &episode.shuffled(voters.all.clone())[..voters.minority_len()];
    episode.world.network().heal();
    minority.iter().for_each(|member| harm(episode, &member.machine));
    voters.expect_progress(minority).await;
    voters.heal_and_change(undo).await;
}

/// Leaves a leader that the others still hear, but that may be unable to commit.
pub(super) async fn hinder_leader(episode: &Episode) {
    let Some(voters) = Voters::of(episode, episode.pick(episode.groups())).await else { return };
    voters.expect_leader_while_disks_hang().await;
    let (minority, majority) = voters.all.split_at(voters.minority_len());
    let network = episode.world.network();
    let leader = minority[0].machine.id();
    match episode.below(3) {
        0 => minority.iter().for_each(|member| harm(episode, &member.machine)),
        1 if minority.len() > 1 => {
            // Each quorum that the leader reaches has a disk that hangs.
            minority[1].machine.delay_disk(HUNG);
            let unreached = &majority[..minority.len()];
            unreached.iter().for_each(|member| network.cut(leader, member.machine.id()));
        }
        _ => {
            let inbound_permille = episode.pick([0, 800]);
            for follower in majority.iter().map(|member| member.machine.id()) {
                let is_inbound = episode.chance(inbound_permille);
                let (from, to) = if is_inbound { (follower, leader) } else { (leader, follower) };
                network.lose_large_packets(from, to, PACKET_BYTES_MAX);
            }
        }
    }
    voters.expect_progress(minority).await;
}

/// Lets the voter with the highest priority reach only the one with the second highest.
pub(super) async fn hinder_favourite(episode: &Episode) {
    let Some(voters) = Voters::of(episode, GroupId::ROOT).await else { return };
    let members = episode.shuffled(voters.all.clone());
    let undo = voters.rank(&[&members[1], &members[0]]).await;
    episode.pause(5000).await;
    for other in &members[2..] {
        episode.world.network().cut(members[0].machine.id(), other.machine.id());
    }
    voters.expect_progress(&members[..1]).await;
    voters.heal_and_change(undo).await;
}

/// Gives a machine and each of its links a random fault, or none.
fn harm(episode: &Episode, machine: &Machine) {
    match episode.below(8) {
        0 | 1 => machine.delay_disk(HUNG),
        2 => machine.freeze(),
        _ => {}
    }
    let network = episode.world.network();
    let own = machine.id();
    for other in episode.world.machines().iter().map(Machine::id).filter(|other| *other != own) {
        let (from, to) = episode.pick([(own, other), (other, own)]);
        match episode.below(6) {
            0 => network.cut(from, to),
            1 => network.cut_one_way(from, to),
            2 => network.refuse(from, to),
            3 => network.lose_large_packets(from, to, PACKET_BYTES_MAX),
            _ => {}
        }
    }
}

impl<'a> Voters<'a> {
    /// Returns `None` unless all voters run, and the group can do without one.
    async fn of(episode: &'a Episode, group: GroupId) -> Option<Self> {
        let mut all = episode.members(group).await;
        let membership = all[0].node.status().members.membership;
        all.retain(|member| membership.is_voter(member.id));
        let is_complete = all.len() == membership.voters().len() && !membership.is_joint();
        (is_complete && all.len() >= 3).then_some(Self { episode, group, all })
    }

    fn minority_len(&self) -> usize {
        (self.all.len() - 1) / 2
    }

    /// Gives members ascending priorities. Returns the changes that undo that.
    async fn rank(&self, members: &[&Member]) -> Vec<Change> {
        let before = self.all[0].node.status().members.membership;
        let ids = || members.iter().map(|member| member.id);
        let changes = ids().zip(100..).map(|(id, priority)| Change::SetPriority(id, priority));
        self.heal_and_change(changes.collect()).await;
        ids()
            .map(|id| Change::SetPriority(id, before.member(id).expect("a voter").priority))
            .collect()
    }

    async fn heal_and_change(&self, changes: Vec<Change>) {
        let Self { episode, group, all } = self;
        if changes.is_empty() {
            return;
        }
        retry(async || {
            episode.world.heal().await;
            match episode.request(&episode.pick(all).machine, *group, &changes).await {
                // An earlier attempt may have taken effect.
                Some(Ok(()) | Err(ChangeMembershipError::Refused(ChangeError::NothingChanges))) => {
                    Ok(())
                }
                failure => Err(format!("{changes:?} gets {failure:?}")),
            }
        })
        .await;
    }

    /// Lets all disks hang until they count as stuck. No other voter could lead, so the leader must stay.
    async fn expect_leader_while_disks_hang(&self) {
        let Self { episode, all, .. } = self;
        let Some(term) = self.write().await else { return };
        episode.world.note(format_args!("all disks hang"));
        episode.world.machines().iter().for_each(|machine| machine.delay_disk(HUNG));
        let leaders = || {
            let leaderships = all.iter().map(|member| member.node.status().leadership);
            leaderships.filter(|state| state.is_leader() && state.term.0 == term).count()
        };
        self.write().await;
        sleep((STUCK_TIMEOUTS + CALM_TIMEOUTS) * episode.plan.election_timeout).await;
        assert_eq!(leaders(), 1, "the leader of term {term} resigns, although all disks hang");
        episode.world.heal().await;
    }

    /// Heals all machines but those of the minority, and waits for a calm period.
    async fn expect_progress(&self, minority: &[Member]) {
        let Self { episode, group, .. } = self;
        let faulty: Vec<_> = minority.iter().map(|member| member.machine.id()).collect();
        episode.world.note(format_args!("group {group} must do without the machines {faulty:?}"));
        let mut healthy = episode.world.machines();
        healthy.retain(|machine| !faulty.contains(&machine.id()));
        healthy.iter().for_each(Machine::heal);

        let election_timeout = episode.plan.election_timeout;
        let timeouts = PROGRESS_TIMEOUTS + STUCK_TIMEOUTS * faulty.len() as u32;
        let peers = episode.world.machines().len() as u32 - 1;
        let on_the_wire =
            if *group == GroupId::ROOT { Duration::ZERO } else { peers * SHARED_APPEND_TIME };
        let deadline = Instant::now() + timeouts * election_timeout + on_the_wire;
        let mut calm_since = Instant::now();
        let mut terms = Vec::new();
        while calm_since.elapsed() < CALM_TIMEOUTS * election_timeout {
            // A program may notice a fault only after its end.
            healthy.iter().for_each(|machine| drop(machine.start()));
            sleep(election_timeout).await;
            let term = self.write().await;
            if term.is_none() || terms.last() != Some(&term) {
                calm_since = Instant::now();
                terms.push(term);
            }
            assert!(
                calm_since < deadline,
                "group {group} has a healthy majority, but its writes get the terms {terms:?}"
            );
        }
    }

    /// Writes more than a packet, and returns the term. It tries all machines, because a leader that
    /// commits may stay although some cannot reach it.
    async fn write(&self) -> Option<u64> {
        let Self { episode, group, .. } = self;
        let command = Command::Discard("x".repeat(2 * PACKET_BYTES_MAX));
        let machines = episode.world.machines();
        let calls = machines
            .iter()
            .map(|machine| Box::pin(episode.execute(machine, *group, command.clone())));
        // A frozen machine does not end its call.
        let (response, _) = timeout(episode.plan.call_time(), select_ok(calls)).await.ok()?.ok()?;
        Some(response.term)
    }
}
