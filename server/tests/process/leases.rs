//! Leases expire on time, also across leader changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kontiki_server::proto::etcdserverpb::LeaseKeepAliveRequest;
use kontiki_server::proto::etcdserverpb::lease_client::LeaseClient;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_stream::{StreamExt, once, pending};
use tonic::Code;

use crate::kit::{Client, Cluster, rounds, text, until, with_deadline};

fn seconds(count: i64) -> Duration {
    Duration::from_secs(count.unsigned_abs())
}

/// Clients that each hold a lease with one key, and renew it through any node.
struct Sessions {
    tasks: JoinSet<()>,
    stop: Arc<AtomicBool>,
    renewed: Arc<AtomicU64>,
    keys: BTreeSet<String>,
}

/// After this time without a response, a session tries the next node.
const ANSWER_MAX: Duration = Duration::from_millis(1500);

impl Sessions {
    async fn start(cluster: &Cluster, count: i64, ttl: i64) -> Self {
        let (stop, renewed) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let mut sessions = Self { tasks: JoinSet::new(), stop, renewed, keys: BTreeSet::new() };
        for id in 1..=count {
            let mut first = cluster.client(0);
            first.grant_with_retry(id, ttl).await;
            let endpoints = cluster.endpoints();
            let (stop, renewed) = (Arc::clone(&sessions.stop), Arc::clone(&sessions.renewed));
            sessions.tasks.spawn(async move {
                let mut at = usize::try_from(id).expect("small");
                let mut client = Client::to(&endpoints[at % 3]).within(ANSWER_MAX);
                while !stop.load(Ordering::SeqCst) {
                    match client.keep_alive(id).await {
                        Ok(answered) => {
                            assert_eq!(answered, ttl, "session {id} is lost");
                            renewed.fetch_add(1, Ordering::SeqCst);
                            sleep(seconds(ttl) / 8).await;
                        }
                        Err(_) => {
                            at += 1;
                            client = Client::to(&endpoints[at % 3]).within(ANSWER_MAX);
                        }
                    }
                }
            });
            let key = format!("session/{id}");
            first.attach_with_retry(&key, id).await;
            sessions.keys.insert(key);
        }
        sessions
    }

    /// Waits for `count` more renewals.
    async fn wait_for_renewals(&self, count: u64) {
        let enough = self.renewed.load(Ordering::SeqCst) + count;
        let all = async || (self.renewed.load(Ordering::SeqCst) >= enough).then_some(());
        until("sessions are renewed", all).await;
    }

    /// Stops the sessions, checks that none was lost, and returns their keys.
    async fn stop(mut self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::SeqCst);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no session is lost");
        }
        self.keys
    }
}

