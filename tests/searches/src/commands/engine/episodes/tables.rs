//! Tables that are harmed, and large ones whose merges and transfers meet faults under load.

use std::path::Path;
use std::time::Duration;

use kontiki::GroupId;
use kontiki_platform::JoinSet;
use kontiki_storage::Disk;
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::cluster::{Member, host_of, until, within};
use crate::commands::engine::founding::read_file;
use crate::commands::engine::load::{Load, Mix};
use crate::commands::engine::plan::{Need, SECOND, Tables};
use crate::commands::engine::service::{Command, TABLES};

/// A paced transfer of the large table takes three seconds, and its link breaks more often than that.
const RESET_INTERVAL: Duration = Duration::from_millis(1700);
/// The room for about six seconds of large commands.
const SPARE_BYTES: u64 = 12 << 20;
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// A group with a large table, under a steady load.
struct Large<'a> {
    episode: &'a Episode,
    group: GroupId,
    leader: Member,
    follower: Machine,
    load: JoinSet<()>,
}

/// Lets a machine start with a missing, an outdated or a damaged file of tables.
pub(super) async fn harm_tables(episode: &Episode) {
    let machine = &episode.machine;
    let old = read_file(machine, TABLES);
    episode.work().await;
    episode.facts().casualties.insert(machine.id());
    machine.kill();
    episode.world.note(format_args!("harm the tables of machine {}", machine.id()));
    match (episode.below(3), old, read_file(machine, TABLES)) {
        (0, Some(old), _) => machine.disk().put_file(Path::new(TABLES), &old),
        (1, _, Some(new)) => {
            for offset in [(); 5].map(|()| episode.below(new.len() as u64)) {
                machine.disk().corrupt(Path::new(TABLES), offset, |byte| byte ^ 1);
            }
        }
        _ => drop(delete(episode, machine)),
    }
    drop(machine.start());
    episode.work().await;
}

/// Restarts two machines without their tables. They keep their logs and their votes.
pub(super) async fn lose_tables(episode: &Episode) {
    let load = episode.start_usual_load();
    sleep(4 * SECOND).await;
    drop(load);
    for machine in &episode.others[..2] {
        machine.kill();
        delete(episode, machine);
        drop(machine.start());
    }
    episode.suffer().await;
}

/// Returns whether the machine had tables.
pub(super) fn delete(episode: &Episode, machine: &Machine) -> bool {
    episode.world.note(format_args!("delete the tables of machine {}", machine.id()));
    episode.facts().casualties.insert(machine.id());
    machine.disk().remove(Path::new(TABLES)).is_ok()
}

/// Cuts the power of all machines while they merge.
pub(super) async fn cut_merges(episode: &Episode) {
    let large = Large::fill(episode).await;
    episode.pause(40_000).await;
    for machine in episode.world.machines() {
        machine.disk().cut_after(episode.below(400));
    }
    sleep(8 * SECOND).await;
    episode.world.machines().iter().for_each(Machine::cut_power);
    large.finish().await;
}

/// Cuts the power of the sender or the receiver of a table.
pub(super) async fn cut_transfer(episode: &Episode) {
    let large = Large::fill(episode).await;
    let follower = &large.follower;
    large.leave_behind().await;
    match episode.below(3) {
        0 => large.leader.machine.disk().cut_after(episode.below(30)),
        1 => follower.disk().cut_after(episode.below(250)),
        _ => {
            // The log has marked the snapshot, and the next save is up to a second away.
            large.catch_up().await;
            follower.cut_power();
        }
    }
    sleep(3 * SECOND).await;
    if follower.end().is_some() && follower.start().await.is_ok() {
        let divergence =
            large.replica().await.and_then(|member| member.node.status().app?.divergence);
        assert_eq!(divergence, None, "a power cut has cost a replica its state");
    }
    large.finish().await;
}

