//! Records a run, and draws it as a page beside the program that ran it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{env, fs, io, thread};

use crate::trace::diagram::{Drawing, page};
use crate::trace::{InvalidRecord, Line, Record, Sink};

/// The most records in a diagram. Later ones are dropped.
const RECORDS_MAX: usize = 200_000;

#[derive(Clone, Default)]
pub(super) struct Diagram(Arc<Mutex<Vec<Record>>>);

impl Diagram {
    pub(super) fn sink(&self) -> Sink {
        let diagram = self.clone();
        Sink::new(move |record| {
            let mut records = diagram.records();
            if records.len() < RECORDS_MAX {
                records.push(record);
            }
        })
    }

    /// Writes the page, with a failure at its end. The file is named after the test and the seed.
    pub(super) fn write(&self, seed: u64, failure: Option<String>) -> io::Result<PathBuf> {
        let lines = (1..).map(|number| Line { file: 0, number });
        let records: Vec<(Line, Record)> = lines.zip(self.records().iter().cloned()).collect();
        let violation = failure.zip(records.last()).map(|(what, (line, record))| InvalidRecord {
            rule: "simulation",
            what,
            line: *line,
            record: Box::new(record.clone()),
        });
        let title = format!("{} seed {seed}", thread::current().name().unwrap_or("simulation"));
        let (violation, names) = (violation.as_ref(), BTreeMap::new());
        let html = page(&Drawing { title: &title, records: &records, violation, names });
        let dir = env::current_exe()?.with_file_name("kontiki-diagrams");
        let name = title.replace(|it: char| !it.is_ascii_alphanumeric() && it != '_', "-");
        let path = dir.join(format!("{name}.html"));
        fs::create_dir_all(&dir)?;
        fs::write(&path, html).map(|()| path)
    }

    fn records(&self) -> MutexGuard<'_, Vec<Record>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the last line of the report of a failure.
pub(super) fn describe(written: &io::Result<PathBuf>) -> String {
    match written {
        Ok(path) => format!("diagram: {}", path.display()),
        Err(error) => format!("cannot write the diagram: {error}"),
    }
}
