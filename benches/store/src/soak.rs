//! `kontiki-bench soak`: shows whether disk, memory and descriptors level off while keys, leases,
//! watches and connections come and go.
//!
//! Each round changes as many keys as there are, and then compacts the history before the previous
//! round, as Kubernetes does. Nothing is defragmented. The result is the peak of each resource in
//! each quarter of the rounds. The first quarter fills the store and its caches.

mod churn;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use kontiki_client::Client;
use kontiki_client::proto::etcdserverpb::CompactionRequest;
use serde::Serialize;

use super::comparison::{self, ComparisonArgs, Outcome, Running};
use super::positive;
use super::stats::Stats;
use kontiki_server::cli::{Align, Failure, Table};

const SAMPLE_PERIOD: Duration = Duration::from_millis(100);
const MIB: u64 = 1 << 20;

#[derive(Args)]
pub(crate) struct SoakArgs {
    #[command(flatten)]
    comparison: ComparisonArgs,
    /// Number of keys; their values have 100, 1,000 or 20,000 bytes
    #[arg(long, value_name = "N", default_value_t = 15_000, value_parser = positive)]
    keys: usize,
    /// Number of sessions in each round, each with a connection, a lease and a watch of its own
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = positive)]
    sessions: usize,
    /// Number of rounds in each quarter of the run
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = positive)]
    rounds: usize,
}

#[derive(Debug, Serialize)]
struct Measured {
    version: String,
    quarters: Vec<Quarter>,
}

#[derive(Debug, Serialize)]
struct Quarter {
    peak: Usage,
    /// The latency of puts and deletions.
    p99_ms: f64,
    max_ms: f64,
    /// The requests and sessions that have failed.
    failed: u64,
}

/// The resources of the node that uses the most. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Usage {
    /// The size of the keys and their history, as the leader reports it.
    in_use: u64,
    /// The files with the keys and their history.
    database: u64,
    /// All files, including the log.
    disk: u64,
    /// The memory that the kernel cannot drop.
    memory: u64,
    descriptors: u64,
}

pub(super) fn run(args: &SoakArgs) -> Result<ExitCode, Failure> {
    let mut setup = args.comparison.setup();
    setup.flags.push("--quota-backend-bytes=8589934592".to_owned());
    args.comparison.require_space(args.keys as u64 * 200_000)?;
    let measure = async |running: &mut Running| measure(running, args).await;
    comparison::run_with(&args.comparison, &[setup], measure)
}

async fn measure(running: &Running, args: &SoakArgs) -> Result<Measured, Failure> {
    let (client, mut quarters, mut previous) = (running.client(), Vec::new(), None);
    for quarter in 0..4 {
        let (stats, mut peak) = (Arc::new(Stats::new()), Usage::default());
        let rounds = async {
            for round in quarter * args.rounds..(quarter + 1) * args.rounds {
                churn::round(running, args, round, &stats).await?;
                count_failure(&stats, compact(&client, &mut previous).await);
            }
            Ok::<_, Failure>(())
        };
        tokio::select! {
            biased; // Even the shortest quarter has a sample.
            () = peak.follow(running) => {}
            ended = rounds => ended?,
        }
        eprintln!("{:?}: quarter {} of 4: {peak:?}", running.kind, quarter + 1);
        let counts = stats.lock().clone();
        let (p99_ms, max_ms) = (counts.latency_ms(0.99), counts.latency_ms(1.0));
        for (count, first) in counts.errors.values() {
            eprintln!("{count} requests have failed, the first with: {first}");
        }
        quarters.push(Quarter { peak, p99_ms, max_ms, failed: counts.error_count() });
    }
    Ok(Measured { version: running.system.version(), quarters })
}

/// Compacts the history before the `previous` revision, which then becomes the current one.
async fn compact(client: &Client, previous: &mut Option<i64>) -> Result<(), Failure> {
    let newest = client.status().await?.header.map_or(0, |header| header.revision);
    if let Some(revision) = previous.replace(newest) {
        client.compact(CompactionRequest { revision, physical: false }).await?;
    }
    Ok(())
}

/// A failure does not end a long run.
fn count_failure(stats: &Stats, outcome: Result<(), Failure>) {
    if let Err(failure) = outcome {
        stats.lock().errors.entry(String::new()).or_insert_with(|| (0, failure.to_string())).0 += 1;
    }
}

impl Usage {
    /// Raises these figures to those of the system, again and again.
    async fn follow(&mut self, running: &Running) {
        let (client, system) = (running.client(), &running.system);
        loop {
            self.database = self.database.max(system.database_max());
            self.disk = self.disk.max(system.disk_max());
            self.memory = self.memory.max(system.anonymous_max());
            self.descriptors = self.descriptors.max(system.descriptors_max());
            let in_use = client.status().await.map_or(0, |status| status.db_size_in_use);
            self.in_use = self.in_use.max(in_use.unsigned_abs());
            tokio::time::sleep(SAMPLE_PERIOD).await;
        }
    }

    /// Returns true if no resource has grown by more than a quarter and its usual fluctuation. One
    /// that follows the work doubles between the second quarter and the last.
    fn is_level_with(&self, earlier: &Self) -> bool {
        let is_level = |now: u64, earlier: u64, slack: u64| now <= earlier + earlier / 4 + slack;
        is_level(self.database, earlier.database, 32 * MIB)
            && is_level(self.disk, earlier.disk, 128 * MIB)
            && is_level(self.memory, earlier.memory, 16 * MIB)
            && is_level(self.descriptors, earlier.descriptors, 16)
    }
}

impl Outcome for Measured {
    fn table(results: &[Self]) -> Table {
        let mut table = Table::new([
            ("", Align::Left),
            ("quarter", Align::Right),
            ("in use, MiB", Align::Right),
            ("database, MiB", Align::Right),
            ("with the log, MiB", Align::Right),
            ("memory, MiB", Align::Right),
            ("descriptors", Align::Right),
            ("write p99, ms", Align::Right),
            ("max, ms", Align::Right),
            ("failed", Align::Right),
        ]);
        for result in results {
            for (at, Quarter { peak, p99_ms, max_ms, failed }) in result.quarters.iter().enumerate()
            {
                table.row([
                    result.version.clone(),
                    (at + 1).to_string(),
                    (peak.in_use / MIB).to_string(),
                    (peak.database / MIB).to_string(),
                    (peak.disk / MIB).to_string(),
                    (peak.memory / MIB).to_string(),
                    peak.descriptors.to_string(),
                    format!("{p99_ms:.1}"),
                    format!("{max_ms:.0}"),
                    failed.to_string(),
                ]);
            }
        }
        table
    }

    fn has_passed(&self) -> bool {
        self.quarters.iter().all(|quarter| quarter.failed == 0)
            && self.quarters[3].peak.is_level_with(&self.quarters[1].peak)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_that_follows_the_work_is_not_level() {
        let (database, disk, memory) = (400 * MIB, 600 * MIB, 80 * MIB);
        let usage = Usage { in_use: 0, database, disk, memory, descriptors: 100 };
        assert!(Usage { disk: disk + 64 * MIB, ..usage }.is_level_with(&usage));
        for grown in [
            Usage { database: 2 * database, ..usage },
            Usage { disk: 2 * disk, ..usage },
            Usage { memory: 2 * memory, ..usage },
            Usage { descriptors: 200, ..usage },
        ] {
            assert!(!grown.is_level_with(&usage), "{grown:?}");
        }
    }
}
