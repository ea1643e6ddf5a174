//! The command `storm` simulates cores under random faults (see
//! [`kontiki_testkit::internal::cluster::faults`]).

use std::fs::File;
use std::io::{BufWriter, Write};
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, value_parser};
use kontiki_testkit::internal::cluster::faults;
use kontiki_testkit::trace::{Sink, to_lines};
use parking_lot::Mutex;

/// Simulates clusters of cores without drivers. Checks safety during the faults and liveness after
/// them.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of seeds.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only the first seed, and write a trace of every step.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    if let Some(path) = &arguments.trace {
        return record(arguments.first, path);
    }
    let (mut committed, mut reads) = (0, 0);
    for seed in arguments.first..arguments.first.saturating_add(arguments.seeds) {
        let Ok(report) = panic::catch_unwind(|| faults::storm(seed, false)) else {
            println!(
                "seed {seed} violates a rule; replay it with: cargo run --release -p \
                 kontiki-searches -- storm --first {seed} --seeds 1"
            );
            return Ok(ExitCode::FAILURE);
        };
        committed += report.committed.0;
        reads += report.ending.read;
    }
    println!("{} runs: {committed} entries committed, {reads} reads", arguments.seeds);
    Ok(ExitCode::SUCCESS)
}

fn record(seed: u64, path: &Path) -> super::Outcome {
    let file = File::create(path);
    let file = file.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    let file = Mutex::new(BufWriter::new(file));
    let sink = Sink::new(move |record| {
        let mut file = file.lock();
        if let Err(error) = file.write_all(to_lines([&record]).as_bytes()) {
            panic!("cannot write the trace: {error}");
        }
    });
    match panic::catch_unwind(AssertUnwindSafe(|| faults::recorded_storm(seed, sink))) {
        Ok(report) => {
            println!("seed {seed}: {} entries committed", report.committed);
            Ok(ExitCode::SUCCESS)
        }
        Err(_) => {
            println!("seed {seed} violates a rule; the trace ends there");
            Ok(ExitCode::FAILURE)
        }
    }
}
