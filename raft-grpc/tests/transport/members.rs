//! Tests membership changes: new, moved and removed members, and nodes that do not know each other
//! yet.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::{Node, TIMEOUT, heartbeat, id, identity, incarnation, listen, pair, receive};
use kontiki_core::{Index, Membership};
use kontiki_grpc::{ClusterId, Config, Identity, PeerEvent, PeerStats, Refused};
use kontiki_harness::proxy::Proxy;

/// Starts member 8, which knows these nodes. Returns it, and a configuration with member 8 as seed.
async fn witness(known: &[(u64, SocketAddr)]) -> (Node, Config) {
    let (listener, address) = listen().await;
    let witness = Node::start(identity(8), Config::default(), known);
    witness.serve(listener);
    let handshake_timeout = Duration::from_millis(500);
    (witness, Config { seeds: address.to_string(), handshake_timeout, ..Config::default() })
}

fn refused(event: &PeerEvent) -> Option<(Refused, String)> {
    match event {
        PeerEvent::RefusedUs { reason, message, .. } => Some((*reason, message.clone())),
        _ => None,
    }
}

#[tokio::test]
async fn a_removed_node_learns_of_its_removal() {
    let (mut a, b) = pair(Config::default()).await;
    b.transport.mark_removed(id(1));
    let (reason, message) = a.event("refusal", refused).await;
    assert_eq!(reason, Refused::Removed, "{message}");
    assert!(message.contains("node 1 was removed from the cluster, says node 2"), "{message}");
    assert!(b.transport.stats().is_empty(), "the peer is removed");
    // The event is not repeated at every attempt.
    tokio::time::sleep(Duration::from_millis(300)).await;
    while let Ok(event) = a.events.try_recv() {
        assert_eq!(refused(&event), None);
    }
}

/// Connects `caller` to node 2, which accepts only incarnation 1001 of node 1.
async fn refusal(caller: Identity) -> Refused {
    let ((listener, address), (own, own_address)) = (listen().await, listen().await);
    let called = Node::start(identity(2), Config::default(), &[(1, own_address)]);
    called.transport.expect_incarnation(id(1), incarnation(1001));
    called.serve(listener);
    let mut caller = Node::start(caller, Config::default(), &[(2, address)]);
    caller.serve(own);
    caller.event("refusal", refused).await.0
}

#[tokio::test]
async fn a_rejection_contains_the_accepted_cluster_or_incarnation() {
    let stranger = Identity { cluster: ClusterId(8), ..identity(1) };
    assert_eq!(refusal(stranger).await, Refused::Cluster { theirs: ClusterId(7) });
    let wiped = Identity { incarnation: incarnation(5), ..identity(1) };
    assert_eq!(refusal(wiped).await, Refused::Incarnation { known: incarnation(1001) });
}

#[tokio::test]
async fn each_side_reports_the_others_incarnation_once() {
    let (mut a, mut b) = pair(Config::default()).await;
    for (node, other) in [(&mut a, 2), (&mut b, 1)] {
        let (peer, incarnation) = (id(other), incarnation(1000 + other));
        let identified = PeerEvent::Identified { peer, incarnation };
        assert_eq!(node.events.recv().await, Some(identified));
        assert!(node.events.try_recv().is_err(), "one event for four streams");
    }
}

#[tokio::test]
async fn streams_end_when_another_incarnation_becomes_the_accepted_one() {
    let (a, b) = pair(Config::default()).await;
    b.transport.expect_incarnation(id(1), incarnation(1001));
    assert!(b.stats(1).connected && b.stats(1).control.reading, "the same incarnation");
    b.transport.expect_incarnation(id(1), incarnation(5));
    let closed = |peer: &PeerStats| !peer.connected && !peer.control.reading && !peer.bulk.reading;
    b.until(1, "end", closed).await;
    a.until(2, "refusal", |peer| peer.control.last_error.is_some()).await;
}

/// A node without a membership must answer a leader or a candidate that another member confirms.
#[tokio::test]
async fn an_unknown_member_is_accepted_as_a_guest_and_answered() {
    let ((first, first_address), (third, third_address)) = (listen().await, listen().await);
    let (_witness, config) = witness(&[(1, first_address)]).await;
    let mut joining = Node::start(identity(3), config, &[]);
    joining.serve(third);
    let patient = Config { stale_after: TIMEOUT, ..Config::default() };
    let mut leader = Node::start(identity(1), patient, &[(3, third_address)]);
    leader.serve(first);

    leader.send([heartbeat(1, 3, 1)]);
    assert_eq!(receive(&mut joining.control, 1).await, [heartbeat(1, 3, 1)]);
    joining.until(1, "connection back", |peer| peer.connected).await;
    joining.send([heartbeat(3, 1, 1)]);
    assert_eq!(receive(&mut leader.control, 1).await, [heartbeat(3, 1, 1)]);
    let address = joining
        .event("unknown", |event| match event {
            PeerEvent::Unknown { node, address } if *node == id(1) => Some(address.clone()),
            _ => None,
        })
        .await;
    assert_eq!(address, format!("http://{first_address}/"));
    assert!(joining.stats(1).guest);

    // The streams stay open when the guest becomes a peer.
    joining.transport.set_peer(id(1), &first_address.to_string()).expect("valid");
    let stats = joining.stats(1);
    assert!(!stats.guest && stats.connected && stats.control.connects == 1, "{stats:?}");
}

