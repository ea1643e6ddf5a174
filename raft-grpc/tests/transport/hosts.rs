//! Tests the messages of hosts with many groups: order, priority, limits and mixed clusters.
//!
//! Each test runs on one thread, so nothing is sent before the test awaits.

use std::net::SocketAddr;
use std::time::Duration;

use kontiki_core::{Envelope, GroupId, HostMessage, Payload};
use kontiki_grpc::{Config, HostInbound};
use tokio::sync::mpsc;

use crate::common::{Node, append, appended, heartbeat, id, identity, listen, listen_at, receive};

struct Host {
    root: Node,
    control: mpsc::Receiver<Vec<HostMessage>>,
    bulk: mpsc::Receiver<Vec<HostMessage>>,
}

impl Host {
    /// Starts a host whose channels hold one batch each.
    fn start(node: u64, config: Config, peer: (u64, SocketAddr)) -> Self {
        let (control_in, control) = mpsc::channel(1);
        let (bulk_in, bulk) = mpsc::channel(1);
        let groups = HostInbound::new(control_in, bulk_in);
        Self { root: Node::with_groups(identity(node), config, &[peer], groups), control, bulk }
    }

    fn send(&self, messages: impl IntoIterator<Item = HostMessage>) {
        let mut messages: Vec<_> = messages.into_iter().collect();
        self.root.transport.send_to_hosts(&mut messages);
        assert!(messages.is_empty(), "send_to_hosts consumes all messages");
    }
}

/// Starts host 1, and connects it to host 2.
async fn hosts(sender: Config, receiver: Config) -> (Host, Host) {
    let ((first, first_address), (second, second_address)) = (listen().await, listen().await);
    let a = Host::start(1, sender, (2, second_address));
    let b = Host::start(2, receiver, (1, first_address));
    a.root.serve(first);
    b.root.serve(second);
    a.root.until(2, "connection", |peer| peer.connected).await;
    (a, b)
}

fn of(group: u64, envelope: Envelope) -> HostMessage {
    HostMessage::Raft { group: GroupId(group), fingerprint: !group, envelope }
}

fn note(size: usize) -> HostMessage {
    HostMessage::Note { from: id(1), to: id(2), bytes: vec![7; size].into() }
}

fn parts(message: &HostMessage) -> (u64, &Envelope) {
    match message {
        HostMessage::Raft { group, envelope, .. } => (group.0, envelope),
        other => panic!("expected the message of a group, got {other:?}"),
    }
}

#[tokio::test]
async fn an_entry_of_the_root_does_not_keep_the_entries_of_groups_in_memory() {
    let (a, mut b) = hosts(Config::default(), Config::default()).await;
    a.root.send([append(1, 2, 1, &[10])]);
    a.send([of(7, append(1, 2, 1, &[100_000]))]);
    let _of_group = receive(&mut b.bulk, 1).await;
    let of_root = receive(&mut b.root.bulk, 1).await;
    let payload = &appended(&of_root[0]).entries[0].payload;
    assert!(matches!(payload, Payload::Command(bytes) if bytes.is_unique()), "it shares a buffer");
}

#[tokio::test]
async fn messages_keep_their_members_and_their_order_within_a_lane_and_group() {
    let (a, mut b) = hosts(Config::default(), Config::default()).await;
    let (from, to) = (3 << 48 | 1, 0xffff << 48 | 2);
    let entry = |group, index| of(group, append(from, to, index, &[4000]));
    for index in 1..=200 {
        a.send([entry(8, index), note(index as usize), entry(7, index)]);
    }
    assert_eq!(receive(&mut b.control, 200).await, (1..=200).map(note).collect::<Vec<_>>());
    let mut received = receive(&mut b.bulk, 400).await;
    received.sort_by_key(|it| parts(it).0);
    let sent = [7, 8].into_iter().flat_map(|group| (1..=200).map(move |at| entry(group, at)));
    assert!(received.into_iter().eq(sent));

    let (sent, received) = (a.root.stats(2).bulk, b.root.stats(1).bulk);
    assert_eq!((sent.sent_messages, sent.queued_messages, sent.queued_bytes), (400, 0, 0));
    assert_eq!((received.received_messages, received.received_bytes), (400, sent.sent_bytes));
    assert!(b.root.bulk.is_empty() && b.root.control.is_empty());
}

