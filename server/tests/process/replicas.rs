//! Reads and writes through every node, and nodes that catch up.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinSet;

use crate::kit::{ClientError, Cluster, Swap};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_node_reads_the_writes_of_every_node() {
    let cluster = Cluster::start_steady().await;
    let mut clients = [0, 1, 2].map(|at| cluster.client(at));
    for (writer, key) in (0..3).flat_map(|at| ["a", "b"].map(|key| (at, key))) {
        for round in 0..10 {
            let value = format!("{round} through {writer}");
            clients[writer].put_with_retry(key, value.clone()).await;
            // The node that acknowledged the write has applied it, so a local read sees it.
            let own = clients[writer].get_local(key).await.expect("a local read");
            assert_eq!(own.as_ref(), Some(&value), "node {writer}");
            for (reader, client) in clients.iter_mut().enumerate() {
                let read = client.get_with_retry(key).await;
                assert_eq!(read.as_ref(), Some(&value), "node {reader} after node {writer}");
            }
        }
    }
    let outcome = clients[0].swap("a", Some("something else"), "never").await.expect("a txn");
    assert_eq!(outcome, Swap::Found(Some("9 through 2".into())));
    let outcome = clients[1].swap("a", Some("9 through 2"), "swapped").await.expect("a txn");
    assert_eq!(outcome, Swap::Done);
    assert_eq!(clients[2].get_with_retry("a").await.as_deref(), Some("swapped"));
    assert_eq!(cluster.converged().await.len(), 2);
}

/// The missing entries exceed the leader's cache, so it must read them from its log.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_node_catches_up_after_missing_thousands_of_writes() {
    const WRITES: usize = 3000;
    const VALUE_BYTES: usize = 4096;
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    cluster.nodes[away].kill();

    let next = Arc::new(AtomicUsize::new(0));
    let mut writers = JoinSet::new();
    for _ in 0..32 {
        let (mut client, next) = (cluster.client(leader), Arc::clone(&next));
        writers.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= WRITES {
                    break;
                }
                let value = vec![b'a' + (number % 26) as u8; VALUE_BYTES];
                client.put_with_retry(&format!("k{number:05}"), value).await;
            }
        });
    }
    writers.join_all().await;

    cluster.nodes[away].start();
    let stored = cluster.converged().await;
    assert_eq!(stored.len(), WRITES);
    assert!(stored.iter().all(|kv| kv.value.len() == VALUE_BYTES));
    // The node now counts towards the majority.
    cluster.nodes[leader].kill();
    let mut client = cluster.client(away);
    client.put_with_retry("k00000", "new").await;
    assert_eq!(client.get_with_retry("k00000").await.as_deref(), Some("new"));
    cluster.nodes[leader].start();
    assert_eq!(cluster.converged().await.len(), WRITES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn replicates_values_up_to_the_size_limit() {
    let mut cluster = Cluster::start().await;
    let follower = (cluster.leader().await + 1) % 3;
    let mut client = cluster.client(follower);
    let largest = (3 << 19) - 64;
    for number in 0..4 {
        client.put_with_retry(&format!("large{number}"), vec![b'a' + number; largest]).await;
    }
    let refusal = client.put("larger", vec![b'x'; 3 << 19]).await.expect_err("over the limit");
    let ClientError::Refused(status) = refusal else { panic!("{refusal:?}") };
    assert_eq!(status.message(), "etcdserver: request is too large");
    let refusal = client.put("", "value").await.expect_err("no key");
    let ClientError::Refused(status) = refusal else { panic!("{refusal:?}") };
    assert_eq!(status.message(), "etcdserver: key is not provided");

    cluster.kill_all();
    cluster.start_all();
    cluster.leader().await;
    let stored = cluster.converged().await;
    assert_eq!(stored.len(), 4);
    assert!(stored.iter().all(|kv| kv.value.len() == largest));
}
