//! Tests snapshot transfers between two transports.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::store::{Source, Store, snapshot};
use crate::common::{Node, Serving, TIMEOUT, heartbeat, id, identity, listen, listen_at, receive};
use kontiki_core::{NodeId, Snapshot, Term};
use kontiki_grpc::{Config, PeerEvent, SnapshotSendError as Failed, SnapshotSending};
use kontiki_harness::proxy::Proxy;
use tokio::net::TcpListener;
use tokio::time::timeout;

/// The size of a chunk.
const CHUNK: u64 = 256 << 10;

/// Starts leader 1 and follower 2, which stores snapshots in `store`.
async fn nodes(config: Config, store: &Store) -> (Node, Node) {
    let ((first, first_address), (second, second_address)) = (listen().await, listen().await);
    let leader = Node::start(identity(1), config.clone(), &[(2, second_address)]);
    let store = Arc::new(store.clone());
    let follower = Node::with_store(identity(2), config, &[(1, first_address)], store);
    leader.serve(first);
    follower.serve(second);
    leader.until(2, "connection", |peer| peer.connected).await;
    (leader, follower)
}

fn send(leader: &Node, source: Source) -> SnapshotSending {
    leader.transport.send_snapshot(id(2), Term(4), Arc::new(source))
}

async fn end<T>(sending: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, sending).await.expect("ends in time")
}

fn received(event: &PeerEvent) -> Option<(NodeId, Term, Snapshot)> {
    match event {
        PeerEvent::SnapshotReceived { from, term, snapshot } => {
            Some((*from, *term, snapshot.clone()))
        }
        _ => None,
    }
}

