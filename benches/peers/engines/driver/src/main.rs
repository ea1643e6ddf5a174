//! Runs the same workloads on Kontiki and on other Raft libraries, and prints Markdown tables.
//! `benches/peers/README.md` describes the method.

mod cluster;
mod eviction;
mod perf;
mod picture;
mod plan;
mod process;
mod programs;
mod results;
mod systems;
mod tables;

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};

use crate::cluster::{Cluster, Sample, Timing};
use crate::perf::Perf;
use crate::plan::Workload;
use crate::results::{Results, number};
use crate::systems::{Language, System};

type Error = Box<dyn std::error::Error>;

/// The page and its picture, relative to the workspace.
const PAGE: &str = "../../docs/internals/performance.md";
const PICTURE: &str = "../../docs/internals/engines.svg";
/// With more callers, a single call can take a second, so runs take twice as long.
const SLOW_CALLERS: u64 = 50_000;
const DURATION: Duration = Duration::from_millis(1200);
/// Commands of this size fill a log's buffers every few seconds, and writing them out stalls some
/// libraries. A short run would measure either a stall or none, so these runs span several.
const LARGE_BYTES: u64 = 1024;
const LARGE_DURATION: Duration = Duration::from_secs(20);
/// The databases write in the background, so a run must span several of their flushes.
const UPDATES_DURATION: Duration = Duration::from_secs(10);
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Compares Kontiki's engine with other Raft libraries.
///
/// Each system has a node program: a small server around the library, with its own callers. This
/// command builds those programs, runs each workload on three nodes of each system, prints Markdown
/// tables of the medians, and draws a picture. Progress goes to the standard error.
///
/// The defaults take about 50 minutes after the build, and need an idle machine. For a first look,
/// pass --systems execute --workloads disk/16/64 --rounds 1. Needs Linux, strace, Go for dragonboat and
/// hashicorp/raft, and Java with Maven for SOFAJRaft and Aeron.
#[derive(Parser)]
#[command(name = "compare", bin_name = "compare", after_help = plan::help())]
struct Options {
    /// The systems to compare, separated by commas
    #[arg(long, value_delimiter = ',')]
    #[arg(
        default_value = "execute,many,stream,standby,tables,propose,dragonboat,hashicorp,jraft,aeron,openraft,openraft-linger,limit"
    )]
    systems: Vec<System>,
    /// Workloads or sets of them, separated by commas; see below
    #[arg(long, value_delimiter = ',', value_parser = Workload::parse_set)]
    #[arg(default_value = "disk,orders,slow,rate,follower,memory,groups")]
    workloads: Vec<std::vec::Vec<Workload>>, // The full path makes clap parse a `Vec` as one value.
    /// The commit of the systems whose names begin with earlier, from 0e990a9 on
    #[arg(long, value_name = "COMMIT", default_value = "b560a3f1")]
    earlier: String,
    /// The number of runs of each system and workload
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// The time for which the callers run before each measurement
    #[arg(long, value_name = "SECONDS", default_value = "0.4", value_parser = seconds)]
    warmup: Duration,
    /// The time of each measurement; both times double above 50,000 callers [default: 1.2, or
    /// 10 for updates and slow-reads, or 20 for commands of 1,024 bytes or more]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    duration: Option<Duration>,
    /// A directory on the disk to measure [default: the temporary directory]
    #[arg(long, env = "BENCH_DIR")]
    dir: Option<PathBuf>,
    /// The file for the picture [default: engines/engines.svg in the build directory]
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
    /// Write the results into docs/internals/performance.md and engines.svg of this checkout. Runs
    /// all default systems and workloads, and uploads nothing
    #[arg(long, conflicts_with_all = ["systems", "workloads", "earlier", "picture", "perf", "count"])]
    publish: bool,
    /// Attach perf to the nodes during each measurement, as in --perf 'record -o perf.data'
    #[arg(long, value_name = "ARGUMENTS")]
    perf: Option<String>,
    /// Count these events of perf for each call, as in --count context-switches,raw_syscalls:sys_enter
    #[arg(long, value_name = "EVENTS", conflicts_with = "perf")]
    count: Option<String>,
    /// Skip the build, and take the node programs from this directory. An earlier run has left them
    /// in engines/ of its build directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

