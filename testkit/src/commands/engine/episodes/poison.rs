//! Poison commands, which panic or end the process. Their remedies must keep every acknowledged result.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use kontiki::internal::Aborts;
use kontiki::{ExecuteError, GroupId, Index, NotExecuted};
use kontiki_storage::Disk;
use kontiki_testkit::world::{Machine, World};
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::cluster::retry;
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, ON_ABORT};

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
        let slow = episode.execute(&leader, group, Command::Compute(SECOND / 20));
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
    let trap = Trap::set(&episode.world, move |machine| {
        assert!(!victims.contains(&machine.id()), "as requested");
    });
    episode.facts().has_glitched = true; // Some members may have to fetch the state.
    let sequence = episode.below(u64::MAX);
    let look =
        async |machine: &Machine| episode.execute(machine, group, Command::Steps(sequence)).await;
    let machines = episode.world.machines();
    let looking = (0..30).map(async |_| {
        episode.pause(40).await;
        look(episode.pick(&machines)).await
    });
    let executing = episode.execute(episode.pick(&machines), group, Command::Abort(sequence));
    let (outcome, seen) = tokio::join!(executing, join_all(looking));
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
    let trap = Trap::set(&episode.world, move |machine| {
        if spared != Some(machine.id()) {
            counted.set(counted.get() + 1);
            machine.kill();
        }
    });
    let sequence = episode.below(u64::MAX);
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

/// Calls a function with each machine that executes [`Command::Abort`], until it is dropped.
struct Trap {
    index: Rc<Cell<Index>>,
}

impl Trap {
    fn set(world: &World, spring: impl Fn(&Machine) + 'static) -> Self {
        let trap = Self { index: Rc::default() };
        let index = Rc::clone(&trap.index);
        let world = world.clone();
        ON_ABORT.set(Box::new(move |entry| {
            index.set(entry);
            spring(&world.current_machine());
        }));
        trap
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        ON_ABORT.set(Box::new(drop));
    }
}
