//! Chains of restores, as during a long incident.

use std::path::Path;

use kontiki::kontiki_grpc::Config;
use kontiki::kontiki_grpc::internal::operator::download_backup;
use kontiki::{App, Context, GroupId, Host, Node};
use kontiki_platform::Platform;
use kontiki_storage::BackupWriter;
use kontiki_testkit::Dice;
use kontiki_testkit::world::Machine;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::cluster::OUTSIDE;
use crate::commands::engine::plan::SECOND;

const SHARD: GroupId = GroupId(1);
/// The length of a chain.
const RESTORES: u64 = 5;

/// Counts its commands.
#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, _: &Context, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// The backups that a series of groups has left, and the highest fencing token of these groups.
#[derive(Default)]
struct Chain {
    /// The file of each backup, and the number of commands in it.
    backups: Vec<(String, u64)>,
    token: u64,
}

/// Restores a host again and again, each time from any of the backups that an operator has saved so far.
/// Its shard must have the commands of that backup, and a higher fencing token than all its predecessors.
pub(super) async fn restore_hosts(episode: &Episode) {
    let machine = episode.world.machine(OUTSIDE);
    let mut dice = Dice::new(episode.below(u64::MAX));
    let restoring = machine.clone().spawn(async move {
        let mut chain = Chain::default();
        for round in 0..=RESTORES {
            let backup = chain.pick(&mut dice);
            let host = start(&machine, round, backup.as_ref().map(|(file, _)| &**file)).await;
            let shard = host.open(SHARD).await.expect("there is no fault");
            let file = chain.extend(&shard, backup.map_or(0, |(_, count)| count)).await;
            save_as_operator(&machine, &file).await;
            host.shutdown().await;
            sleep(dice.pick(&[0, 0, 2]) * SECOND).await;
        }
    });
    restoring.await.expect("it runs");
}

/// Does the same with the groups of one host, without any pause.
pub(super) async fn restore_groups(episode: &Episode) {
    let machine = episode.world.machine(OUTSIDE);
    let mut dice = Dice::new(episode.below(u64::MAX));
    let restoring = machine.clone().spawn(async move {
        let host = start(&machine, 0, None).await;
        let mut chain = Chain::default();
        for group in (SHARD.0..=SHARD.0 + RESTORES).map(GroupId) {
            let backup = chain.pick(&mut dice);
            if let Some((file, _)) = &backup {
                host.restore(group, [OUTSIDE], "", file).await.expect("there is no fault");
            }
            let shard = host.open(group).await.expect("there is no fault");
            let file = chain.extend(&shard, backup.map_or(0, |(_, count)| count)).await;
            shard.backup(file).await.expect("there is no fault");
        }
        host.shutdown().await;
    });
    restoring.await.expect("it runs");
}

impl Chain {
    fn pick(&self, dice: &mut Dice) -> Option<(String, u64)> {
        let newest = self.backups.len().checked_sub(1)?;
        Some(self.backups[dice.pick(&[0, newest / 2, newest, newest])].clone())
    }

    /// Checks a group that has begun with `inherited` commands, and returns the file for its backup.
    async fn extend(&mut self, group: &Node<Counter>, inherited: u64) -> String {
        let count = group.execute(()).await.expect("there is no fault");
        assert_eq!(count - 1, inherited, "a restored group lacks the commands of its backup");
        let token = group.fencing_token().expect("the only member leads").0;
        assert!(token > self.token, "the fencing token goes back from {} to {token}", self.token);
        self.token = token;
        let file = format!("/chain-{}.backup", self.backups.len());
        self.backups.push((file.clone(), count));
        file
    }
}

/// Starts a cluster of one host in a new directory, and creates its shard unless it exists.
async fn start(machine: &Machine, round: u64, backup: Option<&str>) -> Host<()> {
    let mut builder = machine.builder(OUTSIDE).members([(OUTSIDE, machine.address())]);
    builder = builder.admin_without_tls().data_dir(format!("/chain-{round}"));
    if let Some(backup) = backup {
        builder = builder.found_from_backup(backup);
    }
    let host = builder.start_host((), |group| group.start(Counter::default())).await;
    let host = host.expect("there is no fault");
    host.ensure(SHARD, [OUTSIDE], "").await.expect("there is no fault");
    host
}

/// Sends the request of `kontiki snapshot save`.
async fn save_as_operator(machine: &Machine, file: &str) {
    let downloaded = download_backup(&machine.address(), Config::default()).await;
    let (offer, bytes) = downloaded.expect("there is no fault");
    let disk = Platform::current().log_options().disk;
    let saved =
        BackupWriter::create_on(disk, Path::new(file), &offer.snapshot).and_then(|mut writer| {
            writer.write(&bytes)?;
            writer.finish_checked(offer.len_bytes, offer.check)
        });
    saved.expect("there is no fault");
}
