//! Runs the start-up code of the manual through the life of each kind of deployment.

use serde_json::json;

use crate::group::{ALL, Group};

/// Waits until exactly these nodes are the members and vote, and lets each of them take a deposit.
#[track_caller]
fn serve_together(group: &Group, ids: &[usize]) {
    for id in ids {
        group.until(*id, "voters", |voters| *voters == Ok(json!(ids)));
        group.ok(*id, "deposit ann 1");
    }
}

fn lose_machine(group: &Group, id: usize) {
    group.kill(id);
    std::fs::remove_dir_all(group.data_dir(id)).expect("removed");
}

#[test]
#[ignore = "slow: many handshakes of TLS without optimisation"]
fn fixed_machines_replace_a_lost_disk() {
    let group = Group::with_machines(3);
    ALL.into_iter().for_each(|id| group.restart(id, "fixed"));
    serve_together(&group, &ALL);
    lose_machine(&group, 1);
    group.restart(1, "fixed");
    serve_together(&group, &ALL);
    group.assert_balances(&ALL, &json!({"ann": 6}));
}

#[test]
#[ignore = "slow: many handshakes of TLS without optimisation"]
fn a_stateful_set_scales_down_and_up_with_and_without_its_volumes() {
    let group = Group::with_machines(5);
    let five = [1, 2, 3, 4, 5];
    ALL.into_iter().for_each(|id| group.restart(id, "pod"));
    serve_together(&group, &ALL);
    (4..=5).for_each(|id| group.restart(id, "pod"));
    serve_together(&group, &five);
    for id in [5, 4] {
        group.until(id, "leave", Result::is_ok);
    }
    serve_together(&group, &ALL);
    lose_machine(&group, 5);
    (4..=5).for_each(|id| group.restart(id, "pod"));
    serve_together(&group, &five);
    group.assert_balances(&five, &json!({"ann": 16}));
}

#[test]
#[ignore = "slow: many handshakes of TLS without optimisation"]
fn an_autoscaling_group_outlives_all_of_its_first_instances() {
    let group = Group::with_machines(6);
    group.restart(1, "first-instance");
    serve_together(&group, &[1]);
    (2..=3).for_each(|id| group.restart(id, "instance"));
    serve_together(&group, &ALL);
    for lost in ALL {
        lose_machine(&group, lost);
        group.restart(lost + 3, "instance");
        serve_together(&group, &[lost + 1, lost + 2, lost + 3]);
    }
    group.assert_balances(&[4, 5, 6], &json!({"ann": 13}));
}
