//! The command `replay` repeats a run of the simulator and prints its events.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc;

use clap::Args;
use kontiki_testkit::sim::{self, Faults, Plan, Report, Violation};
use kontiki_testkit::trace::diagram::{Drawing, page};
use kontiki_testkit::trace::{self, Line, Record, Sink, to_lines};

use super::run::plan_of;

/// Repeats a simulated run and prints its timeline: faults, role changes and violations.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Seed of the run.
    #[arg(required_unless_present = "plan")]
    seed: Option<u64>,
    /// Kinds of faults, as passed to `run`.
    #[arg(long, value_parser = Faults::named)]
    faults: Option<Faults>,
    /// Number of nodes, as passed to `run`.
    #[arg(long, value_parser = super::run::nodes())]
    nodes: Option<u64>,
    /// Read the plan from this file instead of generating it from a seed.
    #[arg(long)]
    plan: Option<PathBuf>,
    /// Also draw the run as an HTML page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Also write a trace of every step, for `check` and `diagram`.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Also print the plan.
    #[arg(long)]
    show_plan: bool,
}

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    let plan = read_plan(arguments)?;
    if arguments.show_plan {
        println!("{plan}");
    }
    let (result, timeline, records) = replay(arguments, &plan);
    timeline.iter().for_each(|line| println!("{line}"));
    write_files(arguments, &plan, &result, &records)?;
    match result {
        Ok(report) => {
            println!(
                "no rule is violated: {} entries committed, {} commands and {} reads answered; {}; \
                 digest {:x}",
                report.committed,
                report.answered,
                report.reads,
                report.client_summary,
                report.digest
            );
            Ok(ExitCode::SUCCESS)
        }
        Err(violation) => {
            println!("rule violated {violation}");
            Ok(ExitCode::FAILURE)
        }
    }
}

type Replayed = Result<Report, Violation>;

fn replay(arguments: &Arguments, plan: &Plan) -> (Replayed, Vec<String>, Vec<(Line, Record)>) {
    if arguments.html.is_none() && arguments.trace.is_none() {
        let (result, timeline) = sim::run_with_timeline(plan);
        return (result, timeline, Vec::new());
    }
    let (sender, records) = mpsc::channel();
    let sink = Sink::new(move |record| drop(sender.send(record)));
    let (result, timeline) = sim::run_recorded(plan, sink);
    let lines = (1..).map(|number| Line { file: 0, number });
    (result, timeline, lines.zip(records.try_iter()).collect())
}

fn write_files(
    arguments: &Arguments,
    plan: &Plan,
    result: &Replayed,
    records: &[(Line, Record)],
) -> Result<(), String> {
    let write = |path: &Path, text: String| {
        fs::write(path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))
    };
    if let Some(path) = &arguments.trace {
        write(path, to_lines(records.iter().map(|(_, record)| record)))?;
    }
    let Some(path) = &arguments.html else { return Ok(()) };
    // Oracles check each step as it happens, so a violation belongs to the last record.
    let violation = result.as_ref().err().zip(records.last());
    let violation = violation.map(|(found, (line, record))| trace::InvalidRecord {
        rule: "oracle",
        what: found.to_string(),
        line: *line,
        record: Box::new(record.clone()),
    });
    let title = format!("seed {}", plan.seed);
    let names = BTreeMap::new();
    write(path, page(&Drawing { title: &title, records, violation: violation.as_ref(), names }))
}

fn read_plan(arguments: &Arguments) -> Result<Plan, String> {
    if let Some(path) = &arguments.plan {
        let text = fs::read_to_string(path);
        let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        return text.parse();
    }
    let seed = arguments.seed.ok_or("a seed or a plan is required")?;
    Ok(plan_of(seed, arguments.faults.as_ref(), arguments.nodes))
}
