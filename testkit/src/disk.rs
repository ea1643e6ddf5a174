//! A simulated disk that loses unsynced writes in every way that a real disk may.
//!
//! The disk keeps two images: the visible contents and the durable contents. In a power cut, every
//! unsynced 512-byte sector takes any of the contents written since the last sync, each file takes
//! either of its two lengths, and each directory entry either of its two states. The same seed
//! always gives the same outcome.
//!
//! The disk can store a copy of itself before each modifying operation. A test can then cut the
//! power at every point of a single run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_storage::{Access, Disk, DiskFile, DiskLock};
use parking_lot::{Mutex, MutexGuard};

mod device;
mod fault;
mod image;

pub use fault::{Fault, Operation};
pub use image::{Image, Outcomes};

use device::Device;
use fault::Faults;
use image::InodeId;

/// The unit in which the cache reads the device.
const PAGE_BYTES: u64 = 4096;

/// A simulated disk. Clones share the contents.
#[derive(Clone, Debug, Default)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    image: Image,
    locks: BTreeSet<PathBuf>,
    faults: Faults,
    device: Device,
    /// The total size of all files at which their growth ends, in bytes.
    growth_end: Option<u64>,
    operations: usize,
    /// The image before each operation, if history is enabled.
    history: Option<Vec<Image>>,
    /// The power is off, and all operations fail.
    off: bool,
    /// The number of operations until the power goes off.
    off_after: Option<u64>,
    /// Syncs report success without any effect.
    lies: bool,
    /// The bytes that cannot be read from the device, and whether the cache still has each.
    unreadable: BTreeMap<(InodeId, u64), bool>,
}

impl SimDisk {
    /// Creates an empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a disk with the given contents.
    pub fn from_image(image: Image) -> Self {
        let disk = Self::new();
        disk.lock().image = image;
        disk
    }

    /// Returns a copy of the contents, durable or not.
    pub fn image(&self) -> Image {
        self.lock().image.clone()
    }

    /// Cuts the power. All handles of this disk fail from now on. Returns a disk with the surviving
    /// contents.
    #[must_use]
    pub fn power_cut(&self, seed: u64) -> Self {
        let mut state = self.lock();
        state.off = true;
        let disk = state.successor(state.image.after_power_cut(seed));
        disk.lock().unreadable.values_mut().for_each(|is_cached| *is_cached = false);
        disk
    }

    /// Schedules a power cut after this many modifying operations. Later operations fail;
    /// [`power_cut`](Self::power_cut) then returns the surviving contents.
    pub fn cut_after(&self, operations: u64) {
        self.lock().off_after = Some(operations);
    }

    /// Kills the process that uses this disk. All its handles fail from now on. The returned disk
    /// has all written contents, but a later power cut may still lose the unsynced ones.
    #[must_use]
    pub fn kill(&self) -> Self {
        let mut state = self.lock();
        state.off = true;
        state.successor(state.image.clone())
    }

    /// Enables the history: a copy before each modifying operation.
    pub fn keep_history(&self) {
        self.lock().history = Some(Vec::new());
    }

    /// Returns the images before each operation since the history was enabled, and the current
    /// image.
    pub fn history(&self) -> Vec<Image> {
        let state = self.lock();
        let mut history = state.history.clone().unwrap_or_default();
        history.push(state.image.clone());
        history
    }

    /// Returns the image before this operation, or the current image if the operation has not
    /// happened yet. Returns `None` if the history was not enabled from the start.
    pub fn image_before(&self, operation: usize) -> Option<Image> {
        let state = self.lock();
        let history = state.history.as_ref().filter(|it| it.len() == state.operations)?;
        Some(history.get(operation).unwrap_or(&state.image).clone())
    }

    /// Returns the number of modifying operations. This is an index into the history if it was
    /// enabled from the start.
    pub fn operations(&self) -> usize {
        self.lock().operations
    }

    /// Injects a fault into the `nth` operation of this kind from now on, counted from 1.
    pub fn inject(&self, operation: Operation, nth: u64, fault: Fault) {
        self.lock().faults.add(operation, nth, fault);
    }

