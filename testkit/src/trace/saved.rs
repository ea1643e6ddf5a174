//! A simulated run in one file of JSON, which `kontiki-play open` shows.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::diagram::{Drawing, page};
use super::{InvalidRecord, Line, Position, Record};

/// The trace of a simulated run, with the faults and the commands that records do not contain.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SavedRun {
    /// The name of the test, and its seed.
    pub title: String,
    /// The explanation of the failure with which the run has ended.
    pub failure: Option<String>,
    /// The faults and repairs, each with its time in nanoseconds, as the text of an
    /// [`Action`](crate::sim::Action).
    pub actions: Vec<(u64, String)>,
    /// The commands in the log, each with the position of its entry.
    pub commands: Vec<(Position, String)>,
    /// The records of all nodes, in the order of their time.
    pub records: Vec<Record>,
}

impl SavedRun {
    /// Returns the page of HTML with the space-time diagram, which shows the failure at its end.
    /// Nodes without a name in `names` are shown by number.
    pub fn diagram(&self, names: BTreeMap<u64, String>) -> String {
        let lines = (1..).map(|number| Line { file: 0, number });
        let records: Vec<(Line, Record)> = lines.zip(self.records.iter().cloned()).collect();
        let violation =
            self.failure.clone().zip(records.last()).map(|(what, (line, record))| InvalidRecord {
                rule: "simulation",
                what,
                line: *line,
                record: Box::new(record.clone()),
            });
        let violation = violation.as_ref();
        page(&Drawing { title: &self.title, records: &records, violation, names })
    }
}
