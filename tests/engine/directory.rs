//! Accidents of the data directory, on real files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::UNIX_EPOCH;

use kontiki::StopReason;
use tokio::time::timeout;

use crate::kit::site::{Running, Site};
use crate::kit::{LIMIT, command};

fn replace_by_copy(dir: &Path) {
    let original = dir.with_extension("original");
    fs::rename(dir, &original).expect("renamed");
    fs::create_dir(dir).expect("created");
    for file in fs::read_dir(original).expect("listed").flatten() {
        drop(fs::copy(file.path(), dir.join(file.file_name())));
    }
}

#[tokio::test]
async fn no_command_is_acknowledged_after_the_directory_was_replaced() {
    let site = Site::new(1);
    let one = site.establish("a", |it| it).await.remove(0);
    replace_by_copy(&site.path(1));
    one.node.propose(command("b")).await.expect_err("a restart would not find it");
    let reason = one.node.stopped().await.to_string();
    assert!(
        reason.contains(&format!("{}: the log was removed", site.path(1).display())),
        "{reason}"
    );
}

#[tokio::test]
async fn an_idle_node_notices_that_its_directory_is_gone() {
    let site = Site::new(1);
    let one = site.establish("a", |it| it).await.remove(0);
    tokio::time::sleep(crate::kit::ELECTION).await; // The commit index is written late.
    site.lose_disk(1);
    assert!(matches!(timeout(LIMIT, one.node.stopped()).await, Ok(StopReason::Storage(_))));
}

/// Tools for backups link and touch the files, and an operator points the link to the volume elsewhere.
#[tokio::test]
async fn a_node_continues_while_its_path_leads_to_the_same_files() {
    let site = Site::new(1);
    let [volume, linked, alias, next] =
        ["volume", "linked", "alias", "next"].map(|it| site.path(it));
    [&volume, &linked].into_iter().try_for_each(fs::create_dir).expect("created");
    symlink(&volume, site.path(1)).expect("linked");
    let one = site.establish("a", |it| it).await.remove(0);
    for file in fs::read_dir(&volume).expect("listed").flatten() {
        // The log may rename a temporary file meanwhile.
        drop(fs::hard_link(file.path(), linked.join(file.file_name())));
        drop(fs::File::open(file.path()).and_then(|it| it.set_modified(UNIX_EPOCH)));
    }
    one.add("b").await;
    symlink(&volume, &alias).and_then(|()| symlink(&alias, &next)).expect("linked");
    fs::rename(next, site.path(1)).expect("replaced");
    fs::remove_dir_all(linked).expect("removed");
    one.add("c").await;
    assert_eq!(one.read().await, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_link_to_a_missing_volume_is_named() {
    let site = Site::new(1);
    symlink(site.path("volume"), site.path(1)).expect("linked");
    for dir in ["1", "1/", "1/raft"] {
        for builder in [site.founder(1), site.node(1).join([&site.addresses[0]])] {
            let refused = builder.data_dir(site.path(dir)).open().await.expect_err("refused");
            assert!(refused.to_string().contains("mount that volume"), "{refused}");
        }
    }
}

#[tokio::test]
async fn the_log_of_another_library_is_named_and_left_alone() {
    let site = Site::new(1);
    let file = site.path(1).join("0000000000000001.wal");
    fs::create_dir(site.path(1)).expect("created");
    fs::write(&file, "the entries of another library").expect("written");
    let refused = site.founder(1).open().await.expect_err("refused").to_string();
    assert!(
        refused.contains("the log of another program") && !refused.contains("meta"),
        "{refused}"
    );
    assert_eq!(fs::read_to_string(&file).expect("kept"), "the entries of another library");
    site.founder(1).data_dir(site.path("own")).open().await.expect("the advice helps");
}

#[test]
fn a_node_ends_with_its_runtime() {
    let site = Site::new(1);
    for count in 1..=3 {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let one = runtime.block_on(async {
            let one = Running::start(site.node(1)).await;
            one.add("a").await;
            one
        });
        drop(runtime);
        let lock = fs::File::open(site.path("1/LOCK")).expect("opened");
        lock.try_lock().expect("the directory is free");
        lock.unlock().expect("unlocked");
        assert_eq!((one.node.fencing_token(), one.list.contents().len()), (None, count));
    }
}
