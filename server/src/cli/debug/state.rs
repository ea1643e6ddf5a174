//! Prints the saved states of a node, or those in a backup.

use std::io::{self, Read, Write};

use kontiki::internal::{Files, StateSink, list_state};
use kontiki::{GroupId, Index};
use serde_json::json;

use super::{Selection, json, line_start, store};
use crate::cli::Failure;
use crate::cli::failure::{print_error, print_warning};

/// Prints the lines of one group.
struct Printer<'a> {
    /// The fields with which each line begins.
    line_start: String,
    output: &'a mut dyn Write,
}

pub(super) fn print(selection: &Selection, output: &mut dyn Write) -> Result<(), Failure> {
    let path = &selection.path;
    if store::owns(path) {
        return Err(Failure::new(
            "the files of the store can be read only by their node; pass a backup from: kontiki snapshot save",
        ));
    }
    if store::is_backup(path) {
        return store::print_backup(path, output);
    }
    let (files, groups) = selection.open()?;
    if let [group] = groups[..] {
        return print_group(&files, group, output);
    }
    let mut failures = 0;
    for group in groups {
        if let Err(failure) = print_group(&files, group, output) {
            output.flush().map_err(Failure::new)?;
            print_error(format!("group {}: {failure}", group.0));
            failures += 1;
        }
    }
    match failures {
        0 => Ok(()),
        _ => Err(Failure::new(format!("{failures} of the groups were not printed"))),
    }
}

fn print_group(files: &Files, group: GroupId, output: &mut dyn Write) -> Result<(), Failure> {
    const ADVICE: &str = "use kontiki::replay, or take a backup";
    let retained = files.group(group).map_err(Failure::new)?;
    let last = retained.log.last_index();
    let Some((index, mut snapshot)) = files.newest_state(group).map_err(Failure::new)? else {
        return Err(Failure::new(if retained.log.base().index == Index::ZERO {
            format!("the node has saved no state yet; for the present one, {ADVICE}")
        } else {
            "the saved state is missing; read the directory of another node, or a backup".to_owned()
        }));
    };
    let line_start = format!(r#"{}"index":{index}"#, line_start(files, group));
    list_state(&mut snapshot, &mut Printer { line_start, output })
        .map_err(|error| Failure::new(format!("cannot print the state: {error}")))?;
    if let Some(damage) = &retained.damage {
        print_warning(format!("the log after this state is damaged: {damage}"));
    } else if index < last {
        print_warning(format!(
            "the state of group {} lacks the entries {} to {last}; for the present state, {ADVICE}",
            group.0,
            index.next()
        ));
    }
    Ok(())
}

impl StateSink for Printer<'_> {
    fn state(&mut self, clock_ms: u64, state: &mut dyn Read) -> io::Result<()> {
        write!(self.output, r#"{},"time":{},"state":"#, self.line_start, json::of_time(clock_ms))?;
        json::transcode(state, self.output)?;
        self.output.write_all(b"}\n")
    }

    fn row(&mut self, table: &str, mut key: &[u8], mut value: &[u8]) -> io::Result<()> {
        write!(self.output, r#"{},"table":{},"key":"#, self.line_start, json!(table))?;
        json::transcode(&mut key, self.output)?;
        self.output.write_all(br#","value":"#)?;
        json::transcode(&mut value, self.output)?;
        self.output.write_all(b"}\n")
    }
}
