//! Locks and elections of clients, also across a change of the Raft leader.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kontiki_server::proto::v3electionpb::election_client::ElectionClient;
use kontiki_server::proto::v3electionpb::{CampaignRequest, LeaderRequest, ResignRequest};
use kontiki_server::proto::v3lockpb::lock_client::LockClient;
use kontiki_server::proto::v3lockpb::{LockRequest, UnlockRequest};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::kit::{Client, Cluster, ports, until, with_deadline};

const PAUSE: Duration = Duration::from_millis(50);
/// Longer than any test, so that leases only end when they are revoked.
const LEASE_TTL: i64 = 300;

fn channel(endpoint: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).expect("an address");
    endpoint.connect_timeout(Duration::from_secs(2)).connect_lazy()
}

async fn lease(endpoint: &str, id: i64) {
    Client::to(endpoint).grant_with_retry(id, LEASE_TTL).await;
}

async fn lock_through(channel: Channel, lease: i64) -> Result<Bytes, Status> {
    let request = LockRequest { name: Bytes::from_static(b"lock"), lease };
    Ok(LockClient::new(channel).lock(request).await?.into_inner().key)
}

/// Requests the lock through this node.
fn lock(endpoint: &str, lease: i64) -> impl Future<Output = Result<Bytes, Status>> + use<> {
    lock_through(channel(endpoint), lease)
}

async fn unlock(channel: Channel, key: Bytes) -> Result<(), Status> {
    LockClient::new(channel).unlock(UnlockRequest { key }).await.map(drop)
}

/// Retries a call at the next node while its outcome is unknown. This is safe, because repeated
/// requests with the same lease get the same lock.
async fn with_retry<T, F: Future<Output = Result<T, Status>>>(
    endpoints: &[String],
    mut at: usize,
    ask: impl Fn(Channel) -> F,
) -> T {
    loop {
        match ask(channel(&endpoints[at % endpoints.len()])).await {
            Ok(answer) => return answer,
            Err(status) => {
                let retryable = [Code::Unavailable, Code::Unknown, Code::Cancelled];
                assert!(retryable.contains(&status.code()), "{status}");
                at += 1;
                sleep(PAUSE).await;
            }
        }
    }
}

/// ```text
/// clients 1 … 6   request the lock one after the other, through all nodes
/// Raft leader     ── kill -9 ──────────────── start
/// client 1        ────────────── unlocks, then 2, 3, … get the lock in order
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn grants_a_lock_in_the_order_of_arrival() {
    const CLIENTS: usize = 6;
    let mut cluster = Cluster::start().await;
    let endpoints = cluster.endpoints();
    let (holders, turns) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let id = number as i64 + 1;
        lease(&endpoints[number % 3], id).await;
        let (endpoints, holders, taken) = (endpoints.clone(), holders.clone(), turns.clone());
        clients.spawn(async move {
            let key = with_retry(&endpoints, number, |channel| lock_through(channel, id)).await;
            assert_eq!(holders.fetch_add(1, Ordering::SeqCst), 0, "two clients have the lock");
            assert_eq!(taken.fetch_add(1, Ordering::SeqCst), number, "out of order");
            assert_eq!(key, format!("lock/{id:x}"));
            // The first client keeps the lock while the leader is killed.
            sleep(if number == 0 { Duration::from_secs(3) } else { PAUSE }).await;
            holders.fetch_sub(1, Ordering::SeqCst);
            with_retry(&endpoints, number, |channel| unlock(channel, key.clone())).await;
        });
        // Start the next client when this one is in the queue.
        let key = format!("lock/{id:x}");
        let mut client = cluster.client(number % 3);
        until("the key is in the queue", async || client.get(&key).await.ok()?.map(drop)).await;
    }
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let all = async {
        while clients.join_next().await.transpose().expect("no client panics").is_some() {}
    };
    with_deadline("all clients had the lock", all).await;
    assert_eq!(turns.load(Ordering::SeqCst), CLIENTS);
    cluster.nodes[leader].start();
    let left = cluster.converged().await;
    assert!(left.is_empty(), "keys remain in the queue: {left:?}");
}

