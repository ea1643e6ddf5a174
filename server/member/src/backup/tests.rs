//! Tests of valid, damaged and truncated backups, and of restores.

use super::*;
use crate::config::{ServeConfig, Settings};
use crate::store::{Options, Store};

/// Creates a backup of an empty store.
fn backup(dir: &Path) -> (PathBuf, Vec<u8>) {
    let (store, _) = Store::open(&dir.join("source"), &Options::default()).expect("a store");
    let mut bytes = Vec::new();
    let mut sealed = Sealed::new(store.snapshot().expect("a snapshot"), Origin::Cluster);
    sealed.read_to_end(&mut bytes).expect("readable");
    let path = dir.join("backup");
    std::fs::write(&path, &bytes).expect("written");
    (path, bytes)
}

fn wanted(data_dir: &Path) -> Restoration {
    let config = ServeConfig::resolve(Settings::default()).expect("valid defaults");
    Restoration {
        data_dir: data_dir.to_owned(),
        member_id: config.initial_id().expect("an initial member"),
        members: config.initial_cluster,
        bump_revision: None,
        keep_history: false,
    }
}

#[test]
fn a_backup_has_the_length_that_etcd_expects_and_reads_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, bytes) = backup(dir.path());
    assert_eq!(bytes.len() % 512, 32);
    let mut found = Backup::open(&path).expect("a backup");
    assert_eq!((found.status.revision, found.status.keys), (1, 0));
    let mut snapshot = Vec::new();
    found.snapshot().expect("a reader").read_to_end(&mut snapshot).expect("readable");
    assert!(bytes.starts_with(&snapshot) && snapshot.len() as u64 == found.status.bytes);
}

#[test]
fn trailer_is_valid_for_any_snapshot_length() {
    for len in [0, 1, 463, 464, 465, 495, 496, 497, 511, 512, 513, 4096] {
        let mut sealed = Vec::new();
        Sealed::new(&vec![7; len][..], Origin::Cluster).read_to_end(&mut sealed).expect("readable");
        assert_eq!(sealed.len() % 512, 32, "{len}");
        assert!(sealed.len() < len + 32 + 2 * 512, "{len}");
        let mut file = tempfile::tempfile().expect("a file");
        io::Write::write_all(&mut file, &sealed).expect("written");
        let trailer = trailer(&mut file).expect("readable").expect("a trailer");
        assert_eq!(trailer.len, len as u64);
        assert_eq!(trailer.hash[..], Sha256::digest(&sealed[..sealed.len() - 32])[..]);
    }
}

#[test]
fn a_backup_and_its_renumbered_copy_name_their_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, _) = backup(dir.path());
    let mut nameless = Backup::open(&path).expect("a backup");
    assert_eq!(nameless.source, None);
    let source = Source::decode(br#"{"cluster_id":7,"disks":[[1,2],[3,4]]}"#);
    assert!(source.is_some());
    let named = dir.path().join("named");
    let mut sealed = Sealed::of_cluster(nameless.snapshot().expect("a reader"), source.clone());
    let bytes = io::copy(&mut sealed, &mut File::create(&named).expect("a file")).expect("copied");
    assert_eq!(bytes % 512, 32);
    let mut named = Backup::open(&named).expect("a backup");
    assert_eq!(named.source, source);
    let copy = dir.path().join("copy");
    named.renumber(&mut File::create(&copy).expect("a file")).expect("renumbered");
    assert_eq!(Backup::open(&copy).expect("a backup").source, source);
}

#[test]
fn rejects_damaged_truncated_and_foreign_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, bytes) = backup(dir.path());
    for at in (0..bytes.len()).step_by(7).chain(bytes.len() - 60..bytes.len()) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x10;
        std::fs::write(&path, &damaged).expect("written");
        Backup::open(&path).expect_err(&format!("byte {at}"));
    }
    for cut in [0, 7, 100, 512, bytes.len() - 33, bytes.len() - 32, bytes.len() - 1] {
        std::fs::write(&path, &bytes[..cut]).expect("written");
        Backup::open(&path).expect_err(&format!("cut at {cut}"));
    }
    std::fs::write(&path, vec![0xed; 20_512]).expect("written");
    let error = Backup::open(&path).expect_err("a foreign file").to_string();
    assert!(error.contains("not a snapshot of the key-value store"), "{error}");
    Backup::open(&dir.path().join("absent")).expect_err("the file is missing");
}

#[test]
fn restored_clusters_have_distinct_ids_that_their_members_agree_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, _) = backup(dir.path());
    let restored = |name: &str, data_dir: &str, members: &str, token: &str| {
        let settings = Settings {
            name: Some(name.to_owned()),
            initial_cluster: Some(members.parse().expect("members")),
            initial_cluster_token: Some(token.to_owned()),
            initial_advertise_peer_urls: Some(format!("http://{name}:1").parse().expect("URLs")),
            ..Settings::default()
        };
        let config = ServeConfig::resolve(settings).expect("valid settings");
        let wanted = Restoration {
            data_dir: dir.path().join(data_dir),
            member_id: config.initial_id().expect("an initial member"),
            members: config.initial_cluster,
            bump_revision: None,
            keep_history: false,
        };
        restore(&path, &wanted).expect("restored").cluster_id
    };
    let pair = "a=http://a:1,b=http://b:1";
    let first = restored("a", "a1", pair, "first");
    assert_eq!(restored("b", "b1", pair, "first"), first, "members of one cluster");
    assert_ne!(restored("a", "a2", pair, "second"), first, "another token");

    let alone = "a=http://a:1";
    let first = restored("a", "alone1", alone, "same");
    assert_ne!(restored("a", "alone2", alone, "same"), first, "a single member draws an id");
}

#[test]
fn restore_creates_a_complete_directory_and_replaces_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, bytes) = backup(dir.path());
    let wanted = wanted(&dir.path().join("restored"));
    let restored = restore(&path, &wanted).expect("restored");
    assert_eq!(restored.revision, 1_000_000_001);
    let error = restore(&path, &wanted).expect_err("the directory exists").to_string();
    assert!(error.contains("already exists"), "{error}");

    let options = kontiki::kontiki_storage::Options::default();
    let raft = wanted.data_dir.join("raft");
    let identity = kontiki::kontiki_storage::Wal::identity_in(&raft, &options).expect("readable");
    assert_eq!(identity.expect("a log").cluster_id, restored.cluster_id);
    let (store, reader) =
        Store::open(&wanted.data_dir.join("store"), &Options::default()).expect("the store opens");
    assert_eq!((store.applied().0, reader.revision()), (1, restored.revision));

    let other = Restoration { data_dir: dir.path().join("other"), ..wanted };
    std::fs::write(&path, &bytes[..bytes.len() - 1]).expect("written");
    restore(&path, &other).expect_err("the file is truncated");
    let mut names: Vec<_> = std::fs::read_dir(dir.path())
        .expect("a directory")
        .map(|entry| entry.expect("readable").file_name())
        .collect();
    names.sort();
    assert_eq!(names, ["backup", "restored", "source"], "no temporary files are left");
}
