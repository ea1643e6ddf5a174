//! The lifecycle of the database file: lazy creation, fail-stop on the first fault, and quarantine.
//!
//! The file is created with its first row. A fault stops the whole node or host, because all of its
//! replicas share the file.
//!
//! A damaged file is renamed at once, so the next start finds it missing. Other faults, such as a
//! failed write, leave the file in place. One mechanism thus rebuilds a damaged, a missing and an
//! outdated file. `set_aside.rs` recovers the states that are still readable from the renamed file.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::{io, iter};

use kontiki_driver::protocol::{Blob, Change, Direction, Store, StoreView, StoredRows};
use kontiki_storage::internal::read_full;
use kontiki_storage::{Access, Disk, DiskFile, DiskLock};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Fault;
use super::btree::Btree;

pub(super) struct TableFile {
    health: Arc<Health>,
    owner: u64,
    cache_bytes: Option<usize>,
    /// Locked during a change. `None` before the file exists, and after it was closed.
    open: Mutex<Option<Open>>,
    /// The file of `open`, which can be checked during a change.
    file: Mutex<Option<Arc<dyn DiskFile>>>,
    view: Mutex<Option<Arc<dyn StoreView>>>,
}

struct Open {
    btree: Btree,
    _lock: Box<dyn DiskLock>,
}

/// The first fault of a file, and whether the file needs a merge.
#[derive(Debug)]
pub(super) struct Health {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    fault: OnceLock<Fault>,
    /// For a read-only file, the header before the first read. A fault is then not logged, and does
    /// not rename the file.
    read_only: Option<Header>,
    needs_merge: AtomicBool,
    wakeup: Arc<Notify>,
}

