//! Recovers the states of replicas from quarantined database files (`*.damaged`).
//!
//! A read error may be transient, and real damage may spare most groups. So before the state of a
//! replica counts as lost, each start looks for it in these files. The start verifies every page
//! that it copies, and never changes the files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{Index, ReplicaId};
use kontiki_driver::protocol::Database;
use kontiki_storage::Disk;

use super::{FILE_NAME, read_only};

/// The quarantined files in a data directory.
pub(crate) struct SetAside {
    disk: Arc<dyn Disk>,
    /// The incarnation of the log.
    owner: u64,
    paths: BTreeMap<u64, PathBuf>,
}

/// The start of a replica's log.
pub(crate) struct LogStart {
    pub(crate) replica: ReplicaId,
    pub(crate) base: Index,
    pub(crate) snapshot: Index,
}

impl SetAside {
    /// Returns `None` if there are no such files.
    pub(crate) fn find(disk: Arc<dyn Disk>, dir: &Path, owner: u64) -> io::Result<Option<Self>> {
        let parse = |name: &String| {
            let number =
                name.strip_prefix(FILE_NAME)?.strip_prefix('.')?.strip_suffix(".damaged")?;
            Some((number.parse().ok()?, dir.join(name)))
        };
        let paths: BTreeMap<_, _> = disk.list(dir)?.iter().filter_map(parse).collect();
        Ok((!paths.is_empty()).then_some(Self { disk, owner, paths }))
    }

    /// Copies the states that these logs need and that the database lacks. Fails only if the database does.
    pub(crate) fn take_back(&self, database: &Database, logs: &[LogStart]) -> Result<(), String> {
        logs.iter().try_for_each(|log| database.resume(log.replica, log.snapshot))?;
        for path in self.paths.values().rev() {
            let file = path.display();
            let mut open = None;
            for log in logs.iter().filter(|log| database.saved_index(log.replica) < log.base) {
                let group = log.replica.group;
                let btree = match open
                    .take()
                    .map_or_else(|| read_only::open(&self.disk, path, self.owner), Ok)
                {
                    Ok(btree) => btree,
                    Err(fault) => {
                        tracing::warn!(%file, %fault,
                            "cannot open a quarantined file of the tables");
                        break;
                    }
                };
                match database.copy_from(&*btree.view(), log.replica, log.base, log.snapshot) {
                    Ok(true) => tracing::warn!(%group, %file,
                        "recovered a group's rows from a quarantined file"),
                    Ok(false) => {}
                    // The first fault of an open file is final, so the next replica opens it again.
                    Err(error) => {
                        database.check()?;
                        tracing::warn!(%group, error,
                            "cannot recover a group's rows from a quarantined file");
                        continue;
                    }
                }
                open = Some(btree);
            }
        }
        Ok(())
    }
}