/// Breaks the links of a replica that needs a table. That arrives only if its transfer is resumed.
pub(super) async fn resume_transfer(episode: &Episode) {
    let large = Large::fill(episode).await;
    let follower = &large.follower;
    if episode.chance(500) {
        large.leave_behind().await;
    } else {
        sleep(5 * SECOND).await;
        follower.kill();
        delete(episode, follower);
        follower.start().await.expect("its log is intact");
    }
    let breaking = async {
        loop {
            sleep(RESET_INTERVAL).await;
            for other in episode.world.machines() {
                episode.world.network().reset(other.id(), follower.id());
            }
        }
    };
    tokio::select! {
        biased;
        () = large.catch_up() => {}
        () = breaking => {}
    }
    large.finish().await;
}

/// Sends a table so slowly that all of its pages change many times meanwhile.
pub(super) async fn long_transfer(episode: &Episode) {
    let large = Large::fill(episode).await;
    large.leave_behind().await;
    let more = episode.start(Load { mix: Mix::Scattered, pause_ms: 100, group: Some(large.group) });
    large.catch_up().await;
    drop(more);
    large.finish().await;
}

/// Sends more than a transfer reads ahead, so that rows change before they are read.
pub(super) async fn changing_transfer(episode: &Episode) {
    let large = Large::fill(episode).await;
    let bytes = 1_500_000;
    episode.facts().filled_bytes = bytes;
    episode
        .execute(&large.leader.machine, large.group, Command::Fill(bytes))
        .await
        .expect("there is no fault");
    large.leave_behind().await;
    large.catch_up().await;
    large.finish().await;
}

/// Lets the log grow during a slow transfer. The transfer must give way before the disk of its sender is full.
pub(super) async fn tight_transfer(episode: &Episode) {
    let large = Large::fill(episode).await;
    let disk = large.leader.machine.disk();
    large.leave_behind().await;
    disk.set_capacity(Some(2 * disk.used_bytes() + SPARE_BYTES));
    for _ in 0..150 {
        let command = Command::Discard("x".repeat(200_000));
        let written = episode.execute(&large.leader.machine, large.group, command).await;
        written.expect("the disk has room for all but the transfer");
        sleep(SECOND / 10).await;
    }
    disk.set_capacity(None);
    large.finish().await;
}

impl<'a> Large<'a> {
    async fn fill(episode: &'a Episode) -> Self {
        let mut group = GroupId::ROOT;
        if episode.plan.has(Need::Hosts)
            && (episode.plan.tables == Tables::ExceptInRoot || episode.chance(500))
        {
            let hosts = episode.world.machines()[..3].iter().map(host_of).collect();
            group = episode.create_on(&episode.machine, hosts).await;
        }
        let load = episode.start(Load { mix: Mix::Scattered, pause_ms: 600, group: Some(group) });
        sleep(3 * episode.plan.election_timeout.max(SECOND)).await;
        let members = episode.members(group).await;
        let follower = members[members.len() - 1].machine.clone();
        Self { episode, group, leader: members[0].clone(), follower, load }
    }

    /// Stops the follower until no log has the entries that it needs.
    async fn leave_behind(&self) {
        self.follower.kill();
        sleep(10 * SECOND).await;
        self.follower.start().await.expect("its disk is intact");
    }

    async fn replica(&self) -> Option<Member> {
        let mut members = self.episode.members(self.group).await.into_iter();
        members.find(|member| member.machine.id() == self.follower.id())
    }

    /// Waits until the follower has the commands so far. No copy of the table may be written to a file.
    async fn catch_up(&self) {
        let target = self.leader.node.status().applied;
        let has_state = |member: Member| {
            let status = member.node.status();
            status.applied >= target && status.app.is_some_and(|app| app.divergence.is_none())
        };
        let arriving = until(async || self.replica().await.is_some_and(has_state));
        within(CATCH_UP_MAX, "the transfer of a table", arriving).await;
        for (path, bytes) in self.leader.machine.disk().files() {
            let is_snapshot = path.extension().is_some_and(|end| end == "snap");
            assert!(!is_snapshot || bytes.len() < 300_000, "a table was copied to {path:?}");
        }
    }

    /// Checks the table, and removes it, because it would slow the rest of the run down.
    async fn finish(self) {
        let Self { episode, group, load, .. } = self;
        drop(load);
        episode.recover().await;
        if group == GroupId::ROOT {
            let cleared = episode.execute(&episode.machine, group, Command::ClearScattered).await;
            cleared.expect("there is no fault");
        } else {
            episode.doom(group);
        }
    }
}
