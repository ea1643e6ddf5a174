//! The client library while the node that it uses is frozen: the connections stay open, as after a
//! power failure.

use std::time::{Duration, Instant};

use kontiki_client::concurrency::{Mutex, Session, SessionOptions};
use kontiki_client::{Client, ClientError, Timeouts};
use kontiki_server::proto::etcdserverpb::{PutRequest, WatchCreateRequest};

use crate::kit::{Cluster, DEADLINE, rounds, text, until, with_deadline};

/// Pings notice a frozen node after nine seconds.
const SOON: Duration = Duration::from_secs(6);

/// ```text
/// leader   ── SIGSTOP ════════════════════════════════════════════════ SIGCONT
/// others   ──────────── elect a leader ───────────────────────────────
/// client   ── writes ───────────────── writes ── sees it ── gets the lock
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_leaves_a_frozen_leader() {
    let cluster = Cluster::start().await;
    for round in 0..rounds(1) {
        let leader = cluster.leader().await;
        let client = |first: usize| {
            let endpoint = |at: usize| cluster.endpoint((first + at) % 3).parse().expect("a URL");
            let timeouts = Timeouts { command: DEADLINE, ..Timeouts::default() };
            Client::new((0..3).map(endpoint).collect(), timeouts)
        };
        let (ours, other) = (client(leader), client((leader + 1) % 3));
        let options = SessionOptions::new(Duration::from_secs(30));
        let other = Session::open(&other, options).await.expect("a session");
        let held = Mutex::new(&other, "lock").lock().await.expect("the lock is free");
        let session = Session::open(&ours, options).await.expect("a session");
        let waiting = tokio::spawn(async move { Mutex::new(&session, "lock").lock().await });
        let mut watcher = ours.watch(WatchCreateRequest::key("key")).await.expect("a watch");
        until("a write", async || ours.put(PutRequest::new("before", "")).await.ok()).await;

        cluster.nodes[leader].pause();
        let paused_at = Instant::now();
        let value = format!("round {round}");
        while ours.put(PutRequest::new("key", value.clone())).await.is_err() {}
        let gap = paused_at.elapsed();
        let events = with_deadline("an event", watcher.next()).await.expect("the watch goes on");
        assert_eq!(text(&events.events[0].kv.as_ref().expect("a key").value), value);
        let seen = paused_at.elapsed();
        held.unlock().await.expect("unlocked");
        let held = with_deadline("the lock", waiting).await.expect("no panic").expect("locked");
        let locked = paused_at.elapsed();
        println!("written after {gap:?}, seen after {seen:?}, locked after {locked:?}");
        assert!(locked < SOON, "the client has waited for the frozen leader: {locked:?}");

        held.unlock().await.expect("unlocked");
        cluster.nodes[leader].resume();
    }
}

/// Clients stay with a node that has a new leader, and leave one that has none.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_error_for_a_lost_write_tells_whether_there_is_a_new_leader() {
    let cluster = Cluster::start().await;
    for (frozen, has_new_leader) in [(1, true), (2, false)] {
        // On a busy machine, the election may come before the write or after its end.
        with_deadline("a lost write with the right error", async {
            loop {
                let leader = cluster.leader().await;
                let follower = cluster.endpoint((leader + 2) % 3).parse().expect("a URL");
                let timeouts = Timeouts { command: DEADLINE, ..Timeouts::default() };
                let client = Client::new(vec![follower], timeouts);
                client.get("key").await.expect("the follower knows the leader");
                let frozen = || (0..frozen).map(|at| &cluster.nodes[(leader + at) % 3]);
                frozen().for_each(|node| node.pause());
                let written = client.put(PutRequest::new("key", "")).await;
                frozen().for_each(|node| node.resume());
                let Err(ClientError::Unknown { status, .. }) = written else { continue };
                let names_new_leader = status.to_string().contains("previous leader failure");
                assert!(has_new_leader || !names_new_leader, "{status}");
                if names_new_leader == has_new_leader {
                    break;
                }
            }
        })
        .await;
    }
}
