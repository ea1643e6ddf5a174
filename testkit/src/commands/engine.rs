//! The command `engine` searches the whole engine for faults, in a [`World`].
//!
//! A run has several *episodes*. In each, callers and operators work at random while faults occur.
//! Then the world heals, an operator follows the runbook, and everything must serve and sleep again.
//! One episode is followed by a *busy calm*, in which pending work must end under load.
//! With an odd seed, the service keeps its data in tables.
//!
//! | Part | File |
//! |---|---|
//! | The replicated service, in two releases | `engine/service.rs` |
//! | The machines, and what was promised about each group | `engine/site.rs` |
//! | Commands and reads, with their history | `engine/callers.rs` |
//! | The operations on nodes and groups | `engine/operator.rs` |
//! | The kinds of episodes | `engine/episodes.rs` |
//! | The episodes that move much data, and their time limits | `engine/traffic.rs` |
//! | The busy calm, and its bounds | `engine/calm.rs` |
//! | The invariants of Raft in every group | `engine/traces.rs` |
//! | The episodes of real networks | `engine/networks.rs` |
//! | Hosts that place their groups, and a caller outside | `engine/placed.rs` |
//! | Restores and other beginnings, with stale settings and empty disks | `engine/beginnings.rs` |
//! | Hosts that join, leave and lose disks with the same start-up code, and advice | `engine/growth.rs` |
//! | Batches whose runs are cut by faults | `engine/runs.rs` |
//! | Merges and transfers of large tables | `engine/tables.rs` |
//! | The repairs after an episode, and the checks | `engine/runbook.rs` |

pub(super) mod beginnings;
mod callers;
mod calm;
mod episodes;
pub(super) mod growth;
mod networks;
mod operator;
pub(super) mod placed;
mod runbook;
pub(super) mod runs;
mod service;
mod site;
pub(super) mod tables;
mod traces;
mod traffic;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, value_parser};
use kontiki_testkit::Dice;
use kontiki_testkit::history::{self, History, ListAppend};
use kontiki_testkit::world::{Failure, Run, World};

use site::Site;

const EPISODES: usize = 4;

/// Runs real nodes and hosts on simulated machines, under random faults and operations.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of seeds. With one, a failure prints its whole timeline.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Run hosts that place their groups by themselves, with a caller outside, and backups of all groups.
    #[arg(long)]
    placement: bool,
    /// Run clusters that were founded, restored, imported or recovered, and whose machines lose their disks.
    #[arg(long, conflicts_with = "placement")]
    beginnings: bool,
    /// Run batches of commands, which new leaders, snapshots and power failures cut.
    #[arg(long, conflicts_with_all = ["placement", "beginnings", "histories"])]
    runs: bool,
    /// Run large tables, whose merges and transfers meet power failures and broken connections.
    #[arg(long, conflicts_with_all = ["placement", "beginnings", "runs", "histories"])]
    tables: bool,
    /// Run hosts that join, leave and lose their disks with the same start-up code, and follow the advice of errors.
    #[arg(long, conflicts_with_all = ["placement", "beginnings", "runs", "tables", "histories"])]
    growth: bool,
    /// Run each seed twice, and fail if the runs differ.
    #[arg(long)]
    twice: bool,
    /// Continue after a failure, and print only its reason.
    #[arg(long)]
    keep_going: bool,
    /// Write the history of each run into this directory, for Porcupine.
    #[arg(long, value_name = "DIR")]
    histories: Option<PathBuf>,
}

/// The calls of one run.
trait Calls {
    fn count(&self) -> usize;

    /// Writes their history, if they have one.
    fn save(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
}

impl Calls for usize {
    fn count(&self) -> usize {
        *self
    }
}

impl Calls for History<ListAppend> {
    fn count(&self) -> usize {
        self.len()
    }

    fn save(&self, file: &Path) -> io::Result<()> {
        Self::save(self, file)
    }
}

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    match arguments {
        Arguments { placement: true, .. } => search(arguments, placed::run_seed, " --placement"),
        Arguments { beginnings: true, .. } => {
            search(arguments, beginnings::run_seed, " --beginnings")
        }
        Arguments { runs: true, .. } => search(arguments, runs::run_seed, " --runs"),
        Arguments { tables: true, .. } => search(arguments, tables::run_seed, " --tables"),
        Arguments { growth: true, .. } => search(arguments, growth::run_seed, " --growth"),
        _ => search(arguments, run_seed, ""),
    }
}

fn search<C: Calls>(
    arguments: &Arguments,
    run_seed: fn(u64) -> Result<Run<C>, Failure>,
    flag: &str,
) -> super::Outcome {
    let mut calls = 0;
    let mut failures = 0;
    let mut elapsed = Duration::ZERO;
    for seed in arguments.first..arguments.first.saturating_add(arguments.seeds) {
        let run = match run_seed(seed) {
            Ok(run) => run,
            Err(failure) if arguments.keep_going => {
                println!("seed {seed} failed: {}", failure.reason);
                failures += 1;
                continue;
            }
            Err(failure) if arguments.seeds == 1 => return Err(format!("{failure:#}")),
            Err(failure) => {
                return Err(format!(
                    "{failure}\nreplay it with: cargo run --release -p kontiki-testkit -- engine \
                     --first {seed} --seeds 1{flag}"
                ));
            }
        };
        if arguments.twice && !run_seed(seed).is_ok_and(|it| it.fingerprint == run.fingerprint) {
            return Err(format!(
                "seed {seed} does not repeat; find the code that bypasses the platform"
            ));
        }
        if let Some(dir) = &arguments.histories {
            let file = dir.join(format!("{seed}.json"));
            run.output.save(&file).map_err(|error| format!("cannot write {file:?}: {error}"))?;
        }
        calls += run.output.count();
        elapsed += run.elapsed;
    }
    let passed = arguments.seeds - failures;
    println!("{passed} runs passed: {calls} calls in {} s of virtual time", elapsed.as_secs());
    Ok(if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(super) fn run_seed(seed: u64) -> Result<Run<History<ListAppend>>, Failure> {
    World::try_run(seed, async |world| {
        service::HAS_TABLES.set(seed % 2 == 1);
        let site = Site::found(world).await;
        // The kinds of episodes follow from the seed alone, so a change of the engine keeps them.
        let mut kinds = Dice::new(seed);
        let mut calms = Dice::new(!seed);
        let calm_after = calms.below(EPISODES as u64) as usize;
        for episode in 0..EPISODES {
            episodes::play(&site, kinds.below(episodes::KINDS)).await;
            runbook::recover(&site).await;
            if episode == calm_after {
                calm::play(&site, &mut calms).await;
            }
            history::check(&site.facts().history).unwrap_or_else(|failure| panic!("{failure}"));
        }
        std::mem::take(&mut site.facts().history)
    })
}
