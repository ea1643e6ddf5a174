//! Missing, damaged and incompatible files. The node reports the file, and changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use tokio::time::sleep;

use crate::kit::{Client, Node, command, kontiki, rounds, run_to_end, seed, until};
use crate::refusals::{assert_kept, assert_refused, single_node, start_with_key};

/// Reads all files of a log directory. `next.tmp` is a preallocated segment, not part of the log.
fn image(raft: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(raft).expect("a directory").map(|entry| entry.expect("read").path());
    entries
        .filter(|path| !path.ends_with("next.tmp"))
        .map(|path| (path.clone(), fs::read(&path).expect("read")))
        .collect()
}

pub(crate) fn segment(raft: &Path) -> PathBuf {
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "wal");
    image(raft).into_keys().find(is_segment).expect("a segment")
}

pub(crate) fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).expect("read");
    change(&mut bytes);
    fs::write(path, bytes).expect("written");
}

/// Changes the format number of a file to 999, as if a newer version had written it.
pub(crate) fn make_newer(bytes: &mut [u8]) {
    bytes[8..12].copy_from_slice(&999_u32.to_le_bytes());
    let check = crc_fast::crc32_iscsi(&bytes[..12]).to_le_bytes();
    bytes[12..16].copy_from_slice(&check);
}

/// Restores the files of a log directory.
fn restore(raft: &Path, whole: &BTreeMap<PathBuf, Vec<u8>>) {
    for path in image(raft).keys().filter(|path| !whole.contains_key(*path)) {
        fs::remove_file(path).expect("removed");
    }
    for (path, bytes) in whole {
        fs::write(path, bytes).expect("written");
    }
}

/// Covers files of a newer version, a directory without an identity, and a log that may have lost a
/// vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_unreadable_log_files_without_changing_them() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    node.kill();
    let raft = node.serve.data_dir.join("raft");
    let original = image(&raft);
    let metas = ["meta.0", "meta.1", "meta.2"].map(|name| raft.join(name));

    let assert_rejected = |what: &str, expected: &[&str]| {
        println!("{what}");
        let changed = image(&raft);
        assert_ne!(changed, original, "{what}");
        assert_refused(&node.serve, 1, expected);
        assert_eq!(image(&raft), changed, "{what}: the failed start changed a file");
        restore(&raft, &original);
    };
    change(&segment(&raft), |bytes| make_newer(bytes));
    assert_rejected("a newer segment", &["has format 999", "newer version"]);
    metas.iter().for_each(|meta| change(meta, |bytes| make_newer(bytes)));
    assert_rejected("a newer meta file", &["has format 999", "newer version"]);
    metas.iter().for_each(|meta| change(meta, |bytes| bytes[40] ^= 1));
    assert_rejected("no identity", &["no copy of its identity", "meta.0", "anew"]);

    let lost = ["is damaged at byte 0", "corruption", "newest vote", "member replace"];
    let wal = segment(&raft);
    change(&wal, |bytes| bytes.fill(0xa5));
    assert_rejected("garbage", &lost);
    change(&wal, |bytes| bytes.truncate(4096));
    assert_rejected("a short file", &lost);
    fs::remove_file(&wal).expect("removed");
    assert_rejected("no segment", &lost);

    // One of three copies of the meta file is enough.
    metas[1..].iter().for_each(|meta| fs::remove_file(meta).expect("removed"));
    node.start();
    assert_kept(&node).await;
}

/// No other member can repair the log. The node reports the damage and serves no requests until the
/// files are restored.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_single_node_with_a_damaged_log_serves_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    node.kill();
    let raft = node.serve.data_dir.join("raft");
    let whole = image(&raft);
    change(&segment(&raft), |bytes| bytes[512 + 100] ^= 1);
    // The second start must still know about the damage.
    for _ in 0..2 {
        node.start();
        assert_serves_nothing(&node).await;
        node.kill();
    }
    let data_dir = format!("--data-dir={}", node.serve.data_dir.display());
    let forced = ["recover", "--force-new-cluster", &data_dir, "--accept-that-data-may-be-lost"];
    kontiki(&forced).failed(1, "is damaged").failed(1, "another member");

    restore(&raft, &whole);
    node.start();
    assert_kept(&node).await;
}

/// The only member has its quorum, so there is nothing to recover.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_recovery_of_the_only_member() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    assert_eq!(node.stop(), Some(0));
    let raft = node.serve.data_dir.join("raft");
    let before = image(&raft);
    let data_dir = format!("--data-dir={}", node.serve.data_dir.display());
    for more in [&[][..], &["--accept-that-data-may-be-lost"]] {
        let forced = [&["recover", "--force-new-cluster", &data_dir], more].concat();
        kontiki(&forced).failed(1, "the only member").failed(1, "start the node");
        assert!(image(&raft) == before, "the log was changed");
    }
    node.start();
    assert_kept(&node).await;
}

/// The node and the tools write the data of clients to many kinds of files.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_the_user_of_the_node_can_access_its_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let mut serve = single_node(&dir, "node");
    serve.extra_args.push(format!("--trace={}", path("trace")));
    let mut node = start_with_key(serve).await;
    let endpoint = format!("--endpoints=127.0.0.1:{}", node.serve.client_port);
    let restored = format!("--data-dir={}", path("restored"));
    for args in [
        ["snapshot", "save", &path("backup"), &endpoint],
        ["snapshot", "restore", &path("backup"), &restored],
    ] {
        kontiki(&args).succeeded();
    }
    assert_eq!(node.stop(), Some(0));

    let mut paths =
        ["node", "trace", "backup", "restored"].map(|name| dir.path().join(name)).to_vec();
    let mut count = 0;
    while let Some(path) = paths.pop() {
        let metadata = path.metadata().expect("the file exists");
        let mode = metadata.permissions().mode() & 0o777;
        let expected = if metadata.is_dir() { 0o700 } else { 0o600 };
        assert_eq!(mode, expected, "{} has the mode {mode:o}", path.display());
        count += 1;
        if metadata.is_dir() {
            let entries = fs::read_dir(&path).expect("a directory");
            paths.extend(entries.map(|entry| entry.expect("read").path()));
        }
    }
    assert!(count > 20, "{count} files");
}

