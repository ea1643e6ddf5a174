//! The command `engine` searches the whole engine for faults, in a [`World`].
//!
//! A seed draws a *plan* of features and settings, and some *episodes*, in which faults and operations
//! meet a load. After each episode the world heals, an operator follows the runbook, and everything
//! must serve and sleep again. Every run has every check.
//!
//! | Part | File in `engine/` |
//! |---|---|
//! | The features and settings of a run | `plan.rs` |
//! | The list of episodes | `episodes.rs` |
//! | The replicated service, in three releases | `service.rs` |
//! | The machines, their start-up code, and their beginning | `cluster.rs`, `program.rs`, `founding.rs` |
//! | The log for `Builder::log` | `own_log.rs`, `files.rs` |
//! | Commands and reads | `load.rs`, `mixed_load.rs`, `calls.rs` |
//! | The operations on nodes and groups | `operator.rs` |
//! | The repairs after an episode, and the budget of evidence | `runbook.rs` |
//! | Linearizability, and the budget of time | `checks/ledger.rs` |
//! | The budgets of space and backlog | `checks/budgets.rs` |
//! | The invariants of Raft | `checks/traces.rs` |
//! | The checks of a cluster at rest | `checks.rs`, `checks/placement.rs` |

mod calls;
mod checks;
mod cluster;
mod episodes;
mod files;
mod founding;
mod load;
mod mixed_load;
mod operator;
mod own_log;
mod plan;
mod program;
mod runbook;
mod service;

use std::collections::BTreeSet;
use std::mem;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::{Args, value_parser};
use kontiki_testkit::history::{History, ListAppend};
use kontiki_testkit::world::{Failure, Run, World};

use cluster::Cluster;

/// Runs real nodes and hosts on simulated machines, under random faults and operations.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of seeds. With one, a failure prints its whole timeline.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Run only this kind of episode, once in each seed, or only this family of kinds.
    #[arg(long, group = "focus", value_parser = PossibleValuesParser::new(focuses()))]
    episode: Option<String>,
    /// Short for `--episode placement`: hosts that place their groups by themselves.
    #[arg(long, group = "focus")]
    placement: bool,
    /// Short for `--episode beginnings`: restores, and founders that return with empty disks.
    #[arg(long, group = "focus")]
    beginnings: bool,
    /// Short for `--episode runs`: batches and crowds.
    #[arg(long, group = "focus")]
    runs: bool,
    /// Short for `--episode tables`: harmed tables, merges and transfers.
    #[arg(long, group = "focus")]
    tables: bool,
    /// Short for `--episode growth`: machines that join and leave.
    #[arg(long, group = "focus")]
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

impl Arguments {
    fn focus(&self) -> Option<&str> {
        match self {
            Self { placement: true, .. } => Some("placement"),
            Self { beginnings: true, .. } => Some("beginnings"),
            Self { runs: true, .. } => Some("runs"),
            Self { tables: true, .. } => Some("tables"),
            Self { growth: true, .. } => Some("growth"),
            Self { episode, .. } => episode.as_deref(),
        }
    }
}

/// Returns the names of all kinds of episodes, and of their families.
fn focuses() -> BTreeSet<&'static str> {
    episodes::KINDS.iter().flat_map(|kind| [kind.family, kind.name]).collect()
}

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    let run_seed = |seed| run_seed(seed, arguments.focus());
    let flag = arguments.focus().map(|name| format!(" --episode {name}")).unwrap_or_default();
    let mut calls = 0;
    let mut failures = 0;
    let mut elapsed = Duration::ZERO;
    for seed in (0..arguments.seeds).map(|offset| arguments.first.wrapping_add(offset)) {
        let run = match run_seed(seed) {
            Ok(run) => run,
            Err(failure) if arguments.keep_going => {
                let mut lines = failure.timeline.iter().rev();
                let episode = lines.find_map(|line| line.split_once("* episode "));
                let place = episode.map_or("its beginning", |(_, name)| name);
                println!("seed {seed} failed in {place}: {}", failure.reason);
                failures += 1;
                continue;
            }
            Err(failure) if arguments.seeds == 1 => return Err(format!("{failure:#}")),
            Err(failure) => {
                return Err(format!(
                    "{failure}\nreplay it with: cargo run --release -p kontiki-searches -- \
                     engine --first {seed} --seeds 1{flag}"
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
        calls += run.output.len();
        elapsed += run.elapsed;
    }
    let passed = arguments.seeds - failures;
    println!("{passed} runs passed: {calls} calls in {} s of virtual time", elapsed.as_secs());
    Ok(if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

pub(super) fn run_seed(
    seed: u64,
    focus: Option<&str>,
) -> Result<Run<History<ListAppend>>, Failure> {
    let (plan, episodes) = episodes::draw(seed, focus);
    kontiki_driver::threshold::set_shrunk(plan.shrinks_thresholds);
    service::EPISODE.set(0);
    service::GLITCH.set(false);
    service::PANICKED.take();
    service::worker::BROKEN.set(None);
    World::try_run(seed, async |world| {
        world.note(format_args!("{plan:?}"));
        let cluster = Cluster::new(world, plan);
        cluster.world.spawn(checks::budgets::watch(cluster.clone()));
        cluster.world.spawn(cluster.clone().resolve_doubts());
        cluster.found().await;
        for episode in &episodes {
            episode.play(&cluster).await;
        }
        cluster.facts().ledger.check();
        let reuses_addresses =
            episodes.iter().any(|kind| kind.family == "networks" || kind.name == "lose_instances");
        checks::messages(&cluster.world, !reuses_addresses);
        mem::take(&mut cluster.facts().ledger.history)
    })
}