#[tokio::test]
async fn a_burst_of_ten_thousand_groups_arrives_whole_in_few_batches() {
    let (a, mut b) = hosts(Config::default(), Config::default()).await;
    let twice = |group| [1, 2].map(|round| of(group, heartbeat(1, 2, round)));
    let sent: Vec<_> = (1..=10_000).flat_map(twice).collect();
    a.send(sent.clone());
    assert_eq!(a.root.stats(2).control.dropped_messages, 0);
    let (mut received, mut batches) = (Vec::new(), 0);
    while received.len() < sent.len() {
        received.extend(receive(&mut b.control, 1).await);
        batches += 1;
    }
    assert!(received == sent);
    assert_eq!(batches, 10, "2,048 messages in each");
}

#[tokio::test]
async fn the_root_and_notes_overtake_a_full_queue_of_groups() {
    let config = Config { control_bytes_max: 16 << 10, batch_bytes_max: 4096, ..Config::default() };
    let (a, mut b) = hosts(config, Config::default()).await;
    a.send((1..=2000).map(|group| of(group, heartbeat(1, 2, 1))));
    a.send([note(10)]);
    a.root.send([heartbeat(1, 2, 1)]);
    let stats = a.root.stats(2).control;
    assert_eq!((stats.queued_messages, stats.dropped_messages), (1024 + 2, 2000 - 1024));

    assert_eq!(receive(&mut b.root.control, 1).await, [heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut b.control, 1).await, [note(10)]);
}

#[tokio::test]
async fn the_root_is_sent_before_the_groups() {
    let (a, b) = hosts(Config::default(), Config::default()).await;
    // The root's channel holds one batch, and the reader stops at the next one.
    a.root.send([append(1, 2, 1, &[])]);
    b.root.until(1, "message", |peer| peer.bulk.received_messages == 1).await;
    a.send([of(7, append(1, 2, 1, &[10]))]);
    a.root.send([append(1, 2, 2, &[])]);
    b.root.until(1, "message", |peer| peer.bulk.received_messages > 1).await;
    assert!(b.bulk.is_empty());
}

#[tokio::test]
async fn a_busy_group_neither_displaces_nor_starves_another() {
    let config = Config { bulk_bytes_max: 2 << 20, ..Config::default() };
    let (a, mut b) = hosts(config, Config::default()).await;
    let entry = |group, index| of(group, append(1, 2, index, &[200 << 10]));
    a.send((1..=30).map(|index| entry(7, index)));
    a.send((1..=2).map(|index| entry(8, index)));
    assert_eq!(a.root.stats(2).bulk.dropped_messages, 20);
    let groups: Vec<_> = receive(&mut b.bulk, 12).await.iter().map(|it| parts(it).0).collect();
    assert_eq!(groups[..2], [7, 8]);
    assert_eq!(groups.iter().filter(|it| **it == 8).count(), 2);
    assert_eq!(groups[5..], [7; 7]);
}

#[tokio::test]
async fn full_channels_for_groups_stop_neither_the_root_nor_notes() {
    let (control_bytes_max, bulk_bytes_max) = (16 << 10, 1 << 20);
    let (a, mut b) =
        hosts(Config::default(), Config { control_bytes_max, bulk_bytes_max, ..Config::default() })
            .await;
    // More than the channels, the backlogs and the window of HTTP/2 hold.
    a.send((1..=10_000).map(|group| of(group, heartbeat(1, 2, 1))));
    a.send((1..=40).map(|group| of(group, append(1, 2, 1, &[200 << 10]))));
    b.root.until(1, "heartbeats", |peer| peer.control.received_messages == 10_000).await;
    b.root.until(1, "entries", |peer| peer.bulk.received_messages == 40).await;

    a.send([note(10)]);
    a.root.send([heartbeat(1, 2, 1), append(1, 2, 1, &[10])]);
    assert_eq!(receive(&mut b.root.control, 1).await, [heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut b.root.bulk, 1).await, [append(1, 2, 1, &[10])]);
    b.root.until(1, "note", |peer| peer.control.received_messages == 10_002).await;

    assert_eq!(receive(&mut b.control, 1).await.len(), 2048, "the contents of the channel");
    assert_eq!(receive(&mut b.control, 1).await, [note(10)]);
    assert_eq!(receive(&mut b.control, 1).await.len(), 1024, "the limit of the backlog");
    assert_eq!(receive(&mut b.bulk, 11).await.len(), 11);
    a.send([of(99, append(1, 2, 1, &[10]))]);
    assert_eq!(parts(&receive(&mut b.bulk, 1).await[0]).0, 99, "the others were dropped");
}