/// Neither node has the other as a peer any more. They must not keep each other's streams open.
#[tokio::test]
async fn a_guest_without_streams_is_removed() {
    let ((first, first_address), (third, third_address)) = (listen().await, listen().await);
    let (_witness, config) = witness(&[(1, first_address)]).await;
    let host = Node::start(identity(3), config.clone(), &[]);
    host.serve(third);
    let config = Config { seeds: String::new(), ..config };
    let caller = Node::start(identity(1), config, &[(3, third_address)]);
    caller.serve(first);
    caller.until(3, "connection", |peer| peer.connected).await;
    host.until(1, "connection back", |peer| peer.connected).await;
    assert!(!caller.stats(3).guest && host.stats(1).guest);

    caller.transport.remove_peer(id(3));
    let deadline = Instant::now() + TIMEOUT;
    while !host.transport.stats().is_empty() {
        assert!(Instant::now() < deadline, "{:#?}", host.transport.stats());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(caller.transport.stats().is_empty(), "the host does not become a guest");
}

#[tokio::test]
async fn the_number_of_guests_is_limited() {
    let (listener, address) = listen().await;
    let places = [listen().await, listen().await, listen().await];
    let known: Vec<_> = (1..).zip(&places).map(|(node, (_, address))| (node, *address)).collect();
    let (_witness, config) = witness(&known).await;
    let host = Node::start(identity(9), Config { guests_max: 2, ..config }, &[]);
    host.serve(listener);
    let mut guests = Vec::new();
    for (node, (own, _)) in (1..).zip(places) {
        let guest = Node::start(identity(node), Config::default(), &[(9, address)]);
        guest.serve(own);
        if node < 3 {
            guest.until(9, "connection", |peer| peer.connected).await;
        }
        guests.push(guest);
    }
    let third = guests.pop().expect("three");
    let refused = |error: &Option<String>| error.as_ref().is_some_and(|it| it.contains("limit"));
    third.until(9, "refusal", |peer| refused(&peer.control.last_error)).await;
    let error = third.stats(9).control.last_error.expect("refused");
    assert!(error.contains("has reached its limit of 2 such nodes"), "{error}");
    assert_eq!(host.transport.stats().len(), 2);

    drop(guests.remove(0));
    third.until(9, "connection", |peer| peer.connected).await;
    assert!(host.transport.stats().len() <= 2);
}

#[tokio::test]
async fn several_addresses_are_tried_in_turn() {
    let (listener, address) = listen().await;
    let closed = {
        let (unused, address) = listen().await;
        drop(unused);
        address
    };
    let (own, own_address) = listen().await;
    let mut b = Node::start(identity(2), Config::default(), &[(1, own_address)]);
    b.serve(listener);
    let a = Node::start(identity(1), Config::default(), &[]);
    a.serve(own);
    a.transport.set_peer(id(2), &format!("{closed}, http://{address}")).expect("valid");
    a.until(2, "connection", |peer| peer.connected).await;
    a.send([heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut b.control, 1).await, [heartbeat(1, 2, 1)]);
    assert!(a.transport.set_peer(id(2), &format!("{address},")).is_err());
}

#[tokio::test]
async fn a_changed_address_keeps_open_streams_and_the_last_working_address() {
    let (listener, address) = listen().await;
    let ((own, own_address), (_, closed)) = (listen().await, listen().await);
    let mut b = Node::start(identity(2), Config::default(), &[(1, own_address)]);
    b.serve(listener);
    let config = Config { stale_after: TIMEOUT, ..Config::default() };
    let a = Node::start(identity(1), config, &[(2, address)]);
    a.serve(own);
    a.until(2, "connection", |peer| peer.connected).await;

    a.transport.set_peer(id(2), &format!("{closed},{address}")).expect("valid");
    assert!(a.stats(2).connected);
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(a.stats(2).control.connects, 1, "no new stream");

    a.transport.set_peer(id(2), &closed.to_string()).expect("valid");
    // The new address is closed, so the peer is reached at its previous address.
    a.send([heartbeat(1, 2, 7)]);
    assert_eq!(receive(&mut b.control, 1).await, [heartbeat(1, 2, 7)]);
    a.until(2, "connection", |peer| peer.connected).await;
    assert_eq!(a.stats(2).address, format!("http://{closed}/"));
}

#[tokio::test]
async fn no_message_is_lost_while_the_streams_move_to_a_slow_address() {
    let (listener, address) = listen().await;
    let (own, own_address) = listen().await;
    let old = Proxy::start(address).await;
    let new = Proxy::start(address).await;
    let mut b = Node::start(identity(2), Config::default(), &[(1, own_address)]);
    b.serve(listener);
    let config = Config { stale_after: Duration::from_millis(1), ..Config::default() };
    let a = Node::start(identity(1), config, &[(2, old.address())]);
    a.serve(own);
    a.until(2, "connection", |peer| peer.connected).await;

    old.slow_down(Duration::from_millis(200));
    new.slow_down(Duration::from_millis(50));
    a.transport.set_peer(id(2), &new.address().to_string()).expect("valid");
    let deadline = Instant::now() + TIMEOUT;
    let mut sent = Vec::new();
    let mut received = Vec::new();
    while a.stats(2).control.connects < 2 || a.stats(2).bulk.connects < 2 {
        assert!(Instant::now() < deadline, "{:#?}", a.stats(2));
        sent.push(heartbeat(1, 2, sent.len() as u64));
        a.send(sent.last().cloned());
        tokio::time::sleep(Duration::from_millis(5)).await;
        while let Ok(batch) = b.control.try_recv() {
            received.extend(batch);
        }
    }
    old.cut();
    assert_eq!(a.stats(2).control.dropped_messages, 0);
    received.extend(receive(&mut b.control, sent.len() - received.len()).await);
    assert_eq!(received, sent);
}

#[tokio::test]
async fn follow_updates_the_peers_to_the_membership() {
    let group = |members: &[(u64, &str)]| {
        let voters = members.iter().map(|&(node, address)| (id(node), address));
        Arc::new(Membership::founded(voters).expect("voters"))
    };
    let a = Node::start(identity(1), Config::default(), &[]);
    a.transport.follow(&group(&[(1, "a:1"), (2, "b:1"), (3, "c:1"), (4, "")]));
    let known = |node: &Node| -> Vec<(u64, String)> {
        let stats = node.transport.stats();
        stats.into_iter().map(|(peer, it)| (peer.get(), it.address)).collect()
    };
    let at = |address: &str| format!("http://{address}/");
    assert_eq!(known(&a), [(2, at("b:1")), (3, at("c:1"))]);
    a.transport.follow(&group(&[(1, "a:1"), (3, "c:2"), (5, "e:1,f:1")]));
    assert_eq!(known(&a), [(3, at("c:2")), (5, format!("{},{}", at("e:1"), at("f:1")))]);
    a.transport.follow(&group(&[(1, "a:1"), (3, "")]));
    assert_eq!(known(&a), [(3, at("c:2"))], "a missing address does not replace a known one");
    a.transport.publish_membership(Index(9), group(&[(1, "a:1")]));
    assert_eq!(known(&a), [(3, at("c:2"))], "publishing does not change the peers");
}

#[tokio::test]
async fn an_expected_incarnation_is_reported_too() {
    let ((one, first), (two, second)) = (listen().await, listen().await);
    let mut a = Node::start(identity(1), Config::default(), &[(2, second)]);
    a.transport.expect_incarnation(id(2), incarnation(1002));
    let b = Node::start(identity(2), Config::default(), &[(1, first)]);
    a.serve(one);
    b.serve(two);
    a.until(2, "connection", |peer| peer.connected).await;
    let identified = PeerEvent::Identified { peer: id(2), incarnation: incarnation(1002) };
    assert_eq!(a.events.try_recv(), Ok(identified));
}

#[tokio::test]
async fn an_unknown_node_is_believed_only_by_one_that_reaches_no_majority() {
    for (voters, is_believed) in [(1, false), (2, true)] {
        let ((one, first), (nine, ninth)) = (listen().await, listen().await);
        let called = Node::start(identity(1), Config::default(), &[]);
        let group = Membership::new((1..=voters).map(id)).expect("voters");
        called.transport.publish_membership(Index(1), group.into());
        let unknown = Node::start(identity(9), Config::default(), &[(1, first), (9, ninth)]);
        unknown.transport.expect_incarnation(id(1), incarnation(1001));
        called.serve(one);
        unknown.serve(nine);
        let has_outcome =
            |peer: &PeerStats| peer.connected || !is_believed && peer.control.last_error.is_some();
        unknown.until(1, "an outcome", has_outcome).await;
        assert_eq!(unknown.stats(1).connected, is_believed);
    }
}
