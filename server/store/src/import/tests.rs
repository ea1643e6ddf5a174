//! Tests with a snapshot of etcd 3.7 that `sample/make.sh` has written.

use std::io::Read;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tempfile::TempDir;

use super::*;
use crate::proto::etcdserverpb::RangeRequest;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::store::{
    Caller, HistoryLimits, Options, RevisionBump, Store, StoreReader, UserId, snapshot_status,
};

const SAMPLE: &[u8] = include_bytes!("sample/etcd.db");
/// The result of `HashKV` in etcd.
const HASH: u32 = 3_174_604_984;

fn write(dir: &TempDir, bytes: &[u8]) -> PathBuf {
    let path = dir.path().join("etcd.db");
    std::fs::write(&path, bytes).expect("written");
    path
}

/// Imports the sample into a new store.
fn imported(dir: &Path, etcd: &EtcdFile) -> StoreReader {
    let mut snapshot = Vec::new();
    etcd.snapshot().expect("readable").read_to_end(&mut snapshot).expect("readable");
    let status = snapshot_status(&snapshot[..]).expect("a valid snapshot");
    assert_eq!((status.revision, status.keys), (111, etcd.keys as u64));
    Store::restore_for_new_cluster(dir, &snapshot[..], RevisionBump::NONE).expect("restored");
    Store::open(dir, &Options::default()).expect("the store opens").1
}

fn get(reader: &StoreReader, key: &'static [u8], revision: i64) -> Option<KeyValue> {
    let request = RangeRequest { revision, ..RangeRequest::key(key) };
    reader.range(&Caller::Node, &request).expect("a retained revision").kvs.pop()
}

#[test]
fn copies_keys_revisions_history_and_leases() {
    let dir = tempfile::tempdir().expect("a directory");
    let etcd = EtcdFile::open(&write(&dir, SAMPLE)).expect("a snapshot");
    assert_eq!((etcd.state.revision, etcd.state.compacted), (111, 104));
    assert_eq!(etcd.keys, 60 - 11 + 6);
    assert_eq!(etcd.hash, Some(HASH));
    let reader = imported(&dir.path().join("store"), &etcd);
    assert_eq!((reader.revision(), reader.compacted()), (111, 104));

    let kv = |key: &'static str, value: &'static str, [create, modified, version]: [i64; 3]| {
        let (key, value) = (Bytes::from(key), Bytes::from(value));
        let (create_revision, mod_revision) = (create, modified);
        KeyValue { key, value, create_revision, mod_revision, version, lease: 0 }
    };
    assert_eq!(get(&reader, b"key/3", 0), Some(kv("key/3", "value 63", [4, 64, 2])));
    assert_eq!(get(&reader, b"key/50", 0), Some(kv("key/50", "value 50", [51, 51, 1])));
    assert_eq!(get(&reader, b"back", 0), Some(kv("back", "3", [105, 106, 2])));
    assert_eq!(get(&reader, b"back", 105), Some(kv("back", "2", [105, 105, 1])));
    assert_eq!(get(&reader, b"back", 104), None);
    assert_eq!(get(&reader, b"gone", 0), None);
    assert_eq!(get(&reader, b"second", 0), Some(kv("second", "2", [108, 108, 1])));
    assert_eq!(get(&reader, b"key/1", 106), Some(kv("key/1", "value 61", [2, 62, 2])));
    assert_eq!(get(&reader, b"key/1", 107), None);
    assert_eq!(get(&reader, b"binary\x01\xff", 0).expect("a key").value, b"\x01\xfe"[..]);
    assert_eq!(get(&reader, b"long", 0).expect("a key").value, vec![b'x'; 9000]);

    let id = get(&reader, b"leased", 0).expect("a key").lease;
    let lease = reader.lease(id).expect("a lease");
    assert_eq!((lease.ttl, lease.remaining), (600, 600));
    assert_eq!(reader.leases().len(), 1);
}

