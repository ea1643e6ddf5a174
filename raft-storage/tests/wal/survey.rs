//! Recovery of the end of a damaged log, sector by sector. Each small batch uses one sector after
//! the header in sector 0. A segment has eight sectors.

use std::path::PathBuf;

use kontiki_core::{Index, LogPosition, Term, Write};
use kontiki_storage::internal::formats::{Format, seal_segment};
use kontiki_storage::{Disk, OpenError, Recovered};
use kontiki_testkit::disk::SimDisk;

use crate::model::{
    at, command, create, entries, hard, mark, open_strictly, persist, restamp, try_open, voters,
};

const SECTOR: usize = 512;

/// Creates a log with these batches that was not closed.
fn log(batches: &[Write]) -> SimDisk {
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    for batch in batches {
        persist(&mut wal, std::slice::from_ref(batch)).expect("a healthy disk");
    }
    disk
}

fn small(index: u64, term: u64) -> Write {
    entries([command(index, term, b"small")])
}

/// Returns an entry that uses this many sectors.
fn large(index: u64, term: u64, sectors: usize) -> Write {
    entries([command(index, term, &vec![7; sectors * 504 - 200])])
}

/// Returns a write that refers to a snapshot.
fn taken(last: u64, base: u64) -> Write {
    mark(at(last, 1), at(base, base.min(1)), (Index(0), voters().into()))
}

fn segments(disk: &SimDisk) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = disk.files();
    files.retain(|(path, _)| path.extension().is_some_and(|it| it == "wal"));
    files
}

fn damage(disk: &SimDisk, segment: usize, sector: usize) {
    disk.corrupt(&segments(disk)[segment].0, (sector * SECTOR + 50) as u64, |byte| byte ^ 1);
}

fn lose(disk: &SimDisk, segment: usize, sector: usize) {
    let path = &segments(disk)[segment].0;
    (0..SECTOR).for_each(|byte| disk.corrupt(path, (sector * SECTOR + byte) as u64, |_| 0));
}

/// Returns the last position of the recovered log, and the last position before the damage.
fn recovered_end(disk: &SimDisk) -> (LogPosition, LogPosition) {
    let Recovered { log, repair_target, .. } = try_open(disk).expect("the vote is known").1;
    (log.last(), repair_target.expect("entries are missing").last)
}

#[track_caller]
fn is_lost(disk: &SimDisk) {
    let opened = try_open(disk).map(|(_, recovered)| recovered);
    assert!(matches!(opened, Err(OpenError::VoteLost(_))), "{opened:?}");
}

// Raft §5.3: a leader never truncates entries of its own term.
#[test]
fn keeps_uncommitted_entries_of_the_last_term() {
    let disk = log(&[small(1, 1), small(2, 1), small(3, 1), small(4, 1)]);
    damage(&disk, 0, 3);
    assert_eq!(recovered_end(&disk), (at(2, 1), at(4, 1)));
}

#[test]
fn keeps_only_committed_entries_of_older_terms() {
    let first = Write { hard_state: hard(1, None, 1).hard_state, ..small(1, 1) };
    let newer = Write { truncate: Some(Index(1)), ..small(2, 2) };
    let disk = log(&[first, small(2, 1), newer, small(3, 2)]);
    damage(&disk, 0, 3);
    assert_eq!(recovered_end(&disk), (at(1, 1), at(3, 2)));
}

// The header of a later segment contains the terms of the whole log.
#[test]
fn uses_the_terms_in_the_header_of_a_later_segment() {
    let disk = log(&[small(1, 1), small(2, 1), small(3, 1), large(4, 2, 6)]);
    damage(&disk, 0, 3);
    assert_eq!(recovered_end(&disk), (at(2, 1), at(4, 2)));

    let newer = Write { truncate: Some(Index(1)), ..small(2, 2) };
    let disk = log(&[small(1, 1), small(2, 1), newer, large(3, 2, 6)]);
    damage(&disk, 0, 3);
    assert_eq!(recovered_end(&disk), (at(1, 1), at(3, 2)));
}

#[test]
fn finds_batches_in_a_segment_with_a_damaged_header() {
    let disk = log(&[small(1, 1), small(2, 1), small(3, 1), large(4, 1, 6)]);
    damage(&disk, 0, 2);
    damage(&disk, 1, 0);
    assert_eq!(recovered_end(&disk), (at(1, 1), at(4, 1)));
}

#[test]
fn a_wrong_length_of_the_newest_segment_may_hide_a_vote() {
    for length in [7 * SECTOR, 9 * SECTOR] {
        let disk = log(&[small(1, 1), small(2, 1)]);
        let (path, mut bytes) = segments(&disk).remove(0);
        bytes.resize(length, 0);
        disk.remove(&path).expect("the file exists");
        disk.put_file(&path, &bytes);
        is_lost(&disk);
    }
}

// An unacknowledged last batch may be incomplete after damage as well.
#[test]
fn only_the_last_batch_may_be_incomplete() {
    let batches = [small(1, 1), small(2, 1), small(3, 1), large(4, 1, 2), large(5, 1, 2)];
    let disk = log(&batches[..4]);
    damage(&disk, 0, 2);
    lose(&disk, 0, 4);
    assert_eq!(recovered_end(&disk), (at(1, 1), at(3, 1)));

    let disk = log(&batches);
    damage(&disk, 0, 2);
    lose(&disk, 0, 4);
    lose(&disk, 0, 7);
    is_lost(&disk);
}

