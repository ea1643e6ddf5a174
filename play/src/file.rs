//! Reads a failure that the test kit has saved, or a trace with one record on each line.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use kontiki_testkit::trace::{Checker, Record, SavedRun, merge};

use crate::film::{Film, RECORDS_MAX, key};

pub const BYTES_MAX: usize = 64 << 20;
pub const TOO_LARGE: &str = "the file is larger than 64 MiB; pass a shorter trace";
/// The most faults, each of which the film keeps with all cut links.
const ACTIONS_MAX: usize = 20_000;
const NODES_MAX: usize = 16;

pub fn read(path: &Path) -> Result<Film, String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|it| it.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    let run = read.map_err(|error| error.to_string()).and_then(|_| parse(&bytes));
    run.map_err(|reason| format!("cannot open {}: {reason}", path.display()))
}

pub fn parse(bytes: &[u8]) -> Result<Film, String> {
    if bytes.len() > BYTES_MAX {
        return Err(TOO_LARGE.into());
    }
    let first_line = bytes.trim_ascii_start().split(|byte| *byte == b'\n').next();
    let first = serde_json::from_slice::<Record>(first_line.unwrap_or(b""));
    film_of(match first {
        Ok(_) => parse_trace(bytes)?,
        Err(_) => serde_json::from_slice(bytes).map_err(|error| {
            format!(
                "the file is neither a saved failure nor a trace ({error}); pass the .json file \
                 that the report of the failure names (a search on hosts saves none)"
            )
        })?,
    })
}

fn film_of(run: SavedRun) -> Result<Film, String> {
    if run.records.len() > RECORDS_MAX || run.actions.len() > ACTIONS_MAX {
        return Err(format!(
            "the file has over {RECORDS_MAX} records or {ACTIONS_MAX} faults; pass a shorter run"
        ));
    }
    let began = run.records.first().ok_or("the file has no records; run the test again")?.at;
    let ids: BTreeSet<u64> = run.records.iter().map(|record| record.node).collect();
    if ids.len() > NODES_MAX {
        return Err(format!("the trace has over {NODES_MAX} nodes; pass that of one group"));
    }
    let mut film = Film::new(ids);
    film.labels.extend(run.commands.iter().map(|(at, text)| (key(*at), text.clone())));
    let mut actions = run.actions.iter().peekable();
    for record in run.records.into_iter().map(Some).chain([None]) {
        let until = record.as_ref().map_or(u64::MAX, |record| record.at);
        // An action precedes its effects, but not the start of the first nodes.
        while let Some((at, text)) = actions.next_if(|(at, _)| *at <= until && until > began) {
            film.advance(at.saturating_sub(began));
            film.on_action(&text.parse().map_err(|reason| format!("invalid fault: {reason}"))?);
        }
        if let Some(record) = record {
            film.advance(record.at.saturating_sub(began));
            film.on_record(record);
        }
    }
    film.finish(run.title, run.failure);
    Ok(film)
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
