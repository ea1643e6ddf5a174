//! Poison commands, which panic or end the process. Their remedies must keep every acknowledged result.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::mem;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use kontiki::internal::Aborts;
use kontiki::{ExecuteError, GroupId, Index, NotExecuted};
use kontiki_storage::Disk;
use kontiki_testkit::disk::{Fault, Operation};
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::Episode;
use crate::commands::engine::cluster::{Member, retry, root, until, within};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, GLITCH, ON_ABORT, on};

/// Lets a command panic in a state whose decoded copy behaves differently. The node may stop, but the
/// undo must not change an earlier result.
pub(super) async fn undo_on_copy(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let leader = episode.members(group).await.remove(0).machine;
    let execute = async |command| episode.execute(&leader, group, command).await;
    // The large command renews the savepoint.
    let large = Command::Discard("x".repeat(70_000));
    for command in [Command::Register(0), large, Command::Register(0)] {
        execute(command).await.expect("there is no fault");
    }
    episode.pause(1000).await;
    let before = execute(Command::Steps(0)).await.expect("no command has panicked yet");
    drop(execute(Command::Panic(0)).await);
    if let Ok(after) = execute(Command::Steps(0)).await {
        assert_eq!(after.numbers, before.numbers, "a panic has changed an earlier command");
    }
}

/// Lets a command panic after small commands that have together taken far longer than a call may. Its undo must
/// not repeat them all.
pub(super) async fn undo_after_slow(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let leader = episode.members(group).await.remove(0).machine;
    for _ in 0..30 * episode.plan.call_time().as_secs() {
        let slow = episode.execute(&leader, group, Command::compute(SECOND / 20));
        slow.await.expect("there is no fault");
    }
    let outcome = episode.execute(episode.any_way(), group, Command::Panic(0)).await;
    let is_rejected = matches!(outcome, Err(ExecuteError::NotExecuted(NotExecuted::Rejected(_))));
    assert!(is_rejected, "after slow commands, one that panics gets {outcome:?}");
}

/// Lets a command panic on some members, as during the rollout of a correction. All responses after it must
/// agree on whether it was executed.
pub(super) async fn panic_on_some(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let members = episode.members(group).await;
    let victims = members.iter().map(|member| member.machine.id()).filter(|_| episode.chance(500));
    let victims = Vec::from_iter(victims);
    let trap = Trap::set(episode, move |machine| {
        assert!(!victims.contains(&machine.id()), "as requested");
    });
    episode.facts().has_glitched = true; // Some members may have to fetch the state.
    let sequence = trap.sequence;
    let look =
        async |machine: &Machine| episode.execute(machine, group, Command::Steps(sequence)).await;
    let machines = episode.world.machines();
    let looking = (0..30).map(async |_| {
        episode.pause(40).await;
        look(episode.pick(&machines)).await
    });
    // A read that sees one of these steps has passed its entry.
    let marks = sequence.wrapping_add(1);
    let marking = (0..10).map(async |position| {
        episode.pause(20).await;
        let mark = Command::Step { sequence: marks, position, padding: String::new() };
        episode.execute(episode.pick(&machines), group, mark).await
    });
    let reading = (0..30).map(async |_| {
        episode.pause(60).await;
        let read = on!(episode.pick(&machines), |server| {
            let node = server.open(group).await.ok()?;
            node.read(|lists| [sequence, marks].map(|sequence| lists.steps(sequence))).await.ok()
        });
        read.flatten()
    });
    let executing = episode.execute(episode.pick(&machines), group, Command::Abort(sequence));
    let (outcome, seen, marked, read) =
        tokio::join!(executing, join_all(looking), join_all(marking), join_all(reading));
    episode.recover().await;

    let kept = retry(async || look(&machines[0]).await.map_err(|error| error.to_string())).await;
    if !matches!(outcome, Err(ExecuteError::Unknown)) {
        assert_eq!(kept.numbers.is_empty(), outcome.is_err(), "the caller got {outcome:?}");
    }
    for response in seen.into_iter().flatten().filter(|seen| seen.index > trap.index.get().0) {
        assert_eq!(
            response.numbers, kept.numbers,
            "the result of entry {} is lost",
            response.index
        );
    }
    let is_later =
        |mark: &u64| marked[*mark as usize].as_ref().is_ok_and(|it| it.index > trap.index.get().0);
    for [steps, _] in read.into_iter().flatten().filter(|[_, marks]| marks.iter().any(is_later)) {
        assert_eq!(steps, kept.numbers, "a read has seen a state that the group has replaced");
    }
}

