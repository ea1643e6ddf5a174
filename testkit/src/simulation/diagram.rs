//! Records a run, and writes it beside the program that ran it: as a page with a diagram, and as a
//! file for `kontiki-play`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::{env, fs, io, thread};

use parking_lot::{Mutex, MutexGuard};

use super::model::SharedModel;
use crate::sim::Simulator;
use crate::trace::recording::Actions;
use crate::trace::{Record, SavedRun, Sink};

/// The most records in a diagram. Later ones are dropped.
const RECORDS_MAX: usize = 200_000;

#[derive(Clone, Default)]
pub(super) struct Diagram(Arc<Mutex<Recorded>>);

#[derive(Default)]
struct Recorded {
    records: Vec<Record>,
    actions: Actions,
    model: SharedModel,
}

impl Diagram {
    /// Records the root from now on. The model names its commands.
    pub(super) fn record(&self, simulator: &mut Simulator, model: &SharedModel) {
        self.lock().model = model.clone();
        let diagram = self.clone();
        let sink = Sink::new(move |record| {
            let records = &mut diagram.lock().records;
            if records.len() < RECORDS_MAX {
                records.push(record);
            }
        });
        let actions = self.lock().actions.clone();
        simulator.record(sink, Some(actions));
    }

    /// Writes both files, with a failure at the end, and returns the path of the page. The files
    /// are named after the test and the seed.
    pub(super) fn write(&self, seed: u64, failure: Option<String>) -> io::Result<PathBuf> {
        let title = format!("{} seed {seed}", thread::current().name().unwrap_or("simulation"));
        let name = title.replace(|it: char| !it.is_ascii_alphanumeric() && it != '_', "-");
        let recorded = self.lock();
        let run = SavedRun {
            title,
            failure,
            actions: recorded.actions.to_vec(),
            commands: recorded.model.lock().commands(),
            records: recorded.records.clone(),
        };
        let dir = env::current_exe()?.with_file_name("kontiki-diagrams");
        let path = dir.join(format!("{name}.html"));
        fs::create_dir_all(&dir)?;
        fs::write(path.with_extension("json"), serde_json::to_vec(&run)?)?;
        fs::write(&path, run.diagram(BTreeMap::new())).map(|()| path)
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock()
    }
}

/// Returns the last lines of the report of a failure.
pub(super) fn describe(written: &io::Result<PathBuf>) -> String {
    match written {
        Ok(path) => format!(
            "diagram: {}\nto watch it, after `cargo install --locked --path play` in a clone of Kontiki: \
             kontiki-play open {:?}",
            path.display(),
            path.with_extension("json")
        ),
        Err(error) => format!("cannot write the diagram: {error}"),
    }
}
