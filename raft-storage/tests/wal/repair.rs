//! Repair of damaged logs. A node keeps the intact entries and remembers how many it has lost. It
//! does not start if a vote may be lost.

use std::path::PathBuf;

use kontiki_core::{HardState, Index, LogStore, RepairTarget, Term};
use kontiki_searches::fuzz::follower::{end_of, filler, next};
use kontiki_storage::{OpenError, Recovered, Wal, inspect_on};
use kontiki_testkit::disk::{Image, SimDisk};
use rand::RngExt;

use crate::model::{
    Model, at, command, create, dir, entries, hard, mark, model_of, open, open_strictly, persist,
    random, try_open, voters,
};

/// A log as Raft writes it: truncated entries are replaced only by entries of a later term.
struct Run {
    disk: SimDisk,
    model: Model,
}

fn run(seed: u64, steps: usize) -> Run {
    let (disk, mut random) = (SimDisk::new(), random(seed));
    let (mut wal, mut model) = (create(&disk), Model::default());
    for _ in 0..steps {
        let writes = next(&model, &mut random);
        persist(&mut wal, &writes).expect("a healthy disk");
        writes.iter().for_each(|write| model.apply(write));
    }
    Run { disk, model }
}

fn files(image: &Image, ending: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = SimDisk::from_image(image.clone()).files();
    files.retain(|(path, _)| path.to_str().is_some_and(|path| path.ends_with(ending)));
    files
}

/// Checks that a recovered log keeps its vote, contains only valid entries, and names the end of
/// the missing ones.
fn check(wal: &Wal, recovered: &Recovered, model: &Model, at: &str) {
    let promise = |hard_state: &HardState| (hard_state.term, hard_state.vote);
    let (found, expected) = (&recovered.hard_state, &model.hard_state);
    assert_eq!(promise(found), promise(expected), "{at}: a vote was lost");
    assert!(
        found.commit <= recovered.log.last_index(),
        "{at}: the log contains all committed entries"
    );
    let held = model_of(wal, recovered);
    for entry in &held.entries {
        let is_right = model.entries.contains(entry) || entry.index <= model.base.index;
        assert!(is_right, "{at}: {:?} was overwritten before", entry.position());
    }
    let repair_target =
        recovered.repair_target.map_or(recovered.log.last(), |repair_target| repair_target.last);
    assert_eq!(repair_target, end_of(model), "{at}: the repair target is the end of the log");
    assert!(recovered.snapshot.index <= model.snapshot.index.max(model.hard_state.commit), "{at}");
}

/// Writes the missing entries again, after which the repair is complete.
fn complete(mut wal: Wal, disk: &SimDisk, recovered: &Recovered, model: &Model, at: &str) {
    let last = recovered.log.last_index();
    let log_continues = last >= model.base.index;
    if !log_continues {
        let members = model.memberships[0].clone();
        persist(&mut wal, &[mark(model.base, model.base, members)]).expect("a healthy disk");
    }
    let missing = model.entries.iter().filter(|entry| !log_continues || entry.index > last);
    for entry in missing {
        assert_eq!(
            wal.repair_target().map(|repair_target| repair_target.last),
            Some(end_of(model)),
            "{at}"
        );
        wal.persist(&[entries([entry.clone()])]).expect("a healthy disk");
    }
    assert_eq!(wal.repair_target(), None, "{at}: the log is complete");
    drop(wal);
    let (wal, recovered) = try_open(disk).unwrap_or_else(|error| panic!("{at}: {error}"));
    assert_eq!(
        (recovered.repair_target, recovered.repairs.len()),
        (None, 0),
        "{at}: repaired permanently"
    );
    assert_eq!(recovered.log.last(), end_of(model), "{at}");
    assert_eq!(model_of(&wal, &recovered).hard_state.vote, model.hard_state.vote, "{at}");
}

#[test]
fn repair_keeps_votes_and_reports_missing_entries() {
    let (mut repaired, mut refused) = (0, 0);
    for seed in 0..12 {
        let Run { disk, model } = run(seed, 60);
        let image = disk.image();
        let mut random = random(seed);
        for (path, bytes) in files(&image, ".wal") {
            for sector in 0..bytes.len() / 512 {
                let disk = SimDisk::from_image(image.clone());
                let byte = (sector * 512 + random.random_range(0..512)) as u64;
                disk.corrupt(&path, byte, |byte| byte ^ 1 << random.clone().random_range(0..8));
                let at = format!("seed {seed}, {} byte {byte}", path.display());
                let before = disk.files();
                match try_open(&disk) {
                    Ok((wal, recovered)) => {
                        assert!(!recovered.repairs.is_empty(), "{at}: the damage is reported");
                        check(&wal, &recovered, &model, &at);
                        drop(wal);
                        let (wal, again) = try_open(&disk).expect("a repaired log");
                        assert_eq!(again, Recovered { repairs: Vec::new(), ..recovered }, "{at}");
                        let kept = files(&disk.image(), ".damaged");
                        assert!(
                            kept.iter().any(|(_, found)| *found != bytes),
                            "{at}: the damaged file is kept"
                        );
                        complete(wal, &disk, &again, &model, &at);
                        repaired += 1;
                    }
                    Err(OpenError::VoteLost(damage)) => {
                        assert_eq!((damage.file, damage.offset / 512), (path.clone(), byte / 512));
                        assert_eq!(disk.files(), before, "{at}: the files are unchanged");
                        refused += 1;
                    }
                    Err(other) => panic!("{at}: {other}"),
                }
            }
        }
    }
    // Only damage at the end of a log cannot be repaired.
    assert!(repaired > 8 * refused, "{repaired} repaired, {refused} refused");
}