/// Lets a command panic on the leader, while the other members are too busy with it to reply. Their silence must
/// not count as consent.
pub(super) async fn panic_on_one(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let members = episode.members(group).await;
    let canary = members[0].machine.clone();
    let faulty = canary.id();
    let executors = Rc::new(RefCell::new(BTreeSet::new()));
    let noted = Rc::clone(&executors);
    let trap = Trap::set(episode, move |machine| {
        assert_ne!(machine.id(), faulty, "as requested");
        if noted.borrow_mut().insert(machine.id()) {
            machine.freeze();
        }
    });
    episode.facts().has_glitched = true; // The leader has to fetch the state.
    let sequence = trap.sequence;
    let thawing = async {
        sleep(SECOND * 6 / 10).await;
        let voters = members.iter().filter(|member| member.votes());
        let (busy, idle): (Vec<_>, Vec<_>) =
            voters.partition(|voter| executors.borrow().contains(&voter.machine.id()));
        executors.borrow_mut().extend(members.iter().map(|member| member.machine.id()));
        members.iter().for_each(|member| member.machine.heal());
        busy.len() > idle.len()
    };
    let executing = episode.execute(&canary, group, Command::Abort(sequence));
    let (outcome, has_majority) = tokio::join!(executing, thawing);
    episode.recover().await;
    let look = async || episode.execute(&canary, group, Command::Steps(sequence)).await;
    let kept = retry(async || look().await.map_err(|error| error.to_string())).await;
    assert!(
        !has_majority || kept.numbers == [0],
        "one member overrules a majority, and gets {outcome:?}"
    );
}

/// Lets one member execute a command, and report only after the others have rejected it. That report must not
/// take the remaining members out of service while a minority is down.
pub(super) async fn late_report(episode: &Episode) {
    let group = GroupId::ROOT;
    let mut voters = episode.members(group).await;
    voters.retain(|member| member.votes());
    let [leader, executor, ..] = &voters[..] else { return };
    let spared = executor.machine.id();
    let trap = Trap::set(episode, move |machine| assert_eq!(machine.id(), spared, "as requested"));
    episode.facts().has_glitched = true; // The executor has to fetch the state.
    // The first command of a kind waits until all members have decoded it.
    let first = episode.execute(&leader.machine, group, Command::Abort(!trap.sequence));
    first.await.expect("there is no fault");
    sleep(5 * SECOND).await; // A check then follows the command at once.
    let network = episode.world.network();
    voters.iter().for_each(|voter| network.delay(spared, voter.machine.id(), SECOND * 7 / 10));
    let failing = async {
        sleep(SECOND * 3 / 10).await;
        voters[voters.len() / 2 + 1..].iter().for_each(|voter| voter.machine.kill());
        sleep(3 * SECOND).await;
        network.heal();
    };
    let executing = episode.execute(&leader.machine, group, Command::Abort(trap.sequence));
    drop(tokio::join!(executing, failing));
    for Member { machine, .. } in [leader, executor] {
        let serves = async || episode.execute(machine, group, Command::Echo(0)).await.is_ok();
        within(30 * SECOND, "a call after a late report", until(serves)).await;
    }
}

/// Kills a member after its repair and before its next snapshot. Its replay diverges again, and must be repaired
/// again, although the log has its reports on the repaired state.
pub(super) async fn kill_after_repair(episode: &Episode) {
    let group = GroupId::ROOT;
    let members = episode.members(group).await;
    let [leader, victim, _, ..] = &members[..] else { return };
    if mem::replace(&mut episode.facts().has_glitched, true) {
        return; // A second repair would have to wait for ten minutes.
    }
    // The victim passes over the first check, at which the others outvote it.
    victim.machine.freeze();
    for command in [Command::Glitch, Command::Echo(0)] {
        episode.execute(&leader.machine, group, command).await.expect("a majority runs");
        sleep(3 * SECOND).await;
    }
    GLITCH.set(true);
    victim.machine.heal();
    for attempt in 1..10 {
        victim.machine.disk().inject(Operation::Rename, attempt, Fault::Error(Fault::IO));
    }
    sleep(2 * SECOND).await;
    victim.machine.kill();
    victim.machine.heal();
    GLITCH.set(true);
    drop(victim.machine.start());
    let serves = async || episode.execute(&victim.machine, group, Command::Echo(0)).await.is_ok();
    within(30 * SECOND, "a call on a member that was repaired and killed", until(serves)).await;
    GLITCH.set(false);
}

