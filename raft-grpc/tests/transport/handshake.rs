//! Tests handshakes between nodes that do not belong together.

use crate::common::{Node, identity, incarnation, listen, listen_at};
use kontiki_grpc::{ClusterId, Config, Identity};

/// Connects `caller` to node 2, which has node 1 as a peer. Returns the error that the caller gets.
async fn refusal(caller: Identity, called_as: u64) -> String {
    let (listener, address) = listen().await;
    let (_, closed) = listen().await;
    let called = Node::start(identity(2), Config::default(), &[(1, closed)]);
    let _serving = called.serve(listener);
    let caller = Node::start(caller, Config::default(), &[(called_as, address)]);
    let refused = |error: &Option<String>| error.as_ref().is_some_and(|it| it.contains("node"));
    caller
        .until(called_as, "refusal", |peer| {
            refused(&peer.control.last_error) && refused(&peer.bulk.last_error)
        })
        .await;
    let stats = caller.stats(called_as);
    assert!(!stats.connected && stats.control.connects == 0);
    assert_eq!(called.stats(1).control.received_messages, 0);
    stats.control.last_error.expect("refused")
}

#[tokio::test]
async fn rejects_a_node_of_another_cluster() {
    let stranger = Identity { cluster: ClusterId(8), ..identity(1) };
    let error = refusal(stranger, 2).await;
    assert!(error.contains("node 1 belongs to cluster 0000000000000008"), "{error}");
    assert!(error.contains("node 2 to cluster 0000000000000007"), "{error}");
}

#[tokio::test]
async fn rejects_a_connection_meant_for_another_node() {
    let error = refusal(identity(1), 3).await;
    assert!(error.contains("node 1 connects to node 3, but reached node 2"), "{error}");
    assert!(error.contains("correct the peer address of node 3 at node 1"), "{error}");
}

#[tokio::test]
async fn rejects_an_unknown_node() {
    let error = refusal(identity(9), 2).await;
    assert!(error.contains("node 9 is not a member known to node 2"), "{error}");
}

#[tokio::test]
async fn a_node_that_starts_does_not_take_a_member_for_a_stranger() {
    let ((listener, address), (own, own_address)) = (listen().await, listen().await);
    let called = Node::start(identity(2), Config::default(), &[]);
    let _serving = called.serve(listener);
    let caller = Node::start(identity(1), Config::default(), &[(2, address)]);
    caller.serve(own);
    assert_eq!(
        first_answer(&caller).await,
        "node 2 does not know its members yet; the caller retries"
    );
    called.transport.set_peer(crate::common::id(1), &own_address.to_string()).expect("valid");
    caller.until(2, "connection", |peer| peer.connected).await;
}

#[tokio::test]
async fn a_node_that_stops_does_not_take_a_member_for_a_stranger() {
    let ((listener, address), (own, own_address)) = (listen().await, listen().await);
    let long = crate::common::TIMEOUT;
    let mut config = Config { handshake_timeout: long, ..Config::default() };
    let called = Node::start(identity(2), config.clone(), &[(1, own_address)]);
    let _serving = called.serve(listener);
    // Hold the two streams of node 2, so that the next connections are its confirmations.
    let mut held = vec![own.accept().await, own.accept().await];
    // After its first failure, the caller pauses until the end of the test.
    (config.backoff_min, config.backoff_max) = (long, long);
    let caller = Node::start(identity(1), config, &[(2, address)]);
    held.extend([own.accept().await, own.accept().await]);
    called.transport.shutdown();
    drop((held, own));
    assert_eq!(first_answer(&caller).await, "node 2 is shutting down");
}

/// Waits until node 2 has rejected a handshake of `caller`, and returns its message.
async fn first_answer(caller: &Node) -> String {
    let refused = |error: &Option<String>| error.as_ref().is_some_and(|it| it.contains("node"));
    caller.until(2, "refusal", |peer| refused(&peer.control.last_error)).await;
    caller.stats(2).control.last_error.expect("refused")
}

/// A voter that lost its data may have voted or acknowledged entries before.
#[tokio::test]
async fn rejects_and_reports_a_peer_with_another_data_directory() {
    let (listener, address) = listen().await;
    let (own, own_address) = listen().await;
    let called = Node::start(identity(2), Config::default(), &[(1, own_address)]);
    let _serving = called.serve(listener);
    let before = Node::start(identity(1), Config::default(), &[(2, address)]);
    let serving = before.serve(own);
    before.until(2, "connection", |peer| peer.connected).await;
    serving.stop().await;
    drop(before);

    let wiped = Identity { incarnation: incarnation(0xbad), ..identity(1) };
    let after = Node::start(wiped, Config::default(), &[(2, address)]);
    after.serve(listen_at(own_address).await);
    let refused =
        |error: &Option<String>| error.as_ref().is_some_and(|it| it.contains("data directory"));
    after.until(2, "refusal", |peer| refused(&peer.control.last_error)).await;
    let error = after.stats(2).control.last_error.expect("refused");
    assert!(error.contains("incarnation bad instead of 3e9"), "{error}");
    assert_eq!(called.stats(1).refused_incarnation, Some(incarnation(0xbad)));
    assert_eq!(called.stats(1).incarnation, Some(incarnation(1001)));
}

#[tokio::test]
async fn the_caller_checks_the_incarnation_of_the_server() {
    let (listener, address) = listen().await;
    let ((own, own_address), (_, closed)) = (listen().await, listen().await);
    let called = Node::start(identity(2), Config::default(), &[(1, own_address)]);
    let _serving = called.serve(listener);
    let caller = Node::start(identity(1), Config::default(), &[]);
    caller.serve(own);
    caller.transport.set_peer(crate::common::id(2), &closed.to_string()).expect("valid");
    caller.transport.expect_incarnation(crate::common::id(2), incarnation(5));
    caller.transport.set_peer(crate::common::id(2), &address.to_string()).expect("valid");
    let refused =
        |error: &Option<String>| error.as_ref().is_some_and(|it| it.contains("data directory"));
    caller.until(2, "refusal", |peer| refused(&peer.bulk.last_error)).await;
    assert_eq!(caller.stats(2).refused_incarnation, Some(incarnation(1002)));
}