// The same for sectors of zeros. In the last batch these look like an incomplete write, which the
// replay documents as a limitation.
#[test]
fn reports_lost_sectors() {
    let (mut repaired, mut torn) = (0, 0);
    for seed in 0..12 {
        let Run { disk, model } = run(seed, 60);
        let image = disk.image();
        for (path, bytes) in files(&image, ".wal") {
            let used = |sector: &usize| bytes[sector * 512..][..512].iter().any(|byte| *byte != 0);
            for sector in (0..bytes.len() / 512).filter(used) {
                let disk = SimDisk::from_image(image.clone());
                (0..512).for_each(|byte| disk.corrupt(&path, (sector * 512 + byte) as u64, |_| 0));
                let at = format!("seed {seed}, {} sector {sector}", path.display());
                match try_open(&disk) {
                    Ok((_, recovered))
                        if recovered.repairs.iter().all(|it| it.contains("torn")) =>
                    {
                        torn += 1;
                    }
                    Ok((wal, recovered)) => {
                        check(&wal, &recovered, &model, &at);
                        complete(wal, &disk, &recovered, &model, &at);
                        repaired += 1;
                    }
                    Err(OpenError::VoteLost(_)) => {}
                    Err(other) => panic!("{at}: {other}"),
                }
            }
        }
    }
    assert!(repaired > 100 && torn <= 12 * 4, "{repaired} repaired, {torn} taken for torn");
}

// The same for missing segments.
#[test]
fn reports_lost_segments() {
    for seed in 0..12 {
        let Run { disk, model } = run(seed, 60);
        let segments = files(&disk.image(), ".wal");
        for (number, (path, _)) in segments.iter().enumerate() {
            let disk = SimDisk::from_image(disk.image());
            kontiki_storage::Disk::remove(&disk, path).expect("the file exists");
            let at = format!("seed {seed}, without {}", path.display());
            match try_open(&disk) {
                Ok((wal, recovered)) => {
                    assert!(
                        number + 1 < segments.len(),
                        "{at}: the newest segment cannot be repaired"
                    );
                    check(&wal, &recovered, &model, &at);
                    complete(wal, &disk, &recovered, &model, &at);
                }
                Err(OpenError::VoteLost(_)) => assert_eq!(number + 1, segments.len(), "{at}"),
                Err(other) => panic!("{at}: {other}"),
            }
        }
    }
}

// An interrupted repair starts again and gives the same result.
#[test]
#[ignore = "slow: repeats a repair for each of its writes"]
fn an_interrupted_repair_can_be_repeated() {
    for seed in 0..4 {
        let Run { disk, model } = run(seed, 50);
        let image = disk.image();
        let segments = files(&image, ".wal");
        for (path, bytes) in [&segments[0], &segments[segments.len() / 2]] {
            for byte in [5, bytes.len() as u64 / 2] {
                let disk = SimDisk::from_image(image.clone());
                disk.corrupt(path, byte, |byte| byte ^ 4);
                disk.keep_history();
                let Ok((wal, recovered)) = try_open(&disk) else { continue };
                drop(wal);
                for (boundary, image) in disk.history().iter().enumerate() {
                    for outcome in 0..7 {
                        let disk = SimDisk::from_image(image.after_power_cut(outcome));
                        let at = format!("seed {seed}, byte {byte}, {boundary}, {outcome}");
                        let (wal, again) =
                            try_open(&disk).unwrap_or_else(|error| panic!("{at}: {error}"));
                        check(&wal, &again, &model, &at);
                        assert_eq!(again.log, recovered.log, "{at}");
                        assert_eq!(again.repair_target, recovered.repair_target, "{at}");
                        assert!(!files(&disk.image(), ".damaged").is_empty(), "{at}");
                    }
                }
            }
        }
    }
}

