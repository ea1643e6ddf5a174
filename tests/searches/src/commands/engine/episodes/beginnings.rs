//! Restores, and machines that return with empty disks and the settings of the cluster's beginning.

use std::convert::Infallible;
use std::io::{Cursor, Read};
use std::time::Duration;

use kontiki::machine::{Entry, StateMachine};
use kontiki::{GroupId, Index};
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::calls::Via;
use crate::commands::engine::cluster::{POLL, host_of, retry, root};
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::plan::{Need, SECOND};

/// Takes a backup of all groups under load, and replaces the cluster by its restore.
pub(super) async fn restore(episode: &Episode) {
    episode.facts().ledger.forget_appends();
    let write =
        |group| episode.start(Load { mix: Mix::Appends, pause_ms: 150, group: Some(group) });
    let writers: Vec<_> = episode.groups().into_iter().map(write).collect();
    let must_succeed = episode.faults.is_empty() && episode.plan.has(Need::Usual);
    let backing_up = retry(async || {
        sleep(SECOND).await;
        let machine = episode.any_machine();
        let began = episode.facts().ledger.events;
        let saved = tokio::select! {
            biased;
            never = delay_questions(episode, &machine) => match never {},
            saved = episode.back_up(&machine) => saved,
        };
        assert!(saved.is_ok() || !must_succeed, "without faults, {saved:?}");
        Ok((saved?, began))
    });
    let (backup, began) = tokio::join!(biased; backing_up, episode.suffer()).0;
    drop(writers);
    episode.finish_pending().await;
    if episode.others.len() >= 3 && episode.chance(500) {
        episode.machine.uninstall();
    }
    let old = episode.restore(backup).await;
    old.check_restored(&episode.facts().ledger, began);
    for member in episode.members(GroupId::ROOT).await {
        assert_eq!(member.node.status().ignored_backup, None, "its group descends from the backup");
    }
}

/// Lets the questions of a machine reach the leader of a group late, so that the hosts answer at
/// different times with many commands in between.
async fn delay_questions(episode: &Episode, from: &Machine) -> Infallible {
    let members = episode.members(episode.pick(episode.groups())).await;
    let delay: Duration = episode.plan.election_timeout * episode.pick([0, 2, 3, 4, 4]) / 20;
    // The faults heal the network now and then.
    loop {
        if let Some(late) = members.first() {
            episode.world.network().delay(from.id(), late.machine.id(), delay);
        }
        sleep(3 * POLL).await;
    }
}

/// Lets a minority return first from an outage, with empty disks. It must serve nothing, and must
/// become part of the cluster again when the others are back. Replacements may be replaced too.
pub(super) async fn lose_minority(episode: &Episode) {
    let mut victims = episode.world.machines();
    let voters = episode.committed_hosts().await.voters().len();
    let listed = episode.facts().deployment.listed;
    // The group may have outgrown its list, so that the minority is a majority of the founders.
    let founders = if episode.chance(700) { listed.min(3) } else { listed };
    episode.facts().deployment.listed = founders;
    victims.truncate(founders);
    let victims_max = ((voters - 1) / 2).min(victims.len() - 1);
    victims = episode.shuffled(victims);
    victims.truncate(episode.pick([1, 2, 2]).min(victims_max));
    for _ in 0..episode.pick([1, 2]) {
        // Two victims may be the majority of a group.
        let is_drained = victims.len() > 1 && episode.plan.has(Need::Placed);
        for victim in victims.iter().filter(|_| is_drained) {
            episode.drain(victim).await;
        }
        if episode.plan.has(Need::Unplaced) {
            let hosts: Vec<_> = victims.iter().map(host_of).collect();
            episode.evacuate(|host| hosts.contains(&host)).await;
        }
        return_alone(episode, &victims).await;
        for machine in episode.world.machines() {
            episode.pause(700).await;
            drop(machine.start());
        }
        if let Some(victim) = victims.first().filter(|_| episode.chance(500)) {
            sleep(3 * SECOND).await;
            victim.kill();
            victim.disk().cut_after(episode.below(40));
            drop(victim.start().await);
            victim.cut_power();
        }
        episode.complete_root().await;
        for victim in victims.iter().filter(|_| is_drained) {
            episode.undrain(victim).await;
        }
        episode.recover().await;
    }
    episode.facts().deployment.listed = listed;
}

/// The same after a recovery, whose survivor may be among the victims.
pub(super) async fn lose_recovered(episode: &Episode) {
    lose_minority(episode).await;
}

/// Lets a founder of a restored cluster return first, with an empty disk and without the backup.
pub(super) async fn miss_restore(episode: &Episode) {
    let machines = episode.world.machines();
    machines.iter().for_each(Machine::cut_power);
    episode.facts().deployment.omits_backup = true;
    episode.lose_disk(&machines[0]);
    machines[0].start().await.expect("no member answers");
    episode.pause(5000).await;
}

async fn return_alone(episode: &Episode, victims: &[Machine]) {
    let _load = episode.start(Load { mix: Mix::Appends, pause_ms: 200, group: None });
    sleep(SECOND).await;
    episode.world.machines().iter().for_each(Machine::cut_power);
    sleep(SECOND / 10).await;
    let answers = episode.facts().ledger.answers;
    for victim in victims {
        episode.facts().deployment.omits_backup = episode.chance(300);
        episode.lose_disk(victim);
        drop(victim.start().await);
        for group in episode.groups() {
            let cluster = episode.cluster.clone();
            let victim = victim.clone();
            episode.begin(
                async move { drop(cluster.execute(&victim, group, cluster.append(0)).await) },
            );
        }
    }
    sleep(episode.pick([1, 4, 10]) * SECOND).await;
    for victim in victims.iter().filter(|_| episode.chance(300)) {
        episode.restart(victim).await;
        sleep(3 * SECOND).await;
    }
    assert_eq!(episode.facts().ledger.answers, answers, "a minority with empty disks answers");
}

