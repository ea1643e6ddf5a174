//! Events that must not make the replicated clock jump. The ledger checks the time of every command.

use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::plan::SECOND;

/// Pauses the threads of all machines for long, while commands arrive in the middle of their turns.
pub(super) async fn preempt(episode: &Episode) {
    let machines = episode.world.machines();
    let mix = Mix::Steady { writes_per_mille: 1000, bytes: 0 };
    let _load = episode.start(Load { mix, pause_ms: 100, group: None });
    machines.iter().for_each(|machine| machine.preempt_threads(SECOND * 7 / 10));
    sleep(20 * SECOND).await;
    machines.iter().for_each(|machine| machine.preempt_threads(episode.plan.preemption));
}
