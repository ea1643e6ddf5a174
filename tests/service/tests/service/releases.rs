//! The second release of a service.

use serde_json::json;

use crate::group::{ALL, Group};

const WITH_MEMO: &str = r#"execute {"Deposit": {"name": "anna", "amount": 1, "memo": "rent"}}"#;
const WITHDRAW: &str = r#"execute {"Withdraw": {"name": "Anna", "amount": 30}}"#;

/// Returns a group in which Anna has 100, as an entry of the log.
fn bank() -> Group {
    let group = Group::new("first");
    group.ok(1, "deposit Anna 100");
    group
}

#[test]
fn new_fields_with_defaults_work_in_commands_and_in_the_state() {
    let group = bank();
    group.snapshot(1);
    group.restart_all("memos");
    group.ok(2, WITH_MEMO);
    let expected = json!({"balances": {"Anna": 100, "anna": 1}, "memos": ["rent"], "limit": 1000});
    ALL.into_iter().for_each(|id| assert_eq!(group.ok(id, "read"), expected));
}

#[test]
fn a_new_field_is_refused_only_with_data_while_a_node_would_drop_it() {
    let group = bank();
    group.restart(2, "memos");
    group.restart(3, "memos");
    group.ok(1, "read");
    group.ok(2, "deposit Anna 1");
    group.refuses(2, WITH_MEMO, &["not executed", "node 1 cannot read it", "`Deposit.memo`"]);
    group.snapshot(3);
    group.restart(3, "first");
    group.assert_balances(&ALL, &json!({"Anna": 101}));
}

#[test]
fn a_new_variant_is_refused_while_a_node_runs_the_first_release() {
    let group = bank();
    group.restart(1, "withdrawals");
    group.restart(2, "withdrawals");
    group.assert_balances(&ALL, &json!({"Anna": 100}));
    group.refuses(1, WITHDRAW, &["not executed", "node 3 cannot read it", "Withdraw"]);
    group.refuses(1, r#"execute {"Close": "Anna"}"#, &["needs version 2, but version 1 is active"]);
    group.refuses(1, "activate 2", &["node 3 runs version 1"]);
    group.assert_balances(&ALL, &json!({"Anna": 100}));

    // A node that is down cannot object, and stops when it meets the command.
    group.kill(3);
    group.ok(1, WITHDRAW);
    group.restart(3, "first");
    group.refuses(3, "stopped", &["runs version 1, and needs version 2"]);
    group.restart(3, "withdrawals");
    group.assert_balances(&ALL, &json!({"Anna": 70}));
}

#[test]
fn a_rollback_after_a_new_variant_stops_and_names_the_version() {
    let group = bank();
    group.restart_all("withdrawals");
    group.ok(1, WITHDRAW);
    group.ok(1, "deposit Anna 1"); // With this entry, the logs say that the last is committed.
    group.restart_all("first");
    for id in ALL {
        assert!(group.ask(id, "read").is_err());
    }
    group.refuses(1, "stopped", &["runs version 1, and needs version 2"]);
    group.restart_all("withdrawals");
    group.assert_balances(&ALL, &json!({"Anna": 71}));

    group.ok(1, "activate 2");
    group.snapshot(2);
    group.restart(2, "first");
    group.refuses(2, "stopped", &["has activated version 2, but this node runs version 1"]);
}

#[test]
fn a_change_of_apply_works_with_a_version() {
    let group = bank();
    group.snapshot(1);
    group.restart_all("lower-case-from-3");
    group.ok(1, "deposit Anna 10");
    ALL.into_iter().for_each(|id| drop(group.ok(id, "read")));
    group.ok(2, "activate 3");
    group.ok(3, "deposit Anna 1");
    group.restart_all("lower-case-from-3");
    group.assert_balances(&ALL, &json!({"Anna": 110, "anna": 1}));
    group.refuses(1, "activate 2", &["version 3 is active"]);
}

#[test]
fn a_change_of_apply_without_a_version_is_noticed_before_a_node_serves() {
    let group = bank();
    group.ok(3, "read");
    group.ok(3, "shutdown");
    group.restart(3, "lower-case");
    // The replay may meet the reports of the others before the node's own.
    group.until(3, "read", |answer| {
        answer.as_ref().expect_err("the node never serves").contains("its previous run")
    });
    group.refuses(3, "read", &["does not serve", "`balances", "its previous run"]);
    group.refuses(3, "deposit Anna 1", &["not executed", "start the previous release"]);
    group.assert_balances(&[1, 2], &json!({"Anna": 100}));

    group.restart_all("lower-case");
    ALL.into_iter().for_each(|id| group.refuses(id, "read", &["does not serve", "`balances"]));
    group.restart_all("first");
    group.assert_balances(&ALL, &json!({"Anna": 100}));
}

#[test]
fn a_rejected_deposit_stays_rejected_when_the_panic_is_fixed() {
    let group = bank();
    group.refuses(1, "deposit Anna 13", &["rejected", "panicked"]);
    group.restart_all("no-panic");
    // A node whose log lacked the rejection executes the deposit, and is repaired.
    for id in ALL {
        group.until(id, "read", Result::is_ok);
    }
    group.assert_balances(&ALL, &json!({"Anna": 100}));
    group.ok(1, "deposit Anna 13");
    group.assert_balances(&ALL, &json!({"Anna": 113}));
}