#[tokio::test]
async fn closed_channels_for_groups_leave_the_streams_open() {
    let (a, Host { mut root, control, .. }) = hosts(Config::default(), Config::default()).await;
    drop(control);
    a.send([note(10)]);
    root.until(1, "note", |peer| peer.control.received_messages == 1).await;
    a.root.send([heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut root.control, 1).await, [heartbeat(1, 2, 1)]);
    assert_eq!(a.root.stats(2).control.connects, 1);
}

#[tokio::test]
async fn a_downgraded_peer_receives_only_the_root_until_it_is_a_host_again() {
    let ((own, own_address), (listener, address)) = (listen().await, listen().await);
    let a = Host::start(1, Config::default(), (2, address));
    a.root.serve(own);
    let all = || [note(10), of(7, heartbeat(1, 2, 1)), of(7, append(1, 2, 1, &[10]))];
    let lost = || a.root.until(2, "loss", |it| !it.control.connected && !it.bulk.connected);
    let host = Host::start(2, Config::default(), (1, own_address));
    let serving = host.root.serve(listener);
    a.root.until(2, "connection", |peer| peer.connected).await;
    serving.stop().await;
    drop(host);
    lost().await;

    // Messages are queued before the handshake, and after it.
    a.send(all());
    let mut plain = Node::start(identity(2), Config::default(), &[(1, own_address)]);
    let serving = plain.serve(listen_at(address).await);
    a.root.until(2, "connection", |peer| peer.connected).await;
    a.send(all());
    a.root.send([heartbeat(1, 2, 1), append(1, 2, 1, &[10])]);
    assert_eq!(receive(&mut plain.control, 1).await, [heartbeat(1, 2, 1)]);
    assert_eq!(receive(&mut plain.bulk, 1).await, [append(1, 2, 1, &[10])]);
    let stats = a.root.stats(2);
    for (lane, dropped) in [(stats.control, 4), (stats.bulk, 2)] {
        assert_eq!((lane.connects, lane.sent_messages, lane.dropped_messages), (2, 1, dropped));
    }
    plain.transport.send_to_hosts(&mut vec![of(7, heartbeat(2, 1, 1))]);
    assert_eq!(plain.transport.misdirected(), 1);
    serving.stop().await;
    drop(plain);
    lost().await;

    a.send(all());
    let mut host = Host::start(2, Config::default(), (1, own_address));
    host.root.serve(listen_at(address).await);
    assert_eq!(receive(&mut host.control, 2).await, all()[..2]);
    assert_eq!(receive(&mut host.bulk, 1).await, all()[2..]);
}

#[tokio::test]
async fn stale_messages_of_groups_are_dropped() {
    let (_listener, silent) = listen().await; // Never answers the handshake.
    let stale_after = Duration::from_millis(20);
    let a = Host::start(1, Config { stale_after, ..Config::default() }, (2, silent));
    a.send([of(7, heartbeat(1, 2, 1))]);
    tokio::time::sleep(stale_after * 2).await;
    a.root.send([heartbeat(1, 2, 1)]);
    let stats = a.root.stats(2).control;
    assert_eq!((stats.queued_messages, stats.dropped_messages), (1, 1));
}

#[tokio::test]
async fn large_appends_are_split_and_invalid_messages_are_not_sent() {
    let (a, mut b) =
        hosts(Config { message_bytes_max: 1 << 20, ..Config::default() }, Config::default()).await;
    let largest = note(HostMessage::NOTE_BYTES_MAX);
    a.send([of(0, heartbeat(1, 2, 1)), of(7, heartbeat(3, 2, 1)), of(7, heartbeat(1, 9, 1))]);
    a.send([note(HostMessage::NOTE_BYTES_MAX + 1), largest.clone()]);
    a.send([of(7, append(1, 2, 1, &[100_000, 100_000, 100_000, 2 << 20, 500_000]))]);
    assert_eq!(receive(&mut b.control, 1).await, [largest]);
    let range = |message: &HostMessage| {
        let append = appended(parts(message).1);
        (append.previous.index.0, append.entries.len())
    };
    let ranges: Vec<_> = receive(&mut b.bulk, 3).await.iter().map(range).collect();
    assert_eq!(ranges, [(0, 2), (2, 1), (4, 1)]);

    let stats = a.root.stats(2);
    assert_eq!(a.root.transport.misdirected(), 3);
    assert_eq!((stats.control.dropped_messages, stats.control.connects), (1, 1));
    assert_eq!((stats.bulk.too_large_messages, stats.bulk.queued_bytes), (1, 0));
}
