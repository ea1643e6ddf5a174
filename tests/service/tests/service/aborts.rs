//! A command that ends the process of each node that executes it.

use std::sync::Arc;

use kontiki::internal::Aborts;
use kontiki::kontiki_storage::RealDisk;
use kontiki::{GroupId, Index};
use kontiki_harness::poll;
use serde_json::json;

use crate::group::{ALL, Group};

fn aborts(group: &Group, id: usize) -> Aborts {
    Aborts::find(Arc::new(RealDisk), &group.data_dir(id)).expect("a directory")
}

/// Restarts the nodes that end, like a supervisor, until one has named an entry twice. Returns that entry.
fn named_by(group: &Group, ids: &[usize]) -> Index {
    let named = poll(|| {
        ids.iter().filter(|id| group.has_ended(**id)).for_each(|id| group.restart(*id, "abort"));
        let mut all = ids.iter().filter_map(|id| aborts(group, *id).named(GroupId::ROOT));
        all.find(|named| named.has_aborted)
    });
    ids.iter().for_each(|id| group.kill(*id));
    named.expect("a node names an entry").index
}

/// Does the work of `kontiki debug skip`, and starts the nodes.
fn skip(group: &Group, ids: &[usize], index: Index) {
    for &id in ids {
        aborts(group, id).skip(GroupId::ROOT, index).expect("written");
        group.restart(id, "abort");
    }
}

#[test]
fn the_nodes_name_the_command_and_lose_no_other_one_when_they_skip_it() {
    let group = Group::new("abort");
    group.ok(1, "deposit anna 1");
    group.ok(2, "deposit bob 2");
    group.tell(1, "deposit anna 13");
    skip(&group, &ALL, named_by(&group, &ALL));
    let balances = json!({"anna": 1, "bob": 2});
    for id in ALL {
        group.until(id, "read", Result::is_ok);
    }
    group.assert_balances(&ALL, &balances);
    assert!(ALL.iter().all(|id| aborts(&group, *id).named(GroupId::ROOT).is_none()));

    // The rejection is in the log, and holds without the files and for a corrected release.
    for id in ALL {
        let paths =
            group.data_dir(id).read_dir().expect("listed").map(|file| file.expect("listed"));
        let marks = paths.filter(|file| file.file_name().to_string_lossy().starts_with("skip-"));
        marks.for_each(|file| std::fs::remove_file(file.path()).expect("removed"));
    }
    group.restart_all("no-panic");
    group.assert_balances(&ALL, &balances);
}

#[test]
fn a_command_that_one_node_has_acknowledged_survives_the_skip() {
    let group = Group::new("abort");
    group.restart(1, "no-panic");
    ALL.into_iter().for_each(|id| drop(group.ok(id, "read")));
    group.tell(1, "deposit anna 13");
    let index = named_by(&group, &[2, 3]);

    // No timeout may decide in the absence of that node.
    group.kill(1);
    skip(&group, &[2, 3], index);
    group.ask(2, "read").expect_err("the command is undecided");
    group.restart(3, "abort");
    group.ask(3, "deposit bob 1").expect_err("its state may be discarded");
    group.restart(1, "no-panic");
    for id in [2, 3] {
        group.until(id, "read", |answer| {
            answer
                .as_ref()
                .inspect(|state| assert_eq!(state["balances"], json!({"anna": 13})))
                .is_ok()
        });
    }
}
