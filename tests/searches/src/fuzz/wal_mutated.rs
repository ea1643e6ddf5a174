//! Fuzzes the log with damaged files: flipped bits, moved or duplicated sectors, truncated or
//! missing files. Opening must report the damage or recover all acknowledged data.
//!
//! One kind of damage looks like an incomplete write: zeros at the end of the log, after the last
//! position that the meta files record as synced. The log may then end earlier, in a state that it
//! once had, but must not contain other entries.

use std::path::PathBuf;

use kontiki_core::{HardState, Index, LogPosition, LogStore, SnapshotStore};
use kontiki_storage::{OnDamage, OpenError, Options, Recovered, Wal};

use super::Input;
use super::follower::end_of;
use super::log::Log;
use kontiki_testkit::conformance::Model;
use kontiki_testkit::conformance::wal::WalOnSimDisk;
use kontiki_testkit::disk::SimDisk;

const SECTOR_BYTES: usize = 512;
const DAMAGES_MAX: usize = 16;

/// The extent of the damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Damage {
    /// The files are unchanged.
    None,
    /// Some bytes were changed.
    Bytes,
    /// Sectors of the log may have been replaced by zeros.
    Sectors,
}

/// Writes a log, damages its files and opens it.
pub fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let log = Log::write(&mut input);
    let on_damage = if input.flag() { OnDamage::Repair } else { OnDamage::Refuse };
    let mut files = log.files.clone();
    let mut damage = Damage::None;
    for _ in 0..DAMAGES_MAX {
        if input.is_empty() {
            break;
        }
        damage = damage.max(damage_file(&mut files, &mut input));
    }
    if files == log.files {
        damage = Damage::None;
    }
    let disk = SimDisk::new();
    files.iter().for_each(|(path, bytes)| disk.put_file(path, bytes));
    opens(&log, &disk, damage, on_damage);
}

fn damage_file(files: &mut Vec<(PathBuf, Vec<u8>)>, input: &mut Input<'_>) -> Damage {
    let kind = input.below(10);
    let is_lock = |path: &PathBuf| path.ends_with("LOCK");
    let wanted = input.place(files.len());
    let (path, bytes) = &mut files[wanted];
    if is_lock(path) || bytes.is_empty() {
        return Damage::None;
    }
    let at = input.place(bytes.len());
    let sector = at / SECTOR_BYTES * SECTOR_BYTES;
    match kind {
        0..=1 => bytes[at] ^= 1 << input.below(8),
        2 => bytes[at] = input.byte(),
        3 => {
            let end = bytes.len().min(sector + SECTOR_BYTES * (1 + input.place(4)));
            bytes[sector..end].fill(0);
        }
        4 => bytes.truncate(if input.flag() { sector } else { at }),
        5 => bytes.extend(vec![input.byte(); 1 + input.place(1024)]),
        6 => drop(files.remove(wanted)),
        _ => {
            let source = bytes[sector..bytes.len().min(sector + SECTOR_BYTES)].to_vec();
            let other = input.place(files.len());
            put_sector(files, (wanted, sector), other, source, kind == 7, input);
        }
    }
    if kind <= 2 { Damage::Bytes } else { Damage::Sectors }
}

/// Copies a sector to another place, or swaps the two.
fn put_sector(
    files: &mut [(PathBuf, Vec<u8>)],
    (from, sector): (usize, usize),
    to: usize,
    source: Vec<u8>,
    is_swap: bool,
    input: &mut Input<'_>,
) {
    let target = &mut files[to].1;
    if target.len() < SECTOR_BYTES || source.len() < SECTOR_BYTES {
        return;
    }
    let at = input.place(target.len() / SECTOR_BYTES) * SECTOR_BYTES;
    let place = &mut target[at..at + SECTOR_BYTES];
    let old = place.to_vec();
    place.copy_from_slice(&source);
    if is_swap {
        files[from].1[sector..sector + SECTOR_BYTES].copy_from_slice(&old);
    }
}

