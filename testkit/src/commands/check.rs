//! The command `check` checks traces against the rules of the protocol (see
//! [`kontiki_testkit::trace`]).

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use kontiki_testkit::trace::{Checker, Line, merge};

/// Checks traces of `kontiki serve --trace` or of a simulation. Exit codes: 0 if no rule is
/// violated, 1 if a rule is violated, 2 if a trace cannot be read.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Traces of one group, either one file per node or a common file.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

const UNREADABLE: u8 = 2;

/// The error for empty traces, which would pass any check.
pub(super) const NOTHING: &str =
    "the files contain no records; write a trace with `kontiki serve --trace FILE`";

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let name = |line: Line| arguments.files[line.file].display();
    let files = match open(&arguments.files) {
        Ok(files) => files,
        Err(reason) => {
            eprintln!("{reason}");
            return ExitCode::from(UNREADABLE);
        }
    };
    let (mut checker, mut records) = (Checker::new(), merge(files));
    let mut is_empty = true;
    for record in records.by_ref() {
        is_empty = false;
        let (line, record) = match record {
            Ok(record) => record,
            Err(error) => {
                let line = error.line;
                eprintln!("{}:{}: {}", name(line), line.number, error.reason);
                return ExitCode::from(UNREADABLE);
            }
        };
        if let Err(violation) = checker.observe(line, &record) {
            let text = serde_json::to_string(&violation.record).unwrap_or_default();
            let (at, figures) = (name(line), checker.figures());
            print(&format!(
                "{at}:{}: {violation}\n{text}\n\nstatistics up to this record:\n{figures}",
                line.number
            ));
            return ExitCode::FAILURE;
        }
    }
    if is_empty {
        eprintln!("{NOTHING}");
        return ExitCode::from(UNREADABLE);
    }
    let cut_off = match records.cut_off() {
        0 => String::new(),
        lines => format!("skipped {lines} incomplete lines of killed processes\n"),
    };
    print(&format!("{}\n{cut_off}no rule is violated", checker.figures()));
    ExitCode::SUCCESS
}

/// Prints to standard output and ignores errors, so that a closed pipe does not change the exit
/// code.
fn print(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
}

pub(super) fn open(paths: &[PathBuf]) -> Result<Vec<BufReader<File>>, String> {
    let open = |path: &PathBuf| match File::open(path) {
        Ok(file) => Ok(BufReader::new(file)),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    };
    paths.iter().map(open).collect()
}
