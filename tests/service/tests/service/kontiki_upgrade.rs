//! A bank moves from earlier releases of Kontiki to today's.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kontiki_harness::poll;
use serde_json::json;

use crate::group::{ALL, Group};
use crate::life::under_load;

/// The byte that marks a state in the newest format. From format 4 on, it is one above the number.
const NEWEST_TAG: u8 = 7;

/// Returns the bank that is built with the crates of a release, by default of the newest one.
fn old_bank(commit: Option<&str>) -> PathBuf {
    let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("../releases/build");
    let built = Command::new(build).args(commit).stderr(Stdio::inherit()).output().expect("runs");
    assert!(built.status.success(), "the old release cannot be built");
    Path::new(String::from_utf8(built.stdout).expect("a path").trim()).join("examples/bank")
}

#[test]
#[ignore = "builds an earlier release"]
fn a_group_of_the_newest_release_is_upgraded_under_load() {
    let group = Group::stopped();
    let old = old_bank(None);
    ALL.into_iter().for_each(|id| group.run(id, &old, "first", None));
    group.ok(1, "deposit Anna 1");

    let deposits = under_load(&group, |let_run| {
        group.restart(1, "first");
        let_run();
        // A node can still go back, with a snapshot that today's release has written.
        group.snapshot(1);
        group.run(1, &old, "first", None);
        for id in ALL {
            let_run();
            group.snapshot(id);
            group.restart(id, "first");
        }
        let_run();
    });
    group.assert_balances(&ALL, &json!({"Anna": deposits + 1}));
}

#[test]
#[ignore = "builds an earlier release"]
fn a_group_in_bincode_is_converted_once_all_members_are_upgraded() {
    let (group, old) = (Group::stopped(), old_bank(Some("6570a09")));
    ALL.into_iter().for_each(|id| group.run(id, &old, "first", None));
    group.ok(1, "deposit Anna 1");

    // The types cannot change yet.
    group.restart(1, "memos");
    group.refuses(1, "stopped", &["first upgrade Kontiki on all members"]);
    group.restart(1, "first");

    let deposits = under_load(&group, |let_run| {
        let_run();
        group.restart(2, "first");
        let_run();
        group.refuses(1, "activate 2", &["node 3 has not reported its version"]);
        // A node can still go back, with a snapshot that today's release has written.
        group.snapshot(2);
        group.run(2, &old, "first", None);
        let_run();
        group.snapshot(2);
        group.restart(2, "first");
        let_run();
        let bases =
            ALL.map(|id| group.ask(id, "status").map_or(0, |it| it["base"].as_u64().unwrap_or(0)));
        let last = group.ok(3, "snapshot").as_u64();
        assert!(bases.iter().all(|base| Some(*base) < last), "nothing is converted yet");
        group.restart(3, "first");
        for id in ALL {
            group.until(id, "status", |it| it.as_ref().is_ok_and(|it| it["base"].as_u64() > last));
        }
        // A command in bincode may have been in flight. Do not wait for the snapshot after it.
        let_run();
        ALL.into_iter().for_each(|id| group.snapshot(id));
        for id in ALL {
            let_run();
            group.restart(id, "memos");
        }
    });
    group.assert_balances(&ALL, &json!({"Anna": deposits + 1}));

    // The old release would skip the new entries, so it must not start.
    let error = group.start_error(3, &old);
    assert!(error.contains("format 4"), "{error}");
}

#[test]
#[ignore = "builds an earlier release"]
fn a_group_begins_the_newest_format_once_all_members_are_upgraded() {
    let (group, old) = (Group::stopped(), old_bank(Some("33db866")));
    // Any of them may found the group, and must do so in a format that all can read.
    group.run(3, &old, "first", None);
    group.until(3, "snapshot", |_| true);
    group.restart(1, "first");
    group.restart(2, "first");
    group.ok(3, "deposit Anna 1");

    let deposits = under_load(&group, |let_run| {
        let_run();
        // A node can still go back, with a snapshot that today's release has written.
        group.snapshot(2);
        group.run(2, &old, "first", None);
        let_run();
        group.snapshot(2);
        group.restart(2, "first");
        let_run();
        assert_eq!(snapshot_tag(&group, 1), 2);
        group.restart(3, "first");
        for id in ALL {
            let_run();
            let has_begun = poll(|| (snapshot_tag(&group, id) == NEWEST_TAG).then_some(()));
            assert!(has_begun.is_some(), "node {id} keeps an earlier format");
        }
    });
    group.assert_balances(&ALL, &json!({"Anna": deposits + 1}));

    let error = group.start_error(3, &old);
    assert!(error.contains("format 4"), "{error}");
}

/// Returns the byte that names the format in which a node writes its state.
fn snapshot_tag(group: &Group, id: usize) -> u8 {
    let file = group.dir.path().join("backup");
    group.ok(id, &format!("backup {}", file.display()));
    let backup = std::fs::read(&file).expect("readable");
    std::fs::remove_file(file).expect("removed");
    let is_start = |bytes: &&[u8]| bytes.starts_with(b"\xffK") && bytes.ends_with(b"\xa7version");
    backup.windows(20).find(is_start).expect("a state")[2]
}
