//! Tests how a restarted node is told apart from a second process with a copied data directory.

use std::net::SocketAddr;
use std::time::Duration;

use crate::common::{Node, Serving, heartbeat, id, identity, listen, listen_at, receive};
use kontiki_grpc::{Config, PeerEvent, Refused};
use kontiki_harness::proxy::Proxy;
use tokio::net::TcpListener;

/// Returns a configuration in which only the handshake can detect a dead process, because the
/// keepalive is too slow. The handshake timeout is long enough for a busy machine.
fn config() -> Config {
    let handshake_timeout = Duration::from_secs(4);
    Config { keepalive_interval: Duration::from_secs(600), handshake_timeout, ..Config::default() }
}

fn is_twins(event: &PeerEvent) -> Option<()> {
    (*event == PeerEvent::Twins { peer: id(1) }).then_some(())
}

fn saw_twins(node: &mut Node) -> bool {
    std::iter::from_fn(|| node.events.try_recv().ok()).any(|event| is_twins(&event).is_some())
}

/// Starts node 2. Returns it, its address, and the listener at which it expects node 1.
async fn host() -> (Node, SocketAddr, TcpListener) {
    let ((listener, address), (other, other_address)) = (listen().await, listen().await);
    let host = Node::start(identity(2), config(), &[(1, other_address)]);
    host.serve(listener);
    (host, address, other)
}

/// Stops node 1 and listens at its address.
async fn restart(before: Node, serving: Serving, address: SocketAddr) -> TcpListener {
    serving.stop().await;
    drop(before);
    listen_at(address).await
}

#[tokio::test]
async fn rejects_the_copy_of_a_running_node() {
    let (mut host, address, own) = host().await;
    let own_address = own.local_addr().expect("bound");
    let first = Node::start(identity(1), config(), &[(2, address)]);
    let serving = first.serve(own);
    first.until(2, "connection", |peer| peer.connected).await;

    let mut copy = Node::start(identity(1), config(), &[(2, address)]);
    let (reason, message) = copy
        .event("refusal", |event| match event {
            PeerEvent::RefusedUs { reason, message, .. } => Some((*reason, message.clone())),
            _ => None,
        })
        .await;
    assert_eq!(reason, Refused::Twin, "{message}");
    assert!(message.contains("another process of node 1"), "{message}");
    host.event("twins", is_twins).await;
    tokio::time::sleep(Duration::from_millis(500)).await; // The copy keeps retrying.
    assert_eq!(copy.stats(2).control.connects, 0);
    first.send([heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut host.control, 1).await, [heartbeat(1, 2, 1)]);
    let stats = first.stats(2);
    assert_eq!((stats.control.connects, stats.bulk.connects), (1, 1), "the streams stay open");

    // The copy is accepted once the first process has stopped.
    copy.serve(restart(first, serving, own_address).await);
    copy.until(2, "connection", |peer| peer.connected).await;
}

#[tokio::test]
async fn accepts_a_restarted_node() {
    let (mut host, address, own) = host().await;
    let own_address = own.local_addr().expect("bound");
    let before = Node::start(identity(1), config(), &[(2, address)]);
    let serving = before.serve(own);
    before.until(2, "connection", |peer| peer.connected).await;
    let own = restart(before, serving, own_address).await;
    let after = Node::start(identity(1), config(), &[(2, address)]);
    after.serve(own);
    after.until(2, "connection", |peer| peer.connected).await;
    after.send([heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut host.control, 1).await, [heartbeat(1, 2, 1)]);
    assert!(!saw_twins(&mut host));
}

/// The earlier process has freed its directory, but still has its streams and its address.
#[tokio::test]
async fn accepts_a_restarted_node_while_the_earlier_process_stops() {
    let (mut host, address, own) = host().await;
    let (next, next_address) = listen().await;
    let addresses = format!("{},{next_address}", own.local_addr().expect("bound"));
    let before = Node::start(identity(1), config(), &[(2, address)]);
    before.serve(own);
    before.until(2, "connection", |peer| peer.connected).await;
    before.transport.on_stopping();

    host.transport.set_peer(id(1), &addresses).expect("valid");
    let after = Node::start(identity(1), config(), &[(2, address)]);
    after.serve(next);
    after.until(2, "connection", |peer| peer.control.connects > 0).await;
    assert!(!saw_twins(&mut host));
}

/// After a power failure, the old streams look open for minutes.
#[tokio::test]
async fn accepts_a_restarted_node_whose_old_streams_look_open() {
    let (mut host, address, own) = host().await;
    let own_address = own.local_addr().expect("bound");
    let proxy = Proxy::start(address).await;
    let before = Node::start(identity(1), config(), &[(2, proxy.address())]);
    let serving = before.serve(own);
    before.until(2, "connection", |peer| peer.connected).await;
    proxy.silence_all();
    assert!(host.stats(1).control.reading && host.stats(1).bulk.reading, "they look open");

    let own = restart(before, serving, own_address).await;
    let after = Node::start(identity(1), config(), &[(2, address)]);
    after.serve(own);
    after.until(2, "connection", |peer| peer.connected).await;
    after.send([heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut host.control, 1).await, [heartbeat(1, 2, 1)]);
    assert!(!saw_twins(&mut host));
    assert_eq!(after.stats(2).control.connects, 1);
}