fn opens(log: &Log, disk: &SimDisk, damage: Damage, on_damage: OnDamage) {
    let before = disk.files();
    let (wal, found) = match open(disk, on_damage) {
        Ok(opened) => opened,
        Err(error) => {
            assert_ne!(damage, Damage::None, "an undamaged log opens: {error}");
            let changed = before.iter().find(|file| !disk.files().contains(file));
            assert_eq!(changed, None, "a failed open changes no files: {error}");
            return;
        }
    };
    let held = Model::read(&found.clone().into_saved(Index::ZERO), &wal.reader());
    let held = held.unwrap_or_else(|error| panic!("an opened log cannot be read: {error}"));
    let possible = if damage == Damage::Sectors { log.undecided() } else { log.newest() };
    let is_whole = found.repair_target.is_none() && possible.contains(&held);
    if !is_whole {
        assert!(!found.repairs.is_empty(), "{:?} was repaired without a report", end_of(&held));
        assert_eq!(on_damage, OnDamage::Repair, "{:?}: {:?}", end_of(&held), found.repairs);
        let wrong = |model| wrong(&found, &held, model, log);
        let wrong: Vec<String> = possible.iter().map_while(wrong).collect();
        assert!(wrong.len() < possible.len(), "{:?}: {wrong:#?}", found.repairs);
    }
    snapshot(&wal, &found);
    drop(wal);
    let (_, again) = open(disk, on_damage).expect("the log opens again");
    assert_eq!(
        again,
        Recovered { repairs: Vec::new(), ..found },
        "opening again gives the same result"
    );
}

fn open(disk: &SimDisk, on_damage: OnDamage) -> Result<(Wal, Recovered), OpenError> {
    let options = Options { on_damage, ..WalOnSimDisk::options(disk) };
    Wal::open(WalOnSimDisk::dir(), WalOnSimDisk::identity().owner(), &options)
}

/// Compares a repaired log with an earlier state and describes the first error. The log must keep
/// its vote, contain only entries of that state, and name the end of the missing entries.
fn wrong(found: &Recovered, held: &Model, model: &Model, log: &Log) -> Option<String> {
    let promise = |it: &HardState| (it.term, it.vote);
    if promise(&found.hard_state) != promise(&model.hard_state) {
        return Some(format!("{:?} instead of {:?}", found.hard_state, model.hard_state));
    }
    if found.hard_state.commit > found.log.last_index() {
        return Some(format!("{:?}, but the log ends at {:?}", found.hard_state, found.log.last()));
    }
    for entry in &held.entries {
        let is_old = entry.index <= model.base.index && log.written.contains(entry);
        if !is_old && !model.entries.contains(entry) {
            return Some(format!("{:?} was overwritten before", entry.position()));
        }
    }
    let repair_target =
        found.repair_target.map_or(found.log.last(), |repair_target| repair_target.last);
    if repair_target != end_of(model) {
        return Some(format!(
            "repair target {repair_target:?}, but the log ended at {:?}",
            end_of(model)
        ));
    }
    let newest = model.snapshot.index.max(model.hard_state.commit);
    (found.snapshot.index > newest).then(|| format!("unknown snapshot {:?}", found.snapshot))
}

/// Checks that a snapshot returns the written bytes or an error.
fn snapshot(wal: &Wal, found: &Recovered) {
    let Ok(newest) = wal.snapshots().newest() else { return };
    let last = newest.as_ref().map_or(LogPosition::ZERO, |it| it.snapshot().last);
    assert_eq!(last, found.snapshot, "the log refers to the newest snapshot");
    let Some(source) = newest else { return };
    let mut bytes = vec![0; source.len_bytes() as usize];
    if let Ok(read) = source.read_at(0, &mut bytes) {
        assert!(bytes[..read] == WalOnSimDisk::body(last), "the snapshot returns wrong data");
    }
}