/// ```text
/// members   advertise a client URL at which nothing listens
/// first     holds the lock, and renews its lease through a follower ─────────── unlocks
/// second    waits for the lock ─── a lease without renewals expires ─── still waits ──── enters
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for elections and timeouts"]
async fn a_lock_has_one_holder_if_members_cannot_reach_each_others_client_urls() {
    const TTL: i64 = 6;
    let unreachable = format!("--advertise-client-urls=http://127.0.0.1:{}", ports(1)[0]);
    let cluster = Cluster::start_with(&[&unreachable]).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let mut first = cluster.client(follower);
    first.grant_with_retry(1, TTL).await;
    let key = lock(&cluster.endpoint(follower), 1).await.expect("the lock is free");
    let renewing = async {
        loop {
            assert!(!matches!(first.keep_alive(1).await, Ok(0)), "the holder lost its lease");
            sleep(PAUSE).await;
        }
    };
    let mut observer = cluster.client(leader);
    let outlived = async {
        observer.grant_with_retry(3, TTL + 2).await;
        let has_expired = async || (!observer.leases().await.ok()?.contains(&3)).then_some(());
        until("a later lease expires", has_expired).await;
        for at in 0..3 {
            let lease =
                until("a time to live", async || cluster.client(at).time_to_live(1).await.ok());
            assert_eq!(lease.await.keys, std::slice::from_ref(&key));
        }
    };
    let mut second = pin!(async {
        lease(&cluster.endpoint(leader), 2).await;
        lock(&cluster.endpoint(leader), 2).await
    });
    tokio::select! {
        entered = &mut second => panic!("two clients have the lock: {entered:?}"),
        () = renewing => {}
        () = outlived => {}
    }
    with_retry(&[cluster.endpoint(follower)], 0, |channel| unlock(channel, key.clone())).await;
    assert_eq!(with_deadline("the second client enters", second).await.expect("locked"), "lock/2");
}

/// The next candidate wins, and every node reports it as the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_disconnected_candidate_leaves_the_queue() {
    let cluster = Cluster::start().await;
    let endpoints = cluster.endpoints();
    let name = Bytes::from_static(b"election");
    let campaign = |at: usize, lease: i64| {
        let mut client = ElectionClient::new(channel(&endpoints[at]));
        let value = Bytes::from(format!("candidate {lease}"));
        let request = CampaignRequest { name: name.clone(), lease, value };
        async move { client.campaign(request).await.map(|answer| answer.into_inner().leader) }
    };
    for (at, id) in [(0, 1), (1, 2), (2, 3)] {
        lease(&endpoints[at], id).await;
    }
    let first = campaign(0, 1).await.expect("no other candidate").expect("a key");
    let second = tokio::spawn(campaign(1, 2));
    let stands = async |key: &str| {
        let mut client = cluster.client(0);
        until(key, async || client.get(key).await.ok()?.map(drop)).await;
    };
    stands("election/2").await;
    let third = tokio::spawn(campaign(2, 3));
    stands("election/3").await;

    second.abort();
    let mut client = cluster.client(0);
    until("the key is removed", async || {
        client.get("election/2").await.ok()?.is_none().then_some(())
    })
    .await;
    assert!(!third.is_finished(), "the first candidate has not resigned");
    let resign = ResignRequest { leader: Some(first) };
    with_retry(&endpoints[2..], 0, |channel| {
        let resign = resign.clone();
        async move { ElectionClient::new(channel).resign(resign).await }
    })
    .await;
    let third = with_deadline("the third candidate wins", third)
        .await
        .expect("no panic")
        .expect("the client is the leader");
    for endpoint in &endpoints {
        let request = LeaderRequest { name: name.clone() };
        let leader = ElectionClient::new(channel(endpoint)).leader(request).await;
        let kv = leader.expect("a leader").into_inner().kv.expect("a key");
        assert_eq!((kv.key, kv.value), (Bytes::from_static(b"election/3"), "candidate 3".into()));
        assert_eq!(third.as_ref().map(|third| third.rev), Some(kv.create_revision));
    }
}

