//! Files written by each released format version. They never change, because every later version
//! must be able to read them.

use std::sync::Arc;

use kontiki_core::{
    Entry, Index, Knowledge, LogReader, LogStore, Membership, Payload, Term, Write,
};
use kontiki_testkit::disk::SimDisk;

use crate::model::{
    Model, at, command, create, dir, entries, hard, mark, node, open, persist, voters,
};

const FILES: [(&str, &[u8]); 5] = [
    ("meta.0", include_bytes!("golden/format-1/meta.0")),
    ("meta.1", include_bytes!("golden/format-1/meta.1")),
    ("meta.2", include_bytes!("golden/format-1/meta.2")),
    (SEGMENT, include_bytes!("golden/format-1/0000000000000001-0000000000000001.wal")),
    (SNAPSHOT, include_bytes!("golden/format-1/0000000000000002-0000000000000002.snap")),
];
const SEGMENT: &str = "0000000000000001-0000000000000001.wal";
const SNAPSHOT: &str = "0000000000000002-0000000000000002.snap";

/// Every kind of record once, including an entry of more than one sector.
fn writes() -> Vec<Vec<Write>> {
    let group = Membership::founded([(node(1), "one:1"), (node(2), "two:2")]);
    let group = Arc::new(group.expect("voters"));
    vec![
        vec![hard(1, Some(1), 0), entries([command(1, 1, b"one"), command(2, 1, b"two")])],
        vec![Write { truncate: Some(Index(1)), ..entries([command(2, 2, &[0xa5; 600])]) }],
        vec![hard(2, None, 1)],
        vec![entries([Entry {
            index: Index(3),
            term: Term(2),
            payload: Payload::Membership(group),
        }])],
        vec![hard(2, Some(3), 3), mark(at(2, 2), at(1, 1), (Index(0), voters().into()))],
    ]
}

fn written() -> (SimDisk, Model) {
    let disk = SimDisk::new();
    let (mut wal, mut model) = (create(&disk), Model::default());
    for writes in writes() {
        persist(&mut wal, &writes).expect("a healthy disk");
        writes.iter().for_each(|write| model.apply(write));
    }
    (disk, model)
}

#[test]
fn reads_a_log_of_format_1() {
    let disk = SimDisk::new();
    for (name, bytes) in FILES {
        disk.put_file(&dir().join(name), bytes);
    }
    assert_eq!(open(&disk).1, written().1);
}

/// Runs that a truncation, a mark and a restart cut. The meta files have format 4.
#[test]
fn reads_and_writes_a_log_with_runs() {
    const GOLDEN: &[u8] = include_bytes!("golden/format-4/0000000000000001-0000000000000001.wal");
    const META: &[u8] = include_bytes!("golden/format-4/meta.0");
    let run =
        |indexes: std::ops::RangeInclusive<u64>, term| {
            entries(indexes.map(|index| {
                command(index, term, format!("term {term}, entry {index}").as_bytes())
            }))
        };
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let mut model = Model::default();
    for writes in [
        vec![hard(1, Some(1), 0), run(1..=40, 1)],
        vec![hard(2, None, 1), Write { truncate: Some(Index(30)), ..run(31..=33, 2) }],
        vec![mark(at(20, 1), at(10, 1), (Index(0), voters().into()))],
    ] {
        persist(&mut wal, &writes).expect("a healthy disk");
        writes.iter().for_each(|write| model.apply(write));
    }
    drop(wal);
    let written = |name| disk.files().into_iter().find(|(path, _)| *path == dir().join(name));
    let (_, segment) = written(SEGMENT).expect("the file exists");
    assert!(segment == GOLDEN, "the format has changed; give it a new number");
    let (_, meta) = written("meta.0").expect("the file exists");
    assert_eq!(without_generation(&meta), without_generation(META));
    ["meta.0", "meta.1", "meta.2"].iter().for_each(|name| disk.put_file(&dir().join(name), META));
    let (wal, read) = open(&disk);
    assert_eq!(read, model);
    for (first, last, bytes_max, expected) in [(29, 32, usize::MAX, 29..33), (12, 33, 200, 12..14)]
    {
        let mut entries = Vec::new();
        wal.reader().read(Index(first), Index(last), bytes_max, &mut entries).expect("read");
        let terms = expected.map(|index| at(index, 1 + u64::from(index > 30)));
        assert!(entries.iter().map(Entry::position).eq(terms), "{entries:?}");
    }
}

/// Returns a meta file without the count of its writes, and without the checksum that covers that count.
fn without_generation(meta: &[u8]) -> Vec<u8> {
    [&meta[..24], &meta[32..meta.len() - 4]].concat()
}

/// Release 0.1.2 must refuse the log at once, and not only where its replay finds a run.
#[test]
fn a_log_of_format_1_has_format_4_after_its_first_write() {
    let disk = SimDisk::new();
    FILES.iter().for_each(|(name, bytes)| disk.put_file(&dir().join(name), bytes));
    let mut wal = open(&disk).0;
    persist(&mut wal, &[hard(3, None, 3)]).expect("a healthy disk");
    let copies =
        disk.files().into_iter().filter(|(path, _)| path.file_stem() == Some("meta".as_ref()));
    assert_eq!(Vec::from_iter(copies.map(|(_, bytes)| bytes[8])), [4; 3]);
}

/// Returns the knowledge in a meta file that was recorded in a new log.
fn knowledge_in(meta: &[u8]) -> Knowledge {
    let disk = SimDisk::new();
    drop(create(&disk));
    ["meta.0", "meta.1", "meta.2"].iter().for_each(|name| disk.put_file(&dir().join(name), meta));
    open(&disk).0.knowledge()
}

#[test]
fn reads_meta_files_of_format_2() {
    let knowledge = knowledge_in(include_bytes!("golden/format-2/meta"));
    assert_eq!((knowledge.is_restored, knowledge.committed), (true, at(7, 3)));
}

#[test]
fn reads_the_term_of_a_backup() {
    let knowledge = knowledge_in(include_bytes!("golden/format-1/restored-meta"));
    assert_eq!(knowledge.backup_term, Term(7 << 20));
}

#[test]
fn writes_the_same_snapshot_as_before() {
    let (disk, _) = written();
    let file = disk.files().into_iter().find(|(path, _)| *path == dir().join(SNAPSHOT));
    assert!(
        file.expect("it exists").1 == FILES[4].1,
        "the format has changed; give it a new number"
    );
}
