//! The traces that the nodes write, and their check against the rules of Raft.
//!
//! Traces grow fast. When they have reached their limit, nodes start without tracing; the checker
//! accepts gaps.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use kontiki_testkit::trace::{Checker, Figures, merge};

const BYTES_MAX: u64 = 1 << 30;
const EXTENSION: &str = "trace";

/// The directory of the traces.
#[derive(Clone, Debug)]
pub(crate) struct Traces {
    dir: PathBuf,
    /// The id of each node that was restored from a copy, and the time in nanoseconds since 1970.
    restores: Vec<(u64, u128)>,
}

impl Traces {
    pub(crate) fn new(dir: PathBuf) -> Self {
        Self { dir, restores: Vec::new() }
    }

    /// Notes that the next start of this node is on an old copy of its directory.
    pub(crate) fn note_restore(&mut self, node: u64) {
        self.restores.push((node, UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()));
    }

    /// Returns the trace file for a node, or `None` if the limit is reached. The node appends to
    /// it.
    pub(crate) fn file_of(&self, name: &str) -> Option<PathBuf> {
        (!self.are_full()).then(|| self.dir.join(name).with_extension(EXTENSION))
    }

    /// Returns `true` if the traces have reached their size limit.
    pub(crate) fn are_full(&self) -> bool {
        let lengths = self.files().unwrap_or_default().into_iter().map(|path| length(&path));
        lengths.sum::<u64>() >= BYTES_MAX
    }

    /// Checks all traces. Returns their statistics, or the first violation.
    pub(crate) fn check(&self) -> Result<Figures, String> {
        let paths = self.files().map_err(|error| error.to_string())?;
        let files = paths.iter().map(|path| File::open(path).map(BufReader::new));
        let files: Vec<_> = files.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        let (mut checker, at) = (Checker::new(), |file: usize| paths[file].display());
        let mut restores = self.restores.iter().peekable();
        for record in merge(files) {
            let (line, record) = record
                .map_err(|it| format!("{}:{}: {}", at(it.line.file), it.line.number, it.reason))?;
            while let Some((node, _)) = restores.next_if(|(_, at)| *at <= record.at.into()) {
                checker.expect_restore(*node);
            }
            if let Err(violation) = checker.observe(line, &record) {
                return Err(format!("{}:{}: {violation}", at(line.file), line.number));
            }
        }
        Ok(checker.figures())
    }

    fn files(&self) -> std::io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                files.push(path);
            }
        }
        files.sort();
        Ok(files)
    }
}

fn length(path: &Path) -> u64 {
    std::fs::metadata(path).map_or(0, |metadata| metadata.len())
}
