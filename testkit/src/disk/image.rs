//! The contents of a disk: visible, durable, and all states in between.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

mod outcomes;

pub use outcomes::Outcomes;

const SECTOR_BYTES: usize = 512;
/// The number of sectors that some disks write atomically.
const PAGE_SECTORS: u64 = 8;

pub(super) type InodeId = u64;
type Sector = [u8; SECTOR_BYTES];

/// A copy of a disk, cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Image {
    inodes: BTreeMap<InodeId, Arc<Inode>>,
    next_inode: InodeId,
    dirs: BTreeSet<PathBuf>,
    live: BTreeMap<PathBuf, InodeId>,
    durable: BTreeMap<PathBuf, InodeId>,
}

/// A file.
#[derive(Clone, Debug, Default)]
struct Inode {
    live: Vec<u8>,
    durable: Vec<u8>,
    /// The contents of each sector since the last sync, oldest first.
    unsynced: BTreeMap<u64, Vec<Sector>>,
}

/// The unsynced sectors that survive a power cut.
#[derive(Clone, Copy, Debug)]
enum Mode {
    None,
    All,
    Sectors,
    Pages,
    /// All sectors before this one.
    Before(u64),
    /// This sector and all later ones.
    From(u64),
    /// All sectors except this one.
    Except(u64),
}

impl Image {
    /// Returns the contents after a power cut. The seed selects the outcome.
    #[must_use]
    pub fn after_power_cut(&self, seed: u64) -> Self {
        let mut random = Pcg64Mcg::seed_from_u64(seed);
        let mut left = Self { next_inode: self.next_inode, ..Self::default() };
        left.dirs.clone_from(&self.dirs);
        let paths: BTreeSet<&PathBuf> = self.live.keys().chain(self.durable.keys()).collect();
        for path in paths {
            let (live, durable) = (self.live.get(path), self.durable.get(path));
            let inode = if live == durable || random.random() { live } else { durable };
            if let Some(&inode) = inode {
                left.live.insert(path.clone(), inode);
            }
        }
        left.durable.clone_from(&left.live);
        left.restore_dirs();
        for inode in left.live.values() {
            let file = self.inodes[inode].after_power_cut(seed, &mut random);
            left.inodes.insert(*inode, Arc::new(file));
        }
        left
    }

    /// Returns all possible contents after a power cut.
    pub fn outcomes(&self) -> Outcomes {
        Outcomes::of(self)
    }

    pub(super) fn inode(&self, path: &Path) -> io::Result<InodeId> {
        self.live.get(path).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn create(&mut self, path: &Path) -> io::Result<InodeId> {
        let parent = path.parent().unwrap_or(Path::new(""));
        if !self.dirs.contains(parent) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if let Ok(inode) = self.inode(path) {
            self.set_len(inode, 0);
            return Ok(inode);
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.inodes.insert(inode, Arc::default());
        self.live.insert(path.to_owned(), inode);
        Ok(inode)
    }

    pub(super) fn rename(&mut self, source: &Path, target: &Path) -> io::Result<()> {
        let inode = self.live.remove(source).ok_or(io::ErrorKind::NotFound)?;
        self.live.insert(target.to_owned(), inode);
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.live.remove(path).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        if !self.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let from = (Bound::Excluded(dir), Bound::Unbounded);
        let dirs = self.dirs.range::<Path, _>(from).take_while(|path| path.starts_with(dir));
        let dirs = dirs.filter(|path| path.parent() == Some(dir));
        let here = files_in(&self.live, dir).map(|(path, _)| path).chain(dirs);
        let names = here.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
        Ok(names.collect())
    }

    /// Removes an empty directory. A power cut may restore it with its files, unless their removal
    /// was synced.
    pub(super) fn remove_dir(&mut self, dir: &Path) -> io::Result<()> {
        if !self.list(dir)?.is_empty() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.dirs.remove(dir);
        Ok(())
    }

    pub(super) fn create_dir(&mut self, dir: &Path) {
        self.dirs.extend(dir.ancestors().map(Path::to_owned));
    }

    pub(super) fn sync_dir(&mut self, dir: &Path) {
        let old: Vec<_> = files_in(&self.durable, dir).map(|(path, _)| path.clone()).collect();
        for path in old {
            self.durable.remove(&path);
        }
        let here = files_in(&self.live, dir);
        self.durable.extend(here.map(|(path, inode)| (path.clone(), *inode)));
    }

    pub(super) fn len(&self, inode: InodeId) -> u64 {
        self.inodes[&inode].live.len() as u64
    }

    /// Returns the size of all visible files.
    pub(super) fn bytes(&self) -> u64 {
        self.live.values().map(|inode| self.len(*inode)).sum()
    }

    pub(super) fn read(&self, inode: InodeId, buffer: &mut [u8], offset: u64) -> usize {
        let live = &self.inodes[&inode].live;
        let rest = live.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        count
    }

    pub(super) fn write(&mut self, inode: InodeId, buffer: &[u8], offset: u64) {
        self.inode_mut(inode).write(buffer, offset);
    }

    pub(super) fn set_len(&mut self, inode: InodeId, len: u64) {
        let inode = self.inode_mut(inode);
        resize(&mut inode.live, len as usize);
        inode.unsynced.retain(|sector, _| sector * (SECTOR_BYTES as u64) < len);
    }

    pub(super) fn sync(&mut self, inode: InodeId) {
        self.inode_mut(inode).sync();
    }

    pub(super) fn forget_unsynced(&mut self, inode: InodeId) {
        self.inode_mut(inode).unsynced.clear();
    }

    pub(super) fn corrupt(&mut self, path: &Path, offset: u64, change: impl Fn(u8) -> u8) {
        let inode = self.inode(path).expect("the damaged file exists");
        let inode = self.inode_mut(inode);
        for bytes in [&mut inode.live, &mut inode.durable] {
            if let Some(byte) = bytes.get_mut(offset as usize) {
                *byte = change(*byte);
            }
        }
    }

    pub(super) fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let files = self.live.iter();
        files.map(|(path, inode)| (path.clone(), self.inodes[inode].live.clone())).collect()
    }

    pub(super) fn put(&mut self, path: &Path, bytes: &[u8]) {
        let dir = path.parent().unwrap_or(Path::new(""));
        self.create_dir(dir);
        let inode = self.create(path).expect("the directory exists");
        self.write(inode, bytes, 0);
        self.sync(inode);
        self.sync_dir(dir);
    }

    /// Restores the removed directories whose files have returned after a power cut.
    fn restore_dirs(&mut self) {
        for dir in self.live.keys().filter_map(|path| path.parent()) {
            if !self.dirs.contains(dir) {
                self.dirs.insert(dir.to_owned());
            }
        }
    }

    fn inode_mut(&mut self, inode: InodeId) -> &mut Inode {
        let inode = self.inodes.get_mut(&inode).expect("an open file has an inode");
        Arc::make_mut(inode)
    }
}

impl Inode {
    fn write(&mut self, buffer: &[u8], offset: u64) {
        let (start, end) = (offset as usize, offset as usize + buffer.len());
        if self.live.len() < end {
            resize(&mut self.live, end);
        }
        self.live[start..end].copy_from_slice(buffer);
        for sector in start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let content = sector_of(&self.live, sector as u64);
            self.unsynced.entry(sector as u64).or_default().push(content);
        }
    }