    /// Makes all later syncs report success without any effect.
    pub fn lie_about_syncs(&self) {
        self.lock().lies = true;
    }

    /// Removes all scheduled faults, also a power cut.
    pub fn forget_faults(&self) {
        self.fail_reads(0, 0);
        let mut state = self.lock();
        state.faults.forget();
        state.off_after = None;
    }

    /// Limits the growth of all files together. `None` removes the limit.
    pub fn limit_growth(&self, bytes: Option<u64>) {
        let mut state = self.lock();
        state.growth_end = bytes.map(|bytes| state.image.bytes() + bytes);
    }

    /// Changes a byte in both the visible and the durable contents.
    pub fn corrupt(&self, path: &Path, offset: u64, change: impl Fn(u8) -> u8) {
        self.lock().image.corrupt(path, offset, change);
    }

    /// Lets reads of this byte's page fail with `EIO`, as at a bad sector, until all of it is written
    /// again. The cache hides that until the next power cut, except from reads of the device itself.
    ///
    /// # Panics
    /// The file does not exist.
    pub fn make_unreadable(&self, path: &Path, offset: u64) {
        let mut state = self.lock();
        let inode = state.image.inode(path).expect("the file exists");
        state.unreadable.insert((inode, offset), true);
    }

    /// Ends the errors of [`make_unreadable`](Self::make_unreadable). The pages have kept their contents.
    pub fn make_readable(&self) {
        self.lock().unreadable.clear();
    }

    /// Returns all files with their visible contents.
    pub fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        self.lock().image.files()
    }

    /// Creates a durable file.
    pub fn put_file(&self, path: &Path, bytes: &[u8]) {
        self.lock().image.put(path, bytes);
    }

    /// Returns the number of syncs of files and directories.
    #[cfg(feature = "world")]
    pub(crate) fn syncs(&self) -> u64 {
        let faults = &self.lock().faults;
        faults.count(Operation::Sync) + faults.count(Operation::SyncDir)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Starts an operation and returns the fault that applies to it.
    fn begin(&self, operation: Operation) -> io::Result<(MutexGuard<'_, State>, Option<Fault>)> {
        let fault = self.lock().faults.next(operation);
        if let Some(Fault::Stall(stall)) = &fault {
            stall();
        }
        let mut state = self.lock();
        if state.off {
            return Err(io::Error::other("the power is off"));
        }
        if operation != Operation::Read {
            match &mut state.off_after {
                Some(0) => {
                    state.off = true;
                    return Err(io::Error::other("the power is off"));
                }
                Some(left) => *left -= 1,
                None => {}
            }
            state.operations += 1;
            let State { image, history, .. } = &mut *state;
            if let Some(history) = history {
                history.push(image.clone());
            }
        }
        match fault {
            Some(Fault::Error(code)) => {
                if operation == Operation::Sync {
                    return Ok((state, Some(Fault::Error(code))));
                }
                Err(io::Error::from_raw_os_error(code))
            }
            Some(Fault::Stall(_)) | None => Ok((state, None)),
            Some(short @ Fault::Short(_)) => Ok((state, Some(short))),
        }
    }

    fn file(&self, inode: InodeId) -> Arc<dyn DiskFile> {
        Arc::new(SimFile { disk: self.clone(), inode })
    }
}

impl State {
    /// Returns the disk that replaces this one after a crash.
    fn successor(&self, image: Image) -> SimDisk {
        let disk = SimDisk::from_image(image);
        disk.lock().device = self.device;
        disk.lock().lies = self.lies;
        disk.lock().unreadable = self.unreadable.clone();
        disk
    }

