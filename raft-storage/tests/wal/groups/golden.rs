//! Files of format 3. They never change, because every later version must be able to read them.

use std::path::{Path, PathBuf};

use kontiki_core::{Entry, Index, Knowledge, Payload, RepairTarget, Write};
use kontiki_testkit::disk::SimDisk;

use super::world::{Call, World, created, remembered, removed, replica, written};
use crate::model::{at, command, create, dir, entries, hard, mark, voters};

/// Writes every kind of record and row, and a catalog with groups.
fn log() -> (SimDisk, World) {
    let disk = SimDisk::new();
    let (mut wal, mut world) = (create(&disk), World::default());
    let (one, two) = (replica(1, 0), replica(u64::MAX, 2));
    let with = |index, payload| Entry { payload, ..command(index, 2, b"") };
    let mut knowledge = Knowledge::default();
    knowledge.committed = at(9, 2);
    knowledge.repair_target = Some(RepairTarget { last: at(8, 2) });
    for call in [
        Call { root: vec![hard(1, Some(1), 0), entries([command(1, 1, b"root")])], groups: vec![] },
        Call::of([created(one), written(one, entries([command(1, 1, b"1"), command(2, 1, b"2")]))]),
        Call::of([removed(replica(u64::MAX, 1)), created(two), remembered(two, knowledge)]),
        Call::of([written(one, Write { truncate: Some(Index(1)), ..hard(2, Some(3), 1) })]),
        Call::of([written(one, entries([command(2, 2, &[0xa5; 600]), with(3, Payload::Empty)]))]),
        Call::of([written(one, entries([with(4, Payload::Membership(voters().into()))]))]),
        Call::of([written(one, mark(at(2, 2), at(1, 1), (Index(0), voters().into())))]),
        Call { root: vec![entries([command(2, 1, b"plain")])], groups: vec![] },
    ] {
        world.persist(&mut wal, &call);
    }
    (disk, world)
}

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/wal/golden/format-3")
}

/// Copies the golden files below `folder` to the disk.
fn load(folder: &Path, disk: &SimDisk) {
    for entry in golden().join(folder).read_dir().expect("a directory") {
        let name = folder.join(entry.expect("an entry").file_name());
        match std::fs::read(golden().join(&name)) {
            Ok(bytes) => disk.put_file(&dir().join(name), &bytes),
            Err(_) => load(&name, disk),
        }
    }
}

/// `WAL_GOLDEN=dir cargo test -p kontiki-storage --test wal` writes the files to `dir/format-3`.
#[test]
fn reads_and_writes_a_log_of_format_3() {
    let (written, world) = log();
    let mut files = written.files();
    files.retain(|(path, _)| !path.ends_with("LOCK"));
    if let Some(target) = std::env::var_os("WAL_GOLDEN") {
        for (path, bytes) in &files {
            let name = path.strip_prefix(dir()).expect("inside");
            let path = Path::new(&target).join("format-3").join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            std::fs::write(path, bytes).expect("a directory to write to");
        }
    }
    let disk = SimDisk::new();
    load(Path::new(""), &disk);
    assert!(disk.files() == files, "the format has changed; give it a new number");
    assert_eq!(World::open(&disk).1, world);
}
