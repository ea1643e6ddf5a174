//! Loads that exceed the fixed sizes of the engine's buffers, batches and queues. They are too costly
//! for another episode to follow.

use kontiki::GroupId;
use tokio::time::sleep;

use super::{Episode, FAILOVER};
use crate::commands::engine::calls::Via;
use crate::commands::engine::cluster::{host_of, retry};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::{Command, KIND, attempt};

/// More groups than a host starts, wakes or backs up at a time.
const GROUPS: usize = 270;
/// More bytes than a flush, a merge, a transfer or a savepoint handles in one step.
const STATE_BYTES: u64 = 18 << 20;

/// Writes to many groups, restarts all hosts, and reads the groups without one host.
pub(super) async fn many_groups(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let hosts = [machine, &others[0], &others[1]].map(host_of);
    let groups: Vec<_> = (0..GROUPS).map(|_| episode.next_group()).collect();
    for &group in &groups {
        let cluster = episode.cluster.clone();
        let machine = machine.clone();
        episode.begin(async move {
            let created =
                attempt!(machine, |server| server.host().create(group, hosts, KIND).await);
            created.expect("there is no fault");
            let appended = cluster.execute(cluster.any_way(), group, cluster.append(0)).await;
            appended.expect("there is no fault");
        });
        episode.pause(10).await;
    }
    episode.finish_pending().await;
    retry(async || episode.back_up(machine).await).await;
    episode.world.machines().iter().for_each(|machine| machine.cut_power());
    machine.uninstall();
    episode.world.heal().await;
    sleep(FAILOVER).await;
    for group in groups {
        retry(async || episode.read(Via::Outside, group, 0).await).await;
    }
}

/// Lets a state grow while a member is down, which must then fetch it.
pub(super) async fn large_state(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    episode.facts().filled_bytes = STATE_BYTES;
    episode.lose_disk(machine);
    sleep(FAILOVER).await;
    let filled = episode.execute(&others[0], GroupId::ROOT, Command::Fill(STATE_BYTES)).await;
    filled.expect("a majority runs");
    sleep(2 * SECOND).await;
    episode.snapshot(&others[0], GroupId::ROOT).await;
    episode.recover().await;
}

/// Sends more bytes at once than a connection, a batch or the memory of a log holds.
pub(super) async fn large_commands(episode: &Episode) {
    let pair = |_| [Command::ballast(900_000), episode.append(0)];
    let commands = (0..episode.pick([12, 40])).flat_map(pair).chain([Command::ballast(0)]);
    let group = episode.pick(episode.groups());
    episode.call_together(episode.any_way(), group, commands.collect()).await;
    episode.recover().await;
}