async fn assert_serves_nothing(node: &Node) {
    let mut client = Client::new(node.serve.client_port).within(Duration::from_secs(1));
    let status = until("the node responds", async || client.status().await.ok()).await;
    let says = |part: &str| status.errors.iter().any(|error| error.contains(part));
    assert!(says("the log is corrupt") && says("no leader"), "{status:?}");
    let read = client.get("kept").await;
    assert!(read.is_err(), "a read succeeded: {read:?}");
    let message = node.log();
    assert!(
        message.contains("is damaged at byte 512") && message.contains("does not campaign"),
        "{message}"
    );
}

/// The node runs and exits normally although every write to its log output fails, as on a full
/// disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_serves_clients_when_its_log_output_fails() {
    let full = Path::new("/dev/full");
    if !full.exists() {
        kontiki_harness::skip(format!("there is no {}", full.display()));
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let serve = single_node(&dir, "node");
    std::os::unix::fs::symlink(full, serve.data_dir.with_extension("log")).expect("a link");
    let mut node = start_with_key(serve).await;
    assert_eq!(node.stop(), Some(0));
    node.start();
    assert_kept(&node).await;
    assert_eq!(node.stop(), Some(0));

    let stderr = || fs::File::options().write(true).open(full).expect("opened");
    change(&segment(&node.serve.data_dir.join("raft")), |bytes| make_newer(bytes));
    let ended =
        command().args(node.serve.args()).stderr(stderr()).status().expect("the node is running");
    assert_eq!(ended.code(), Some(1));
}

/// Files of an interrupted first start do not prevent a later start.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_node_starts_after_kills_during_its_first_start() {
    const LONGEST_MS: u64 = 200;
    let mut random = Pcg64Mcg::seed_from_u64(seed());
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = Node::new(single_node(&dir, "node"));
    for round in 0..rounds(12) {
        for _ in 0..random.random_range(1..3) {
            node.start();
            sleep(Duration::from_millis(random.random_range(0..LONGEST_MS))).await;
            node.kill();
        }
        node.start();
        println!("round {round}");
        Client::new(node.serve.client_port).put_with_retry("kept", "value").await;
        node.kill();
        fs::remove_dir_all(&node.serve.data_dir).expect("removed");
    }
}

/// The log contains the votes of the node, so the store alone is not enough.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_a_store_without_its_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    assert_eq!(node.stop(), Some(0));
    let raft = node.serve.data_dir.join("raft");
    let away = dir.path().join("away");
    fs::rename(&raft, &away).expect("moved");
    assert_refused(&node.serve, 1, &["is missing", "restore the log"]);
    assert!(!raft.exists(), "a new log was made");
    fs::rename(&away, &raft).expect("moved back");
    node.start();
    assert_kept(&node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_a_damaged_store_and_rebuilds_it_from_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    assert_eq!(node.stop(), Some(0));
    let store = node.serve.data_dir.join("store");
    change(&store.join("version"), |bytes| *bytes = b"garbage".to_vec());
    assert_refused(&node.serve, 1, &["cannot open the store in", "move the store away"]);
    fs::rename(&store, dir.path().join("away")).expect("moved");
    node.start();
    assert_kept(&node).await;
}

/// The store has applied entries that the log does not contain.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_a_log_older_than_its_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    assert_eq!(node.stop(), Some(0));
    let raft = node.serve.data_dir.join("raft");
    let old = image(&raft);
    node.start();
    write_until_flushed(&node).await;
    node.kill();
    fs::remove_dir_all(&raft).expect("removed");
    fs::create_dir(&raft).expect("created");
    for (path, bytes) in &old {
        fs::write(path, bytes).expect("written");
    }
    assert_refused(&node.serve, 1, &["the log ends at index", "restore the missing files"]);
}

/// Writes until the store has flushed more than once. The last flush may be incomplete.
pub(crate) async fn write_until_flushed(node: &Node) {
    const VALUE_BYTES: usize = 1 << 20;
    const TABLES_BYTES: u64 = 24 << 20;
    let mut client = Client::new(node.serve.client_port);
    let tables = node.serve.data_dir.join("store/keyspaces");
    for number in 0.. {
        if bytes_below(&tables) > TABLES_BYTES {
            break;
        }
        // Random data, because it cannot be compressed.
        let mut value = vec![0; VALUE_BYTES];
        Pcg64Mcg::seed_from_u64(number).fill_bytes(&mut value);
        client.put_with_retry("more", value).await;
    }
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    run_to_end(Command::new("cp").arg("-a").args([from, to])).succeeded();
}

pub(crate) fn bytes_below(path: &Path) -> u64 {
    // The store may delete files concurrently.
    let Ok(entries) = fs::read_dir(path) else {
        return fs::metadata(path).map_or(0, |metadata| metadata.len());
    };
    entries.filter_map(|entry| Some(bytes_below(&entry.ok()?.path()))).sum()
}
