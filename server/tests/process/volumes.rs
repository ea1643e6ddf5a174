//! Restores, imports and recoveries on volumes.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;

use kontiki_server::proto::etcdserverpb::alarm_request::AlarmAction;
use kontiki_server::proto::etcdserverpb::{AlarmRequest, AlarmType};

use crate::kit::namespace::{Disk, run_in_namespaces};
use crate::kit::{Cluster, Ran, Serve, command, kontiki, program, run_to_end, until};

/// A snapshot of etcd: its database, and a hash of 32 bytes.
const SNAPSHOT: &[u8] = include_bytes!("../../store/src/import/sample/etcd.db");

fn run_in(dir: &Path, args: &str) -> Ran {
    run_to_end(command().args(args.split(' ')).current_dir(dir))
}

/// Returns a directory with the file `backup`.
fn with_backup() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("snapshot"), SNAPSHOT).expect("written");
    run_in(dir.path(), "import backup --from-file snapshot").succeeded();
    dir
}

fn restore(dir: &Path, data_dir: &str) -> Ran {
    run_in(dir, &format!("snapshot restore backup --data-dir {data_dir}"))
}

async fn assert_restored(dir: &Path, data_dir: &str) {
    let node = Serve::new(program(), dir, data_dir).start();
    let get = format!("get back --user root:root --endpoints {}", node.serve.endpoint());
    let served = async || Some(run_in(dir, &get)).filter(|ran| ran.code == Some(0));
    assert_eq!(until("the node serves", served).await.stdout, "back\n3\n", "{data_dir}");
}

#[test]
fn restores_into_volumes() {
    run_in_namespaces("volumes::restores_into_volumes", async {
        let temporary = with_backup();
        let dir = temporary.path();
        // A failed restore leaves the volume as it was.
        let _small = Disk::small(&dir.join("small"), "64k")?;
        restore(dir, "small").failed(1, "No space left on device");
        assert!(
            !dir.join("small/store").exists() && !dir.join("small/restore-incomplete").exists()
        );

        let _data = Disk::small(&dir.join("data"), "256m")?;
        let _log = Disk::small(&dir.join("data/raft"), "256m")?;
        for kept in ["data/lost+found", "data/raft/lost+found"] {
            fs::create_dir(dir.join(kept)).expect("created");
        }
        symlink("data", dir.join("link")).expect("linked");
        restore(dir, "link").succeeded();
        restore(dir, "data").failed(1, "data already exists and is not empty");
        assert!(dir.join("data/raft/lost+found").exists());
        assert_restored(dir, "data").await;

        symlink("unmounted", dir.join("dangling")).expect("linked");
        restore(dir, "dangling").failed(1, "it is a link to nothing");
        Ok(())
    });
}

#[tokio::test]
async fn no_node_starts_on_an_interrupted_restore_and_the_next_restore_completes_it() {
    let temporary = with_backup();
    let dir = temporary.path();
    // The limit of the file size kills the process at its first large write.
    let script =
        "ulimit -c 0 && ulimit -f 1 && exec \"$0\" snapshot restore backup --data-dir early";
    let mut shell = kontiki_harness::command("sh");
    shell.args(["-c", script]).arg(program().path()).current_dir(dir);
    assert_eq!(run_to_end(&mut shell).code, None);
    // This restore was interrupted just before its end.
    restore(dir, "late").succeeded();
    let marker = File::create(dir.join("late/restore-incomplete")).expect("created");
    marker.lock().expect("locked");
    restore(dir, "late").failed(1, "another restore is writing it");
    marker.unlock().expect("unlocked");

    for data_dir in ["early", "late"] {
        let refused = Serve::new(program(), dir, data_dir).run_to_failure();
        refused.failed(1, "contains an incomplete restore");
        restore(dir, data_dir).succeeded();
        assert_restored(dir, data_dir).await;
    }
}

#[test]
fn imports_the_database_of_a_stopped_etcd() {
    let temporary = with_backup();
    let dir = temporary.path();
    let import = |args: &str| run_in(dir, &format!("import {args}"));
    let read = |file: &str| fs::read(dir.join(file)).expect("a backup");
    let path = dir.join("etcd/member/snap/db");
    fs::create_dir_all(dir.join("etcd/member/snap")).expect("created");
    let database = &SNAPSHOT[..SNAPSHOT.len() - 32];
    fs::write(&path, database).expect("written");

    let running = File::open(&path).expect("opened");
    running.lock().expect("locked");
    import("copy --from-file etcd").failed(1, "etcd is running on it");
    running.unlock().expect("unlocked");
    import("etcd/member/snap/db --from-file etcd").failed(2, "the backup would replace");

    fs::create_dir(dir.join("volume")).expect("created");
    let said = import("volume --from-file etcd/member/snap/db").succeeded();
    assert!(said.contains("the last acknowledged writes may be missing"), "{said}");
    assert_eq!(read("volume/etcd.backup"), read("backup"));
    fs::write(dir.join("old"), "").expect("written");
    symlink("old", dir.join("link")).expect("linked");
    import("link --from-file etcd").succeeded();
    assert_eq!(read("old"), read("backup"));

    // A power cut has torn the first of the two meta pages.
    fs::write(&path, [&[0; 512], &database[512..]].concat()).expect("written");
    import("copy --from-file etcd").succeeded();
    fs::write(&path, &database[..database.len() - 4096]).expect("written");
    import("copy --from-file etcd").failed(1, "it is truncated");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovery_ends_only_the_alarms_of_the_lost_members() {
    let mut cluster = Cluster::start().await;
    let [survivor, lost, _] = cluster.ids().await;
    let client = cluster.client(0).0;
    cluster.settled().await;
    for (member_id, alarm) in
        [(lost, AlarmType::Nospace), (survivor, AlarmType::Nospace), (lost, AlarmType::Corrupt)]
    {
        let action = AlarmAction::Activate.into();
        let raise = AlarmRequest { action, member_id, alarm: alarm.into() };
        until("the alarm is raised", async || client.alarm(raise).await.ok()).await;
    }
    cluster.kill_all();

    let data_dir = format!("--data-dir={}", cluster.nodes[0].serve.data_dir.display());
    kontiki(&["recover", "--force-new-cluster", &data_dir, "--accept-that-data-may-be-lost"])
        .succeeded();
    cluster.nodes[0].start();
    let left = until("the alarms of the lost member end", async || {
        let alarms = client.alarm(AlarmRequest::default()).await.ok()?.alarms;
        alarms.iter().all(|alarm| alarm.member_id != lost).then_some(alarms)
    })
    .await;
    assert_eq!(left.iter().map(|alarm| alarm.member_id).collect::<Vec<_>>(), [survivor]);
}
