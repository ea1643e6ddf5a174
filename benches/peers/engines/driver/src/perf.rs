//! Attaches `perf` to the nodes during a measurement, for a profile or for counts of events.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::Error;
use crate::process::Process;

/// The job of `perf`.
#[derive(Clone, Copy)]
pub enum Perf<'a> {
    /// Runs with these arguments.
    Custom(&'a str),
    /// Counts these events, which are separated by commas.
    Count(&'a str),
}

/// The number of times that an event has occurred for each call.
#[derive(Clone, Debug, PartialEq)]
pub struct Count {
    pub event: String,
    pub per_call: f64,
}

/// A `perf` that is running.
pub struct Attached {
    process: Process,
    time: Duration,
    counts: NamedTempFile,
}

impl Perf<'_> {
    /// Starts to watch these processes for this time.
    pub fn attach(self, processes: &[u32], time: Duration) -> Result<Attached, Error> {
        let counts = NamedTempFile::new()?;
        let mut command = Command::new("perf");
        match self {
            Self::Custom(arguments) => command.args(arguments.split_whitespace()),
            Self::Count(events) => {
                command.args(["stat", "-x;", "-e", events, "-o"]).arg(counts.path())
            }
        };
        let ids: Vec<_> = processes.iter().map(u32::to_string).collect();
        command.args(["-p", &ids.join(","), "--", "sleep", &time.as_secs_f64().to_string()]);
        let process = Process::start(command.stdin(Stdio::null()).stdout(std::io::stderr()))?;
        Ok(Attached { process, time, counts })
    }
}

impl Attached {
    /// Waits for the end, and returns the counts, if there are any.
    pub fn finish(self, calls_per_second: f64) -> Result<Vec<Count>, Error> {
        if !self.process.wait()?.success() {
            return Err("perf failed; check the value of --perf or --count".into());
        }
        parse(&fs::read_to_string(&self.counts)?, calls_per_second * self.time.as_secs_f64())
    }
}

/// Reads the lines of `perf stat`, whose fields begin with the count, its unit and the event.
fn parse(output: &str, calls: f64) -> Result<Vec<Count>, Error> {
    let mut counts = Vec::new();
    for line in output.lines() {
        let [total, _, event, ..] = line.split(';').collect::<Vec<_>>()[..] else { continue };
        let unknown = |_| format!("the count of {event} is {total}; remove it from --count");
        let total: f64 = total.parse().map_err(unknown)?;
        counts.push(Count { event: event.into(), per_call: total / calls });
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_divided_by_the_calls_and_a_missing_one_is_no_zero() {
        let counts = parse("# started\n\n30;;context-switches;1043;100.00;;\n", 120.0);
        let switches = Count { event: "context-switches".into(), per_call: 0.25 };
        assert_eq!(counts.expect("complete"), [switches]);
        let missing = parse("<not supported>;;instructions;0;100.00;;\n", 120.0);
        assert_eq!(
            missing.expect_err("no counter").to_string(),
            "the count of instructions is <not supported>; remove it from --count"
        );
    }
}
