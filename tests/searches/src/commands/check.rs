//! The command `check` checks traces against the rules of the protocol (see
//! [`kontiki_testkit::trace`]).

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use kontiki_testkit::trace::{Checker, Merged, Unreadable, merge};

/// Checks traces of `kontiki serve --trace` or of a simulation. Exit codes: 0 if no rule is
/// violated, 1 if a rule is violated, 2 if a trace cannot be read.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Traces of one group, either one file per node or a common file.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// The error for empty traces, which would pass any check.
pub(super) const NOTHING: &str =
    "the files contain no records; write a trace with `kontiki serve --trace FILE`";

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    let files = &arguments.files;
    let (mut checker, mut records) = (Checker::new(), open(files)?);
    for record in records.by_ref() {
        let (line, record) = record.map_err(|error| locate(files, &error))?;
        if let Err(violation) = checker.observe(line, &record) {
            let text = serde_json::to_string(&violation.record).unwrap_or_default();
            let (at, figures) = (files[line.file].display(), checker.figures());
            print(&format!(
                "{at}:{}: {violation}\n{text}\n\nstatistics up to this record:\n{figures}",
                line.number
            ));
            return Ok(ExitCode::FAILURE);
        }
    }
    if checker.figures().records == 0 {
        return Err(NOTHING.to_owned());
    }
    let cut_off = match records.cut_off() {
        0 => String::new(),
        lines => format!("skipped {lines} incomplete lines of killed processes\n"),
    };
    print(&format!("{}\n{cut_off}no rule is violated", checker.figures()));
    Ok(ExitCode::SUCCESS)
}

/// Prints to standard output and ignores errors, so that a closed pipe does not change the exit
/// code.
fn print(text: &str) {
    let _ = writeln!(io::stdout(), "{text}");
}

pub(super) fn open(paths: &[PathBuf]) -> Result<Merged<BufReader<File>>, String> {
    let open = |path: &PathBuf| match File::open(path) {
        Ok(file) => Ok(BufReader::new(file)),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    };
    paths.iter().map(open).collect::<Result<Vec<_>, _>>().map(merge)
}

/// Formats an error with the name of its file.
pub(super) fn locate(paths: &[PathBuf], error: &Unreadable) -> String {
    format!("{}:{}: {}", paths[error.line.file].display(), error.line.number, error.reason)
}
