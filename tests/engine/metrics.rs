//! The metrics of a node, and their table in the manual.

use std::collections::BTreeSet;

use kontiki::{App, Context, Node};
use serde::{Deserialize, Serialize};

use crate::kit::{ELECTION, Group, HEARTBEAT, eventually, free_address, propose_many};

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl App for Sum {
    const VERSION: u32 = 3;
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: &Context, amount: u64) {
        self.0 = self.0.checked_add(amount).expect("no overflow");
    }
}

/// Returns the value of the series with this name and these labels.
fn value(page: &str, series: &str) -> f64 {
    let found = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    found.unwrap_or_else(|| panic!("no {series} in\n{page}")).parse().expect("a number")
}

#[tokio::test(start_paused = true)]
async fn metrics_show_roles_commits_and_the_lag_of_a_member() {
    let group = Group::new(3);
    let leader = group.leader().await;
    let [near, far] = group.followers().await[..] else { panic!("not two followers") };
    propose_many(leader, 1).await;
    let lag = |peer| format!("kontiki_peer_lag_entries{{peer=\"{peer}\"}}");
    eventually("no member lags", || value(&leader.metrics(), &lag(far)) == 0.0).await;
    let commits = value(&leader.metrics(), "kontiki_commit_duration_seconds_count");

    group.isolate(far);
    let last = propose_many(leader, 5).await;
    eventually("the status is current", || leader.status().applied == last).await;
    let page = leader.metrics();
    assert_eq!((value(&page, &lag(near)), value(&page, &lag(far))), (0.0, 5.0));
    assert_eq!(value(&page, "kontiki_commit_duration_seconds_count"), commits + 5.0);
    assert_eq!(value(&page, "kontiki_applied_index"), last.0 as f64);
    assert_eq!(value(&page, "kontiki_role{role=\"leader\"}"), 1.0);
    assert_eq!(value(&page, "kontiki_role{role=\"follower\"}"), 0.0);
    assert!(value(&page, "kontiki_leader_changes_total") >= 1.0);

    let page = group[near].metrics();
    assert_eq!(value(&page, "kontiki_role{role=\"follower\"}"), 1.0);
    assert_eq!((value(&page, "kontiki_is_leader"), value(&page, "kontiki_has_leader")), (0.0, 1.0));
    assert!(!page.contains("kontiki_peer_lag") && !page.contains("kontiki_app_"), "{page}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manual_lists_the_metrics_of_an_app() {
    let dir = tempfile::tempdir().expect("a directory");
    let members = [(1, free_address()), (2, free_address())];
    let mut nodes = Vec::new();
    for id in 1..=2 {
        let builder = Node::builder(id).heartbeat_interval(HEARTBEAT).election_timeout(ELECTION);
        let builder = builder.members(members.clone()).data_dir(dir.path().join(id.to_string()));
        nodes.push(builder.start(Sum::default()).await.expect("starts"));
    }
    nodes[0].execute(1).await.expect("executed");
    nodes[0].execute(u64::MAX).await.expect_err("rejected");
    let rejected = || value(&nodes[0].metrics(), "kontiki_app_rejected_commands_total");
    eventually("the rejection is counted", || rejected() == 1.0).await;
    let mut page = String::new();
    eventually("a leader", || {
        page = nodes.iter().map(|node| node.metrics()).collect();
        page.contains("kontiki_is_leader 1")
    })
    .await;
    assert!(value(&page, "kontiki_log_sync_duration_seconds_count") > 0.0);
    assert_eq!(value(&page, "kontiki_app_version"), 3.0);
    page += &crate::relays::page_with_relay(&dir.path().join("relayed")).await;

    let shown: BTreeSet<_> =
        page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect();
    let manual = include_str!("../../docs/embed/metrics.md");
    let (_, tables) = manual.split_once("## All metrics").expect("the section");
    let rows = tables.lines().filter(|line| line.starts_with("| `"));
    let rows = rows.map(|row| row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect());
    let mut listed = BTreeSet::new();
    for row in rows.collect::<Vec<Vec<&str>>>() {
        let [_, name, kind, label, ..] = row[..] else { panic!("too few cells: {row:?}") };
        let suffix = if kind == "histogram" { "_count" } else { "" };
        let labels = if label.is_empty() { " ".to_owned() } else { format!("{{{label}=") };
        assert!(page.contains(&format!("\n{name}{suffix}{labels}")), "{name} {label}:\n{page}");
        listed.insert((name, kind));
    }
    assert_eq!(shown, listed);
}
