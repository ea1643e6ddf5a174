//! A caller outside, which appends to a list in each group, and follows it with a waiting query.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use kontiki::host::Remote;
use kontiki::{Caller, ExecuteError};
use kontiki_testkit::world::World;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{EVERYWHERE, SECOND, SHARD};
use crate::commands::engine::service::{Command, Lists};
use crate::commands::engine::site::pause;

/// The machine of the caller. It has no program, so no fault ends it.
pub(super) const OUTSIDE: u64 = 9;

pub(super) struct Load {
    is_over: Arc<AtomicBool>,
    tasks: [JoinHandle<usize>; 2],
}

pub(super) async fn connect(world: &World, hosts: Vec<u64>) -> Caller {
    let addresses = hosts.into_iter().map(|id| world.machine(id).address());
    let connecting = world.machine(OUTSIDE).spawn(Caller::connect(addresses.collect::<Vec<_>>()));
    connecting.await.expect("it runs").expect("there is no fault")
}

impl Load {
    pub(super) async fn start(world: &World, hosts: Vec<u64>) -> Self {
        let caller = connect(world, hosts).await;
        let is_over = Arc::new(AtomicBool::new(false));
        let tasks = [SHARD, EVERYWHERE].map(|group| {
            world.machine(OUTSIDE).spawn(work(
                world.clone(),
                caller.remote(group),
                Arc::clone(&is_over),
            ))
        });
        Self { is_over, tasks }
    }

    /// Returns the number of acknowledged commands.
    pub(super) async fn finish(self) -> usize {
        self.is_over.store(true, Relaxed);
        let [shard, everywhere] = self.tasks;
        shard.await.expect("it runs") + everywhere.await.expect("it runs")
    }
}

async fn work(world: World, group: Remote<Lists<1>>, is_over: Arc<AtomicBool>) -> usize {
    let dice = &mut world.dice();
    let end = dice.any();
    let mut acknowledged = Vec::new();
    let writing = async {
        while acknowledged.last() != Some(&end) {
            pause(dice, 400).await;
            let number = if is_over.load(Relaxed) { end } else { dice.any() };
            match group.execute(Command::Append(0, number)).await {
                Ok(_) => acknowledged.push(number),
                Err(ExecuteError::NotExecuted(_) | ExecuteError::Unknown) if number != end => {}
                Err(error) => panic!("after all faults, {error}"),
            }
        }
    };
    let following = async {
        let mut seen = Vec::new();
        while !seen.contains(&end) {
            let longer = group.query(Lists::LONGER, (0, seen.len())).await;
            let longer = longer.unwrap_or_else(|error| panic!("a waiting query ends: {error}"));
            assert!(longer.starts_with(&seen), "{seen:?} became {longer:?}");
            seen = longer;
        }
        seen
    };
    let ended = timeout(600 * SECOND, async { tokio::join!(biased; writing, following) }).await;
    let ((), mut seen) = ended.expect("the query sees the last command");
    seen.retain(|number| acknowledged.contains(number));
    assert_eq!(seen, acknowledged, "each acknowledged command is executed once, in order");
    acknowledged.len()
}
