//! Shows whether the disk, memory and descriptors of a host level off while commands are executed,
//! and groups are created and removed.
//!
//! The result is the peak of each resource in each quarter of the rounds. The root keeps the id of
//! each removed group, and each host a tombstone, so a little growth is expected.

use std::path::Path;

use kontiki::host::HostLimits;
use kontiki::{GroupId, Host, Node};
use tokio::task::JoinSet;

use super::{BUSY, CREATING, Counter, Failure, Process};

/// The flag that starts a host with these [`limits`].
pub(super) const SMALL_LIMITS: &str = "--small-limits";
const MIB: u64 = 1 << 20;
const COMMAND_BYTES: usize = 20_000;

/// The work of a run.
#[derive(Clone, Copy)]
pub(super) struct Work {
    /// The rounds in each quarter.
    pub rounds: u64,
    /// The groups that each round creates, and the next one removes. As many others stay.
    pub groups: u64,
    /// The commands for each group in each round.
    pub commands: u64,
}

/// The resources of the host that uses the most. Sizes are in bytes.
#[derive(Clone, Copy, Default)]
struct Peak {
    disk: u64,
    memory: u64,
    descriptors: u64,
    threads: u64,
}

/// Returns limits that a short run reaches. With the defaults, the log grows to a gigabyte first.
pub(super) fn limits() -> HostLimits {
    let mut limits = HostLimits::default();
    limits.log_bytes = 16 << 20;
    limits.cached_bytes = 2 << 20;
    limits
}

/// Fails if a resource has not levelled off.
pub(super) fn measure(Work { rounds, groups, commands }: Work) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let start = |id| Process::start_with(&[SMALL_LIMITS], id, dir.path());
    let mut hosts = [start(1)?, start(2)?, start(3)?];
    let ids = |round| format!("{} {}", BUSY + round * groups + 1, BUSY + (round + 1) * groups);
    hosts[0].ask(&format!("create {}", ids(0)))?; // These stay.
    let mut peaks = [Peak::default(); 4];
    println!("| groups created | disk, MiB | memory, MiB | descriptors | threads |");
    for (quarter, peak) in (0..).zip(&mut peaks) {
        for round in quarter * rounds + 1..=(quarter + 1) * rounds {
            let host = &mut hosts[round as usize % 3];
            host.ask(&format!("create {}", ids(round)))?;
            host.ask(&format!("execute {} {commands}", ids(round)))?;
            host.ask(&format!("execute {} {commands}", ids(0)))?;
            peak.raise(&hosts, dir.path())?;
            for host in hosts.iter_mut().filter(|_| round > 1) {
                host.ask(&format!("remove {}", ids(round - 1)))?;
            }
        }
        let Peak { disk, memory, descriptors, threads } = *peak;
        let created = (quarter + 1) * rounds * groups;
        println!("| {created} | {} | {} | {descriptors} | {threads} |", disk / MIB, memory / MIB);
    }
    match peaks[3].is_level_with(&peaks[1]) {
        true => Ok(()),
        false => Err("a resource has grown between the second quarter and the last".into()),
    }
}

/// Executes commands in each of these groups.
pub(super) async fn execute(
    host: &Host<Counter>,
    groups: impl Iterator<Item = u64>,
    commands: u64,
) -> Result<u64, Failure> {
    let mut tasks = JoinSet::<Result<u64, Failure>>::new();
    for group in groups {
        let node: Node<Counter> = host.open(GroupId(group)).await?;
        tasks.spawn(async move {
            for _ in 0..commands {
                node.execute("x".repeat(COMMAND_BYTES)).await?;
            }
            Ok(commands)
        });
    }
    tasks.join_all().await.into_iter().sum()
}

/// Removes this host's replicas of the groups `first..=last`.
pub(super) async fn remove(host: &Host<Counter>, first: u64, last: u64) -> Result<u64, Failure> {
    let mut tasks = JoinSet::<Result<u64, Failure>>::new();
    for start in first..first + CREATING {
        let host = host.clone();
        tasks.spawn(async move {
            for group in (start..=last).step_by(CREATING as usize) {
                host.remove(GroupId(group)).await?;
            }
            Ok(0)
        });
    }
    tasks.join_all().await.into_iter().sum()
}

impl Peak {
    fn raise(&mut self, hosts: &[Process], dir: &Path) -> Result<(), Failure> {
        for (id, host) in (1..).zip(hosts) {
            let usage = host.usage()?;
            self.disk = self.disk.max(bytes_below(&dir.join(format!("{id}"))));
            self.memory = self.memory.max(usage.resident << 10);
            self.descriptors = self.descriptors.max(usage.descriptors as u64);
            self.threads = self.threads.max(usage.threads);
        }
        Ok(())
    }

    /// Returns true if no resource has grown by more than a quarter and its usual fluctuation. One
    /// that follows the work doubles between the second quarter and the last.
    fn is_level_with(&self, earlier: &Self) -> bool {
        let is_level = |now: u64, earlier: u64, slack: u64| now <= earlier + earlier / 4 + slack;
        is_level(self.disk, earlier.disk, 64 * MIB)
            && is_level(self.memory, earlier.memory, 16 * MIB)
            && is_level(self.descriptors, earlier.descriptors, 16)
            && is_level(self.threads, earlier.threads, 16)
    }
}

/// Files that disappear meanwhile do not count.
fn bytes_below(dir: &Path) -> u64 {
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    dir.read_dir().into_iter().flatten().flatten().map(bytes).sum()
}
