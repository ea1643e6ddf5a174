//! The scrubber, which searches for corruption in the background.

use kontiki_core::{Index, LogStore};
use kontiki_storage::{Scrubbed, Scrubber, SnapshotError, Wal, WalError};
use kontiki_testkit::disk::SimDisk;
use rand::RngExt;

use crate::groups::world::World;
use crate::model::{at, command, create, dir, entries, mark, persist, random, try_open, voters};

/// Creates a log with several full segments and a snapshot.
fn log() -> (SimDisk, Wal) {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    for index in 1..=12 {
        wal.persist(&[entries([command(index, 1, &[index as u8; 900])])]).expect("a healthy disk");
    }
    let write = mark(at(3, 1), at(1, 1), (Index(0), voters().into()));
    persist(&mut wal, &[write]).expect("a healthy disk");
    (disk, wal)
}

fn pass(scrubber: &mut Scrubber, budget: u64) -> Result<u64, WalError> {
    for steps in 1..10_000 {
        if scrubber.step(budget)? == Scrubbed::All {
            return Ok(steps);
        }
    }
    panic!("the scrubber never finishes");
}

#[test]
fn scans_an_intact_log_repeatedly_in_small_steps() {
    let (_disk, wal) = log();
    let mut scrubber = wal.scrubber();
    for budget in [1, 512, 100_000, u64::MAX] {
        for _ in 0..2 {
            let steps = pass(&mut scrubber, budget).expect("nothing is damaged");
            assert!(budget > 1000 || steps > 3, "{steps} steps of {budget} bytes");
        }
    }
}

#[test]
fn detects_every_changed_byte_of_full_segments_and_snapshots() {
    let (disk, wal) = log();
    let mut files = disk.files();
    files.retain(|(path, bytes)| {
        let name = path.to_str().unwrap_or_default();
        !bytes.is_empty() && (name.ends_with(".wal") || name.ends_with(".snap"))
    });
    files.sort();
    let newest =
        files.iter().rposition(|(path, _)| path.to_str().is_some_and(|it| it.ends_with("wal")));
    files.remove(newest.expect("a segment"));
    assert!(files.len() > 3);
    for (path, bytes) in files {
        for offset in (0..bytes.len() as u64).step_by(61) {
            let flip = |byte: u8| byte ^ 8;
            disk.corrupt(&path, offset, flip);
            let found = pass(&mut wal.scrubber(), 4096);
            disk.corrupt(&path, offset, flip);
            let error = found.expect_err("a byte was changed");
            let is_named = error.to_string().contains(path.to_str().expect("a name"));
            assert!(is_named, "byte {offset} of {}: {error}", path.display());
        }
    }
    pass(&mut wal.scrubber(), 4096).expect("the files are intact again");
}

#[test]
fn detects_a_lost_sector() {
    let (disk, wal) = log();
    let (path, _) = disk
        .files()
        .into_iter()
        .find(|(path, _)| path.to_str().is_some_and(|it| it.ends_with(".wal")))
        .expect("a segment");
    (512..1024).for_each(|byte| disk.corrupt(&path, byte, |_| 0));
    let error = pass(&mut wal.scrubber(), 4096).expect_err("a sector is lost");
    assert!(matches!(error, WalError::Corrupt(_)), "{error}");
}

// Files may be removed while the scrubber reads them.
#[test]
fn tolerates_the_removal_of_files() {
    let (disk, mut wal) = log();
    let mut scrubber = wal.scrubber();
    for next in 13..60 {
        scrubber.step(700).expect("nothing is damaged");
        wal.persist(&[entries([command(next, 1, &[1; 900])])]).expect("a healthy disk");
        if next % 5 == 0 {
            let write = mark(at(next, 1), at(next - 2, 1), (Index(0), voters().into()));
            persist(&mut wal, &[write]).expect("a healthy disk");
        }
    }
    assert!(disk.files().iter().all(|(path, _)| !path.starts_with(dir().join("0000000000000001"))));
    pass(&mut scrubber, 700).expect("nothing is damaged");
}

#[test]
fn finds_a_bad_sector_behind_the_cache_and_the_next_start_repairs_the_log() {
    for (extension, offset) in [("wal", 0), ("wal", 1200), ("snap", 0), ("snap", 520)] {
        let (disk, wal) = log();
        let files = disk.files().into_iter().map(|(path, _)| path);
        let path = files.filter(|path| path.extension().is_some_and(|end| end == extension)).min();
        let path = path.expect("such a file");
        disk.make_unreadable(&path, offset);
        let found = pass(&mut wal.scrubber(), 4096).expect_err("it is damaged");
        assert!(
            matches!(found, WalError::Corrupt(_) | WalError::Snapshot(SnapshotError::Damaged(_))),
            "{path:?} at {offset}: {found:?}"
        );
        drop(wal);
        let (wal, recovered) = try_open(&disk).expect("it is repaired");
        assert!(!recovered.repairs.is_empty(), "{path:?} at {offset}");
        pass(&mut wal.scrubber(), 4096).expect("nothing is damaged any more");
    }
}

#[test]
fn a_start_replaces_a_meta_file_with_a_bad_sector() {
    let (disk, wal) = log();
    disk.make_unreadable(&dir().join("meta.1"), 100);
    drop(wal);
    let disk = disk.power_cut(1);
    assert_eq!(try_open(&disk).expect("it is repaired").1.repairs, ["meta.1 is damaged"]);
    assert_eq!(try_open(&disk).expect("it is intact").1.repairs, [""; 0]);
}

/// Truncations, compactions, the conversion and torn writes leave traces in segments that are no damage.
#[test]
fn finds_nothing_in_random_histories_with_power_cuts() {
    for seed in 0..6 {
        let (mut random, mut disk) = (random(seed), SimDisk::new());
        let (mut wal, mut world) = (create(&disk), World::default());
        let mut scrubber = wal.scrubber();
        for step in 0..200 {
            disk.keep_history();
            world.random_call(if step < 30 * seed { 0 } else { 4 }, &mut random).persist(&mut wal);
            let scrubbed = if step % 10 == 0 {
                pass(&mut scrubber, 4096).map(drop)
            } else {
                scrubber.step(700).map(drop)
            };
            scrubbed.unwrap_or_else(|error| panic!("seed {seed}, step {step}: {error}"));
            assert_eq!(scrubber.take_damaged_snapshots(), [], "seed {seed}, step {step}");
            if random.random_ratio(1, 8) {
                let images = disk.history();
                let image = &images[random.random_range(0..images.len())];
                disk = SimDisk::from_image(image.after_power_cut(step));
                (wal, world) = World::open(&disk);
                scrubber = wal.scrubber();
            }
        }
    }
}