/// Lets a leader with a wrong state execute a command that panics on all others, and report that before their
/// reports outvote it. Some of them may lose their digests first. The majority must keep its state, and serve.
pub(super) async fn keep_majority(episode: &Episode) {
    let group = GroupId::ROOT;
    let mut voters = episode.members(group).await;
    voters.retain(|member| member.votes());
    let voters = Vec::from_iter(voters.into_iter().map(|voter| voter.machine));
    let [leader, _, _, ..] = &voters[..] else { return };
    if mem::replace(&mut episode.facts().has_glitched, true) {
        return; // A second repair would have to wait for ten minutes.
    }
    let spared = leader.id();
    let trap = Trap::set(episode, move |machine| assert_eq!(machine.id(), spared, "as requested"));
    // The first command of a kind waits until all members have decoded it.
    for command in [Command::Glitch, Command::Abort(!trap.sequence)] {
        episode.execute(leader, group, command).await.expect("there is no fault");
    }
    // Checks may be ten seconds apart. After two such pauses, a check follows the next command at once.
    sleep(25 * SECOND).await;
    let delay = SECOND * 3 / 10;
    let network = episode.world.network();
    voters[1..].iter().for_each(|voter| network.delay(voter.id(), spared, delay));
    let forgetful = if episode.chance(500) { &voters[voters.len() / 2 + 1..] } else { &[] };
    GLITCH.set(true);
    drop(episode.execute(leader, group, Command::Glitch).await);
    GLITCH.set(false);
    sleep(delay / 2).await; // The check is in the log, and no report on it is.
    forgetful.iter().for_each(|voter| network.cut_one_way(voter.id(), spared));
    let forgetting = forgetful.iter().map(async |voter| {
        sleep(delay * 5 / 4).await;
        drop(timeout(SECOND, episode.snapshot(voter, group)).await);
        // A replay of the command would doubt its panic, and the group would rightly stop.
        let command = trap.index.get();
        if command > Index::ZERO
            && root(voter).is_some_and(|node| node.status().snapshot >= command)
        {
            voter.cut_power();
        }
        network.reset(voter.id(), spared); // Otherwise its report would arrive when the link is healed.
    });
    let executing =
        timeout(2 * SECOND, episode.execute(leader, group, Command::Abort(trap.sequence)));
    drop(tokio::join!(executing, join_all(forgetting)));
    sleep(2 * SECOND).await;
    network.heal();
    forgetful.iter().for_each(|voter| drop(voter.start()));
    serve_again(episode, &voters, "a call after a wrong member has overruled the others").await;
    // With slow digests, the others may copy the wrong state before they outvote it. The member that has made
    // the mistake cannot repeat it to undo a later panic, so it must continue from a snapshot.
    episode.snapshot(leader, group).await;
    episode.restart(leader).await;
}

/// Lets the leader execute a command on which all others panic, and panic on the next one, which they execute. Each
/// side vetoes the rejection that the other needs, and the group must still decide.
pub(super) async fn cross_panics(episode: &Episode) {
    let group = GroupId::ROOT;
    let mut voters = episode.members(group).await;
    voters.retain(|member| member.votes());
    let voters = Vec::from_iter(voters.into_iter().map(|voter| voter.machine));
    let [leader, _, _, ..] = &voters[..] else { return };
    let special = leader.id();
    let first = Cell::new(None);
    let trap = Trap::set_at(episode, move |machine, index| {
        first.set(first.get().or(Some(index)));
        assert_eq!(machine.id() == special, first.get() == Some(index), "as requested");
    });
    episode.facts().has_glitched = true; // Some members have to fetch the state.
    episode
        .execute(leader, group, Command::Abort(!trap.sequence))
        .await
        .expect("there is no fault");
    sleep(5 * SECOND).await;
    let abort = async || episode.execute(leader, group, Command::Abort(trap.sequence)).await;
    drop(tokio::join!(abort(), abort()));
    serve_again(episode, &voters, "a call after two crosswise panics").await;
}