#[test]
fn copies_users_and_roles() {
    let dir = tempfile::tempdir().expect("a directory");
    let etcd = EtcdFile::open(&write(&dir, SAMPLE)).expect("a snapshot");
    let auth = imported(&dir.path().join("store"), &etcd).auth();
    assert!(auth.is_enabled());
    assert_eq!(auth.user_names().collect::<Vec<_>>(), ["alice", "root"]);
    let alice = auth.user("alice").expect("a user");
    assert_eq!(alice.roles().iter().collect::<Vec<_>>(), ["reader"]);
    assert!(alice.password_hash().expect("a password").starts_with("$2a$"), "bcrypt");

    let id = UserId { name: "alice".into(), verified_at: Some(auth.revision()) };
    let alice = Caller::User(id);
    let access = auth.access(&alice).expect("valid credentials");
    access.check_read(b"key/", b"key0").expect("the permission of the role");
    access.check_read(b"leased", b"").expect_err("no permission");
    access.check_write(b"key/1", b"").expect_err("only reading is permitted");
}

/// A watch that was at revision 105 in etcd continues in the new cluster.
#[test]
fn watches_can_continue() {
    let dir = tempfile::tempdir().expect("a directory");
    let etcd = EtcdFile::open(&write(&dir, SAMPLE)).expect("a snapshot");
    let reader = imported(&dir.path().join("store"), &etcd);
    let limits = HistoryLimits { events: 100, bytes: usize::MAX };
    let events = reader.events(106, limits).expect("a retained revision").events;
    let revision = |event: &Event| event.kv.as_ref().expect("a key").mod_revision;
    let mut revisions: Vec<i64> = events.iter().map(revision).collect();
    assert_eq!(revisions.len(), 17, "11 keys are deleted at revision 107, and 2 written at 108");
    revisions.dedup();
    assert_eq!(revisions, [106, 107, 108, 109, 110, 111]);
    reader.events(103, limits).expect_err("a compacted revision");
}

#[test]
fn refuses_damaged_truncated_and_foreign_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let error = |bytes: &[u8]| {
        let error = EtcdFile::open(&write(&dir, bytes)).map(|file| file.state);
        error.expect_err("not a snapshot of etcd").to_string()
    };
    let mut damaged = SAMPLE.to_vec();
    damaged[30_000] ^= 1;
    assert!(error(&damaged).contains("its hash does not match"), "{}", error(&damaged));
    for len in [0, 31, 32, 512, SAMPLE.len() - 32 - 4096, SAMPLE.len() - 1] {
        assert!(error(&SAMPLE[..len]).contains("truncated"), "{len}: {}", error(&SAMPLE[..len]));
    }
    assert!(error(&SAMPLE[..SAMPLE.len() - 512]).contains("its hash does not match"));
    let backup = [b"KONTIKIV", SAMPLE].concat();
    assert!(error(&backup).contains("kontiki snapshot restore"), "{}", error(&backup));
}

/// Reads databases whose pages are damaged. The reader must end without a panic, and must not read
/// more rows than the file can hold.
#[test]
fn survives_every_damaged_byte_of_the_structure() {
    let database = &SAMPLE[..SAMPLE.len() - 32];
    let file = tempfile::tempfile().expect("a file");
    let (mut readable, mut failed) = (0, 0);
    for at in (0..database.len()).filter(|at| at % 4096 < 96 || at % 61 == 0) {
        for flip in [0x01, 0x80, 0xff] {
            let mut damaged = database.to_vec();
            damaged[at] ^= flip;
            std::os::unix::fs::FileExt::write_all_at(&file, &damaged, 0).expect("written");
            let copy = file.try_clone().expect("a file");
            match Bolt::open(copy, database.len() as u64).and_then(|bolt| count(&bolt)) {
                Ok(rows) => {
                    assert!(rows < database.len(), "byte {at}");
                    readable += 1;
                }
                Err(_) => failed += 1,
            }
        }
    }
    assert!(readable > 0 && failed > 0, "{readable} readable, {failed} failed");
}

fn count(bolt: &Bolt) -> Result<usize, BoltError> {
    let mut rows = 0;
    for bucket in ["key", "meta", "lease", "auth", "authUsers", "authRoles", "none"] {
        for row in bolt.bucket(bucket.as_bytes())? {
            row?;
            rows += 1;
        }
    }
    Ok(rows)
}