/// Creates a log that starts after a snapshot.
fn log_after_a_snapshot() -> (SimDisk, Model) {
    let disk = SimDisk::new();
    let (mut wal, mut model) = (create(&disk), Model::default());
    let writes = [
        entries((1..=20).map(|index| filler(index, 1))),
        hard(2, Some(3), 18),
        mark(at(18, 1), at(15, 1), (Index(0), voters().into())),
        entries([filler(21, 2)]),
    ];
    for write in writes {
        persist(&mut wal, std::slice::from_ref(&write)).expect("a healthy disk");
        model.apply(&write);
    }
    (disk, model)
}

/// Changes a byte of the given contents in the log.
fn corrupt_at(disk: &SimDisk, needle: &[u8]) {
    let found = files(&disk.image(), ".wal").into_iter().find_map(|(path, bytes)| {
        let found = bytes.windows(needle.len()).position(|window| window == needle);
        found.map(|offset| (path, offset as u64))
    });
    let (path, offset) = found.expect("the log contains the bytes");
    disk.corrupt(&path, offset, |byte| byte ^ 1);
}

// The log refers to a snapshot that does not exist.
#[test]
fn a_log_without_its_snapshot_restarts_empty_and_requests_repair() {
    let (disk, model) = log_after_a_snapshot();
    let (path, _) = files(&disk.image(), ".snap").remove(0);
    type Damage = fn(&SimDisk, &std::path::Path);
    let missing: Damage =
        |disk, path| kontiki_storage::Disk::remove(disk, path).expect("the file exists");
    let damaged: Damage = |disk, path| disk.corrupt(path, 40, |byte| byte ^ 1);
    let segments = files(&disk.image(), ".wal");
    for damage in [missing, damaged] {
        let disk = SimDisk::from_image(disk.image());
        damage(&disk, &path);
        let (wal, recovered) = try_open(&disk).expect("the vote is known");
        assert!(recovered.repairs[0].contains("restarts empty"), "{recovered:?}");
        assert_eq!(recovered.repair_target, Some(RepairTarget { last: at(21, 2) }));
        assert_eq!((recovered.log.last(), recovered.snapshot), (at(0, 0), at(0, 0)));
        assert_eq!(recovered.hard_state, HardState { commit: Index(0), ..model.hard_state });
        assert_eq!(recovered.memberships[0].0, Index(0));
        drop(wal);
        let report = inspect_on(&disk, dir()).expect("a log");
        let repair_target = report.repair_target.expect("the repair target is reported");
        assert_eq!((repair_target.index, repair_target.term), (21, 2));
        let aside = report.set_aside.iter().filter(|name| name.contains(".wal."));
        assert_eq!(aside.count(), segments.len(), "{report:?}");
        let (wal, again) = try_open(&disk).expect("a repaired log");
        complete(wal, &disk, &again, &model, "missing snapshot");
    }
}

// The new segment of an interrupted attempt is not kept as damaged data.
#[test]
fn an_interrupted_restart_of_the_log_can_be_repeated() {
    let (disk, _) = log_after_a_snapshot();
    let segments = files(&disk.image(), ".wal").len();
    let (path, _) = files(&disk.image(), ".snap").remove(0);
    kontiki_storage::Disk::remove(&disk, &path).expect("the file exists");
    disk.keep_history();
    let (_, recovered) = try_open(&disk).expect("the vote is known");
    for (boundary, image) in disk.history().iter().enumerate() {
        let disk = SimDisk::from_image(image.clone());
        let (_, again) = try_open(&disk).unwrap_or_else(|error| panic!("{boundary}: {error}"));
        assert_eq!(
            (again.log, again.repair_target),
            (recovered.log.clone(), recovered.repair_target)
        );
        assert_eq!(files(&disk.image(), ".damaged").len(), segments, "{boundary}");
    }
}

// Intact entries between the snapshot and the damage are kept.
#[test]
fn keeps_entries_between_the_snapshot_and_the_damage() {
    let (disk, mut model) = log_after_a_snapshot();
    let (mut wal, _) = open(&disk);
    for index in 22..=24 {
        let write = entries([command(index, 2, format!("needle {index}").as_bytes())]);
        wal.persist(std::slice::from_ref(&write)).expect("a healthy disk");
        model.apply(&write);
    }
    drop(wal);
    corrupt_at(&disk, b"needle 23");
    let (wal, recovered) = try_open(&disk).expect("the vote is known");
    assert_eq!((recovered.snapshot, recovered.log.last()), (at(18, 1), at(22, 2)));
    check(&wal, &recovered, &model, "after the snapshot");
    complete(wal, &disk, &recovered, &model, "after the snapshot");
}

