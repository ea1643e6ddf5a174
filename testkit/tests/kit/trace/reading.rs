//! Reading and merging of traces, including those of killed processes.

use std::io::Cursor;

use kontiki_testkit::trace::{Line, Record, RecordKind, VERSION, merge, to_lines};

use crate::trace::builder::{TraceBuilder, empty};

fn read(files: &[String]) -> Result<(Vec<(Line, Record)>, usize), String> {
    let mut merged = merge(files.iter().map(|text| Cursor::new(text.clone())));
    let mut records = Vec::new();
    for record in merged.by_ref() {
        records.push(record.map_err(|error| error.to_string())?);
    }
    Ok((records, merged.cut_off()))
}

#[test]
fn traces_round_trip_through_text() {
    let trace = TraceBuilder::committed();
    let text = to_lines(trace.records());
    assert_eq!(text.lines().count(), trace.records().len());
    let (records, cut_off) = read(&[text]).expect("the trace is complete");
    let records: Vec<Record> = records.into_iter().map(|(_, record)| record).collect();
    assert_eq!((records.as_slice(), cut_off), (trace.records(), 0));
}

/// The format must stay compatible, because old traces are still read.
#[test]
fn the_format_does_not_change() {
    let line = "{\"node\":1,\"run\":7,\"at\":1500,\"what\":{\"persist\":{\"ticket\":4,\
        \"entries\":[[9,3,77]],\"hard_state\":{\"term\":3,\"vote\":2,\"commit\":8}}}}\n\
        {\"node\":1,\"run\":7,\"at\":1501,\"what\":{\"send\":{\"to\":2,\"term\":3,\"says\":\
        {\"vote\":{\"last\":[2,9]}}}}}\n";
    let (records, _) = read(&[line.to_owned()]).expect("the trace is valid");
    assert_eq!(to_lines(records.iter().map(|(_, record)| record)), line);
}

#[test]
fn merges_files_by_time_and_keeps_their_order() {
    let trace = TraceBuilder::committed();
    let of = |node: u64| to_lines(trace.records().iter().filter(|record| record.node == node));
    let (records, _) = read(&[of(1), of(2), of(3)]).expect("the traces are complete");
    let merged: Vec<&Record> = records.iter().map(|(_, record)| record).collect();
    assert_eq!(merged, trace.records().iter().collect::<Vec<_>>());
    assert_eq!(records[1].0, Line { file: 1, number: 1 });

    let back_in_time = of(2).lines().rev().map(|line| format!("{line}\n")).collect::<String>();
    let (records, _) = read(&[of(1), back_in_time.clone()]).expect("the traces are complete");
    let of_two = records.iter().filter(|(line, _)| line.file == 1).map(|(_, record)| record);
    assert_eq!(to_lines(of_two), back_in_time);
}

#[test]
fn skips_an_incomplete_line_at_the_end_of_a_run() {
    let trace = TraceBuilder::led();
    let whole = to_lines(trace.records());
    let cut = format!("{whole}{{\"node\":2,\"ru");
    let (records, cut_off) =
        read(std::slice::from_ref(&cut)).expect("an incomplete last line is skipped");
    assert_eq!((records.len(), cut_off), (trace.records().len(), 1));

    let mut next = TraceBuilder::default();
    next.start(2, empty());
    let (records, cut_off) =
        read(&[format!("{cut}\n{}", to_lines(next.records()))]).expect("a new run follows");
    assert_eq!((records.len(), cut_off), (trace.records().len() + 1, 1));

    let wrong = format!("{cut}\n{whole}");
    // The first line of `whole` is a start record, so skip it.
    let (first, rest) = wrong.split_at(cut.len() + 1);
    let rest: String = rest.lines().skip(4).map(|line| format!("{line}\n")).collect();
    let error = read(&[format!("{first}{rest}")]).expect_err("lines are missing");
    assert!(error.contains(&format!("line {} of file 1", trace.records().len() + 1)), "{error}");
}

#[test]
fn rejects_an_unknown_version() {
    let mut trace = TraceBuilder::default();
    let start = kontiki_testkit::trace::Start { version: VERSION + 1, ..empty() };
    trace.put(1, RecordKind::Start(Box::new(start)));
    let error = read(&[to_lines(trace.records())]).expect_err("the version is unknown");
    assert!(error.contains("unsupported trace version 2, expected 1"), "{error}");
}
