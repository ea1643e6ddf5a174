//! The episode that takes a backup of all groups under load, and replaces all hosts by its restore.

use std::convert::Infallible;
use std::time::Duration;

use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::calm::{BACKUP_TIMEOUTS, within};
use super::cluster::{BACKUP, Cluster, ELECTION_TIMEOUT};
use super::episodes::{Episode, FAULTY_TIME};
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
    let load = (load::start(cluster, 400), load::start_writers(cluster));
    let backing_up = back_up(cluster, episode.faults.is_empty());
    let bound = FAULTY_TIME + ELECTION_TIMEOUT * BACKUP_TIMEOUTS;
    let (backup, ()) =
        tokio::join!(within(cluster, "a backup", bound, backing_up), episode.cause_faults());
    drop(load);
    load::check_history(cluster);
    cluster.restore(&backup.file, &mut episode.dice).await;
    load::check_restored(cluster, backup.began).await;
}

async fn back_up(cluster: &Cluster, must_succeed: bool) -> Backup {
    sleep(Duration::from_secs(2)).await;
    retry(async || {
        let machine = cluster.any_machine();
        let began = cluster.facts().events;
        let saved = tokio::select! {
            biased;
            never = delay_questions(cluster, &machine) => match never {},
            saved = cluster.call_on(&machine, async |host| host.backup(BACKUP).await) => saved,
        };
        assert!(saved.is_ok() || !must_succeed, "without faults, {saved:?}");
        saved?;
        let file = machine.disk().files().into_iter().find(|(path, _)| path.as_os_str() == BACKUP);
        Ok(Backup { file: file.expect("a backup is durable").1, began })
    })
    .await
}

/// Lets the questions of a machine reach the leader of a group late, so that the hosts answer at
/// different times with many commands in between.
async fn delay_questions(cluster: &Cluster, from: &Machine) -> Infallible {
    let mut dice = cluster.world.dice();
    let statuses = cluster.statuses().await;
    let leaders = statuses.iter().filter(|(_, status)| status.leadership.is_leader());
    // The id of a host that has lost its disk differs from that of its machine in the upper half.
    let machines = leaders.map(|(_, status)| u64::from(status.id.get() as u32));
    let late = pick(&mut dice, machines.filter(|machine| *machine != from.id()));
    let delay = Duration::from_millis(dice.pick(&[0, 100, 150, 200, 200, 200]));
    // The faults heal the network now and then.
    loop {
        if let Some(late) = late {
            cluster.world.network().delay(from.id(), late, delay);
        }
        sleep(Duration::from_millis(50)).await;
    }
}