/// Waits until each of these machines executes a command in the root, and has saved a state that it has fetched.
async fn serve_again(episode: &Episode, machines: &[Machine], call: &str) {
    for machine in machines {
        let serves =
            async || episode.execute(machine, GroupId::ROOT, Command::Echo(0)).await.is_ok();
        within(30 * SECOND, call, until(serves)).await;
    }
    sleep(2 * SECOND).await;
}

/// Lets a command end all members, or all but the one that acknowledges it, and skips it as an operator does.
pub(super) async fn skip_abort(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let mut victims =
        Vec::from_iter(episode.members(group).await.into_iter().map(|member| member.machine));
    let leader = victims[0].clone();
    let survivor = (victims.len() > 1 && episode.chance(600)).then(|| victims.remove(0));
    let spared = survivor.as_ref().map(Machine::id);
    let kills = Rc::new(Cell::new(0));
    let counted = Rc::clone(&kills);
    let trap = Trap::set(episode, move |machine| {
        if spared != Some(machine.id()) {
            counted.set(counted.get() + 1);
            machine.kill();
        }
    });
    let sequence = trap.sequence;
    let outcome = episode.execute(&leader, group, Command::Abort(sequence)).await;
    assert_eq!(outcome.is_ok(), survivor.is_some(), "the command gets {outcome:?}");
    episode.facts().has_glitched = true; // The victims may have to fetch the state.
    leader.kill();
    let files = Vec::from_iter(victims.iter().map(|machine| {
        machine.kill();
        let aborts = Aborts::find(Arc::new(machine.disk()), Path::new("/raft"));
        aborts.and_then(|aborts| aborts.skip(group, trap.index.get())).expect("the disk works")
    }));
    kills.set(0);

    let check = async |machine: &Machine| {
        let seen = episode.execute(machine, group, Command::Steps(sequence)).await;
        let is_executed = !seen.map_err(|error| error.to_string())?.numbers.is_empty();
        assert_eq!(is_executed, outcome.is_ok(), "the caller of a skipped command got {outcome:?}");
        Ok(())
    };
    for _ in 0..episode.pick([1, 2]) {
        for machine in &victims {
            machine.kill();
            drop(machine.start());
        }
        episode.pause(8000).await;
        drop(check(episode.pick(&victims)).await);
    }
    if let Some(survivor) = &survivor {
        drop(survivor.start());
        survivor.slow_down(episode.pick([1, 1000]));
        sleep(SECOND).await;
    }
    episode.recover().await;
    if survivor.is_none() && group == GroupId::ROOT {
        episode.ensure_spare().await;
    }
    for machine in episode.world.machines() {
        retry(async || check(&machine).await).await;
    }
    assert_eq!(kills.get(), 0, "a skipped command ends a process");
    for (machine, file) in victims.iter().zip(files) {
        machine.disk().remove(&file).expect("the disk works");
    }
}

/// Calls a function with each machine that executes [`Command::Abort`] in its sequence, until it is dropped. An
/// undo or a replay may repeat the commands of earlier traps, which must then behave as before.
pub(super) struct Trap {
    pub(super) sequence: u64,
    index: Rc<Cell<Index>>,
}

impl Trap {
    pub(super) fn set(episode: &Episode, spring: impl Fn(&Machine) + 'static) -> Self {
        Self::set_at(episode, move |machine, _| spring(machine))
    }

    /// Also passes the index of the entry to the function.
    fn set_at(episode: &Episode, spring: impl Fn(&Machine, Index) + 'static) -> Self {
        Self::set_for(episode, episode.below(u64::MAX), spring)
    }

    /// Sets a trap for the commands of this sequence, which may have been executed before.
    pub(super) fn set_for(
        episode: &Episode,
        own: u64,
        spring: impl Fn(&Machine, Index) + 'static,
    ) -> Self {
        let trap = Self { sequence: own, index: Rc::default() };
        let index = Rc::clone(&trap.index);
        let world = episode.world.clone();
        ON_ABORT.set(Some(Box::new(move |entry, sequence| {
            if sequence == own {
                index.set(entry);
                spring(&world.current_machine(), entry);
            }
        })));
        trap
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        ON_ABORT.set(None);
    }
}
