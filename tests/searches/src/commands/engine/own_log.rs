//! A log for `Builder::log`. It keeps its entries in a [`Wal`] of which the engine knows nothing, so it meets
//! the faults of the simulated disk.

use std::error::Error;
use std::path::{Path, PathBuf};

use kontiki::Index;
use kontiki::machine::Entry;
use kontiki::storage::{Knowledge, LogReader, LogStore, RecoverableLog, Saved, Write};
use kontiki_platform::Platform;
use kontiki_storage::{Identity, OnDamage, Options, StateKept, Wal, WalReader};

use super::files;
use super::operator::node_id;

/// The file with the number of the log's directory, and then the label. Replacing it replaces the log.
const LABEL: &str = "/log/label";

type Failure = Box<dyn Error + Send + Sync>;

pub(super) struct OwnLog {
    options: Options,
    /// The log, once it is created or recovered.
    wal: Option<Wal>,
    /// The knowledge before that.
    early_knowledge: Knowledge,
}

#[derive(Clone)]
pub(super) struct Reader(WalReader);

impl OwnLog {
    /// Returns the log of the calling process.
    pub(super) fn new() -> Self {
        let options = Options {
            on_damage: OnDamage::Refuse,
            state_kept: StateKept::Elsewhere,
            ..Platform::current().log_options()
        };
        Self { options, wal: None, early_knowledge: Knowledge::default() }
    }
}

impl RecoverableLog for OwnLog {
    fn recover(&mut self) -> Result<Option<(Vec<u8>, Saved)>, Failure> {
        self.wal = None;
        let Some(bytes) = files::read(&*self.options.disk, Path::new(LABEL))? else {
            return Ok(None);
        };
        let (number, label) = bytes.split_first_chunk().expect("the file is complete");
        let (wal, recovered) = Wal::open(&dir(*number), identity().owner(), &self.options)?;
        self.wal = Some(wal);
        Ok(Some((label.to_vec(), recovered.into_saved(Index::ZERO))))
    }

    fn create(&mut self, label: &[u8], saved: &Saved) -> Result<(), Failure> {
        let number = kontiki_platform::random().to_le_bytes();
        let (_, founders) = &saved.memberships[0];
        let (wal, _) = Wal::create(&dir(number), identity(), founders, &self.options)?;
        files::replace(&*self.options.disk, Path::new(LABEL), &[&number, label].concat())?;
        self.wal = Some(wal);
        Ok(())
    }
}

impl LogStore for OwnLog {
    type Error = Failure;
    type Reader = Reader;

    fn persist(&mut self, writes: &[Write]) -> Result<(), Failure> {
        Ok(self.wal.as_mut().expect("the log was created").persist(writes)?)
    }

    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), Failure> {
        match &mut self.wal {
            Some(wal) => wal.remember(knowledge)?,
            None => self.early_knowledge = knowledge.clone(),
        }
        Ok(())
    }

    fn knowledge(&self) -> Knowledge {
        self.wal.as_ref().map_or_else(|| self.early_knowledge.clone(), Wal::knowledge)
    }

    fn reader(&self) -> Reader {
        Reader(self.wal.as_ref().expect("the log was created").reader())
    }
}

impl LogReader for Reader {
    type Error = Failure;

    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), Failure> {
        Ok(self.0.read(first, last, bytes_max, entries)?)
    }
}

fn dir(number: [u8; 8]) -> PathBuf {
    format!("/log/{:x}", u64::from_le_bytes(number)).into()
}

/// Returns the same identity on all machines, because only the label tells their logs apart.
fn identity() -> Identity {
    Identity { cluster_id: 0, node_id: node_id(1), incarnation: 1 }
}
