//! Compares the write-ahead log with raw disk writes of the same size, both with one sync for each
//! batch. Run it with `cargo bench --bench wal`, or add `-- --smoke` for a quick check. Set
//! `BENCH_DIR` to a directory on the disk to measure; the default is the temporary directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kontiki_benchkit::{BATCHES, Counting, Effort, Journal, RawFile, Table, interleave};
use kontiki_core::{Membership, NodeId};
use kontiki_storage::{
    Access, Disk, DiskFile, DiskLock, Identity, Options, Preparation, RealDisk, Wal,
};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The number of batches written to determine their size. They must fit in the first segment.
const COUNTED_BATCHES: u64 = 4;

fn main() {
    let effort = Effort::from_args().on_disk();
    let base = std::env::var_os("BENCH_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
    let mut table = Table::new([
        "entries/batch",
        "bytes/batch",
        "Kontiki µs",
        "raw µs",
        "raw/Kontiki",
        "ratio, fastest rounds",
        "allocations/batch",
    ]);
    for batch in BATCHES {
        let dir = tempfile::tempdir_in(&base).expect("cannot create a temporary directory");
        let path = |name| dir.path().join(name);
        let bytes = batch_bytes(&path("counted"), batch);
        let mut kontiki = Journal::new(create(&path("kontiki"), &Options::default()), batch);
        let mut raw = RawFile::new(&path("raw"), bytes).expect("cannot create the raw file");
        let candidates: [&mut dyn FnMut(u64) -> _; 2] =
            [&mut |count| kontiki.round(count), &mut |count| raw.round(count)];
        let [kontiki, raw] = interleave(effort, 16, candidates);
        table.row([
            batch.to_string(),
            bytes.to_string(),
            format!("{:.1}", kontiki.median_ns / 1e3),
            format!("{:.1}", raw.median_ns / 1e3),
            format!("{:.3}", raw.median_ns / kontiki.median_ns),
            format!("{:.3}", raw.min_ns / kontiki.min_ns),
            format!("{:.3}", kontiki.allocations),
        ]);
    }
    println!(
        "one write and one sync per batch, 256 bytes per entry, in {}:\n{table}",
        base.display()
    );
}

fn create(dir: &Path, options: &Options) -> Wal {
    let node_id = NodeId::new(1).expect("not zero");
    let identity = Identity { cluster_id: 1, node_id, incarnation: 1 };
    let membership = Membership::new([node_id]).expect("not empty");
    Wal::create(dir, identity, &membership, options).expect("cannot create the log").0
}

/// Returns how many bytes the log writes to disk for a batch.
fn batch_bytes(dir: &Path, batch: usize) -> usize {
    let written = Arc::new(AtomicU64::new(0));
    let disk = Arc::new(CountingDisk { written: Arc::clone(&written) });
    // Without the background thread, the counter includes only the batches.
    let preparation = Preparation::Inline;
    let options = Options { preparation, ..Options::on(disk) };
    let mut journal = Journal::new(create(dir, &options), batch);
    let before = written.load(Ordering::Relaxed);
    journal.round(COUNTED_BATCHES);
    ((written.load(Ordering::Relaxed) - before) / COUNTED_BATCHES) as usize
}

/// The real disk, with a counter of the bytes written.
#[derive(Debug)]
struct CountingDisk {
    written: Arc<AtomicU64>,
}

#[derive(Debug)]
struct CountingFile {
    file: Arc<dyn DiskFile>,
    written: Arc<AtomicU64>,
}

impl CountingDisk {
    fn count_writes(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(CountingFile { file, written: Arc::clone(&self.written) })
    }
}

impl Disk for CountingDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open(path, access).map(|file| self.count_writes(file))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.create(path).map(|file| self.count_writes(file))
    }
    fn rename(&self, source: &Path, target: &Path) -> io::Result<()> {
        RealDisk.rename(source, target)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.create_dir(dir)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        RealDisk.lock(path)
    }
}

impl DiskFile for CountingFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }
    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let count = self.file.write_at(buffer, offset)?;
        self.written.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
    fn reserve(&self, len: u64) -> io::Result<()> {
        self.file.reserve(len)
    }
}
