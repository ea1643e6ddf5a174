//! The command-line interface of the torture test.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};

use kontiki_server::cli::{Failure, block_on, print};

use super::schedule::Kind;
use super::{Length, Options, run as torture};

/// More clients find nothing more, and their histories take long to check.
const CLIENTS_MAX: usize = 32;
const SNAPSHOT_COUNT_MIN: u64 = 10;

#[derive(Args)]
#[command(
    after_help = "The seed determines the faults and their order, but not their effects on real \
    processes.\nExit codes: 0 no violation found, 1 a violation was found or the test could not run, \
    2 invalid arguments"
)]
pub(crate) struct TortureArgs {
    /// Seed for the faults and their order [default: random, printed at the start]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Duration in seconds, or with a unit: 90s, 5m, 1h [default: 60s]
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "cycles")]
    duration: Option<Duration>,
    /// Number of cycles of kill -9 and restart; no other faults unless --faults names them
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    cycles: Option<u64>,
    /// Number of nodes: 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = nodes)]
    nodes: usize,
    /// Faults to inject [default: all, or only kill with --cycles]
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',', value_enum)]
    faults: Vec<Kind>,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clients)]
    clients: usize,
    /// Applied entries between two snapshots of a node
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = snapshot_count)]
    snapshot_count: u64,
    /// Directory for the data of the nodes; must be new or empty [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Save the requests and responses in this directory as JSON, for another checker
    #[arg(long, value_name = "DIR")]
    histories: Option<PathBuf>,
    /// Keep data and logs even if no violation is found
    #[arg(long)]
    keep: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: TortureArgs) -> Result<ExitCode, Failure> {
    let kinds = kinds(&args)?;
    let (json, keep) = (args.json, args.keep);
    let dir = Dir::make(args.dir)?;
    if let Some(path) = &args.histories {
        let refuse = |reason| Failure::usage(format!("--histories: {}: {reason}", path.display()));
        if !keep && std::path::absolute(path).is_ok_and(|it| it.starts_with(&dir.path)) {
            return Err(refuse("it would be deleted with --dir; pass --keep".to_owned()));
        }
        std::fs::create_dir_all(path).map_err(|error| refuse(error.to_string()))?;
    }
    let options = Options {
        seed: args.seed.unwrap_or_else(|| rand::random_range(0..1_000_000)),
        length: match args.cycles {
            Some(count) => Length::Kills(count),
            None => Length::Time(args.duration.unwrap_or(Duration::from_secs(60))),
        },
        nodes: args.nodes,
        clients: args.clients,
        kinds,
        snapshot_count: args.snapshot_count,
        dir: dir.path.clone(),
        histories: args.histories,
    };
    let outcome = block_on(torture(&options))?;
    let has_passed = outcome.as_ref().is_ok_and(|report| report.has_passed());
    let place = dir.end(keep || !has_passed)?;
    let report = outcome.map_err(|failure| Failure::new(format!("{failure}; see {place}")))?;
    let text = if json { format!("{:#}\n", report.json()) } else { report.table() };
    print(text.as_bytes())?;
    if has_passed {
        return Ok(ExitCode::SUCCESS);
    }
    Err(Failure::new(format!("{}\ndata and logs of the nodes are in {place}", report.complaint())))
}

/// Returns the selected faults without duplicates. Their order does not depend on the command line.
fn kinds(args: &TortureArgs) -> Result<Vec<Kind>, Failure> {
    let mut kinds = match (args.faults.is_empty(), args.cycles) {
        (false, _) => args.faults.clone(),
        (true, Some(_)) => vec![Kind::Kill],
        (true, None) => Kind::value_variants().to_vec(),
    };
    kinds.sort_unstable();
    kinds.dedup();
    if args.cycles.is_some() && !kinds.contains(&Kind::Kill) {
        return Err(Failure::usage("--cycles needs the fault kill; add it to --faults"));
    }
    Ok(kinds)
}

/// The directory of the nodes. It is emptied or deleted at the end unless it must be kept.
struct Dir {
    path: PathBuf,
    temporary: Option<tempfile::TempDir>,
}

impl Dir {
    fn make(requested: Option<PathBuf>) -> Result<Self, Failure> {
        let failed = |error| Failure::new(format!("cannot create the data directory: {error}"));
        let Some(path) = requested else {
            let dir = tempfile::Builder::new().prefix("kontiki-torture-").tempdir();
            let dir = dir.map_err(failed)?;
            return Ok(Self { path: dir.path().to_owned(), temporary: Some(dir) });
        };
        std::fs::create_dir_all(&path).map_err(failed)?;
        let path = std::path::absolute(&path).map_err(failed)?;
        let is_empty = std::fs::read_dir(&path).map_err(failed)?.next().is_none();
        if !is_empty {
            let reason = "is not empty; give a new directory";
            return Err(Failure::usage(format!("--dir: {} {reason}", path.display())));
        }
        Ok(Self { path, temporary: None })
    }

    /// Deletes or keeps the data. Returns the path.
    fn end(self, keep: bool) -> Result<String, Failure> {
        let place = self.path.display().to_string();
        match (self.temporary, keep) {
            (Some(dir), true) => {
                let _ = dir.keep();
            }
            (Some(dir), false) => drop(dir),
            (None, true) => {}
            // Delete the contents, but keep the directory of the user.
            (None, false) => {
                let entries = std::fs::read_dir(&self.path).map_err(Failure::new)?;
                for entry in entries.flatten() {
                    let path = entry.path();
                    let removed = if path.is_dir() {
                        std::fs::remove_dir_all(&path)
                    } else {
                        std::fs::remove_file(&path)
                    };
                    removed
                        .map_err(|error| Failure::new(format!("{}: {error}", path.display())))?;
                }
            }
        }
        Ok(place)
    }
}

/// Parses a duration in seconds or with a unit.
fn time(text: &str) -> Result<Duration, String> {
    let (number, unit) = match text.char_indices().last() {
        Some((at, 's')) => (&text[..at], 1.0),
        Some((at, 'm')) => (&text[..at], 60.0),
        Some((at, 'h')) => (&text[..at], 3600.0),
        _ => (text, 1.0),
    };
    let seconds = number.parse().ok().map(|number: f64| number * unit);
    match seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()) {
        Some(time) if !time.is_zero() => Ok(time),
        _ => Err("give a time above zero, as 90s, 5m or 1h".to_owned()),
    }
}

fn nodes(text: &str) -> Result<usize, String> {
    match text {
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("give 3 or 5: the cluster must survive the loss of a node".to_owned()),
    }
}

fn clients(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(count @ 1..=CLIENTS_MAX) => Ok(count),
        _ => Err(format!("give a number from 1 to {CLIENTS_MAX}")),
    }
}

fn snapshot_count(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(count) if count >= SNAPSHOT_COUNT_MIN => Ok(count),
        _ => Err(format!("give a number from {SNAPSHOT_COUNT_MIN} on")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_in_seconds_or_has_a_unit() {
        let table = [("90s", 90.0), ("5m", 300.0), ("0.5h", 1800.0), ("7", 7.0)];
        for (text, seconds) in table {
            assert_eq!(time(text), Ok(Duration::from_secs_f64(seconds)), "{text}");
        }
        for text in ["0s", "-1s", "s", "", "soon", "1d", "5m3s"] {
            assert!(time(text).is_err(), "{text}");
        }
    }
}
