//! Visits every state within the bounds, depth first.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use kontiki_core::{Membership, NodeId};

use super::group::{Group, founders, machine_of};
use super::machine::{Machine, memberships};

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Bounds {
    pub(super) rules: Rules,
    /// The first three are founders.
    pub(super) machines: usize,
    /// True to begin after a first period of all founders.
    pub(super) is_founded: bool,
    pub(super) replaces_silent_voters: bool,
    /// True if all nodes have `never_found` from the first commit on.
    pub(super) never_founds: bool,
    /// The periods before the one in which the group has to heal.
    pub(super) periods: u8,
    pub(super) interruptions: u8,
    pub(super) losses: u8,
    /// The lost volumes that come back, in the place of their machine's present one.
    pub(super) returns: u8,
    /// The starts between periods.
    pub(super) lone_starts: u8,
}

/// The present rules, or a faulty variant that the exploration must reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Rules {
    Current,
    /// A disk counts before it is recorded.
    AllDisksCount,
    /// While a voter retires, everything waits for all learners that have come, and none is withdrawn.
    OneReplacement,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    Overwritten,
    Stuck,
}

#[derive(Debug, Default)]
pub(super) struct Counts {
    states: u64,
    /// The states with a majority of the recorded disks. The others need a recovery.
    healed: u64,
}

#[derive(Default)]
struct Search {
    visited: HashSet<u64>,
    counts: Counts,
    story: Vec<String>,
}

/// Returns the first failure, with the steps that lead to it.
pub(super) fn explore(bounds: Bounds) -> Result<Counts, (Failure, String)> {
    let mut group = Group::new(bounds);
    if bounds.is_founded {
        group.run(&[0, 1, 2], &mut |_| {});
    }
    let mut search = Search::default();
    match search.visit(&group) {
        Ok(()) => Ok(search.counts),
        Err(failure) => Err((failure, search.story.join("\n"))),
    }
}

impl Search {
    fn visit(&mut self, group: &Group) -> Result<(), Failure> {
        if group.has_overwritten {
            return Err(Failure::Overwritten);
        }
        let state = (&group.machines, group.committed.len(), group.left);
        if !self.visited.insert(BuildHasherDefault::<DefaultHasher>::new().hash_one(state)) {
            return Ok(());
        }
        self.counts.states += 1;
        for (step, next) in
            [disk_changes(group), lone_starts(group), periods(group)].into_iter().flatten()
        {
            self.visit(&next).inspect_err(|_| self.story.insert(0, describe(&step, &next)))?;
        }
        let mut last = group.clone();
        last.run(&Vec::from_iter(0..group.machines.len()), &mut |_| {});
        self.counts.healed += u64::from(last.is_whole());
        let must_heal = group.left.rules != Rules::AllDisksCount && has_recorded_majority(group);
        if last.has_overwritten || must_heal && !last.is_whole() {
            self.story.push(describe("run all", &last));
            return Err(if last.has_overwritten { Failure::Overwritten } else { Failure::Stuck });
        }
        Ok(())
    }
}

fn periods(group: &Group) -> Vec<(String, Group)> {
    let mut all = Vec::new();
    let is_new = group.machines.iter().all(|machine| machine.volumes == 0);
    for mut up in subsets(group).filter(|up| up.len() > 1 && group.left.periods > 0) {
        for _ in 0..up.len() {
            up.rotate_left(1);
            // The founders are alike until one of them has started.
            if is_new && !up.starts_with(&[0, 1]) {
                continue;
            }
            let mut next = group.clone();
            next.left.periods -= 1;
            next.run(&up, &mut |now| {
                if now.left.interruptions > 0 {
                    let mut cut = now.clone();
                    cut.left.interruptions -= 1;
                    all.push((format!("run {up:?}, until messages are lost"), cut.clone()));
                    cut.stop_all_but(&[]);
                    all.push((format!("run {up:?}, until all stop"), cut));
                }
            });
            all.push((format!("run {up:?}"), next));
        }
    }
    all
}

fn lone_starts(group: &Group) -> Vec<(String, Group)> {
    let mut all = Vec::new();
    for others in subsets(group).filter(|_| group.left.lone_starts > 0) {
        for at in (0..group.machines.len()).filter(|at| !others.contains(at)) {
            let mut next = group.clone();
            next.left.lone_starts -= 1;
            next.start(at, &others);
            if next.machines[at].volumes > group.machines[at].volumes {
                all.push((format!("start {at} with the answers of {others:?}"), next));
            }
        }
    }
    all
}

