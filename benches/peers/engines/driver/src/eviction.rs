//! Keeps the files of the databases out of the page cache, as if they were much larger than the memory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};

use crate::Error;

/// The time between two evictions. A node reads only a small share of its rows meanwhile.
const PAUSE: Duration = Duration::from_millis(100);

/// Evicts repeatedly, until this is dropped.
pub struct Eviction {
    _running: Sender<()>,
}

impl Eviction {
    /// Evicts the databases below `dir`. Fails if there are none, because the rows would then be cached.
    pub fn start(dir: &Path) -> Result<Self, Error> {
        let files = databases(dir)?;
        if files.is_empty() {
            return Err(format!("cannot find a database in {}", dir.display()).into());
        }
        evict(&files);
        let dir = dir.to_owned();
        let (running, stopped) = channel();
        thread::spawn(move || {
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                // Ignore the error: a node has removed a file, or the run has ended.
                evict(&databases(&dir).unwrap_or_default());
            }
        });
        Ok(Self { _running: running })
    }
}

fn evict(files: &[PathBuf]) {
    // A file that cannot be opened has been removed by a compaction.
    for file in files.iter().filter_map(|path| File::open(path).ok()) {
        fadvise(file, 0, None, Advice::DontNeed).expect("it is a regular file");
    }
}

/// Returns the files that hold rows: Kontiki's `tables.db`, and Pebble's sorted tables.
fn databases(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(databases(&path)?);
        } else if path.ends_with("tables.db") || path.extension().is_some_and(|end| end == "sst") {
            files.push(path);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_databases_are_evicted_and_one_must_exist() {
        let dir = tempfile::tempdir().expect("a directory");
        let rows = dir.path().join("1/rows");
        fs::create_dir_all(&rows).expect("created");
        fs::write(rows.join("000001.log"), "").expect("written");
        assert!(Eviction::start(dir.path()).is_err());

        let expected = [rows.join("000002.sst"), dir.path().join("1/tables.db")];
        expected.iter().for_each(|path| fs::write(path, "").expect("written"));
        let mut found = databases(dir.path()).expect("readable");
        found.sort();
        assert_eq!(found, expected);
        assert!(Eviction::start(dir.path()).is_ok());
    }
}
