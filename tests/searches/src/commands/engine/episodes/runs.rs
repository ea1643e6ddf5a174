//! Many commands at once.

use kontiki::GroupId;
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::cluster::OUTSIDE;
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::Command;

/// Sends large batches over slow links, so that a fault meets a run that is only partly replicated. A
/// new leader, a snapshot, a shutdown or a power failure then cuts the run.
pub(super) async fn cut_batches(episode: &Episode) {
    let group = episode.pick([GroupId::ROOT, episode.pick(episode.groups())]);
    let network = episode.world.network();
    for _ in 0..4 {
        let [leader, followers @ ..] = &episode.members(group).await[..] else { return };
        let follower = &followers.first().unwrap_or(leader).machine;
        let leader = &leader.machine;
        for member in followers {
            network.throttle(leader.id(), member.machine.id(), episode.pick([1 << 20, 4 << 20]));
        }
        let load = episode.start(Load { mix: Mix::Batches, pause_ms: 100, group: Some(group) });
        episode.pause(500).await;
        drop(load);
        match episode.below(10) {
            0 | 1 => network.isolate(leader.id()),
            2 => leader.kill(),
            3 => episode.pick([leader, follower]).disk().cut_after(episode.below(6)),
            4 => episode.world.machines().iter().for_each(Machine::cut_power),
            5 => network.cut_one_way(leader.id(), follower.id()),
            6 => {
                network.cut_one_way(leader.id(), OUTSIDE);
                follower.kill();
            }
            _ => {
                // The node never learns that the rest of the run is committed.
                let deaf = episode.pick([leader, follower]);
                for other in episode.world.machines().iter().filter(|it| it.id() != deaf.id()) {
                    network.cut_one_way(other.id(), deaf.id());
                }
                deaf.stop().await;
            }
        }
        sleep(episode.pick([SECOND / 5, 2 * SECOND, 4 * SECOND])).await;
        episode.world.heal().await;
        episode.finish_pending().await;
        episode.world.settle().await;
    }
}

/// Lets crowds call under faults. Their sizes exceed the limits of a batch, a session and a mailbox.
pub(super) async fn crowd(episode: &Episode) {
    let calling = async {
        for size in [200, 600, episode.pick([1100, 4200])] {
            episode.pause(1500).await;
            let command = |number| {
                if number % (size / 4) == 0 { episode.append(0) } else { Command::Echo(number) }
            };
            let commands = (1..=size).map(command).collect();
            episode
                .call_together(episode.any_way(), episode.pick(episode.groups()), commands)
                .await;
        }
    };
    tokio::join!(biased; calling, episode.suffer());
}
