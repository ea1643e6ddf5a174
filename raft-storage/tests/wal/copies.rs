//! The copies of the meta file, which are written one after another. The newest valid copy counts.

use kontiki_core::{Index, Knowledge, LogStore};
use kontiki_storage::{Disk, inspect_on};
use kontiki_testkit::disk::{Image, SimDisk};

use crate::model::{at, command, create, dir, entries, hard, mark, persist, try_open, voters};

/// Returns the generation and the contents of each valid copy, in the order in which they are
/// written.
fn copies(image: &Image) -> Vec<(u64, Vec<u8>)> {
    let disk = SimDisk::from_image(image.clone());
    let Ok(report) = inspect_on(&disk, dir()) else { return Vec::new() };
    let bytes = |name: &str| disk.files().into_iter().find(|(path, _)| path.ends_with(name));
    let whole = report.meta_copies.into_iter().filter_map(|copy| {
        let (_, bytes) = bytes(&copy.file)?;
        Some((copy.generation?, bytes))
    });
    whole.collect()
}

#[track_caller]
fn assert_generations_are_ordered(disk: &SimDisk) {
    let mut newest = 0;
    for image in disk.history() {
        let copies = copies(&image);
        for pair in copies.windows(2) {
            assert!(
                pair[0].0 > pair[1].0 || pair[0] == pair[1],
                "equal generations have equal contents"
            );
        }
        let first = copies.first().map_or(newest, |(generation, _)| *generation);
        assert!(first >= newest, "generation {first} after {newest}");
        newest = first;
    }
    assert!(newest > 1, "the copies were written again");
}

/// Returns the knowledge of one leadership.
fn leadership(term: u64) -> Knowledge {
    let numbers = [0, 0, 0, 0, 0, 0, 0, 0, 1, term, 7];
    Knowledge::decode(numbers.map(u64::to_le_bytes).as_flattened()).expect("well formed")
}

#[test]
fn a_leadership_is_written_to_one_copy_and_never_over_the_only_newest() {
    let disk = SimDisk::new();
    drop(create(&disk));
    let mut wal = try_open(&disk).expect("opens").0;
    let mut previous = 0;
    for term in 1..=3 {
        let before = copies(&disk.image());
        wal.remember(&leadership(term)).expect("a healthy disk");
        let after = copies(&disk.image());
        let changed: Vec<_> = (0..3).filter(|at| before[*at] != after[*at]).collect();
        assert!(matches!(changed[..], [at] if at != 0 && at != previous), "{changed:?}");
        previous = changed[0];

        let (wal, recovered) =
            try_open(&SimDisk::from_image(disk.image()).power_cut(term)).expect("opens");
        assert_eq!((wal.knowledge(), recovered.repairs), (leadership(term), vec![]));
    }
}

#[test]
fn each_update_increases_the_generation() {
    let disk = SimDisk::new();
    disk.keep_history();
    let mut wal = create(&disk);
    for index in 1..=4 {
        wal.persist(&[entries([command(index, 1, &[7; 2500])])]).expect("a healthy disk");
    }
    let members = (Index(0), voters().into());
    persist(&mut wal, &[mark(at(3, 1), at(3, 1), members)]).expect("a healthy disk");
    wal.persist(&[hard(2, None, 4)]).expect("a healthy disk");
    wal.close().expect("a healthy disk");
    assert_generations_are_ordered(&disk);

    let files = |disk: &SimDisk, ending: &str| {
        let mut files = disk.files();
        files.retain(|(path, _)| path.to_str().is_some_and(|path| path.ends_with(ending)));
        files
    };
    // Two repairs: one truncates the log, and one restarts it because its snapshot is missing.
    let cut = SimDisk::from_image(disk.image());
    let (path, bytes) = files(&cut, ".wal").pop().expect("a segment");
    cut.corrupt(&path, bytes.len() as u64 - 9, |byte| byte ^ 1);
    let anew = SimDisk::from_image(disk.image());
    anew.remove(&files(&anew, ".snap")[0].0).expect("the file exists");
    for disk in [cut, anew] {
        disk.keep_history();
        assert!(!try_open(&disk).expect("the end of the log is known").1.repairs.is_empty());
        assert_generations_are_ordered(&disk);
    }
}
