//! The episode that takes a backup of all groups under load, and replaces all hosts by its restore.

use std::time::Duration;

use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::cluster::{BACKUP, Cluster};
use super::episodes::Episode;
use super::load;
use crate::commands::engine::runbook::retry;
use crate::commands::engine::site::pick;

struct Backup {
    file: Vec<u8>,
    /// The event at which the call began.
    began: u64,
}

pub(super) async fn back_up_and_restore(episode: &mut Episode<'_>) {
    let cluster = episode.cluster;
    let load = load::start(cluster, 30);
    let backing_up = back_up(cluster, episode.faults.is_empty());
    let (backup, ()) = tokio::join!(backing_up, episode.cause_faults());
    drop(load);
    load::check_history(cluster);
    cluster.restore(&backup.file, &mut episode.dice).await;
    load::check_restored(cluster, backup.began).await;
}

async fn back_up(cluster: &Cluster, must_succeed: bool) -> Backup {
    sleep(Duration::from_secs(2)).await;
    retry(async || {
        let machine = cluster.any_machine();
        delay_questions(cluster, &machine);
        let began = cluster.facts().events;
        let saved = cluster.call_on(&machine, async |host| host.backup(BACKUP).await).await;
        assert!(saved.is_ok() || !must_succeed, "without faults, {saved:?}");
        saved?;
        let file = machine.disk().files().into_iter().find(|(path, _)| path.as_os_str() == BACKUP);
        Ok(Backup { file: file.expect("a backup is durable").1, began })
    })
    .await
}

/// Lets the questions of a machine reach one host late, so that the hosts answer at different times
/// with many commands in between.
fn delay_questions(cluster: &Cluster, from: &Machine) {
    let mut dice = cluster.world.dice();
    let delay = Duration::from_millis(dice.pick(&[0, 100, 150, 200]));
    let others = cluster.world.machines().into_iter().filter(|other| other.id() != from.id());
    let late = pick(&mut dice, others).expect("there are several machines");
    cluster.world.network().delay(from.id(), late.id(), delay);
}