#[test]
fn ignores_a_batch_with_a_wrong_number() {
    let disk = log(&[small(1, 1), small(2, 1), small(3, 1)]);
    damage(&disk, 0, 2);
    restamp(&disk, &segments(&disk)[0].0, 3, 9);
    is_lost(&disk);
}

// Clients control the contents of entries, so an entry must not be able to imitate a vote.
#[test]
fn ignores_an_entry_that_looks_like_a_batch() {
    let forged = segments(&log(&[hard(1, Some(2), 0), hard(9, Some(3), 0)])).remove(0).1;
    let forged = &forged[2 * SECTOR + 8..][..112];
    let payload = [&[7; 504 - 32][..], forged].concat();
    let disk = log(&[small(1, 1), entries([command(2, 1, &payload)])]);
    assert_eq!(
        segments(&disk)[0].1[3 * SECTOR + 8..][..112],
        *forged,
        "the forged batch starts a sector"
    );
    damage(&disk, 0, 2);
    is_lost(&disk);
    // The same if an intact batch follows, because the vote is taken from that batch.
    let disk = log(&[small(1, 1), entries([command(2, 1, &payload)]), small(3, 1)]);
    damage(&disk, 0, 2);
    assert_eq!(try_open(&disk).expect("the vote is known").1.hard_state.term, Term(0));
}

// The newest mark has removed old entries, even if the mark itself is damaged.
#[test]
fn a_log_with_a_damaged_mark_resumes_from_its_snapshot() {
    let disk = log(&[small(1, 1), small(2, 1), taken(1, 0), small(3, 1)]);
    damage(&disk, 0, 3);
    let recovered = try_open(&disk).expect("the vote is known").1;
    assert_eq!((recovered.snapshot, recovered.log.last()), (at(1, 1), at(2, 1)));

    // One large entry per segment, followed by a mark after the fourth.
    let [one, two, three, four] = [1, 2, 3, 4].map(|index| large(index, 1, 6));
    let disk = log(&[one, two, three, four, taken(4, 1), small(5, 1), taken(4, 3), small(6, 1)]);
    assert_eq!(segments(&disk).len(), 2);
    damage(&disk, 1, 2);
    let recovered = try_open(&disk).expect("the vote is known").1;
    assert_eq!((recovered.log.base(), recovered.log.last()), (at(3, 1), at(5, 1)));
    let again = try_open(&disk).expect("the log was repaired").1;
    assert_eq!(again, Recovered { repairs: Vec::new(), ..recovered });
}

// Segments are removed only after their mark is synced, so a missing segment proves that the mark
// was written.
#[test]
fn detects_a_lost_mark_by_its_removed_segments() {
    let [one, two, three] = [1, 2, 3].map(|index| large(index, 1, 6));
    let promise = Write { hard_state: hard(2, Some(3), 0).hard_state, ..taken(3, 2) };
    let disk = log(&[one, two, three, promise]);
    assert_eq!(segments(&disk).len(), 1);
    lose(&disk, 0, 7);
    is_lost(&disk);
}

// Only a faulty writer can create such a log.
#[test]
fn a_log_with_a_missing_first_entry_is_corrupt() {
    let [one, two, three] = [1, 2, 3].map(|index| large(index, 1, 6));
    let disk = log(&[one, two, three, taken(3, 2)]);
    let (path, mut bytes) = segments(&disk).remove(0);
    let base = 7 * SECTOR + 8 + 16;
    assert_eq!(bytes[base], 2, "the index in the header of the first record");
    bytes[base] = 1;
    seal_segment(&mut bytes);
    disk.put_file(&path, &bytes);
    let refusal = open_strictly(&disk).map(drop).expect_err("the log is corrupt").to_string();
    assert!(refusal.contains("starts after 1, but its first entry is 3"), "{refusal}");
}

// Only a faulty writer can create such a log.
#[test]
fn an_end_that_lowers_the_term_or_changes_the_vote_is_not_the_newest() {
    // In the commit record of the last batch, which follows its entry.
    let term = 4 * SECTOR + 8 + (32 + b"small".len()) + 32 + 16;
    for (field, written) in [(term, 3), (term + 8, 1)] {
        let disk = log(&[hard(3, Some(1), 0), small(1, 3), small(2, 3), small(3, 3)]);
        let (path, mut bytes) = segments(&disk).remove(0);
        assert_eq!(bytes[field], written);
        bytes[field] = 2;
        seal_segment(&mut bytes);
        disk.put_file(&path, &bytes);
        damage(&disk, 0, 3);
        let before = disk.files();
        is_lost(&disk);
        assert_eq!(disk.files(), before);
    }
}

// Only a faulty writer can plan such a repair.
#[test]
fn a_planned_repair_that_contradicts_the_log_is_refused() {
    for (keep, term, reason) in [(3, 0, "contradicts the hard state"), (1, 1, "is compacted")] {
        let disk = log(&[hard(1, None, 0), small(1, 1), small(2, 1), small(3, 1), taken(3, 2)]);
        let mut metas = disk.files();
        metas.retain(|(path, _)| path.file_stem().is_some_and(|it| it == "meta"));
        for (path, mut bytes) in metas {
            // The repair truncates segment 1 after its sector 8, and the log after `keep`.
            for (offset, number) in [(104, 1), (120, 1), (128, 8), (136, keep), (144, term)] {
                bytes[offset] = number;
            }
            Format::Meta.seal(&mut bytes);
            disk.put_file(&path, &bytes);
        }
        let refusal = try_open(&disk).map(drop).expect_err("the repair is invalid").to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
}
