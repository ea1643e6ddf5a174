//! Read-only access to a database file, without its lock. redb writes even when it opens and closes
//! a file, so a copy-on-write overlay keeps those writes in memory, and the file never changes.
//!
//! If a node writes the file meanwhile, the checksums and generations of the pages turn that into
//! an error. Such an error counts as damage only if the header of the file is unchanged.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kontiki_driver::protocol::{Change, Database, Store, StoreView};
use kontiki_storage::internal::read_full;
use kontiki_storage::{Access, Disk, DiskFile};
use parking_lot::Mutex;

use super::Fault;
use super::btree::Btree;
use super::file::Health;

const SECTOR_BYTES: usize = 512;
const REFUSAL: &str = "the tables are open only for reading";

/// Returns the checkpoints in the file at `path`, or `None` if there is no such file. `owner` is
/// the incarnation of its log.
pub(crate) fn read_database(
    disk: &Arc<dyn Disk>,
    path: &Path,
    owner: u64,
) -> Result<Option<Database>, String> {
    if disk.open(path, Access::Read).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Ok(None);
    }
    let health = Health::of_read_only(Arc::clone(disk), path.to_owned());
    let btree = open_with(disk, path, owner, &health).map_err(|fault| health.fail(fault))?;
    Database::open(Arc::new(ReadOnly(Mutex::new(btree))), Box::new(|| ())).map(Some)
}

pub(super) fn open(disk: &Arc<dyn Disk>, path: &Path, owner: u64) -> Result<Btree, Fault> {
    open_with(disk, path, owner, &Health::of_read_only(Arc::clone(disk), path.to_owned()))
}

fn open_with(
    disk: &Arc<dyn Disk>,
    path: &Path,
    owner: u64,
    health: &Arc<Health>,
) -> Result<Btree, Fault> {
    let file = disk.open(path, Access::Read)?;
    let overlay = Overlay { len: Mutex::new(file.len()?), file, sectors: Mutex::default() };
    Btree::open(Arc::new(overlay), owner, None, health)
}

struct ReadOnly(Mutex<Btree>);

impl Store for ReadOnly {
    fn view(&self) -> Result<Arc<dyn StoreView>, String> {
        Ok(self.0.lock().view())
    }

    fn write(&self, _: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), String> {
        Err(REFUSAL.into())
    }

    fn append(&self, _: u64, _: &[(&[u8], &[u8])]) -> Result<(), String> {
        Err(REFUSAL.into())
    }

    fn clear(&self, _: u64, _: usize) -> Result<bool, String> {
        Err(REFUSAL.into())
    }
}

/// A copy-on-write overlay that keeps all writes in memory, because redb writes when it opens and
/// closes a database. The pages are read and written in whole sectors.
#[derive(Debug)]
struct Overlay {
    file: Arc<dyn DiskFile>,
    len: Mutex<u64>,
    /// The written sectors by their offsets.
    sectors: Mutex<BTreeMap<u64, Vec<u8>>>,
}

impl DiskFile for Overlay {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let count = self.len()?.saturating_sub(offset).min(buffer.len() as u64);
        let buffer = &mut buffer[..count as usize];
        let stored = read_full(&*self.file, buffer, offset)?;
        buffer[stored..].fill(0);
        for (start, sector) in self.sectors.lock().range(offset..offset + count) {
            let bytes = buffer[(start - offset) as usize..].iter_mut();
            bytes.zip(sector).for_each(|(byte, written)| *byte = *written);
        }
        Ok(buffer.len())
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let sectors = buffer.chunks(SECTOR_BYTES).map(<[u8]>::to_vec);
        self.sectors.lock().extend((offset..).step_by(SECTOR_BYTES).zip(sectors));
        Ok(buffer.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(*self.len.lock())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        *self.len.lock() = len;
        Ok(())
    }
}