/// Waits until the store has received this many bytes.
async fn written(store: &Store, bytes: u64) {
    let deadline = Instant::now() + TIMEOUT;
    while store.lock().written < bytes {
        assert!(Instant::now() < deadline, "only {} bytes", store.lock().written);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_snapshot_is_reported_once_it_is_durable() {
    let store = Store::default();
    let (leader, mut follower) = nodes(Config::default(), &store).await;
    let len = 5 * CHUNK + 17;
    assert_eq!(end(send(&leader, Source::new(90, len))).await, Ok(snapshot(90).last));
    // The event precedes the sender's receipt.
    let events = std::iter::from_fn(|| follower.events.try_recv().ok());
    let reported: Vec<_> = events.filter_map(|event| received(&event)).collect();
    assert_eq!(reported, [(id(1), Term(4), snapshot(90))]);
    let kept = store.lock();
    let offer = &kept.published[0];
    assert_eq!((offer.from, offer.term, offer.len_bytes, offer.check), (id(1), Term(4), len, 77));
    assert_eq!((&offer.snapshot, kept.written), (&snapshot(90), len));
}

#[tokio::test]
async fn an_empty_snapshot_is_delivered() {
    let store = Store::default();
    let (leader, _follower) = nodes(Config::default(), &store).await;
    assert_eq!(end(send(&leader, Source::new(90, 0))).await, Ok(snapshot(90).last));
    assert_eq!(store.lock().published.len(), 1);
}

#[tokio::test]
async fn a_store_without_streams_asks_for_a_file() {
    let store = Store::default();
    let (leader, _follower) = nodes(Config::default(), &store).await;
    let stream = Source { is_stream: true, ..Source::new(90, CHUNK) };
    assert_eq!(end(send(&leader, stream)).await, Err(Failed::NeedsFile));
    assert_eq!(end(send(&leader, Source::new(90, CHUNK))).await, Ok(snapshot(90).last));
    assert_eq!(store.lock().written, CHUNK);
}

/// Sends 72 MiB to a slow disk, with both nodes on one thread.
#[tokio::test]
async fn a_large_snapshot_neither_delays_heartbeats_nor_fills_memory() {
    let store = Store::slow(Duration::from_millis(5));
    let (leader, mut follower) = nodes(Config::default(), &store).await;
    let source = Source::new(90, 72 << 20);
    store.lock().source = Some(Arc::clone(&source.read));
    let begun = Instant::now();
    let mut sending = std::pin::pin!(send(&leader, source));
    let mut rounds = 0;
    let ended = loop {
        tokio::select! {
            biased;
            ended = &mut sending => break ended,
            () = tokio::time::sleep(Duration::from_millis(10)) => {}
        }
        rounds += 1;
        leader.send([heartbeat(1, 2, rounds)]);
        assert_eq!(receive(&mut follower.control, 1).await, [heartbeat(1, 2, rounds)]);
    };
    assert_eq!(ended, Ok(snapshot(90).last));
    let ahead = store.lock().ahead_max;
    println!("{:?}, {rounds} heartbeats, {ahead} ahead", begun.elapsed());
    // On the stream of the snapshot, the first heartbeat would have to wait for its end.
    assert!(rounds > 10, "only {rounds} heartbeats");
    assert!(ahead <= 17 * CHUNK, "{ahead} bytes were read ahead of the receiver's disk");
}

#[tokio::test]
async fn a_blocked_disk_does_not_delay_heartbeats() {
    let (store, blocks) = Store::blocked();
    let (leader, mut follower) = nodes(Config::default(), &store).await;
    let _sending = send(&leader, Source::new(90, 64 * CHUNK));
    let deadline = Instant::now() + TIMEOUT;
    while !store.is_writing() {
        assert!(Instant::now() < deadline, "nothing is written");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for round in 1..=20 {
        leader.send([heartbeat(1, 2, round)]);
        receive(&mut follower.control, 1).await;
    }
    assert_eq!(store.lock().written, 0, "the disk is still blocked");
    drop(blocks);
}

#[tokio::test]
async fn a_transfer_resumes_after_a_broken_connection() {
    let store = Store::slow(Duration::from_millis(3));
    let ((listener, address), (own, own_address)) = (listen().await, listen().await);
    let proxy = Proxy::start(address).await;
    let config = Config::for_timing(Duration::from_millis(80), Duration::from_millis(800));
    let shared = Arc::new(store.clone());
    let follower = Node::with_store(identity(2), config.clone(), &[(1, own_address)], shared);
    follower.serve(listener);
    let leader = Node::start(identity(1), config, &[(2, proxy.address())]);
    leader.serve(own);
    let len = 60 * CHUNK;
    let sending = send(&leader, Source::new(90, len));
    written(&store, 10 * CHUNK).await;
    proxy.silence_all();
    assert_eq!(end(sending).await, Ok(snapshot(90).last));

    let kept = store.lock();
    assert_eq!(kept.written, len, "no byte was written twice");
    // On a busy machine a connection may break more than once.
    let (first, resumed) = kept.begun.split_first().expect("begun");
    assert!(resumed.iter().all(|(offer, _)| *offer == first.0), "the same transfer");
    assert!(resumed.last().is_some_and(|(_, at)| *at >= 10 * CHUNK), "{:?}", kept.begun);
    assert_eq!(kept.published.len(), 1);
}

fn serve_follower(store: &Store, leader: SocketAddr, own: TcpListener) -> (Node, Serving) {
    let store = Arc::new(store.clone());
    let follower = Node::with_store(identity(2), Config::default(), &[(1, leader)], store);
    let serving = follower.serve(own);
    (follower, serving)
}

/// The receiver restarts during the transfer and has lost the bytes received before.
#[tokio::test]
async fn a_transfer_starts_over_when_the_receiver_has_lost_its_data() {
    let before = Store::slow(Duration::from_millis(3));
    let ((own, own_address), (listener, address)) = (listen().await, listen().await);
    let (follower, serving) = serve_follower(&before, own_address, listener);
    let leader = Node::start(identity(1), Config::default(), &[(2, address)]);
    leader.serve(own);
    let sending = send(&leader, Source::new(90, 40 * CHUNK));
    written(&before, 10 * CHUNK).await;
    serving.stop().await; // Does not wait for the rest of the snapshot.
    drop(follower);

    let after = Store::default();
    let listener = listen_at(address).await;
    let (mut follower, _serving) = serve_follower(&after, own_address, listener);
    assert_eq!(end(sending).await, Ok(snapshot(90).last));
    assert_eq!(follower.event("snapshot", received).await.2, snapshot(90));
    assert_eq!(after.lock().written, 40 * CHUNK);
    assert!(before.lock().published.is_empty());
}

#[tokio::test]
async fn a_failure_to_publish_is_retried_as_a_new_transfer_a_few_times() {
    let store = Store::default();
    store.lock().publish_failures = 1;
    let (leader, mut follower) = nodes(Config::default(), &store).await;
    assert_eq!(end(send(&leader, Source::new(90, 3 * CHUNK))).await, Ok(snapshot(90).last));
    follower.event("snapshot", received).await;
    {
        let kept = store.lock();
        let [(first, 0), (second, 0)] = kept.begun.as_slice() else { panic!("{:?}", kept.begun) };
        assert_ne!(first.transfer, second.transfer);
    }

    store.lock().publish_failures = 1000;
    let ended = end(send(&leader, Source::new(91, CHUNK))).await;
    assert_eq!(ended, Err(Failed::PublishFailed("wrong checksum".to_owned())));
    assert_eq!(store.lock().begun.len(), 2 + 3);
    assert!(follower.events.try_recv().is_err(), "no snapshot is reported");
}

#[tokio::test]
async fn a_truncated_source_is_reported() {
    let store = Store::default();
    let (leader, _follower) = nodes(Config::default(), &store).await;
    let source = Source { ends_at: CHUNK + 5, ..Source::new(90, 3 * CHUNK) };
    let Err(Failed::Source(reason)) = end(send(&leader, source)).await else { panic!("fails") };
    assert!(reason.contains("it ends at byte 262149"), "{reason}");
    assert!(store.lock().published.is_empty());
}

#[tokio::test]
async fn a_newer_transfer_to_the_same_peer_replaces_the_older_one() {
    let store = Store::slow(Duration::from_millis(5));
    let (leader, mut follower) = nodes(Config::default(), &store).await;
    let first = send(&leader, Source::new(90, 200 * CHUNK));
    written(&store, 2 * CHUNK).await;
    let second = send(&leader, Source::new(91, 4 * CHUNK));
    assert_eq!(end(first).await, Err(Failed::Replaced));
    assert_eq!(end(second).await, Ok(snapshot(91).last));
    assert_eq!(follower.event("snapshot", received).await.2, snapshot(91));
    assert_eq!(store.lock().published.len(), 1);
}

#[tokio::test]
async fn transfers_have_statistics_and_can_be_cancelled() {
    let store = Store::slow(Duration::from_millis(5));
    let (leader, follower) = nodes(Config::default(), &store).await;
    let sending = send(&leader, Source::new(90, 400 * CHUNK));
    written(&store, 4 * CHUNK).await;
    let out = leader.stats(2).sending.expect("a transfer");
    assert_eq!((out.last, out.bytes_total), (snapshot(90).last, 400 * CHUNK));
    assert!(out.bytes > 0 && out.bytes < out.bytes_total && out.bytes_per_second > 0, "{out:?}");
    let (from, incoming) = follower.transport.receiving().expect("a transfer");
    assert_eq!((from, incoming.bytes_total), (id(1), 400 * CHUNK));
    assert!(incoming.bytes >= 3 * CHUNK, "{incoming:?}");

    leader.transport.cancel_snapshots();
    assert_eq!(end(sending).await, Err(Failed::Cancelled));
    assert_eq!(leader.stats(2).sending, None);
    let deadline = Instant::now() + TIMEOUT;
    while follower.transport.receiving().is_some() {
        assert!(Instant::now() < deadline, "the receiver continues");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let removed = send(&leader, Source::new(91, 400 * CHUNK));
    leader.transport.remove_peer(id(2));
    assert_eq!(end(removed).await, Err(Failed::Cancelled));
    assert_eq!(end(send(&leader, Source::new(90, 1))).await, Err(Failed::NotAPeer(id(2))));
}

#[tokio::test]
async fn a_transfer_without_progress_is_aborted() {
    let (_listener, silent) = listen().await;
    let max_wait = Duration::from_millis(400);
    let config = Config { snapshot_stall_timeout: max_wait, ..Config::default() };
    let leader = Node::start(identity(1), config.clone(), &[(2, silent)]);
    let begun = Instant::now();
    let ended = end(send(&leader, Source::new(90, CHUNK))).await;
    let Err(Failed::NoProgress { bytes: 0, last_error }) = ended else { panic!("{ended:?}") };
    assert!(last_error.contains("handshake timed out"), "{last_error}");
    assert!(begun.elapsed() >= max_wait, "{:?}", begun.elapsed());

    // The receiver's disk hangs.
    let store = Store::slow(Duration::from_secs(2));
    let (leader, _follower) = nodes(config, &store).await;
    let ended = end(send(&leader, Source::new(90, CHUNK))).await;
    assert!(matches!(ended, Err(Failed::NoProgress { .. })), "{ended:?}");
}

#[tokio::test]
async fn a_slow_transfer_may_take_longer_than_the_stall_timeout() {
    let store = Store::default();
    let config = Config {
        snapshot_stall_timeout: Duration::from_secs(2),
        snapshot_bytes_per_second: Some(64 << 10),
        ..Config::default()
    };
    let (leader, _follower) = nodes(config, &store).await;
    assert_eq!(end(send(&leader, Source::new(90, 192 << 10))).await, Ok(snapshot(90).last));
}

#[tokio::test]
async fn a_transfer_from_a_removed_leader_fails_immediately() {
    let store = Store::default();
    let (leader, follower) = nodes(Config::default(), &store).await;
    follower.transport.mark_removed(id(1));
    let ended = end(send(&leader, Source::new(90, CHUNK))).await;
    let Err(Failed::Refused { reason: kontiki_grpc::Refused::Removed, .. }) = ended else {
        panic!("{ended:?}")
    };
}

#[tokio::test]
async fn snapshots_respect_the_rate_limit() {
    let store = Store::default();
    let config = Config { snapshot_bytes_per_second: Some(2 << 20), ..Config::default() };
    let (leader, _follower) = nodes(config, &store).await;
    let begun = Instant::now();
    assert_eq!(end(send(&leader, Source::new(90, 1 << 20))).await, Ok(snapshot(90).last));
    // The limit delays all but the last eighth of a second's bytes.
    assert!(begun.elapsed() >= Duration::from_millis(350), "{:?}", begun.elapsed());
}
