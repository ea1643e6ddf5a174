//! Random disk corruption: a flipped bit in a file, or a failed sync followed by a power cut.
//! Afterwards the log must contain all acknowledged data, or report the damage: it refuses to open,
//! or it names the end of the log that needs repair.

use std::path::PathBuf;

use kontiki_core::{Entry, Index, LogStore, SnapshotSource, SnapshotStore, Write};
use kontiki_storage::{OpenError, Wal};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use kontiki_testkit::conformance::log_store::{Failure, Harness};
use kontiki_testkit::conformance::wal::WalOnSimDisk;
use kontiki_testkit::conformance::{Model, persist};
use kontiki_testkit::disk::SimDisk;

/// The largest number of calls per log.
const CALLS_MAX: usize = 24;

/// Corrupts a random log and checks that it detects the damage.
///
/// # Panics
/// Panics if data is missing or wrong and the log does not report it.
pub fn befall(seed: u64) {
    let mut random = Pcg64Mcg::seed_from_u64(seed);
    match random.random_range(0..3) {
        0 => fail_sync(&mut random),
        _ => flip_bit(&mut random),
    }
}

/// Creates a log with random contents. Returns every entry that was ever written.
fn log(random: &mut Pcg64Mcg) -> (Wal, SimDisk, Model, Vec<Entry>) {
    let (disk, mut model) = (SimDisk::new(), Model::default());
    let (mut wal, _) = WalOnSimDisk.open(&disk).expect("a healthy disk");
    let mut all_entries = Vec::new();
    for _ in 0..random.random_range(1..=CALLS_MAX) {
        let (writes, after) = step(&model, random);
        all_entries.extend(writes.iter().flat_map(|write| write.entries.iter().cloned()));
        persist(&WalOnSimDisk, &mut wal, &writes).expect("a healthy disk");
        model = after;
    }
    (wal, disk, model, all_entries)
}

/// Returns writes that a node could make. Truncated entries are replaced only by entries of a later
/// term (Raft §5.3), so that equal positions imply equal logs.
fn step(model: &Model, random: &mut Pcg64Mcg) -> (Vec<Write>, Model) {
    loop {
        let mut after = model.clone();
        let writes = after.step(random);
        let mut seen = model.clone();
        let gives_way = |write: &Write| {
            let cut = seen.entries.iter().filter(|it| Some(it.index) > write.truncate);
            let cut = write.truncate.and(cut.map(|entry| entry.term).max());
            seen.apply(write);
            cut.is_none() || write.entries.first().map(|entry| entry.term) > cut
        };
        if writes.iter().all(gives_way) {
            return (writes, after);
        }
    }
}

fn fail_sync(random: &mut Pcg64Mcg) {
    let (mut wal, disk, acknowledged, _) = log(random);
    WalOnSimDisk.fail_next(&disk, Failure::Sync);
    let (writes, ahead) = step(&acknowledged, random);
    let result = wal.persist(&writes);
    let disk = disk.power_cut(random.random());
    let Ok((wal, saved)) = WalOnSimDisk::recover(&disk) else {
        panic!("a log with an incomplete end must open");
    };
    let found = Model::read(&saved, &wal.reader()).expect("every entry can be read");
    let is_there = found == ahead || (result.is_err() && found == acknowledged);
    assert!(is_there, "after a failed sync ({result:?}) the log contains {found:?}");
}

fn flip_bit(random: &mut Pcg64Mcg) {
    let (wal, disk, model, all_entries) = log(random);
    match random.random() {
        true => drop(wal),
        false => wal.close().expect("a healthy disk"),
    }
    let Some((path, offset)) = random_byte(&disk, random) else { return };
    let flip = 1 << random.random_range(0..8);
    disk.corrupt(&path, offset, |byte| byte ^ flip);
    let at = format!("{} byte {offset}", path.display());
    let options = WalOnSimDisk::options(&disk);
    let owner = WalOnSimDisk::identity().owner();
    let (wal, recovered) = match Wal::open(WalOnSimDisk::dir(), owner, &options) {
        Ok(opened) => opened,
        Err(OpenError::Disk(error)) => panic!("{at}: {error}"),
        Err(_) => return, // The log reports the damage.
    };
    let saved = recovered.into_saved(Index::ZERO);
    let found = Model::read(&saved, &wal.reader()).unwrap_or_else(|words| panic!("{at}: {words}"));
    let promise = |of: &Model| (of.hard_state.term, of.hard_state.vote);
    assert_eq!(promise(&found), promise(&model), "{at}: the term or vote is lost");
    let last = model.saved().log.last();
    assert!(
        saved.log.last() == last
            || saved.repair_target.is_some_and(|repair_target| repair_target.last >= last),
        "{at}: the log ended at {last:?}, now it ends at {:?} without a repair target",
        saved.log.last()
    );
    for entry in &found.entries {
        let written = model.entries.iter().find(|it| it.index == entry.index);
        let covered = entry.index <= model.base.index;
        // A log that needs repair may contain entries that were overwritten later.
        let is_old = saved.repair_target.is_some() && all_entries.contains(entry);
        let is_known = covered || written == Some(entry) || is_old;
        assert!(is_known, "{at}: {:?} was never written", entry.position());
    }
    if let Ok(Some(newest)) = wal.snapshots().newest() {
        check_snapshot(&*newest, &at);
    }
}

/// Selects a random byte of a log segment or a snapshot.
fn random_byte(disk: &SimDisk, random: &mut Pcg64Mcg) -> Option<(PathBuf, u64)> {
    let mut files = disk.files();
    let counts = |path: &PathBuf| path.extension().is_some_and(|it| it == "wal" || it == "snap");
    files.retain(|(path, _)| counts(path));
    if files.is_empty() {
        return None;
    }
    let (path, bytes) = files.swap_remove(random.random_range(0..files.len()));
    let used: Vec<usize> = (0..bytes.len()).filter(|&offset| bytes[offset] != 0).collect();
    let offset = *used.get(random.random_range(0..used.len().max(1)))?;
    Some((path, offset as u64))
}

/// Checks that a snapshot returns the bytes it was built from, or an error.
fn check_snapshot(source: &dyn SnapshotSource, at: &str) {
    let mut bytes = vec![0; source.len_bytes() as usize];
    let last = source.snapshot().last;
    if source.read_at(0, &mut bytes).is_ok() {
        assert_eq!(bytes, WalOnSimDisk::body(last), "{at}: the snapshot returns wrong data");
    }
}
