//! A bank moves from the first release of Kontiki with apps to today's.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;

use crate::group::{ALL, Group};
use crate::life::under_load;

/// Returns the bank that is built with the old crates.
fn old_bank() -> PathBuf {
    let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("../releases/build");
    let built = Command::new(build).arg("6570a09").stderr(Stdio::inherit()).output().expect("runs");
    assert!(built.status.success(), "the old release cannot be built");
    Path::new(String::from_utf8(built.stdout).expect("a path").trim()).join("examples/bank")
}

#[test]
#[ignore = "builds an earlier release"]
fn a_group_in_bincode_is_converted_once_all_members_are_upgraded() {
    let (group, old) = (Group::stopped(), old_bank());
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
    group.run(3, &old, "first", None);
    group.refuses(3, "stopped", &["cannot be decoded"]);
}