/// Lets a majority return alone, with empty disks. It must not begin a second cluster, unless it has all
/// listed founders. The caller must not take such a cluster for the first.
pub(super) async fn lose_majority(episode: &Episode) {
    let machines = episode.world.machines();
    let victims = &machines[..=machines.len() / 2];
    machines.iter().for_each(Machine::cut_power);
    // Excuse: empty founders. All listed founders are empty, and no other member reaches one of them.
    let may_found = episode.facts().deployment.listed <= victims.len();
    if may_found {
        episode.facts().traces = Default::default();
    }
    for victim in victims {
        episode.lose_disk(victim);
        drop(victim.start());
    }
    for _ in 0..4 {
        sleep(2 * episode.plan.election_timeout).await;
        victims.iter().filter(|_| !may_found).for_each(assert_no_leader);
        let read = episode.read(Via::Outside, GroupId::ROOT, 0).await;
        assert!(read.is_err(), "a second cluster answers the caller");
    }
}

/// Lets two members return with empty disks, and with settings that name only each other. The others call
/// them, so they must not elect a leader.
pub(super) async fn lose_founders(episode: &Episode) {
    let [victims @ .., _, _, _] = &episode.world.machines()[..] else { return };
    if victims.len() != 2 || victims.iter().any(|victim| host_of(victim) != victim.id()) {
        return;
    }
    episode.facts().deployment.listed = 2;
    victims.iter().for_each(|victim| episode.lose_disk(victim));
    restart_without_leader(victims).await;
}

/// Lets the only founder of a group that has grown return with an empty disk. It must not elect itself,
/// even if the others go down afterwards, and it joins once its settings list them.
pub(super) async fn lose_only_founder(episode: &Episode) {
    let machines = episode.world.machines();
    let (founder, others @ [_, _, ..]) = machines.split_at(1) else { return };
    let host = host_of(&founder[0]);
    episode.evacuate(|other| other == host).await;
    let backup = episode.facts().deployment.backup.clone();
    if episode.chance(300) {
        give_backup(episode).await;
    }
    let listed = std::mem::replace(&mut episode.facts().deployment.listed, 1);
    episode.lose_disk(&founder[0]);
    episode.pause(20_000).await;
    restart_without_leader(founder).await;
    others.iter().for_each(Machine::cut_power);
    restart_without_leader(founder).await;
    episode.facts().deployment.listed = listed;
    episode.complete_root().await;
    episode.facts().deployment.backup = backup;
}

/// Lets members lose their disks in turn while the settings name a backup of their group. Each must
/// rejoin, or they would end as a restored group without the later writes.
pub(super) async fn keep_backup(episode: &Episode) {
    let backup = episode.facts().deployment.backup.clone();
    give_backup(episode).await;
    let machines = episode.shuffled(episode.world.machines());
    for machine in machines.iter().take(if machines.len() > 2 { 2 } else { 0 }) {
        let host = host_of(machine);
        episode.evacuate(|other| other == host).await;
        episode.lose_disk(machine);
        episode.recover().await;
    }
    episode.facts().deployment.backup = backup;
}

async fn give_backup(episode: &Episode) {
    let backup = retry(async || episode.back_up(&episode.machine).await).await;
    episode.facts().deployment.backup = Some(backup);
    episode.facts().deployment.omits_backup = false;
}

/// Restarts the machines as a supervisor does, for some seconds.
async fn restart_without_leader(machines: &[Machine]) {
    for _ in 0..40 {
        machines.iter().for_each(|machine| drop(machine.start()));
        sleep(SECOND / 10).await;
        machines.iter().for_each(assert_no_leader);
    }
}

fn assert_no_leader(machine: &Machine) {
    let leader = root(machine).and_then(|node| node.status().leadership.leader);
    assert_eq!(leader, None, "{machine:?} has begun a second cluster");
}

/// Starts a member without its log, but with the files of its state machine. It cannot run, so it must
/// not be replaced.
pub(super) async fn lose_log(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let witness = root(&others[0]).expect("it runs");
    let before = witness.status().members;
    machine.kill();
    let builder = episode.configure(machine, machine.builder(machine.id())).data_dir("/empty");
    builder.start_machine(Survivor).await.expect_err("its state is ahead of its log");
    sleep(SECOND).await;
    assert_eq!(witness.status().members, before, "a member that cannot start is replaced");
    machine.kill();
}

/// A state machine whose own files have outlived its log.
struct Survivor;

impl StateMachine for Survivor {
    type Response = ();
    type Error = String;

    fn applied(&self) -> Index {
        Index(1_000_000)
    }

    fn apply(&mut self, _: &[Entry], _: &mut Vec<()>) -> Result<(), String> {
        Err("it must not start".to_owned())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        Ok(Box::new(Cursor::new([])))
    }

    fn restore(&mut self, _: Index, _: &mut dyn Read) -> Result<(), String> {
        Err("it must not start".to_owned())
    }
}