impl TableFile {
    /// Opens the file if it exists. A failure becomes its [fault](Self::fault).
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        owner: u64,
        cache_bytes: Option<usize>,
        wakeup: Arc<Notify>,
    ) -> Self {
        let found = disk.open(&path, Access::ReadWrite);
        let health = Health::new(disk, path, wakeup);
        let this = Self {
            health,
            owner,
            cache_bytes,
            open: Mutex::default(),
            file: Mutex::default(),
            view: Mutex::default(),
        };
        if !found.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            && let Err(fault) = found.map_err(Fault::from).and_then(|file| this.resume(file))
        {
            this.health.fail(fault);
        }
        this
    }

    pub(super) fn exists(&self) -> bool {
        self.view.lock().is_some()
    }

    pub(super) fn fault(&self) -> Option<&Fault> {
        self.health.fault.get()
    }

    /// Returns whether a merge may be due.
    pub(super) fn needs_merge(&self) -> bool {
        self.health.needs_merge.load(Relaxed)
    }

    /// Does one slice of merging, if one is due.
    pub(super) fn merge(&self) -> Result<bool, String> {
        self.health.needs_merge.store(false, Relaxed);
        self.change(Btree::merge)
    }

    /// Verifies some pages on the device. Returns the next page, or `None` at the end.
    pub(super) fn scrub(&self, first: u64) -> Option<u64> {
        let scrubbed = self.open.lock().as_ref()?.btree.scrub(first);
        scrubbed.map_err(|fault| self.health.fail(fault)).ok()?
    }

    /// Closes the file after the change in progress. Each change leaves it ready for a quick start, so
    /// redb need not write anything more.
    pub(super) fn close(&self) {
        let mut open = self.open.lock();
        self.health.fault.get_or_init(|| Fault::Failed("its node has stopped".into()));
        *self.view.lock() = None;
        *self.file.lock() = None;
        *open = None;
    }

    fn resume(&self, file: Arc<dyn DiskFile>) -> Result<(), Fault> {
        let _lock = self.lock()?;
        // A killed process may not have synced its last writes, or the directory entry.
        file.sync_data()?;
        self.health.sync_dir()?;
        let btree = Btree::open(Arc::clone(&file), self.owner, self.cache_bytes, &self.health)?;
        *self.view.lock() = Some(btree.view());
        *self.file.lock() = Some(file);
        *self.open.lock() = Some(Open { btree, _lock });
        Ok(())
    }

    /// Creates the file under a temporary name and then renames it, so that a crash leaves nothing
    /// that looks like damage.
    fn create(&self) -> Result<Open, Fault> {
        let Health { disk, path, .. } = &*self.health;
        let _lock = self.lock()?;
        let draft = path.with_added_extension("new");
        let file = disk.create(&draft)?;
        let btree = Btree::create(Arc::clone(&file), self.owner, self.cache_bytes, &self.health)?;
        disk.rename(&draft, path)?;
        self.health.sync_dir()?;
        *self.file.lock() = Some(file);
        Ok(Open { btree, _lock })
    }

    /// Fails if the next start would not find the open file.
    fn check_name(&self) -> Result<(), Fault> {
        let file = self.file.lock().clone();
        match file {
            Some(file) if !file.is_at(&self.health.path)? => {
                Err(Fault::Failed("it was removed or replaced".into()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Locks the file. The lock of the log does not suffice, because a stopping node releases it
    /// before its final checkpoint.
    fn lock(&self) -> Result<Box<dyn DiskLock>, Fault> {
        self.health.disk.lock(&self.health.path.with_added_extension("lock"))?.ok_or(Fault::Locked)
    }

    fn change<T>(&self, change: impl FnOnce(&mut Btree) -> Result<T, Fault>) -> Result<T, String> {
        let mut open = self.open.lock();
        self.health.check()?;
        let attempt = || {
            let Open { btree, .. } = match &mut *open {
                Some(open) => open,
                none => none.insert(self.create()?),
            };
            let result = change(btree)?;
            self.check_name()?;
            let _earlier = self.view.lock().replace(btree.view());
            self.health.wakeup.notify_waiters();
            Ok(result)
        };
        attempt().map_err(|fault| self.health.fail(fault))
    }
}

impl Store for TableFile {
    fn view(&self) -> Result<Arc<dyn StoreView>, String> {
        let view = self.view.lock().clone();
        self.health.check().map(|()| view.unwrap_or_else(|| Arc::new(NoRows)))
    }

    fn check(&self) -> Result<(), String> {
        self.health.check()?;
        self.check_name().map_err(|fault| self.health.fail(fault))
    }

    fn free_bytes(&self) -> Option<u64> {
        self.health.disk.free_bytes(&self.health.path)
    }

    fn write(&self, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), String> {
        self.change(|btree| btree.write(changes))
    }

    fn append(&self, space: u64, rows: &[(&[u8], &[u8])]) -> Result<(), String> {
        self.change(|btree| btree.append(space, rows))
    }

    fn clear(&self, space: u64, bytes: usize) -> Result<bool, String> {
        let is_empty = self.view()?.space_from(space)? != Some(space);
        Ok(is_empty || self.change(|btree| btree.clear(space, bytes))?)
    }
}

impl Health {
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf, wakeup: Arc<Notify>) -> Arc<Self> {
        Arc::new(Self::intact(disk, path, wakeup))
    }

    pub(super) fn of_read_only(disk: Arc<dyn Disk>, path: PathBuf) -> Arc<Self> {
        let read_only = Some(header(&*disk, &path));
        Arc::new(Self { read_only, ..Self::intact(disk, path, Arc::default()) })
    }

    fn intact(disk: Arc<dyn Disk>, path: PathBuf, wakeup: Arc<Notify>) -> Self {
        let fault = OnceLock::new();
        Self { disk, path, fault, read_only: None, needs_merge: false.into(), wakeup }
    }

    #[cfg_attr(not(feature = "tables"), allow(dead_code))]
    pub(super) fn request_merge(&self) {
        self.needs_merge.store(true, Relaxed);
        self.wakeup.notify_waiters();
    }

    /// Records a fault unless one is recorded already. Returns the message of the first fault.
    pub(super) fn fail(&self, fault: Fault) -> String {
        let first = self.fault.get_or_init(|| {
            if let Some(first) = &self.read_only {
                // A writer reuses the pages of a header only after it has written another one.
                let has_changed = *first != header(&*self.disk, &self.path);
                return if has_changed { Fault::Changed } else { fault };
            }
            tracing::error!(file = %self.path.display(), %fault, "the file of the tables has failed");
            match matches!(fault, Fault::Damaged(_)).then(|| self.set_aside()) {
                Some(Err(error)) => Fault::Failed(format!("it {fault}, and cannot be renamed: {error}")),
                Some(Ok(())) | None => fault,
            }
        });
        self.wakeup.notify_waiters();
        self.describe(first)
    }

    pub(super) fn check(&self) -> Result<(), String> {
        self.fault.get().map_or(Ok(()), |fault| Err(self.describe(fault)))
    }

    fn describe(&self, fault: &Fault) -> String {
        format!("{} {fault}", self.path.display())
    }

    /// Quarantines the file under an unused name. Earlier damaged files stay, because they may have
    /// the only rows of a group.
    fn set_aside(&self) -> io::Result<()> {
        let mut number = 1;
        let name = loop {
            let name = self.path.with_added_extension(format!("{number}.damaged"));
            match self.disk.open(&name, Access::Read) {
                Ok(_) => number += 1,
                Err(error) if error.kind() == io::ErrorKind::NotFound => break name,
                Err(error) => return Err(error),
            }
        };
        self.disk.rename(&self.path, &name)?;
        self.sync_dir()
    }

    fn sync_dir(&self) -> io::Result<()> {
        let dir = self.path.parent().filter(|dir| !dir.as_os_str().is_empty());
        self.disk.sync_dir(dir.unwrap_or(Path::new(".")))
    }
}

/// The first sector of a file, unless it cannot be read.
type Header = Option<Vec<u8>>;

fn header(disk: &dyn Disk, path: &Path) -> Header {
    let mut sector = vec![0; 512];
    read_full(&*disk.open(path, Access::Read).ok()?, &mut sector, 0).ok()?;
    Some(sector)
}

pub(super) fn delete(disk: &dyn Disk, path: &Path) {
    for path in [path, &path.with_added_extension("lock")] {
        drop(disk.remove(path)); // The file may not exist.
    }
}

struct NoRows;

impl StoreView for NoRows {
    fn get(&self, _: u64, _: &[u8]) -> Result<Option<Blob>, String> {
        Ok(None)
    }

    fn range(&self, _: u64, _: Range<&[u8]>, _: Direction) -> Result<StoredRows, String> {
        Ok(Box::new(iter::empty()))
    }

    fn space_from(&self, _: u64) -> Result<Option<u64>, String> {
        Ok(None)
    }
}