#[test]
fn opening_sets_a_snapshot_with_a_damaged_block_aside() {
    let (disk, _) = log_after_a_snapshot();
    let (path, bytes) = files(&disk.image(), ".snap").remove(0);
    disk.corrupt(&path, bytes.len() as u64 - 100, |byte| byte ^ 1);
    assert!(matches!(open_strictly(&disk), Err(OpenError::Corrupt(_))));
    assert_eq!(files(&disk.image(), ".snap").len(), 1, "a refusal changes nothing");
    assert_eq!(
        try_open(&disk).expect("repaired").1.repair_target,
        Some(RepairTarget { last: at(21, 2) })
    );
    assert_eq!(files(&disk.image(), ".snap.damaged").len(), 1);
}

// Damage before the end of the snapshot loses only entries that the snapshot covers.
#[test]
fn a_log_damaged_before_its_snapshot_resumes_from_it() {
    let (disk, model) = log_after_a_snapshot();
    let needle = filler(17, 1);
    let kontiki_core::Payload::Command(needle) = &needle.payload else { panic!("a command") };
    corrupt_at(&disk, &needle[..100]);
    let (wal, recovered) = try_open(&disk).expect("the vote is known");
    assert_eq!((recovered.log.base(), recovered.log.last()), (at(18, 1), at(18, 1)));
    assert!(recovered.repairs[0].contains("continues from the snapshot 18:t1"), "{recovered:?}");
    check(&wal, &recovered, &model, "before the snapshot");
    complete(wal, &disk, &recovered, &model, "before the snapshot");
}

// The repair is complete only if the log is as up to date as before. A log of equal length from an
// older term is not.
#[test]
fn repair_completes_when_the_log_is_as_up_to_date_as_before() {
    let (disk, _) = log_after_a_snapshot();
    let (path, _) = files(&disk.image(), ".snap").remove(0);
    kontiki_storage::Disk::remove(&disk, &path).expect("the file exists");
    let (mut wal, _) = try_open(&disk).expect("the vote is known");
    wal.persist(&[entries((1..=40).map(|index| filler(index, 1)))]).expect("a healthy disk");
    assert_eq!(
        wal.repair_target(),
        Some(RepairTarget { last: at(21, 2) }),
        "the log is longer but older"
    );
    wal.persist(&[entries([filler(41, 3)])]).expect("a healthy disk");
    assert_eq!(wal.repair_target(), None);
    drop(wal);
    assert_eq!(try_open(&disk).expect("a log").1.repair_target, None);
}

#[test]
fn the_error_for_a_lost_vote_names_a_solution() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[hard(1, Some(2), 0)]).expect("a healthy disk");
    drop(wal);
    let (path, _) = files(&disk.image(), ".wal").remove(0);
    disk.corrupt(&path, 600, |byte| byte ^ 1);
    let refusal = try_open(&disk).map(drop).expect_err("the vote is lost").to_string();
    assert!(refusal.contains("is damaged at byte 512"), "{refusal}");
    assert!(refusal.contains("Handle::replace_member"), "{refusal}");
    assert!(matches!(open_twice(&disk), Err(OpenError::VoteLost(_))));
}

fn open_twice(disk: &SimDisk) -> Result<(), OpenError> {
    let _ = try_open(disk);
    try_open(disk).map(drop)
}

#[test]
fn damage_in_unused_space_loses_no_entries() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.persist(&[hard(1, Some(2), 0), entries([filler(1, 1)])]).expect("a healthy disk");
    drop(wal);
    let (path, bytes) = files(&disk.image(), ".wal").remove(0);
    disk.corrupt(&path, bytes.len() as u64 - 7, |byte| byte ^ 1);
    let (wal, recovered) = try_open(&disk).expect("nothing is lost");
    assert_eq!((recovered.repair_target, recovered.repairs.len()), (None, 1));
    assert_eq!(recovered.log.last_index(), Index(1));
    drop(wal);
    assert_eq!(open(&disk).1.last(), 1);
    assert!(try_open(&disk).expect("a log").1.repairs.is_empty());
}

// Intact batches after the first damage do not rule out that a second damage has destroyed a vote.
#[test]
fn detects_a_lost_vote_after_intact_batches() {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let entry = |index| entries([command(index, 1, b"small")]);
    let writes = [hard(1, Some(2), 0), entry(1), entry(2), hard(2, Some(3), 0)];
    writes.into_iter().for_each(|write| wal.persist(&[write]).expect("a healthy disk"));
    drop(wal);
    let (path, _) = files(&disk.image(), ".wal").remove(0);
    // Each batch uses one sector after the header.
    disk.corrupt(&path, 2 * 512 + 50, |byte| byte ^ 1);
    let once = SimDisk::from_image(disk.image());
    assert_eq!(try_open(&once).expect("the end is intact").1.hard_state.term, Term(2));
    disk.corrupt(&path, 4 * 512 + 50, |byte| byte ^ 1);
    let refused = try_open(&disk).map(drop);
    assert!(matches!(refused, Err(OpenError::VoteLost(_))), "{refused:?}");
}