    fn make_room(&self, growth: u64) -> io::Result<()> {
        match self.growth_end.into_iter().chain(self.device.capacity).min() {
            Some(capacity) if growth > 0 && self.image.bytes() + growth > capacity => {
                Err(io::Error::from_raw_os_error(Fault::NO_SPACE))
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, _access: Access) -> io::Result<Arc<dyn DiskFile>> {
        let (state, _) = self.begin(Operation::Read)?;
        let inode = state.image.inode(path)?;
        Ok(self.file(inode))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let (mut state, _) = self.begin(Operation::Create)?;
        let inode = state.image.create(path)?;
        Ok(self.file(inode))
    }

    fn rename(&self, source: &Path, target: &Path) -> io::Result<()> {
        self.begin(Operation::Rename)?.0.image.rename(source, target)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.begin(Operation::Remove)?.0.image.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.begin(Operation::Read)?.0.image.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.begin(Operation::CreateDir)?.0.image.create_dir(dir);
        Ok(())
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.begin(Operation::Remove)?.0.image.remove_dir(dir)
    }

    fn free_bytes(&self, _: &Path) -> Option<u64> {
        let state = self.lock();
        Some(state.device.capacity?.saturating_sub(state.image.bytes()))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.begin(Operation::SyncDir)?.0.image.sync_dir(dir);
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        let mut state = self.lock();
        if !state.locks.insert(path.to_owned()) {
            return Ok(None);
        }
        if state.image.inode(path).is_err() {
            state.image.create(path)?;
        }
        Ok(Some(Box::new(SimLock { disk: self.clone(), path: path.to_owned() })))
    }
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    inode: InodeId,
}

impl SimFile {
    /// Reads, unless `fails` holds for whether an unreadable byte in the range is cached.
    fn read(&self, buffer: &mut [u8], offset: u64, fails: fn(bool) -> bool) -> io::Result<usize> {
        let (mut state, fault) = self.disk.begin(Operation::Read)?;
        state.device.read()?;
        let most = fault.map_or(buffer.len(), |fault| fault.shortened(buffer.len()));
        let end = (offset + most as u64).next_multiple_of(PAGE_BYTES);
        let range = (self.inode, offset - offset % PAGE_BYTES)..(self.inode, end);
        if state.unreadable.range(range).any(|(_, is_cached)| fails(*is_cached)) {
            return Err(io::Error::from_raw_os_error(Fault::IO));
        }
        Ok(state.image.read(self.inode, &mut buffer[..most], offset))
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(buffer, offset, |is_cached| !is_cached)
    }

    fn read_from_device(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(buffer, offset, |_| true)
    }

    fn uncache(&self, end: u64) {
        let mut state = self.disk.lock();
        let unreadable = state.unreadable.range_mut((self.inode, 0)..(self.inode, end));
        unreadable.for_each(|(_, is_cached)| *is_cached = false);
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let (mut state, fault) = self.disk.begin(Operation::Write)?;
        let most = fault.map_or(buffer.len(), |fault| fault.shortened(buffer.len()));
        let end = offset + most as u64;
        // The system reads a page before it changes a part of it.
        let partial = [offset, end].into_iter().filter(|edge| edge % PAGE_BYTES != 0);
        for page in partial.map(|edge| edge - edge % PAGE_BYTES) {
            let bytes = (self.inode, page)..(self.inode, page + PAGE_BYTES);
            if state.unreadable.range(bytes).any(|(_, is_cached)| !is_cached) {
                return Err(io::Error::from_raw_os_error(Fault::IO));
            }
        }
        state.make_room(end.saturating_sub(state.image.len(self.inode)))?;
        state.image.write(self.inode, &buffer[..most], offset);
        state
            .unreadable
            .retain(|(inode, at), _| *inode != self.inode || !(offset..end).contains(at));
        Ok(most)
    }

    fn sync_data(&self) -> io::Result<()> {
        match self.disk.begin(Operation::Sync)? {
            // As on Linux: after a failed sync the dirty pages count as clean. Their contents stay
            // visible, and the next sync succeeds without writing them.
            (mut state, Some(Fault::Error(code))) => {
                state.image.forget_unsynced(self.inode);
                Err(io::Error::from_raw_os_error(code))
            }
            (state, _) if state.lies => Ok(()),
            (mut state, _) => {
                state.image.sync(self.inode);
                Ok(())
            }
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.begin(Operation::Read)?.0.image.len(self.inode))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let (mut state, _) = self.disk.begin(Operation::SetLen)?;
        state.make_room(len.saturating_sub(state.image.len(self.inode)))?;
        state.image.set_len(self.inode, len);
        state.unreadable.retain(|(inode, at), _| *inode != self.inode || *at < len);
        Ok(())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        Ok(self.disk.lock().image.inode(path).is_ok_and(|inode| inode == self.inode))
    }
}

#[derive(Debug)]
struct SimLock {
    disk: SimDisk,
    path: PathBuf,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.disk.lock().locks.remove(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(disk: &SimDisk, path: &str) -> Option<Vec<u8>> {
        let found = disk.files().into_iter().find(|(name, _)| name == Path::new(path));
        found.map(|(_, bytes)| bytes)
    }

    /// Returns a disk with the durable file `/d/file`, which holds two sectors of ones.
    fn disk() -> (SimDisk, Arc<dyn DiskFile>) {
        let disk = SimDisk::new();
        disk.put_file(Path::new("/d/file"), &[1; 1024]);
        let file = disk.open(Path::new("/d/file"), Access::ReadWrite).expect("the file exists");
        (disk, file)
    }

    #[test]
    fn a_power_cut_can_keep_every_subset_of_the_sectors() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..200 {
            let (disk, file) = disk();
            file.write_at(&[2; 1024], 0).expect("a healthy disk");
            let left = read(&disk.power_cut(seed), "/d/file").expect("its name was durable");
            assert!(file.read_at(&mut [0], 0).is_err(), "the old disk is dead");
            assert!(left.chunks(512).all(|sector| sector == [1; 512] || sector == [2; 512]));
            outcomes.insert((left[0], left[512]));
        }
        assert_eq!(outcomes.len(), 4);
    }

    #[test]
    fn a_power_cut_keeps_the_synced_content_or_any_later_one() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..200 {
            let (disk, file) = disk();
            file.write_at(&[2; 512], 0).expect("a healthy disk");
            file.sync_data().expect("a healthy disk");
            file.write_at(&[3; 512], 0).expect("a healthy disk");
            file.write_at(&[4; 512], 0).expect("a healthy disk");
            outcomes.insert(read(&disk.power_cut(seed), "/d/file").expect("a file")[0]);
        }
        assert_eq!(outcomes, BTreeSet::from([2, 3, 4]));
    }

    #[test]
    fn a_rename_is_durable_only_after_a_directory_sync() {
        let rename = |synced: bool| {
            let (disk, _) = disk();
            disk.rename(Path::new("/d/file"), Path::new("/d/new")).expect("the file exists");
            if synced {
                disk.sync_dir(Path::new("/d")).expect("a healthy disk");
            }
            let outcomes = (0..200).map(|seed| {
                let left = SimDisk::from_image(disk.image().after_power_cut(seed));
                (read(&left, "/d/file").is_some(), read(&left, "/d/new").is_some())
            });
            outcomes.collect::<BTreeSet<_>>()
        };
        assert_eq!(rename(false).len(), 4, "either name, both, or none");
        assert_eq!(rename(true), BTreeSet::from([(false, true)]));
    }

    #[test]
    fn a_failed_sync_loses_the_write_for_ever() {
        let (disk, file) = disk();
        file.write_at(&[2; 512], 0).expect("a healthy disk");
        disk.inject(Operation::Sync, 1, Fault::Error(Fault::IO));
        assert_eq!(file.sync_data().map_err(|error| error.raw_os_error()), Err(Some(Fault::IO)));
        file.sync_data().expect("the second sync reports success");
        assert_eq!(read(&disk, "/d/file").expect("a file")[0], 2, "the write is visible");
        assert_eq!(read(&disk.power_cut(2), "/d/file").expect("a file")[0], 1, "the write is lost");
    }

    #[test]
    fn a_power_cut_is_deterministic() {
        let (disk, file) = disk();
        file.write_at(&[2; 4000], 100).expect("a healthy disk");
        for seed in 0..50 {
            let cut = || SimDisk::from_image(disk.image().after_power_cut(seed)).files();
            assert_eq!(cut(), cut());
        }
    }
}
