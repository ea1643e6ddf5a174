//! Reads a failure that the test kit has saved, or a trace with one record on each line.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use kontiki_testkit::trace::{Checker, SavedRun, merge};

use crate::film::{Film, RECORDS_MAX};

pub const BYTES_MAX: usize = 64 << 20;
pub const TOO_LARGE: &str = "the file is larger than 64 MiB; pass a shorter trace";
/// The most faults, each of which the film keeps with all cut links.
const ACTIONS_MAX: usize = 20_000;

pub fn read(path: &Path) -> Result<SavedRun, String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|it| it.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    let run = read.map_err(|error| error.to_string()).and_then(|_| parse(&bytes));
    run.map_err(|reason| format!("cannot open {}: {reason}", path.display()))
}

/// Returns a run of which a film can be made.
pub fn parse(bytes: &[u8]) -> Result<SavedRun, String> {
    if bytes.len() > BYTES_MAX {
        return Err(TOO_LARGE.into());
    }
    let first_line = bytes.trim_ascii_start().split(|byte| *byte == b'\n').next();
    let first = serde_json::from_slice::<kontiki_testkit::trace::Record>(first_line.unwrap_or(b""));
    let run = match first {
        Ok(_) => parse_trace(bytes)?,
        Err(_) => serde_json::from_slice(bytes).map_err(|error| {
            format!(
                "the file is neither a saved failure nor a trace ({error}); pass the .json file \
                 that the report of the failure names"
            )
        })?,
    };
    if run.records.is_empty() {
        return Err("the file has no records; run the test again".into());
    }
    if run.records.len() > RECORDS_MAX || run.actions.len() > ACTIONS_MAX {
        return Err(format!(
            "the file has over {RECORDS_MAX} records or {ACTIONS_MAX} faults; pass a shorter run"
        ));
    }
    Film::of(&run).map(|_| run)
}

/// Reads the traces of some nodes, one after the other, up to the first violated rule.
fn parse_trace(bytes: &[u8]) -> Result<SavedRun, String> {
    let records: Result<Vec<_>, _> = merge([bytes]).take(RECORDS_MAX + 1).collect();
    let mut records = records.map_err(|error| {
        format!("line {} is not a trace record: {}", error.line.number, error.reason)
    })?;
    records.sort_by_key(|(_, record)| record.at);
    let mut run = SavedRun::default();
    run.title = "Trace".into();
    let mut checker = Checker::new();
    for (line, record) in records {
        run.failure = checker.observe(line, &record).err().map(|error| error.to_string());
        run.records.push(record);
        if run.failure.is_some() {
            break;
        }
    }
    Ok(run)
}
