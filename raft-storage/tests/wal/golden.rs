//! Files written by each released format version. They never change, because every later version
//! must be able to read them.

use std::path::Path;
use std::sync::Arc;

use kontiki_core::{Entry, Index, LogReader, LogStore, Membership, Payload, Term, Write};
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
    const GOLDEN: [(&str, &[u8]); 2] = [
        (SEGMENT, include_bytes!("golden/format-4/0000000000000001-0000000000000001.wal")),
        ("meta.0", include_bytes!("golden/format-4/meta.0")),
    ];
    let run =
        |indexes: std::ops::RangeInclusive<u64>, term| {
            entries(indexes.map(|index| {
                command(index, term, format!("term {term}, entry {index}").as_bytes())
            }))
        };
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    wal.on_members_upgraded();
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
    let written = GOLDEN.map(|(name, _)| {
        let file = disk.files().into_iter().find(|(path, _)| *path == dir().join(name));
        let (_, bytes) = file.expect("the file exists");
        if let Some(target) = std::env::var_os("WAL_GOLDEN") {
            let path = Path::new(&target).join(format!("format-4-{name}"));
            std::fs::write(path, &bytes).expect("a directory");
        }
        bytes
    });
    assert!(
        written == GOLDEN.map(|(_, bytes)| bytes),
        "the format has changed; give it a new number"
    );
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

/// An earlier release must refuse the log at once, and not only where its replay finds a run.
#[test]
fn format_4_begins_with_the_first_write_after_the_upgrade_and_stays() {
    let disk = SimDisk::new();
    let formats = || {
        let copies =
            disk.files().into_iter().filter(|(path, _)| path.file_stem() == Some("meta".as_ref()));
        Vec::from_iter(copies.map(|(_, bytes)| bytes[8]))
    };
    let mut wal = create(&disk);
    persist(&mut wal, &[hard(1, None, 0)]).expect("a healthy disk");
    wal.on_members_upgraded();
    assert_eq!(formats(), [1; 3]);
    persist(&mut wal, &[hard(2, None, 0)]).expect("a healthy disk");
    assert_eq!(formats(), [4; 3]);
    drop(wal);

    let mut wal = open(&disk).0;
    let mut knowledge = wal.knowledge();
    knowledge.is_restored = true;
    wal.remember(&knowledge).expect("a healthy disk");
    assert_eq!(formats(), [4; 3]);
}

/// Only the meta files have a format 2, and only while the node is held back.
#[test]
fn reads_and_writes_meta_files_of_format_2() {
    const GOLDEN: &[u8] = include_bytes!("golden/format-2/meta");
    let meta = |disk: &SimDisk| disk.files().into_iter().find(|it| it.0 == dir().join("meta.0"));
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let mut knowledge = wal.knowledge();
    knowledge.is_restored = true;
    knowledge.committed = at(7, 3);
    wal.remember(&knowledge).expect("a healthy disk");
    drop(wal);
    let (_, written) = meta(&disk).expect("the file exists");
    if let Some(target) = std::env::var_os("WAL_GOLDEN") {
        std::fs::write(Path::new(&target).join("meta"), &written).expect("a directory");
    }
    assert!(written == GOLDEN, "the format has changed; give it a new number");
    assert_eq!(written[8], 2);

    let mut wal = open(&disk).0;
    assert_eq!(wal.knowledge(), knowledge);
    knowledge.is_restored = false;
    wal.remember(&knowledge).expect("a healthy disk");
    assert_eq!(meta(&disk).expect("the file exists").1[8], 1, "earlier releases can open it again");
}

/// The term of a backup follows the knowledge, where earlier releases ignore it.
#[test]
fn reads_and_writes_the_term_of_a_backup() {
    const GOLDEN: &[u8] = include_bytes!("golden/format-1/restored-meta");
    let disk = SimDisk::new();
    let mut wal = create(&disk);
    let mut knowledge = wal.knowledge();
    knowledge.backup_term = Term(7 << 20);
    wal.remember(&knowledge).expect("a healthy disk");
    drop(wal);
    let meta = disk.files().into_iter().find(|(path, _)| *path == dir().join("meta.0"));
    let (_, written) = meta.expect("the file exists");
    if let Some(target) = std::env::var_os("WAL_GOLDEN") {
        std::fs::write(Path::new(&target).join("restored-meta"), &written).expect("a directory");
    }
    assert!(written == GOLDEN, "the format has changed; give it a new number");
    assert_eq!(written[8], 1);
    assert_eq!(open(&disk).0.knowledge(), knowledge);
}

#[test]
fn writes_the_same_bytes_as_before() {
    let (disk, _) = written();
    for (path, bytes) in disk.files() {
        let name = path.file_name().and_then(|name| name.to_str()).expect("a name");
        let golden = FILES.iter().find(|(golden, _)| *golden == name);
        let Some((_, golden)) = golden else { continue };
        assert!(bytes == *golden, "{name}: the format has changed; give it a new number");
    }
}

/// Writes the files of the current format: `WAL_GOLDEN=dir cargo test -p kontiki-storage --test wal`.
#[test]
fn write_golden_files_when_asked_to() {
    let Some(target) = std::env::var_os("WAL_GOLDEN") else { return };
    for (path, bytes) in written().0.files() {
        let name = path.file_name().expect("a name");
        std::fs::write(Path::new(&target).join(name), bytes).expect("a directory to write to");
    }
}
