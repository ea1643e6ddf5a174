//! Mistakes whose errors give advice. Following the advice must help.

use std::fmt::{Debug, Display};
use std::time::Duration;

use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::Episode;
use super::slowness::Team;
use crate::commands::engine::calls::Via;
use crate::commands::engine::cluster::{OUTSIDE, host_of, retry};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::worker::BROKEN;
use crate::commands::engine::service::{Command, attempt};

/// Starts a new node, or one that has lost its disk, while the members lack the setting to admit it.
pub(super) async fn unwanted_node(episode: &Episode) {
    let (applicant, advice) = episode.pick([
        (episode.new_machine(), "start the members with Builder::auto_join"),
        (episode.machine.clone(), "start it with Builder::rejoin too"),
    ]);
    episode.facts().deployment.only_applicant = Some(applicant.id());
    episode.world.machines().iter().for_each(Machine::kill);
    episode.complete_root().await;
    episode.lose_disk(&applicant);
    episode.install(&applicant, 2);
    sleep(3 * SECOND).await;
    expect_advice(applicant.start().await, advice);
    episode.facts().deployment.only_applicant = None;
    episode.world.machines().iter().for_each(Machine::kill);
}

/// Starts a node after all disks but one were lost.
pub(super) async fn lost_majority(episode: &Episode) {
    let machines = episode.world.machines();
    let survivor = &machines[0];
    if !episode.facts().deployment.is_first_cluster() {
        return;
    }
    machines[1..].iter().for_each(Machine::lose_disk);
    sleep(3 * SECOND).await;
    expect_advice(machines[1].start().await, "with Builder::recover");
    episode.recover_from(survivor).await;
}

/// Lets the caller reach one host only, as a load balancer does.
pub(super) async fn one_address(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let group = episode.create_on(machine, others[..2].iter().map(host_of).collect()).await;
    others.iter().for_each(|other| episode.world.network().refuse(OUTSIDE, other.id()));
    episode.connect_caller(machine).await;
    let call = async || episode.execute(Via::Outside, group, Command::Echo(0)).await;
    for _ in 0..3 {
        expect_advice(call().await, "must reach every member at its address");
    }
    let warning = format!(" {OUTSIDE} WARN ");
    assert!(episode.world.timeline().iter().any(|line| line.contains(&warning)), "no warning");
    episode.world.network().heal();
    retry(async || call().await.map_err(|error| error.to_string())).await;
    episode.doom(group);
}

/// Takes a backup while the leader of a group cannot encode its state.
pub(super) async fn broken_leader(episode: &Episode) {
    let Episode { machine, others, .. } = episode;
    let Team { group, remote, .. } = Team::create(episode).await;
    BROKEN.set(Some(machine.id()));
    drop(remote.execute(Duration::ZERO).await);
    let failed = episode.back_up(&others[0]).await.map(drop);
    // A replica that has installed a snapshot no longer knows its machine.
    if failed.is_err() {
        expect_advice(failed.clone(), &format!("on host {}", machine.id()));
        expect_advice(failed, "Host::prefer_leader");
        let next = others[0].id();
        retry(async || {
            attempt!(others[0], |server| server.host().prefer_leader(group, next).await)
        })
        .await;
        retry(async || episode.back_up(&others[0]).await).await;
    }
    BROKEN.set(None);
}

#[track_caller]
fn expect_advice(result: Result<impl Debug, impl Display>, advice: &str) {
    let error = result.map_err(|error| error.to_string()).expect_err("the mistake goes unnoticed");
    assert!(error.contains(advice), "the error lacks the advice {advice:?}: {error}");
}
