//! Tests a network that drops all packets silently, simulated by a proxy.

use std::time::Duration;

use crate::common::{Node, append, heartbeat, identity, listen, receive};
use kontiki_grpc::{Config, PeerStats};
use kontiki_harness::proxy::Proxy;

async fn through_proxy(config: Config) -> (Node, Node, Proxy) {
    let ((own, own_address), (listener, address)) = (listen().await, listen().await);
    let proxy = Proxy::start(address).await;
    let b = Node::start(identity(2), config.clone(), &[(1, own_address)]);
    b.serve(listener);
    let a = Node::start(identity(1), config, &[(2, proxy.address())]);
    a.serve(own);
    a.until(2, "connection", |peer| peer.connected).await;
    (a, b, proxy)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_bulk_connection_is_replaced_without_delaying_heartbeats() {
    let config = Config::for_timing(Duration::from_millis(200), Duration::from_millis(2000));
    let (a, mut b, proxy) = through_proxy(config).await;
    a.send([append(1, 2, 1, &[200 << 10])]);
    receive(&mut b.bulk, 1).await;

    proxy.silence_busiest();
    a.send((2..12).map(|first| append(1, 2, first, &[200 << 10])));
    for round in 1..=50 {
        a.send([heartbeat(1, 2, round)]);
        assert_eq!(receive(&mut b.control, 1).await, [heartbeat(1, 2, round)]);
    }
    a.until(2, "new bulk connection", |peer| peer.bulk.connects == 2).await;
    assert_eq!(a.stats(2).control.connects, 1, "the control lane is not affected");
    a.send([append(1, 2, 20, &[10])]);
    assert_eq!(receive(&mut b.bulk, 1).await, [append(1, 2, 20, &[10])]);
}

/// A peer that loses power closes no connection, and TCP alone would take minutes to notice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_peer_is_detected_by_keepalive() {
    let config = Config::for_timing(Duration::from_millis(60), Duration::from_millis(600));
    let (a, b, proxy) = through_proxy(config).await;
    proxy.silence_all();
    let replaced = |peer: &PeerStats| peer.control.connects >= 2 && peer.bulk.connects >= 2;
    a.until(2, "new connections", replaced).await;
    b.until(1, "new streams", |peer| peer.control.reading && peer.bulk.reading).await;
}