/// Each workload, with the systems that run it.
type Plan = Vec<(Workload, Vec<System>)>;

fn main() -> ExitCode {
    compare(&Options::parse()).map_or_else(
        |error| {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn compare(options: &Options) -> Result<(), Error> {
    if !cfg!(target_os = "linux") {
        return Err("the comparison needs Linux, where it reads CPU times from /proc".into());
    }
    process::catch_signals()?;
    let plan = plan(options)?;
    let base = options.dir.clone().unwrap_or_else(std::env::temp_dir);
    if rustix::fs::fstatfs(writable(&base)?)?.f_type == TMPFS_MAGIC {
        eprintln!("warning: {} is in memory, so syncs are free; pass --dir", base.display());
    }
    let output = programs::output()?;
    fs::create_dir_all(&output)?;
    let picture = match &options.picture {
        Some(file) => std::path::absolute(file)?,
        None if options.publish => programs::workspace().join(PICTURE),
        None => output.join("engines.svg"),
    };
    writable(picture.parent().filter(|_| !picture.is_dir()).ok_or("--picture must name a file")?)?;
    if options.publish {
        page_with(&Results::default())?; // Fail before the run if a table is missing.
    }
    let systems = plan.iter().flat_map(|(_, systems)| systems).copied().collect();
    match &options.programs {
        Some(dir) => programs::check(&systems, dir)?,
        None => programs::build(&systems, &output, &options.earlier)?,
    }

    let (results, failures) =
        run(options, &plan, options.programs.as_ref().unwrap_or(&output), &base)?;
    for table in tables::tables(&results)
        .iter()
        .chain(&tables::details(&results))
        .filter(|table| !table.is_empty())
    {
        writeln!(std::io::stdout(), "{table}")?;
    }
    if let Some(svg) = picture::picture(&results) {
        fs::write(&picture, svg)?;
        eprintln!("the picture is in {}", picture.canonicalize()?.display());
    }
    if options.publish {
        fs::write(programs::workspace().join(PAGE), page_with(&results)?)?;
    }
    if failures > 0 {
        Err(format!("{failures} of the runs failed; see above").into())
    } else {
        Ok(())
    }
}

fn plan(options: &Options) -> Result<Plan, Error> {
    let systems: BTreeSet<_> = options.systems.iter().copied().collect();
    let workloads: BTreeSet<_> = options.workloads.iter().flatten().copied().collect();
    let with_systems = |workload: Workload| {
        let able = systems.iter().copied().filter(|system| workload.variant(*system).is_some());
        Some((workload, able.collect::<Vec<_>>())).filter(|(_, able)| !able.is_empty())
    };
    let plan: Plan = workloads.iter().copied().filter_map(with_systems).collect();
    if plan.is_empty() {
        let workload = *workloads.first().expect("clap requires a value");
        let all = System::value_variants().iter().filter(|it| workload.variant(**it).is_some());
        let able: Vec<_> = all.filter_map(ValueEnum::to_possible_value).collect();
        let able = able.iter().map(|it| it.get_name()).collect::<Vec<_>>().join(",");
        return Err(format!("none of these systems runs {workload}; pass --systems {able}").into());
    }
    Ok(plan)
}

/// Runs all rounds. Returns their results, and the number of runs that failed.
fn run(
    options: &Options,
    plan: &Plan,
    programs: &Path,
    base: &Path,
) -> Result<(Results, u32), Error> {
    let start = Instant::now();
    let mut results = Results::default();
    let mut failures = 0;
    let perf =
        options.perf.as_deref().map(Perf::Custom).or(options.count.as_deref().map(Perf::Count));
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}, after {} s", options.rounds, start.elapsed().as_secs());
        for &(workload, ref systems) in plan {
            let timing = timing(options, workload);
            // An election takes as long as a run, so all systems hold theirs at once, and then idle
            // until their turn. Aeron never idles, and a JVM compiles, so those start in their turn.
            // So do large states, which would take each other's memory.
            let is_small = workload.setup.state_size().is_none();
            let start = |system| Cluster::start(programs, base, system, workload);
            let start_early = |&it: &System| {
                (it, (is_small && it.language() != Language::Java).then(|| start(it)))
            };
            let started: Vec<_> = systems.iter().map(start_early).collect();
            let elect =
                |started: Result<Cluster, _>| started.and_then(|it| it.elect().map(|()| it));
            let mut clusters: Vec<_> =
                started.into_iter().map(|(system, it)| (system, it.map(elect))).collect();
            if round % 2 == 0 {
                clusters.reverse();
            }
            for (system, cluster) in clusters {
                let cluster = cluster.unwrap_or_else(|| start(system));
                let sample = cluster.and_then(|it| it.measure(timing, perf));
                process::check_signals()?;
                let text =
                    sample.as_ref().map_or_else(|error| format!("FAILED: {error}"), describe);
                eprintln!("{:<22} {:<20} {text}", workload.to_string(), system.name());
                failures += u32::from(sample.is_err());
                results.add(workload, system, sample.ok());
            }
        }
    }
    eprintln!("done after {} s", start.elapsed().as_secs());
    Ok((results, failures))
}

fn timing(options: &Options, workload: Workload) -> Timing {
    let default = if workload.bytes() >= LARGE_BYTES {
        LARGE_DURATION
    } else if workload.setup.has_updates() {
        UPDATES_DURATION
    } else {
        DURATION
    };
    let factor = if workload.callers > SLOW_CALLERS { 2 } else { 1 };
    Timing { warm: factor * options.warmup, measure: factor * options.duration.unwrap_or(default) }
}

fn describe(sample: &Sample) -> String {
    let mut text = format!(
        "{:>9} calls/s  p50 {:>7} µs  p99 {:>7} µs  CPU {:>5} µs  {:>5} MB",
        number(sample.calls_per_second),
        number(sample.p50_micros),
        number(sample.p99_micros),
        number(sample.cpu_micros),
        number(sample.peak_megabytes),
    );
    for count in &sample.counts {
        text += &format!("  {} {}", number(count.per_call), count.event);
    }
    if sample.slowest_micros > 0.0 {
        let slowest = number(sample.slowest_micros);
        text += &format!("  slowest {slowest} µs  {} snapshots", sample.snapshots);
    }
    if sample.failures_per_second > 0.0 {
        text += &format!("  {} refused/s", number(sample.failures_per_second));
    }
    text + if sample.has_new_term { "  NEW TERM" } else { "" }
}

/// Returns the text of the page, with the tables of `results`.
fn page_with(results: &Results) -> Result<String, Error> {
    let path = programs::workspace().join(PAGE);
    let page = fs::read_to_string(&path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(tables::tables(results).iter().try_fold(page, |page, table| table.replace_in(&page))?)
}

/// Returns an unnamed file in `dir`, which proves that files can be created there.
fn writable(dir: &Path) -> Result<fs::File, String> {
    tempfile::tempfile_in(dir).map_err(|error| {
        format!("cannot write to {}: {}; choose another directory", dir.display(), error.kind())
    })
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.01..=3600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected seconds from 0.01 to 3600".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_every_table() {
        page_with(&Results::default()).expect("--publish finds its tables");
    }

    #[test]
    fn large_commands_run_longer_unless_a_duration_is_given() {
        let millis = |arguments: &str| {
            let options = Options::parse_from(["compare"].into_iter().chain(arguments.split(' ')));
            timing(&options, options.workloads[0][0]).measure.as_millis()
        };
        assert_eq!(millis("--workloads disk/1023/1024"), 1200);
        assert_eq!(millis("--workloads disk/1024/1024"), 20_000);
        assert_eq!(millis("--workloads disk/1024/1024 --duration 3"), 3000);
    }

    #[test]
    fn wrong_arguments_are_refused_before_the_build() {
        let error = |arguments: &str| {
            let options = Options::parse_from(["compare"].into_iter().chain(arguments.split(' ')));
            plan(&options).expect_err("nothing to run").to_string()
        };
        assert_eq!(
            error("--systems execute --workloads memory"),
            "none of these systems runs memory/16/1; pass --systems propose,openraft"
        );
        let dir = tempfile::tempdir().expect("a directory");
        let check = || programs::check(&[System::Execute].into(), dir.path());
        let missing = check().expect_err("empty").to_string();
        assert!(missing.contains("node-kontiki, the node program of execute"), "{missing}");
        fs::write(dir.path().join("node-kontiki"), "").expect("written");
        check().expect("complete");
    }
}
