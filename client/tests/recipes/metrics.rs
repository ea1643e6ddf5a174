//! The metrics of elections and locks.

use std::time::Duration;

use kontiki_client::Client;
use kontiki_client::concurrency::clock::BootInstant;
use kontiki_client::concurrency::elector::{ElectorOptions, LeaderCallbacks};
use kontiki_client::concurrency::{Election, LeaseElector, Mutex, Token, TtlLock};
use kontiki_harness::eventually;
use tokio_util::sync::CancellationToken;

use crate::system::Store;
use crate::{client, each_system, session_of};

each_system!(each_kind_reports_its_transitions, a_disconnected_leader_reports_its_loss);

struct Ignore;

impl LeaderCallbacks for Ignore {
    fn on_started_leading(&mut self, _: Token, _: CancellationToken) {}
    fn on_stopped_leading(&mut self) {}
    fn on_new_leader(&mut self, _: &str) {}
}

/// Returns a metric of the name `n`. `labels` are those before and after the label `name`.
fn value(client: &Client, metric: &str, kind: &str, labels: [&str; 2]) -> Option<f64> {
    let [before, after] = labels;
    let series = format!(r#"kontiki_election_{metric}{{kind="{kind}",{before}name="n"{after}}} "#);
    client.metrics().lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

/// Returns whether the client leads, and how often it has started and stopped to.
fn state(client: &Client, kind: &str) -> [f64; 3] {
    let count = |to| value(client, "transitions_total", kind, ["", to]);
    let leads = value(client, "is_leader", kind, ["", ""]);
    [leads, count(r#",to="leader""#), count(r#",to="follower""#)].map(|it| it.unwrap_or(-1.0))
}

fn names(client: &Client, kind: &str, leader: &str) -> bool {
    value(client, "leader_info", kind, [&format!(r#"leader="{leader}","#), ""]) == Some(1.0)
}

fn age(client: &Client, kind: &str) -> Option<f64> {
    value(client, "renewal_age_seconds", kind, ["", ""])
}

async fn each_kind_reports_its_transitions(store: &Store) {
    let client = store.client();
    let session = session_of(&client, 600).await;
    let leadership = Election::new(&session, "n").campaign("anna").await.expect("leads");
    assert_eq!(state(&client, "election"), [1.0, 1.0, 0.0]);
    assert_eq!(value(&client, "token", "election", ["", ""]), Some(leadership.token().0 as f64));
    assert!(names(&client, "election", "anna"));
    leadership.proclaim("bert").await.expect("written");
    assert!(names(&client, "election", "bert") && !names(&client, "election", "anna"));
    leadership.resign().await.expect("resigned");
    assert_eq!(state(&client, "election"), [0.0, 1.0, 1.0]);
    assert!(!names(&client, "election", "bert") && age(&client, "election").is_none());

    let mutex = Mutex::new(&session, "n");
    drop(mutex.lock().await.expect("locked"));
    let _guard = mutex.try_lock().await.expect("answered").expect("free");
    assert_eq!(state(&client, "mutex"), [1.0, 2.0, 1.0]);

    let lock = TtlLock::new(&client, "n", Duration::from_secs(600));
    let held = lock.acquire().await.expect("answered").expect("free");
    let before_renewal = BootInstant::now();
    held.renew().await.expect("renewed");
    let since = age(&client, "ttl_lock").expect("a renewal");
    assert!(since <= BootInstant::now().since(before_renewal).as_secs_f64());
    assert_eq!(state(&client, "ttl_lock"), [1.0, 1.0, 0.0]);
    held.release().await.expect("released");
    assert_eq!(state(&client, "ttl_lock"), [0.0, 1.0, 1.0]);

    let elect = |client: &Client, identity, cancel: &CancellationToken| {
        let elector = LeaseElector::new(client, ElectorOptions::new("n", identity)).expect("valid");
        let cancel = cancel.clone();
        tokio::spawn(async move { elector.run(&mut Ignore, cancel).await })
    };
    let cancel = CancellationToken::new();
    let leader = elect(&client, "cleo", &cancel);
    eventually("it leads", async || state(&client, "lease_elector") == [1.0, 1.0, 0.0]).await;
    let other = store.client();
    elect(&other, "dora", &cancel);
    eventually("the other knows it", async || names(&other, "lease_elector", "cleo")).await;
    assert_eq!(state(&other, "lease_elector"), [0.0; 3]);
    cancel.cancel();
    leader.await.expect("no panic");
    assert_eq!(state(&client, "lease_elector"), [0.0, 1.0, 1.0]);
}

async fn a_disconnected_leader_reports_its_loss(store: &Store) {
    let proxy = store.proxy().await;
    let client = client(&[proxy.port()]);
    let session = session_of(&client, 4).await;
    let _leadership = Election::new(&session, "n").campaign("anna").await.expect("leads");
    let first = session.deadline_after(BootInstant::from_micros(0)).await.expect("alive");
    let second = session.deadline_after(first).await.expect("renewed");
    assert!(second > first);
    proxy.hold();
    eventually("it has lost", async || state(&client, "election") == [0.0, 1.0, 1.0]).await;
    assert!(age(&client, "election") >= Some(3.6) && !names(&client, "election", "anna"));
    assert!(session.deadline_after(first).await.is_err());
}