async fn keys(cluster: &Cluster) -> BTreeSet<String> {
    cluster.converged().await.iter().map(|kv| text(&kv.key)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn leases_expire_with_their_keys_on_every_node() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let (near, far) = (cluster.client(leader), cluster.client((leader + 1) % 3));
    let mut clients = [near, far];
    let began = Instant::now();
    // Long enough to attach all keys on a busy disk.
    clients[0].grant_with_retry(1, 10).await;
    clients[1].grant_with_retry(2, 11).await;
    clients[1].grant_with_retry(3, 600).await;
    for (key, lease) in [("a", 1), ("b", 2), ("c", 1), ("d", 3), ("e", 0)] {
        clients[1].attach_with_retry(key, lease).await;
    }
    for client in &mut clients {
        let response = client.time_to_live(3).await.expect("a response");
        assert!((500..=600).contains(&response.ttl), "remaining time: {response:?}");
        assert_eq!((response.granted_ttl, &response.keys[..]), (600, &["d".into()][..]));
        // Both nodes renew an existing lease, and report an unknown one.
        assert_eq!(client.keep_alive(3).await.expect("a response"), 600);
        assert_eq!(client.keep_alive(77).await.expect("a response"), 0);
    }
    for (lease, ttl) in [(1, 10), (2, 11)] {
        until("a lease is over", async || {
            let leases = cluster.client((leader + 2) % 3).leases().await.ok()?;
            (!leases.contains(&lease)).then_some(())
        })
        .await;
        assert!(began.elapsed() >= seconds(ttl), "lease {lease} was over too early");
    }
    assert_eq!(keys(&cluster).await, ["d", "e"].map(str::to_owned).into());
    for client in &mut clients {
        let response = client.time_to_live(1).await.expect("a response");
        assert_eq!((response.ttl, response.granted_ttl, response.keys.len()), (-1, 0, 0));
        assert_eq!(client.keep_alive(1).await.expect("a response"), 0);
    }
    cluster.same_hash().await;
}

/// ```text
/// leader    ──▶ kill -9 ────────────── start ──▶
/// sessions  ── renewed through all nodes for longer than their TTL ──
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn sessions_survive_the_death_of_the_leader() {
    let mut cluster = Cluster::start().await;
    let sessions = Sessions::start(&cluster, 30, 12).await;
    for _ in 0..rounds(2) {
        sessions.wait_for_renewals(60).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill();
        sessions.wait_for_renewals(150).await;
        cluster.nodes[leader].start();
    }
    // Wait until all renewals by earlier leaders have expired.
    sleep(seconds(13)).await;
    sessions.wait_for_renewals(60).await;
    assert_eq!(sessions.stop().await, keys(&cluster).await);
}

/// ```text
/// old leader  ── SIGSTOP ══ longer than the TTL ══ SIGCONT ── revokes nothing
/// sessions    ──────────── renewed through the other nodes ──────────────
/// late        ── renewals that wait in the old leader's socket ── fail
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_paused_leader_neither_revokes_nor_renews_leases() {
    let cluster = Cluster::start().await;
    let sessions = Sessions::start(&cluster, 10, 8).await;
    for round in 0..rounds(2) {
        sessions.wait_for_renewals(20).await;
        let old = cluster.leader().await;
        let others = [(old + 1) % 3, (old + 2) % 3];
        let mut client = cluster.client(others[0]);
        let lease = 1000 + i64::try_from(round).expect("small");
        client.grant_with_retry(lease, 600).await;

        cluster.nodes[old].pause();
        let late: Vec<_> = (0..4)
            .map(|_| {
                let mut client = cluster.client(old);
                tokio::spawn(async move { client.keep_alive(lease).await })
            })
            .collect();
        cluster.leader_among(&others).await;
        until("the lease is revoked", async || {
            client.revoke(lease).await.ok();
            (client.time_to_live(lease).await.ok()?.ttl == -1).then_some(())
        })
        .await;
        // By the clock of the old leader, all sessions have expired.
        sleep(seconds(10)).await;
        sessions.wait_for_renewals(20).await;
        cluster.nodes[old].resume();
        sessions.wait_for_renewals(40).await;
        cluster.leader().await;
        for kept in late {
            let kept = kept.await.expect("no panic");
            assert!(!matches!(kept, Ok(1..)), "a revoked lease was renewed: {kept:?}");
        }
    }
    assert_eq!(sessions.stop().await, keys(&cluster).await);
    cluster.same_hash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn a_renewal_that_reaches_no_leader_fails_and_is_logged() {
    let mut cluster = Cluster::start().await;
    let follower = (cluster.leader().await + 1) % 3;
    let mut client = cluster.client(follower);
    client.grant_with_retry(1, 3).await;
    cluster.nodes[(follower + 1) % 3].kill();
    cluster.nodes[(follower + 2) % 3].kill();
    let mut leases = LeaseClient::connect(format!("http://{}", cluster.endpoint(follower))).await;
    let renewals = once(LeaseKeepAliveRequest { id: 1 }).chain(pending());
    let answers = leases.as_mut().expect("connected").lease_keep_alive(renewals).await;
    let answer = with_deadline("an answer", answers.expect("a stream").get_mut().message()).await;
    assert_eq!(answer.expect_err("there is no leader").code(), Code::Unavailable);
    let warning = "the leader does not answer for leases";
    cluster.nodes[follower].wait_for_log(warning).await;
}

/// The lease is never renewed, and each leader is killed before the lease expires.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn long_leases_expire_despite_frequent_leader_changes() {
    let mut cluster = Cluster::start_with(&["--lease-checkpoint-interval=400"]).await;
    let (ttl, began) = (14, Instant::now());
    cluster.client(0).grant_with_retry(1, ttl).await;
    cluster.client(0).attach_with_retry("a", 1).await;
    let mut leader_changes = 0;
    let mut has_expired = false;
    while !has_expired {
        assert!(leader_changes < 10, "the lease has not expired after {:?}", began.elapsed());
        // Shorter than the TTL, and longer than the checkpoint interval.
        sleep(Duration::from_secs(4)).await;
        let leader = cluster.leader().await;
        leader_changes += 1;
        if leader_changes == 2 {
            cluster.kill_all();
            cluster.start_all();
        } else {
            cluster.nodes[leader].kill();
            cluster.leader_among(&[(leader + 1) % 3, (leader + 2) % 3]).await;
            cluster.nodes[leader].start();
        }
        cluster.leader().await;
        let response =
            until("a time to live", async || cluster.client(0).time_to_live(1).await.ok());
        let left = response.await.ttl;
        println!("after {leader_changes} leader changes and {:?}: {left} s", began.elapsed());
        has_expired = left == -1;
    }
    assert!(began.elapsed() >= seconds(ttl), "the lease expired after {:?}", began.elapsed());
    assert!(keys(&cluster).await.is_empty());
}
