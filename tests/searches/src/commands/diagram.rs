//! The command `diagram` draws a trace as an HTML page (see [`kontiki_testkit::trace::diagram`]).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use kontiki_testkit::trace::diagram::{Drawing, page};
use kontiki_testkit::trace::{Checker, Line, Record};

use super::check::{NOTHING, locate, open};

/// Nodes with a larger ID are shown by the name of their file.
const NUMBER_MAX: u64 = 9_999;

/// Draws traces as an HTML page. Each node has a lane, messages are arrows, and colours show terms.
/// The page also shows the first violated rule.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Traces of one group, either one file per node or a common file.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// HTML file to write.
    #[arg(short, long, value_name = "HTML")]
    out: PathBuf,
}

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    let records: Result<Vec<(Line, Record)>, _> = open(&arguments.files)?.collect();
    let records = records.map_err(|error| locate(&arguments.files, &error))?;
    if records.is_empty() {
        return Err(NOTHING.to_owned());
    }
    let mut checker = Checker::new();
    let violation = records.iter().find_map(|(line, record)| checker.observe(*line, record).err());
    let names: Vec<String> = arguments.files.iter().map(|path| name(path)).collect();
    let drawing = Drawing {
        title: &names.join(", "),
        records: &records,
        violation: violation.as_ref(),
        names: nodes(&records, &names),
    };
    std::fs::write(&arguments.out, page(&drawing))
        .map_err(|error| format!("cannot write {}: {error}", arguments.out.display()))?;
    let violation = violation.map_or(String::new(), |found| format!("\n{found}"));
    println!("{} records in {}{violation}", records.len(), arguments.out.display());
    Ok(ExitCode::SUCCESS)
}

/// Returns names for nodes with long IDs, taken from the file that contains only that node.
fn nodes(records: &[(Line, Record)], names: &[String]) -> BTreeMap<u64, String> {
    let mut files: BTreeMap<usize, BTreeSet<u64>> = BTreeMap::new();
    for (line, record) in records {
        files.entry(line.file).or_default().insert(record.node);
    }
    let alone = files.into_iter().filter(|(_, nodes)| nodes.len() == 1);
    let pairs = alone.flat_map(|(file, nodes)| nodes.into_iter().map(move |node| (node, file)));
    let long = pairs.filter(|(node, _)| *node > NUMBER_MAX);
    long.map(|(node, file)| (node, names[file].clone())).collect()
}

fn name(path: &Path) -> String {
    path.file_stem().map_or_else(String::new, |stem| stem.to_string_lossy().into_owned())
}
