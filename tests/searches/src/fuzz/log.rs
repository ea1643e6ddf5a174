//! Creates logs for the targets that damage files.

use std::path::PathBuf;

use kontiki_core::Entry;
use kontiki_storage::inspect_on;
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

use super::{Input, follower};
use kontiki_testkit::conformance::log_store::Harness;
use kontiki_testkit::conformance::wal::WalOnSimDisk;
use kontiki_testkit::conformance::{Model, persist};
use kontiki_testkit::disk::SimDisk;

const STEPS_MAX: u64 = 48;

/// A closed log with its history.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) files: Vec<(PathBuf, Vec<u8>)>,
    /// The initial contents, and the contents after each call.
    pub(super) past: Vec<Model>,
    /// The number of the newest contents in `past` that are known to be synced.
    pub(super) known: usize,
    /// Every entry that was ever written.
    pub(super) written: Vec<Entry>,
}

impl Log {
    /// Writes a log that the input selects.
    pub(super) fn write(input: &mut Input<'_>) -> Self {
        let mut random = Pcg64Mcg::seed_from_u64(u64::from(input.byte()));
        let steps = input.below(STEPS_MAX);
        let is_closed = input.flag();

        let (disk, mut model) = (SimDisk::new(), Model::default());
        let (mut wal, _) = WalOnSimDisk.open(&disk).expect("a healthy disk");
        let (mut past, mut written) = (vec![model.clone()], Vec::new());
        for _ in 0..steps {
            let writes = follower::next(&model, &mut random);
            persist(&WalOnSimDisk, &mut wal, &writes).expect("a healthy disk");
            for write in &writes {
                model.apply(write);
                written.extend(write.entries.iter().cloned());
            }
            past.push(model.clone());
        }
        match is_closed {
            true => wal.close().expect("a healthy disk"),
            false => drop(wal),
        }
        let report = inspect_on(&disk, WalOnSimDisk::dir()).expect("a log");
        // Each call writes one batch.
        let unknown = report.last_batch.saturating_sub(report.synced_batch) as usize;
        Self { files: disk.files(), known: past.len() - 1 - unknown, past, written }
    }

    /// Returns the contents that are possible if sectors at the end of the log are lost, newest
    /// last.
    pub(super) fn undecided(&self) -> &[Model] {
        &self.past[self.known..]
    }

    /// Returns the newest contents.
    pub(super) fn newest(&self) -> &[Model] {
        &self.past[self.past.len() - 1..]
    }
}
