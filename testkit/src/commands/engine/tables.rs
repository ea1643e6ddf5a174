//! The search of large tables. A steady load scatters its writes, so the database buffers and merges them.
//! The power fails meanwhile, and replicas get their state over links that break again and again.
//!
//! The rows follow from the number of executed commands alone. So each replica must equal a map.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kontiki::kontiki_storage::Disk;
use kontiki::{App, Consistency, Context, GroupId, Host, Index, Node, Table, Tables};
use kontiki_testkit::Dice;
use kontiki_testkit::world::{Failure, Machine, Run, World};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::site::pause;

const ROWS: Table<u32, String> = Table::new("rows");
const KEYS: u32 = 8000;
const VALUE_BYTES: usize = 80;
const SHARD: GroupId = GroupId(7);
const ROUNDS: usize = 4;
const SECOND: Duration = Duration::from_secs(1);
/// A state takes three seconds at this rate, and its link breaks more often than that.
const STATE_BYTES_PER_SECOND: u64 = 150_000;
const RESET_INTERVAL: Duration = Duration::from_millis(1700);
const CATCH_UP_MAX: Duration = Duration::from_secs(40);

#[derive(Default, Serialize, Deserialize)]
struct Steps {
    tables: Tables,
    count: u64,
}

impl App for Steps {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, _: &Context, (): ()) -> u64 {
        for (key, value) in changes(self.count) {
            match value {
                Some(value) => self.tables.insert(ROWS, key, &value),
                None => self.tables.remove(ROWS, key),
            };
        }
        self.count += 1;
        self.count
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

/// Three hosts, and the group that has the rows.
#[derive(Clone)]
struct Site {
    world: World,
    group: GroupId,
    acknowledged: Arc<AtomicU64>,
}

/// Returns the writes of a command. The first one fills the table.
fn changes(step: u64) -> Vec<(u32, Option<String>)> {
    let value = format!("{step:.<VALUE_BYTES$}");
    if step == 0 {
        return (0..KEYS).step_by(2).map(|key| (key, Some(value.clone()))).collect();
    }
    let mut dice = Dice::new(step);
    let mut change = |key| (key, dice.chance(550).then(|| value.clone()));
    let mut keys = Dice::new(!step);
    let first = keys.below(KEYS.into()) as u32;
    let neighbours = (first..KEYS).take(if keys.chance(100) { 200 } else { 0 });
    let scattered = (0..35).map(|_| keys.below(KEYS.into()) as u32);
    scattered.chain(neighbours).map(&mut change).collect()
}

fn model(count: u64) -> Vec<(u32, String)> {
    let rows = BTreeMap::from_iter((0..count).flat_map(changes));
    rows.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Returns the number of commands.
pub(in crate::commands) fn run_seed(seed: u64) -> Result<Run<usize>, Failure> {
    World::try_run(seed, async |world| {
        let dice = &mut Dice::new(seed);
        let site = Site::found(world, if seed % 2 == 1 { SHARD } else { GroupId::ROOT }).await;
        let load = site.world.spawn(site.clone().load());
        for _ in 0..ROUNDS {
            let leader = site.leader().await;
            let follower = site.world.machine(1 + (leader + dice.below(2)) % 3);
            match dice.below(4) {
                0 => site.cut_power_during_merges(dice).await,
                1 => site.cut_power_during_transfer(&follower, dice).await,
                2 => site.resume_transfer(&follower).await,
                _ => site.resume_repair(&follower).await,
            }
            site.world.heal().await;
            // A node may notice only now that its power has failed.
            sleep(2 * SECOND).await;
            site.world.heal().await;
            site.check().await;
        }
        load.abort();
        site.acknowledged.load(Relaxed) as usize
    })
}

impl Site {
    async fn found(world: World, group: GroupId) -> Self {
        let hosts = world.start(3, |builder| {
            let builder = builder.snapshot_entries(8).log_retention(Duration::ZERO);
            let builder = builder.snapshot_bytes_per_second(STATE_BYTES_PER_SECOND);
            builder.start_host(Steps::default(), |group| group.start(Steps::default()))
        });
        let host = hosts.await.get(1).await;
        let filled = if group == GroupId::ROOT {
            host.root().execute(()).await
        } else {
            host.create(group, [1, 2, 3], "").await.expect("there is no fault");
            host.remote::<Steps>(group, []).execute(()).await
        };
        filled.expect("there is no fault");
        sleep(3 * SECOND).await;
        Self { world, group, acknowledged: Arc::new(1.into()) }
    }

    async fn replica(&self, id: u64) -> Option<Node<Steps>> {
        let machine = self.world.machine(id);
        let host: Host<Steps> = machine.service()?;
        let group = self.group;
        let opening = async move {
            match group {
                GroupId::ROOT => Some(host.root().clone()),
                _ => host.open(group).await.ok(),
            }
        };
        machine.spawn(opening).await.ok()?
    }

    async fn leader(&self) -> u64 {
        let replica = self.replica(1).await.expect("the world has healed");
        replica.leader().await.expect("the world has healed").host().get()
    }

    /// Executes commands on whichever node leads.
    async fn load(self) {
        for id in (1..=3).cycle() {
            sleep(SECOND / 10).await;
            let replica = self.replica(id).await;
            let Some(leader) = replica.filter(|replica| replica.fencing_token().is_some()) else {
                continue;
            };
            let executing = self.world.machine(id).spawn(async move { leader.execute(()).await });
            if let Ok(Ok(count)) = executing.await {
                self.acknowledged.fetch_max(count, Relaxed);
            }
        }
    }

    async fn cut_power_during_merges(&self, dice: &mut Dice) {
        pause(dice, 20_000).await;
        for machine in self.world.machines() {
            machine.disk().cut_after(dice.below(400));
        }
        sleep(8 * SECOND).await;
    }

    /// Stops a follower until no log has the entries that it needs.
    async fn leave_behind(&self, follower: &Machine) {
        follower.kill();
        sleep(10 * SECOND).await;
    }

    async fn cut_power_during_transfer(&self, follower: &Machine, dice: &mut Dice) {
        self.leave_behind(follower).await;
        let leader = self.world.machine(self.leader_besides(follower).await);
        follower.start().await.expect("its disk is intact");
        match dice.below(3) {
            0 => leader.disk().cut_after(dice.below(30)),
            1 => follower.disk().cut_after(dice.below(250)),
            _ => {
                // The log has marked the snapshot, and the next save is up to a second away.
                self.catch_up(follower, || {}).await;
                follower.cut_power();
            }
        }
        sleep(3 * SECOND).await;
        if follower.service::<Host<Steps>>().is_none() && follower.start().await.is_ok() {
            let status = self.replica(follower.id()).await.and_then(|node| node.status().app);
            let divergence = status.and_then(|app| app.divergence);
            assert_eq!(divergence, None, "a power cut has cost a replica its state");
        }
    }

    async fn leader_besides(&self, follower: &Machine) -> u64 {
        let other = self.replica(1 + follower.id() % 3).await.expect("it runs");
        other.leader().await.expect("a majority runs").host().get()
    }

    async fn resume_transfer(&self, follower: &Machine) {
        self.leave_behind(follower).await;
        self.catch_up_despite_resets(follower).await;
    }

    async fn resume_repair(&self, follower: &Machine) {
        sleep(5 * SECOND).await;
        follower.kill();
        follower.disk().remove(Path::new("/raft/tables.db")).expect("it has rows");
        self.catch_up_despite_resets(follower).await;
    }

    /// The state arrives only if its transfer is resumed.
    async fn catch_up_despite_resets(&self, follower: &Machine) {
        let network = self.world.network();
        let others = || (1..=3).filter(|id| *id != follower.id());
        follower.start().await.expect("its log is intact");
        let mut reset_at = Instant::now() + RESET_INTERVAL;
        let reset = || {
            if Instant::now() >= reset_at {
                reset_at += RESET_INTERVAL;
                others().for_each(|id| network.reset(id, follower.id()));
            }
        };
        self.catch_up(follower, reset).await;
    }

    /// Waits until a follower has the commands so far.
    async fn catch_up(&self, follower: &Machine, mut meanwhile: impl FnMut()) {
        let target = self.acknowledged.load(Relaxed);
        let deadline = Instant::now() + CATCH_UP_MAX;
        loop {
            if self.count_on(follower).await >= Some(target) {
                return;
            }
            assert!(Instant::now() < deadline, "node {} does not get the state", follower.id());
            meanwhile();
            sleep(SECOND / 20).await;
        }
    }

    /// Returns the number of commands that a replica has applied, if it can tell at once.
    async fn count_on(&self, machine: &Machine) -> Option<u64> {
        let replica = self.replica(machine.id()).await?;
        let reading = async move {
            let stale = Consistency::Stale { at_least: Index::ZERO };
            timeout(SECOND / 100, replica.read_with(stale, |steps| steps.count)).await.ok()?.ok()
        };
        machine.spawn(reading).await.ok()?
    }

    async fn check(&self) {
        for machine in self.world.machines() {
            let acknowledged = self.acknowledged.load(Relaxed);
            let (count, rows) = self.rows_on(&machine).await;
            assert!(count >= acknowledged, "node {} has lost commands", machine.id());
            assert!(rows == model(count), "node {} has wrong rows", machine.id());
            // The root of the other groups has no rows, and takes snapshots.
            let dir = if self.group == GroupId::ROOT { "/raft" } else { "/raft/groups" };
            let files = machine.disk().files().into_iter().map(|(path, _)| path);
            let mut own = files.filter(|path| path.starts_with(dir));
            let snapshot = own.find(|path| path.extension().is_some_and(|end| end == "snap"));
            assert_eq!(snapshot, None, "a state was written twice");
        }
    }

    async fn rows_on(&self, machine: &Machine) -> (u64, Vec<(u32, String)>) {
        let deadline = Instant::now() + CATCH_UP_MAX;
        loop {
            let all = |steps: &Steps| (steps.count, steps.tables.range(ROWS, ..).collect());
            if let Some(replica) = self.replica(machine.id()).await
                && let Ok(Ok(read)) = machine.spawn(async move { replica.read(all).await }).await
            {
                return read;
            }
            assert!(Instant::now() < deadline, "node {} does not serve", machine.id());
            sleep(SECOND / 5).await;
        }
    }
}
