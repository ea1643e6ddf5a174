//! Poison commands, which panic or end the process. Their remedies must keep every acknowledged result.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use kontiki::internal::Aborts;
use kontiki::{GroupId, Index};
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

/// Lets a command end all members, or all but the one that acknowledges it, and skips it as an operator does.
pub(super) async fn skip_abort(episode: &Episode) {
    let group = episode.pick(episode.groups());
    let mut victims =
        Vec::from_iter(episode.members(group).await.into_iter().map(|member| member.machine));
    let leader = victims[0].clone();
    let survivor = (victims.len() > 1 && episode.chance(600)).then(|| victims.remove(0));
    let trap = Trap::set(&episode.world, survivor.as_ref().map(Machine::id));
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
    trap.kills.set(0);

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
    assert_eq!(trap.kills.get(), 0, "a skipped command ends a process");
    for (machine, file) in victims.iter().zip(files) {
        machine.disk().remove(&file).expect("the disk works");
    }
}

/// Ends each process that executes [`Command::Abort`], until it is dropped.
struct Trap {
    index: Rc<Cell<Index>>,
    kills: Rc<Cell<u32>>,
}

impl Trap {
    fn set(world: &World, survivor: Option<u64>) -> Self {
        let trap = Self { index: Rc::default(), kills: Rc::default() };
        let index = Rc::clone(&trap.index);
        let kills = Rc::clone(&trap.kills);
        let world = world.clone();
        ON_ABORT.set(Box::new(move |entry| {
            index.set(entry);
            let machine = world.current_machine();
            if survivor != Some(machine.id()) {
                kills.set(kills.get() + 1);
                machine.kill();
            }
        }));
        trap
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        ON_ABORT.set(Box::new(drop));
    }
}
