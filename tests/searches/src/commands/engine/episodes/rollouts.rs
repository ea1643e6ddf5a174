//! Releases of the service that treat a command differently. No node may serve a state that lacks an acknowledged
//! result, and a rollback must bring the group back.

use std::cell::Cell;
use std::rc::Rc;

use futures_util::future::join_all;
use kontiki::GroupId;
use kontiki_testkit::world::{Machine, compute};
use tokio::time::{Instant, sleep, timeout};

use super::Episode;
use super::poison::Trap;
use crate::commands::engine::checks::contents;
use crate::commands::engine::cluster::retry;
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, GLITCH};

/// Kills the members after a command was acknowledged, and gives some or all of them a release that panics on it.
pub(super) async fn panic_on_old(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let machines = machines_of(episode, group).await;
    let sequence = episode.below(u64::MAX);
    episode
        .execute(&machines[0], group, Command::Abort(sequence))
        .await
        .expect("there is no fault");
    if episode.chance(500) {
        episode.pause(3000).await; // The log may then have reports on the command.
    }
    let check = async |machine: &Machine| {
        let seen = episode.execute(machine, group, Command::Steps(sequence)).await;
        let seen = seen.map_err(|error| error.to_string())?;
        assert_eq!(seen.numbers, [0], "{machine:?} serves a state without an acknowledged command");
        Ok(())
    };
    roll_out_and_back(episode, group, &machines, (sequence, || panic!("as requested")), check)
        .await;
}

/// Does the same with a release that executes a command differently, after the replicas were compared.
pub(super) async fn change_old(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let machines = machines_of(episode, group).await;
    let sequence = episode.below(u64::MAX);
    for command in [Command::Abort(sequence), Command::Glitch] {
        episode.execute(&machines[0], group, command).await.expect("there is no fault");
    }
    sleep(15 * SECOND).await;
    let before = contents(&machines[0], group).await.expect("it has a replica");
    let before = before.expect("there is no fault");
    let check = async |machine: &Machine| {
        let seen = contents(machine, group).await.ok_or("it does not run")??;
        assert_eq!(seen, before, "{machine:?} serves a state that no caller has seen");
        Ok(())
    };
    roll_out_and_back(episode, group, &machines, (sequence, || GLITCH.set(true)), check).await;
}

/// Lets the corrected release on one member execute a command too slowly for a veto, while the others reject it.
pub(super) async fn answer_late(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let machines = machines_of(episode, group).await;
    let executor = episode.pick(&machines[..2]).clone();
    let ids = Vec::from_iter(machines.iter().map(Machine::id));
    let network = episode.world.network();
    let is_paused = episode.chance(500);
    let pauses_before_commit = is_paused && executor.id() == ids[0];
    let has_begun = Rc::new(Cell::new(false));
    let trap = Trap::set(episode, {
        let (spared, has_begun) = (executor.id(), Rc::clone(&has_begun));
        move |machine| {
            assert_eq!(machine.id(), spared, "as requested");
            match (has_begun.replace(true) || pauses_before_commit, is_paused) {
                (true, _) => {}
                (false, true) => machine.freeze(),
                (false, false) => drop(compute(SECOND * 4)),
            }
        }
    });
    episode.facts().has_glitched = true; // Some members have to fetch the state.
    // The first command of a kind waits until all members have decoded it.
    let first = episode.execute(&executor, group, Command::Abort(!trap.sequence));
    first.await.expect("there is no fault");
    sleep(5 * SECOND).await;
    if pauses_before_commit {
        ids[1..].iter().for_each(|id| network.delay(*id, executor.id(), SECOND / 5));
    }
    let hindering = async {
        sleep(SECOND / 10).await;
        if pauses_before_commit {
            executor.freeze();
        }
        sleep(SECOND * 9 / 2).await;
        executor.heal();
    };
    let losing_polls = async {
        while !has_begun.get() {
            sleep(SECOND / 1000).await;
        }
        if !is_paused {
            network.isolate(executor.id());
        }
    };
    let executing = async {
        let began = Instant::now();
        let outcome = episode.execute(&executor, group, Command::Abort(trap.sequence)).await;
        // Excuse: lost veto. A simulated engine answers a quick command before the time of that command has passed.
        outcome.is_ok() && began.elapsed() > SECOND / 2
    };
    let (is_answered_late, ..) = tokio::join!(executing, hindering, timeout(SECOND, losing_polls));
    sleep(3 * SECOND).await;
    episode.recover().await;
    let look = async || episode.execute(&executor, group, Command::Steps(trap.sequence)).await;
    let kept = retry(async || look().await.map_err(|error| error.to_string())).await;
    assert!(!is_answered_late || kept.numbers == [0], "a rejected command has got a response");
}

/// Returns the machines with a replica of a group, its leader first.
async fn machines_of(episode: &Episode, group: GroupId) -> Vec<Machine> {
    let mut machines =
        Vec::from_iter(episode.members(group).await.into_iter().map(|it| it.machine));
    if let [only] = &machines[..] {
        machines.push(only.clone());
    }
    machines
}

/// Restarts some or all machines with a release that misbehaves at the `Abort` of a sequence, and later with the
/// previous one. `check` panics if a machine serves a wrong state, and fails if it refuses.
async fn roll_out_and_back(
    episode: &Episode,
    group: GroupId,
    machines: &[Machine],
    (sequence, misbehave): (u64, fn()),
    check: impl AsyncFn(&Machine) -> Result<(), String>,
) {
    let share = episode.pick([500, 1000]);
    let upgraded = Vec::from_iter(machines.iter().filter(|_| episode.chance(share)));
    let ids = Vec::from_iter(upgraded.iter().map(|machine| machine.id()));
    episode.world.note(format_args!("machines {ids:?} get a faulty release"));
    episode.facts().has_glitched = true; // Some members may have to fetch the state.
    let restart = |machines: &[&Machine]| {
        machines.iter().for_each(|machine| machine.kill());
        machines.iter().for_each(|machine| drop(machine.start()));
    };
    let trap = Trap::set_for(episode, sequence, move |machine, _| {
        if ids.contains(&machine.id()) {
            misbehave();
        }
    });
    // The other machines keep running, or stay down until the rollback.
    if episode.chance(300) {
        machines.iter().for_each(Machine::kill);
    }
    for _ in 0..episode.pick([1, 2]) {
        restart(&upgraded);
        for _ in 0..2 {
            episode.pause(6000).await;
            join_all(machines.iter().map(|machine| check(machine))).await;
            let saving = machines.iter().map(|machine| episode.snapshot(machine, group));
            drop(timeout(SECOND, join_all(saving)).await);
        }
    }
    drop(trap);
    GLITCH.set(false);
    restart(&upgraded);
    episode.recover().await;
    for machine in machines {
        retry(async || check(machine).await).await;
    }
}