    fn sync(&mut self) {
        resize(&mut self.durable, self.live.len());
        for (sector, contents) in std::mem::take(&mut self.unsynced) {
            if let Some(content) = contents.last() {
                put_sector(&mut self.durable, sector, content);
            }
        }
    }

    fn after_power_cut(&self, seed: u64, random: &mut Pcg64Mcg) -> Self {
        let len = if random.random() { self.live.len() } else { self.durable.len() };
        let mode = self.mode(seed, random);
        let mut left = self.durable.clone();
        resize(&mut left, len);
        let mut page = (u64::MAX, false);
        for (number, (&sector, contents)) in (0..).zip(&self.unsynced) {
            if page.0 != sector / PAGE_SECTORS {
                page = (sector / PAGE_SECTORS, random.random());
            }
            let kept = match mode {
                Mode::None => false,
                Mode::All => true,
                Mode::Sectors => random.random(),
                Mode::Pages => page.1,
                Mode::Before(limit) => number < limit,
                Mode::From(limit) => number >= limit,
                Mode::Except(lost) => number != lost,
            };
            if kept {
                // Usually the newest content survives, but the disk may also hold an older one.
                let newest = contents.len() - 1;
                let chosen = if random.random() { newest } else { random.random_range(0..=newest) };
                put_sector(&mut left, sector, &contents[chosen]);
            }
        }
        Self { live: left.clone(), durable: left, unsynced: BTreeMap::new() }
    }

    fn mode(&self, seed: u64, random: &mut impl Rng) -> Mode {
        let one = random.random_range(0..=self.unsynced.len() as u64);
        match seed % 7 {
            0 => Mode::Sectors,
            1 => Mode::None,
            2 => Mode::All,
            3 => Mode::Pages,
            4 => Mode::Before(one),
            5 => Mode::From(one),
            _ => Mode::Except(one),
        }
    }
}

fn files_in<'a>(
    files: &'a BTreeMap<PathBuf, InodeId>,
    dir: &'a Path,
) -> impl Iterator<Item = (&'a PathBuf, &'a InodeId)> {
    let later = files.range::<Path, _>((Bound::Excluded(dir), Bound::Unbounded));
    let inside = later.take_while(move |(path, _)| path.starts_with(dir));
    inside.filter(move |(path, _)| path.parent() == Some(dir))
}

/// Without optimisation, `Vec::resize` adds the zeros one by one.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    bytes.truncate(len);
    bytes.extend_from_slice(&vec![0; len - bytes.len()]);
}

fn sector_of(bytes: &[u8], sector: u64) -> Sector {
    let start = sector as usize * SECTOR_BYTES;
    let mut content = [0; SECTOR_BYTES];
    let have = &bytes[start..bytes.len().min(start + SECTOR_BYTES)];
    content[..have.len()].copy_from_slice(have);
    content
}

/// Writes a sector up to the end of the file.
fn put_sector(bytes: &mut [u8], sector: u64, content: &Sector) {
    let start = (sector as usize * SECTOR_BYTES).min(bytes.len());
    let end = bytes.len().min(start + SECTOR_BYTES);
    bytes[start..end].copy_from_slice(&content[..end - start]);
}
