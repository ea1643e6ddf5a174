//! A node gives back the values that it was given, or says why it cannot.

use std::collections::{BTreeSet, HashSet};

use kontiki::machine::SnapshotError;
use kontiki::{App, Context, ExecuteError, Node, NotExecuted, StartErrorKind};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize};

use crate::kit::eventually;

/// A change that only format 3 can carry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Patch {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_admin: bool,
    email: Option<Option<String>>,
}

pub const CLEAR: Patch = Patch { is_admin: false, email: Some(None) };

#[derive(Default, Serialize, Deserialize)]
pub struct Echo;

impl App for Echo {
    type Command = Patch;
    type Response = Patch;

    fn apply(&mut self, _: &Context, patch: Patch) -> Patch {
        patch
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_command_of_a_new_group_is_executed_as_it_was_sent() {
    let nodes = Nodes::start(3, Echo::default);
    assert_eq!(nodes[2].execute(CLEAR).await, Ok(CLEAR));
}

/// Serde decodes `Paid` as `Open`, because it ignores unknown fields.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Order {
    Open { amount: u64 },
    Paid { amount: u64, receipt: u64 },
}

/// An order after 5 MiB of text. Its copy is streamed into the snapshot.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop(String, Option<Order>);

impl App for Shop {
    type Command = Order;
    type Response = ();

    fn apply(&mut self, _: &Context, (Order::Open { amount } | Order::Paid { amount, .. }): Order) {
        self.0 = "x".repeat(5 << 20);
        self.1 = (amount > 0).then_some(Order::Paid { amount, receipt: 1 });
    }

    fn cheap_copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_that_would_come_back_changed_keeps_its_log_and_shows_why() {
    let mut nodes = Nodes::start(1, Shop::default);
    let refused = nodes[1].execute(Order::Paid { amount: 7, receipt: 2 }).await;
    assert!(
        matches!(refused, Err(ExecuteError::NotExecuted(NotExecuted::Encode(_)))),
        "{refused:?}"
    );
    nodes[1].read(|_| ()).await.expect("founded");
    nodes[1].snapshot().await.expect("taken");
    nodes[1].execute(Order::Open { amount: 7 }).await.expect("executed");
    assert_eq!(nodes[1].snapshot().await, Err(SnapshotError::Failed));
    let reason = nodes[1].status().snapshot_failure.expect("a reason");
    assert!(reason.contains(".receipt`") && reason.contains("`untagged`"), "{reason}");
    assert!(nodes[1].metrics().contains("\nkontiki_snapshot_failing 1\n"));

    nodes.crash(1).await;
    nodes.restart(1).await.expect("restarts");
    let is_paid = nodes[1].read(|shop| matches!(shop.1, Some(Order::Paid { amount: 7, .. }))).await;
    assert_eq!(is_paid, Ok(true));
    assert_eq!(nodes[1].snapshot().await, Err(SnapshotError::Failed));
    nodes[1].execute(Order::Open { amount: 0 }).await.expect("executed");
    while nodes[1].snapshot().await == Err(SnapshotError::Failed) {
        tokio::time::sleep(crate::kit::ELECTION).await;
    }
    assert_eq!(nodes[1].status().snapshot_failure, None);
    nodes.crash(1).await;
    nodes.restart(1).await.expect("restarts");
    assert_eq!(nodes[1].read(|shop| (shop.0.len(), shop.1.is_some())).await, Ok((5 << 20, false)));
}

#[tokio::test]
async fn an_initial_state_that_would_come_back_changed_founds_no_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("data");
    let builder = || Node::builder(1).data_dir(&path);
    let shop = || Shop(String::new(), Some(Order::Paid { amount: 7, receipt: 2 }));

    let refused = builder().start(shop()).await.err();
    assert_eq!(refused.map(|error| error.kind()), Some(StartErrorKind::State));
    assert!(!path.exists(), "the node created its data directory");

    let refused = builder().start_host(shop(), |group| group.start(Echo)).await.err();
    assert_eq!(refused.map(|error| error.kind()), Some(StartErrorKind::State));
    assert!(!path.exists(), "the host created its data directory");
}

/// Assigns the workers in the order of a hash set, which differs between nodes.
#[derive(Default, Serialize, Deserialize)]
struct Jobs(BTreeSet<(u8, char)>);

impl App for Jobs {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        self.0 = (1..).zip(('a'..='z').collect::<HashSet<_>>()).collect();
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_pair_the_same_values_differently_stop_serving() {
    let nodes = Nodes::start(3, Jobs::default);
    drop(nodes[1].execute(()).await);
    for node in nodes.iter() {
        let has_diverged = || node.status().app.is_some_and(|it| it.divergence.is_some());
        eventually("the node has diverged", has_diverged).await;
    }
}

/// A time that its parser rounds to nanoseconds.
#[derive(Default, Serialize, Deserialize)]
struct Stopwatch {
    #[serde(deserialize_with = "rounded")]
    seconds: f64,
}

fn rounded<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    f64::deserialize(deserializer).map(|seconds| (seconds * 1e9).round() / 1e9)
}

impl App for Stopwatch {
    type Command = f64;
    type Response = ();

    fn apply(&mut self, _: &Context, seconds: f64) {
        self.seconds = seconds;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_from_a_normalised_state_serves_and_names_the_field() {
    let mut nodes = Nodes::start(3, Stopwatch::default);
    nodes[1].read(|_| ()).await.expect("founded");
    nodes[1].snapshot().await.expect("taken");
    nodes[1].execute(0.1 + 0.2).await.expect("executed");
    nodes[1].snapshot().await.expect("taken");
    nodes.crash(1).await;
    nodes.restart(1).await.expect("restarts");
    assert_eq!(nodes[1].read(|stopwatch| stopwatch.seconds).await, Ok(0.3));
    let app = nodes[1].status().app.expect("an app");
    assert_eq!((app.divergence, app.repairs), (None, 0));
    assert!(app.uncompared[0].starts_with("`seconds` of the state"), "{:?}", app.uncompared);
    assert!(nodes[1].metrics().contains("\nkontiki_app_uncompared_fields 1\n"));
}
