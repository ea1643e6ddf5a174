//! The files of the store: damage to each of their bytes, and what 0.1 has left in them.

use std::fs;
use std::path::{Path, PathBuf};

use kontiki::Index;
use lsm_tree::{Config, SequenceNumberCounter};

use super::{ANYONE, Fixture, lazy, put, range};
use crate::proto::kontiki::command::Action;
use crate::store::model::format::key_row;
use crate::store::{Store, verify};

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.read_dir().expect("a directory").map(|entry| entry.expect("listed").path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Returns a closed store with an old and a new version of the key `a` in its files.
fn closed() -> Fixture {
    let mut fixture = Fixture::new(lazy());
    fixture.put("a", "1");
    fixture.put("a", "2");
    fixture.reader().defragment().expect("the store works");
    (fixture.store, fixture.reader) = (None, None);
    fixture
}

/// Adds rows to a table with the trees of lsm-tree, as 0.1.0 did.
fn ingest(store: &Path, id: u64, rows: &[(Vec<u8>, &str)]) {
    let counter = || SequenceNumberCounter::new(1 << 20);
    let path = store.join(format!("keyspaces/{id}"));
    let tree = Config::new(path, counter(), counter()).open().expect("a table");
    let mut run = tree.ingestion().expect("it starts");
    rows.iter().try_for_each(|(key, value)| run.write(&key[..], *value)).expect("written");
    run.finish().expect("written");
}

#[test]
fn a_flipped_bit_in_any_byte_of_a_manifest_is_found() {
    let fixture = closed();
    let store = fixture.directory.path();
    let is_manifest = |path: &PathBuf| path.ancestors().nth(3) == Some(store);
    let manifests: Vec<_> = files_below(store).into_iter().filter(is_manifest).collect();
    let in_keys = manifests.iter().filter(|path| path.starts_with(store.join("keyspaces/1")));
    assert_eq!(in_keys.clone().count(), 2, "`current` and one manifest: {manifests:?}");
    for path in in_keys {
        let intact = fs::read(path).expect("read");
        for at in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[at] ^= 1 << (at % 8);
            fs::write(path, damaged).expect("written");
            let error = verify(store).expect_err("the damage is found");
            let is_named = error.to_string().contains(&path.display().to_string());
            assert!(error.is_damage() && is_named, "{}, byte {at}: {error}", path.display());
        }
        fs::write(path, intact).expect("written");
    }
    verify(store).expect("the store is intact again");
}

#[test]
fn opens_without_the_files_that_hold_no_data() {
    let mut fixture = closed();
    for file in ["lock", "seal"] {
        fs::remove_file(fixture.directory.path().join(file)).expect("removed");
    }
    fixture.crash();
    fixture.put("a", "3");
    fixture.reader().defragment().expect("the store works");
    fixture.crash();
    let found = fixture.reader().range(ANYONE, &range("a", "z")).expect("the store works");
    assert_eq!((fixture.reader().applied(), &found.kvs[0].value[..]), (Index(3), &b"3"[..]));
}

#[test]
fn an_entry_that_meets_damage_is_neither_read_nor_flushed() {
    let mut fixture = closed();
    fixture.crash();
    let files = files_below(&fixture.directory.path().join("keyspaces/2/tables"));
    let intact = fs::read(&files[0]).expect("read");
    fs::write(&files[0], vec![0; intact.len()]).expect("written");
    let old = crate::proto::etcdserverpb::RangeRequest { revision: 2, ..range("a", "") };
    let operations =
        vec![super::Request::RequestPut(put("b", "1")), super::Request::RequestRange(old)];
    let payload = super::command(Action::Txn(super::txn(operations)));
    let entry = super::Entry { index: Index(3), term: super::Term(1), payload };
    let error = fixture.store().apply(&[entry], &mut Vec::new()).expect_err("the file is damaged");
    assert!(error.is_damage(), "{error}");
    fixture.reader().range(ANYONE, &range("b", "")).expect_err("the store has stopped");
    fixture.store().flush().expect_err("the store has stopped");

    (fixture.store, fixture.reader) = (None, None);
    fs::write(&files[0], intact).expect("written");
    let (store, _) = Store::open(fixture.directory.path(), &lazy()).expect("it opens");
    assert_eq!(store.applied(), Index(2));
}

#[test]
fn a_snapshot_names_the_damaged_file_of_its_versions() {
    // The first block is read when the file is opened, and the others later.
    for at in [100, 20_000] {
        let mut fixture = Fixture::new(lazy());
        for key in 0..10 {
            fixture.put(&key.to_string(), &"x".repeat(4000));
        }
        fixture.store().flush().expect("the store works");
        let file = files_below(&fixture.directory.path().join("keyspaces/2/tables")).remove(0);
        let mut bytes = fs::read(&file).expect("read");
        bytes[at] ^= 1;
        fs::write(&file, bytes).expect("written");
        let mut snapshot = fixture.store().snapshot().expect("nothing is read yet");
        std::io::copy(&mut snapshot, &mut std::io::sink()).expect_err("the file is damaged");
        let error = fixture.store().flush().expect_err("the store has stopped");
        let is_named = error.to_string().contains(&file.display().to_string());
        assert!(error.is_damage() && is_named, "byte {at}: {error}");
    }
}

/// Older releases list the new tables in the catalog before they fill them.
#[test]
fn drops_the_incomplete_restore_of_an_older_release() {
    let mut fixture = closed();
    let listed = |id: u64, name| ([&b"n"[..], &id.to_be_bytes()].concat(), name);
    ingest(fixture.directory.path(), 0, &[listed(4, "keys.1"), listed(5, "revisions.1")]);
    ingest(fixture.directory.path(), 4, &[(key_row(b"a").to_vec(), "incomplete")]);
    ingest(fixture.directory.path(), 5, &[]);

    for _ in 0..2 {
        fixture.crash();
        assert_eq!(fixture.store().durable_applied(), Index(2));
        assert_eq!(
            fixture.directory.path().join("keyspaces").read_dir().expect("listed").count(),
            4
        );
    }
}