fn disk_changes(group: &Group) -> Vec<(String, Group)> {
    let mut all = Vec::new();
    for (at, Machine { volume, lost, volumes, .. }) in group.machines.iter().enumerate() {
        let empty = Machine { volumes: *volumes, ..Machine::default() };
        if group.left.losses > 0 && volume.is_some() {
            let mut next = group.clone();
            next.left.losses -= 1;
            let lost = volume.clone().filter(|_| group.left.returns > 0);
            next.machines[at] = Machine { lost, ..empty.clone() };
            all.push((format!("{at} loses its volume"), next));
        }
        if group.left.returns > 0 && lost.is_some() {
            let mut next = group.clone();
            next.left.returns -= 1;
            next.machines[at] = Machine { volume: lost.clone(), ..empty };
            all.push((format!("the volume of {at} returns"), next));
        }
    }
    all.retain(|(_, next)| is_minority_lost(next));
    all
}

/// Returns whether a majority of the voters has its disks, in every configuration that may still decide.
fn is_minority_lost(group: &Group) -> bool {
    let is_first = |id| {
        let machine = &group.machines[machine_of(id)];
        machine.volumes == u64::from(machine.volume.is_some())
    };
    in_force(group).iter().all(|members| {
        members
            .has_quorum(|id| has_recorded_disk(group, members, id).unwrap_or_else(|| is_first(id)))
    })
}

/// Returns whether a majority has its recorded disks. The record of a late founder counts once the node
/// with the best log knows of its commit.
fn has_recorded_majority(group: &Group) -> bool {
    let best = group.machines.iter().filter_map(|machine| {
        let last = machine.volume.as_ref()?.entries.last()?;
        Some((last.position(), machine.reply()?))
    });
    let known = best.max_by_key(|(last, (index, _))| (*last, *index)).map(|(_, (_, reply))| reply);
    let is_late = |id| {
        known.as_ref().is_some_and(|known| {
            known.membership.is_voter(id) && !known.joined.is_empty() && !known.joined.contains(&id)
        })
    };
    in_force(group).iter().all(|members| {
        members.members().iter().all(|member| member.incarnation.is_none())
            || members.has_quorum(|id| {
                has_recorded_disk(group, members, id) == Some(true) && !is_late(id)
            })
    })
}

/// Returns `None` if no disk of the member is recorded.
fn has_recorded_disk(group: &Group, members: &Membership, id: NodeId) -> Option<bool> {
    let disk = members.member(id)?.incarnation?;
    Some(group.machines[machine_of(id)].volume.as_ref().is_some_and(|volume| volume.disk == disk))
}

/// Returns the newest committed configuration, and the later ones in any log.
fn in_force(group: &Group) -> Vec<Membership> {
    let committed = memberships(&group.committed).next_back();
    let volumes = group.machines.iter().filter_map(|machine| machine.volume.as_ref());
    let later = volumes.flat_map(|volume| {
        memberships(volume.entries.get(group.committed.len()..).unwrap_or_default())
    });
    let all = committed.into_iter().chain(later).map(|(_, members)| Membership::clone(members));
    all.chain(committed.is_none().then(founders)).collect()
}

fn subsets(group: &Group) -> impl Iterator<Item = Vec<usize>> {
    let count = group.machines.len();
    (0..1 << count).map(move |bits| (0..count).filter(|at| bits >> at & 1 == 1).collect())
}

fn describe(step: &str, group: &Group) -> String {
    let machines = group.machines.iter().enumerate().filter_map(|(at, machine)| {
        let volume = machine.volume.as_ref()?;
        let members = volume.newest();
        let disks = Vec::from_iter(members.members().iter().filter_map(|member| member.incarnation));
        let last = volume.entries.last().map(|entry| (entry.term, entry.index));
        let commit = machine.process.as_ref().map_or(volume.hard_state.commit, |process| process.raft.commit_index());
        Some(format!("\n  machine {at} is {:#} on {:?}, last {last:?}, commit {commit}: {members:#} {disks:?}", volume.id, volume.disk))
    });
    [step.to_owned()].into_iter().chain(machines).collect()
}
