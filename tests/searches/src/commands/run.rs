//! The command `run` simulates whole nodes under random faults (see [`kontiki_testkit::sim`]).

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use clap::builder::RangedU64ValueParser;
use clap::{Args, value_parser};
use kontiki_testkit::sim::{self, Faults, Mark, Plan, Report, Violation};
use parking_lot::Mutex;

/// The largest number of founding nodes.
const NODES_MAX: u64 = 15;

/// Simulates clusters of whole nodes. Checks safety during the faults and liveness after them.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of seeds.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Allow only these kinds of faults, separated by commas.
    #[arg(long, value_parser = Faults::named)]
    faults: Option<Faults>,
    /// Number of nodes. Chosen by the seed if not given.
    #[arg(long, value_parser = nodes())]
    nodes: Option<u64>,
    /// Number of parallel runs. Defaults to the number of cores.
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Continue after a violation, and do not shrink failing plans.
    #[arg(long)]
    keep_going: bool,
}

/// Parses the number of founding nodes.
pub(super) fn nodes() -> RangedU64ValueParser {
    value_parser!(u64).range(1..=NODES_MAX)
}

/// The totals of all runs.
#[derive(Default)]
struct Sum {
    runs: u64,
    hours: f64,
    figures: BTreeMap<&'static str, u64>,
    actions: BTreeMap<&'static str, u64>,
    marks: BTreeMap<Mark, u64>,
    recovery_worst_ms: u128,
    failed: u64,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let (next, stop) = (AtomicU64::new(arguments.first), AtomicBool::new(false));
    let end = arguments.first.saturating_add(arguments.seeds);
    let sum = Mutex::new(Sum::default());
    let failed: Mutex<Option<(Plan, Violation)>> = Mutex::new(None);
    let cores = || thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    thread::scope(|scope| {
        for _ in 0..arguments.jobs.unwrap_or_else(cores).get() {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    let plan = plan_of(seed, arguments.faults.as_ref(), arguments.nodes);
                    match sim::run(&plan) {
                        Ok(report) => sum.lock().add(&report),
                        Err(violation) if arguments.keep_going => {
                            println!("seed {seed} violates a rule {violation}");
                            sum.lock().failed += 1;
                        }
                        Err(violation) => {
                            stop.store(true, Ordering::Relaxed);
                            let mut failed = failed.lock();
                            if failed.as_ref().is_none_or(|(other, _)| other.seed > plan.seed) {
                                *failed = Some((plan, violation));
                            }
                        }
                    }
                }
            });
        }
    });
    let failed = failed.lock().take();
    let Some((plan, violation)) = failed else {
        let sum = sum.lock();
        sum.print();
        println!("\n{} of {} runs violate a rule", sum.failed, sum.runs + sum.failed);
        return if sum.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    };
    report_failure(plan, violation, arguments);
    ExitCode::FAILURE
}

pub(super) fn plan_of(seed: u64, faults: Option<&Faults>, nodes: Option<u64>) -> Plan {
    sim::plan(seed, faults.unwrap_or(&Faults::all()), nodes)
}

fn report_failure(plan: Plan, violation: Violation, arguments: &Arguments) {
    println!("\nseed {} violates a rule {violation}", plan.seed);
    let mut replay = format!("cargo run --release -p kontiki-searches -- replay {}", plan.seed);
    if let Some(faults) = &arguments.faults {
        replay += &format!(" --faults {faults}");
    }
    if let Some(nodes) = arguments.nodes {
        replay += &format!(" --nodes {nodes}");
    }
    println!("replay: {replay}");
    let (short, violation) = sim::shrink(&plan, violation);
    println!("\nshortest failing plan, which violates a rule {violation}");
    println!("(to replay it, save it to a file, and give `replay --plan FILE`)\n\n{short}");
}

impl Sum {
    fn add(&mut self, report: &Report) {
        self.runs += 1;
        self.hours += report.time.as_secs_f64() / 3600.0;
        self.recovery_worst_ms = self.recovery_worst_ms.max(report.recovery.as_millis());
        for (name, count) in [
            ("entries committed", report.committed),
            ("elections won", report.elections),
            ("commands answered", report.answered),
            ("reads answered", report.reads),
            ("messages", report.messages),
            ("restarts", report.restarts),
            ("states compared", report.compared),
            (
                "runs with too many damaged disks to elect a leader",
                u64::from(report.has_lost_quorum),
            ),
        ] {
            *self.figures.entry(name).or_default() += count;
        }
        for (name, count) in &report.actions {
            *self.actions.entry(name).or_default() += count;
        }
        for (mark, count) in &report.marks {
            *self.marks.entry(*mark).or_default() += count;
        }
    }

    fn print(&self) {
        println!("{} seeds, {:.1} virtual hours", self.runs, self.hours);
        for (name, count) in &self.figures {
            println!("  {count:>10} {name}");
        }
        println!("  {:>10} ms longest recovery time", self.recovery_worst_ms);
        println!("actions:");
        for (name, count) in &self.actions {
            println!("  {count:>10} {name}");
        }
        println!("situations reached:");
        for (mark, count) in &self.marks {
            println!("  {count:>10} {}", mark.text());
        }
        let missed = Mark::ALL.iter().filter(|mark| !self.marks.contains_key(mark));
        let missed: Vec<&str> = missed.map(|mark| mark.text()).collect();
        if !missed.is_empty() {
            println!("situations never reached:");
            missed.iter().for_each(|text| println!("             {text}"));
        }
    }
}
