//! Replicas that differ within one release.

use serde_json::json;

use crate::group::{ALL, Group};

#[test]
fn the_first_state_is_replicated() {
    let group = Group::stopped();
    for id in ALL {
        group.restart(id, "first-with-money");
    }
    group.ok(1, "deposit anna 1");
    group.restart(3, "first");
    group.restart(1, "first");
    group.assert_balances(&ALL, &json!({"anna": 101}));
}

#[test]
fn a_replica_that_diverges_takes_the_state_of_the_group_once() {
    let group = Group::new("first");
    group.restart(3, "careless");
    group.ok(3, "read");
    group.ok(1, "deposit anna 1");
    group.until(3, "status", |it| it.as_ref().is_ok_and(|it| it["repairs"] == 1));
    group.assert_balances(&ALL, &json!({"anna": 1}));

    group.ok(1, "deposit anna 1");
    group.until(3, "read", Result::is_err);
    group.refuses(3, "read", &["after entries", "`balances", "node 1 and node 2"]);
    group.assert_balances(&[1, 2], &json!({"anna": 2}));
}

#[test]
fn three_different_states_are_not_served_until_one_is_chosen() {
    let group = Group::new("careless");
    drop(group.ask(1, "deposit anna 1")); // The outcome is unknown if the divergence is noticed first.
    for id in ALL {
        group.until(id, "read", |it| it.as_ref().is_err_and(|it| it.contains("force_state")));
    }
    group.ok(2, "force");
    let chosen = group.ok(2, "read");
    for id in ALL {
        group.until(id, "read", |it| it.as_ref() == Ok(&chosen));
    }
}

#[test]
fn a_deposit_that_panics_only_on_the_other_nodes_is_not_lost() {
    let group = Group::new("first");
    group.restart(1, "no-panic");
    ALL.into_iter().for_each(|id| drop(group.ok(id, "read")));
    group.ok(1, "deposit anna 13");
    for id in ALL {
        group.until(id, "read", |it| {
            it.as_ref().inspect(|it| assert_eq!(it["balances"], json!({"anna": 13}))).is_ok()
        });
    }
}
