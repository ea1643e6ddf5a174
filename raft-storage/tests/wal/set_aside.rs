//! Setting the log of a removed member aside, with a crash at each operation of the disk.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kontiki_core::Index;
use kontiki_storage::internal::set_aside_log;
use kontiki_storage::{Identity, Recovered, Wal};
use kontiki_testkit::disk::SimDisk;

use crate::model::{
    Model, at, command, create, dir, entries, hard, identity, mark, model_of, node, open, options,
    owner, persist, voters,
};

const TABLES: &str = "tables.db";

fn aside() -> PathBuf {
    dir().join("kontiki-removed-1")
}

fn successor() -> Identity {
    Identity { node_id: node(1 + (1 << 32)), incarnation: 7, ..identity() }
}

/// Returns a disk with several segments, a snapshot and tables.
fn used_disk() -> (SimDisk, Model) {
    let disk = SimDisk::new();
    disk.put_file(&dir().join(TABLES), b"rows");
    let mut wal = create(&disk);
    persist(&mut wal, &[hard(1, Some(1), 0)]).expect("a healthy disk");
    for index in 1..=12 {
        persist(&mut wal, &[entries([command(index, 1, &[0xa5; 3000])])]).expect("a healthy disk");
    }
    let snapshot = mark(at(4, 1), at(2, 1), (Index(0), voters().into()));
    persist(&mut wal, &[hard(1, Some(1), 12), snapshot]).expect("a healthy disk");
    drop(wal);
    let model = open(&disk).1;
    (disk, model)
}

/// Does what a start does, whatever the directory holds. Returns `None` after an error of the disk.
fn replace(disk: &SimDisk) -> Option<()> {
    match Wal::identity_in(dir(), &options(disk)).ok()? {
        Some(found) if found == successor() => return Some(()),
        Some(_) => {
            let (wal, _) = Wal::open(dir(), owner(), &options(disk)).ok()?;
            set_aside_log(wal, &[TABLES]).ok()?;
        }
        None => {}
    }
    Wal::create(dir(), successor(), &voters(), &options(disk)).ok().map(drop)
}

#[test]
fn a_crash_at_any_moment_leaves_nothing_to_the_successor() {
    for operations in 0.. {
        let (disk, old) = used_disk();
        disk.cut_after(operations);
        let is_complete = replace(&disk).is_some();
        for disk in (0..8).map(|seed| disk.power_cut(seed)) {
            replace(&disk).expect("a healthy disk");
            let (wal, recovered) =
                Wal::open(dir(), successor().owner(), &options(&disk)).expect("the new log opens");
            assert_eq!(recovered.identity, successor());
            let recovered = Recovered { identity: identity(), ..recovered };
            assert_eq!(model_of(&wal, &recovered), Model::default(), "after {operations}");
            let files = BTreeMap::from_iter(disk.files());
            assert_eq!(files.get(&dir().join(TABLES)), None, "after {operations}");
            // A simulated power cut may lose a file on its way to another directory.
            if is_complete {
                let (wal, recovered) =
                    Wal::open(&aside(), owner(), &options(&disk)).expect("the old log opens");
                assert_eq!(model_of(&wal, &recovered), old);
                assert_eq!(files[&aside().join(TABLES)], b"rows");
            }
        }
        if is_complete {
            break;
        }
    }
}

#[test]
fn quarantined_files_move_with_their_log() {
    let of_log = [
        "0000000000000001-0000000000000001.wal.1.damaged",
        "0000000000000002.seg.damaged",
        "0000000000000003-0000000000000001.snap.damaged",
    ];
    let others = ["tables.db.1.damaged", "notes.damaged"];
    let (disk, _) = used_disk();
    for name in of_log.iter().chain(&others) {
        disk.put_file(&dir().join(name), b"quarantined");
    }
    replace(&disk).expect("a healthy disk");

    let files = BTreeMap::from_iter(disk.files());
    for name in of_log {
        assert!(!files.contains_key(&dir().join(name)), "the successor has {name}");
        assert!(files.contains_key(&aside().join(name)), "{name} is lost");
    }
    for name in others {
        assert!(files.contains_key(&dir().join(name)), "{name} was moved");
    }
}