/// Longer than the request timeout of the nodes in these tests.
const REQUEST_MAX: Duration = Duration::from_secs(8);

/// The lease of the client does not expire, so its key would otherwise block the queue for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn removes_disconnected_clients_once_there_is_a_quorum() {
    let mut cluster = Cluster::start().await;
    let endpoints = cluster.endpoints();
    for id in [1, 2] {
        lease(&endpoints[0], id).await;
    }
    with_retry(&endpoints, 0, |channel| lock_through(channel, 1)).await;
    // Use a follower: a leader would append the removal to its log and execute it later.
    let leader = cluster.leader().await;
    let others = [leader, (leader + 2) % 3];
    let node = vec![endpoints[(leader + 1) % 3].clone()];
    let second = tokio::spawn(async move { with_retry(&node, 0, |it| lock_through(it, 2)).await });
    let mut client = cluster.client((leader + 1) % 3);
    until("the key is in the queue", async || client.get("lock/2").await.ok()?.map(drop)).await;

    others.iter().for_each(|at| cluster.nodes[*at].kill());
    second.abort();
    // By then, the first attempt to remove the key has failed.
    sleep(REQUEST_MAX).await;
    others.iter().for_each(|at| cluster.nodes[*at].start());
    until("the key is removed", async || client.get("lock/2").await.ok()?.is_none().then_some(()))
        .await;
}

/// ```text
/// client 2 ── waits at node 1 ── disconnects ── gets the lock through node 0
/// node 1   ─────────── paused ───────────────────────────── resumes, and ends the first call
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_end_of_an_earlier_call_does_not_release_the_lock() {
    let cluster = Cluster::start().await;
    let endpoints = cluster.endpoints();
    for id in [1, 2, 3] {
        lease(&endpoints[0], id).await;
    }
    let first = with_retry(&endpoints, 0, |channel| lock_through(channel, 1)).await;
    let node = vec![endpoints[1].clone()];
    let waiting = tokio::spawn(async move { with_retry(&node, 0, |it| lock_through(it, 2)).await });
    let mut client = cluster.client(0);
    until("the key is in the queue", async || client.get("lock/2").await.ok()?.map(drop)).await;

    cluster.nodes[1].pause();
    waiting.abort();
    with_retry(&endpoints[..1], 0, |channel| unlock(channel, first.clone())).await;
    let key = with_retry(&endpoints[..1], 0, |channel| lock_through(channel, 2)).await;
    assert_eq!(key, "lock/2");
    cluster.nodes[1].resume();

    // Another client leaves at the same node, later. Once its key is removed, the first removal is
    // over too.
    let node = vec![endpoints[1].clone()];
    let third = tokio::spawn(async move { with_retry(&node, 0, |it| lock_through(it, 3)).await });
    until("the key is in the queue", async || client.get("lock/3").await.ok()?.map(drop)).await;
    third.abort();
    until("the key is removed", async || client.get("lock/3").await.ok()?.is_none().then_some(()))
        .await;
    assert!(client.get_with_retry("lock/2").await.is_some(), "the lock was taken away");
}

/// Without the lease, the key would stay in the queue after the client is gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_a_waiter_whose_key_lost_its_lease() {
    let cluster = Cluster::start().await;
    let endpoints = cluster.endpoints();
    for id in [1, 2] {
        lease(&endpoints[0], id).await;
    }
    let key = lock(&endpoints[0], 1).await.expect("no other client");
    let second = tokio::spawn(lock(&endpoints[1], 2));
    let mut client = cluster.client(0);
    until("the key is in the queue", async || client.get("lock/2").await.ok()?.map(drop)).await;

    client.put_with_retry("lock/2", "").await;
    with_retry(&endpoints[..1], 0, |channel| unlock(channel, key.clone())).await;
    let refused = with_deadline("an answer", second).await.expect("no panic").expect_err("no lock");
    assert_eq!(refused.message(), "mutex: session is expired");
}
