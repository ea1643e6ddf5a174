//! Test nodes: a transport on loopback with its inbound channels.

pub mod certificates;
pub mod store;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{
    Append, Entries, Entry, Envelope, Index, Instant, LogPosition, Message, NodeId, Payload, Round,
    SnapshotStore, Term, Transport as _,
};
use kontiki_grpc::{
    ClusterId, Config, GrpcTransport, HostInbound, Identity, Inbound, Incarnation, PeerEvent,
    PeerStats,
};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// The timeout of all waits, long enough for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(20);

pub fn id(node: u64) -> NodeId {
    NodeId::new(node).expect("test ids are not zero")
}

pub fn identity(node: u64) -> Identity {
    Identity { cluster: ClusterId(7), node: id(node), incarnation: incarnation(1000 + node) }
}

pub fn incarnation(number: u64) -> Incarnation {
    Incarnation::new(number).expect("test incarnations are not zero")
}

pub struct Node {
    pub transport: GrpcTransport,
    pub control: mpsc::Receiver<Vec<Envelope>>,
    pub bulk: mpsc::Receiver<Vec<Envelope>>,
    pub events: mpsc::Receiver<PeerEvent>,
}

impl Node {
    pub fn start(identity: Identity, config: Config, peers: &[(u64, SocketAddr)]) -> Self {
        Self::with_capacity(identity, config, peers, 1024)
    }

    /// Starts a node that accepts snapshots.
    pub fn with_store(
        identity: Identity,
        config: Config,
        peers: &[(u64, SocketAddr)],
        store: Arc<dyn SnapshotStore>,
    ) -> Self {
        Self::begin(identity, config, peers, 1024, Some(store), None)
    }

    pub fn with_capacity(
        identity: Identity,
        config: Config,
        peers: &[(u64, SocketAddr)],
        capacity: usize,
    ) -> Self {
        Self::begin(identity, config, peers, capacity, None, None)
    }

    /// Starts a node that hosts groups. The channels of its root group hold one batch each.
    pub fn with_groups(
        identity: Identity,
        config: Config,
        peers: &[(u64, SocketAddr)],
        groups: HostInbound,
    ) -> Self {
        Self::begin(identity, config, peers, 1, None, Some(groups))
    }

    fn begin(
        identity: Identity,
        config: Config,
        peers: &[(u64, SocketAddr)],
        capacity: usize,
        snapshots: Option<Arc<dyn SnapshotStore>>,
        groups: Option<HostInbound>,
    ) -> Self {
        let (control_in, control) = mpsc::channel(capacity);
        let (bulk_in, bulk) = mpsc::channel(capacity);
        let (events_in, events) = mpsc::channel(256);
        let inbound = Inbound { control: control_in, bulk: bulk_in, events: events_in, snapshots };
        let config = without_default_timeouts(config);
        let peers: BTreeMap<_, _> =
            peers.iter().map(|(node, address)| (id(*node), address.to_string())).collect();
        let transport = match groups {
            Some(groups) => GrpcTransport::start_host(identity, config, &peers, inbound, groups),
            None => GrpcTransport::start(identity, config, &peers, inbound),
        };
        Self { transport: transport.expect("valid"), control, bulk, events }
    }

    pub fn serve(&self, listener: TcpListener) -> Serving {
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = self.transport.serve(listener, async {
            if stopped.await.is_err() {
                std::future::pending().await // `stop` was dropped: serve until the test ends.
            }
        });
        Serving { stop, task: tokio::spawn(serving) }
    }

    pub fn send(&self, messages: impl IntoIterator<Item = Envelope>) {
        let mut messages: Vec<_> = messages.into_iter().collect();
        self.transport.send(&mut messages);
        assert!(messages.is_empty(), "send consumes all messages");
    }

    pub fn stats(&self, peer: u64) -> PeerStats {
        self.transport.stats().remove(&id(peer)).expect("a peer")
    }

    /// Waits for an event for which `wanted` returns a value. Skips earlier events.
    pub async fn event<T>(&mut self, what: &str, wanted: impl Fn(&PeerEvent) -> Option<T>) -> T {
        let search = async {
            loop {
                let event = self.events.recv().await.expect("the transport is running");
                if let Some(found) = wanted(&event) {
                    return found;
                }
            }
        };
        let found = tokio::time::timeout(TIMEOUT, search).await;
        found.unwrap_or_else(|_| panic!("no event: {what}"))
    }

    /// Waits until the statistics of the peer satisfy `wanted`.
    pub async fn until(&self, peer: u64, what: &str, wanted: impl Fn(&PeerStats) -> bool) {
        let end = std::time::Instant::now() + TIMEOUT;
        while !wanted(&self.stats(peer)) {
            assert!(std::time::Instant::now() < end, "no {what}: {:#?}", self.stats(peer));
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// Replaces default timeouts with long ones, so that a busy machine neither breaks a connection nor
/// drops a message. Timeouts that a test sets itself are kept.
fn without_default_timeouts(mut config: Config) -> Config {
    let usual = Config::default();
    for (timing, usual) in [
        (&mut config.keepalive_interval, usual.keepalive_interval),
        (&mut config.keepalive_timeout, usual.keepalive_timeout),
        (&mut config.stale_after, usual.stale_after),
    ] {
        if *timing == usual {
            *timing = TIMEOUT;
        }
    }
    config
}

pub struct Serving {
    stop: oneshot::Sender<()>,
    task: JoinHandle<std::io::Result<()>>,
}

impl Serving {
    pub async fn stop(self) {
        self.stop.send(()).ok();
        let ended = tokio::time::timeout(TIMEOUT, self.task).await;
        ended.expect("stops in time").expect("no panic").expect("no error");
    }
}

/// Returns a loopback address that no other process uses, so that a closed port stays closed.
pub fn host() -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    // Other systems have a single loopback address.
    if cfg!(target_os = "linux") { Ipv4Addr::new(127, 77, high, low) } else { Ipv4Addr::LOCALHOST }
}

pub async fn listen() -> (TcpListener, SocketAddr) {
    listen_on(host()).await
}

pub async fn listen_on(host: Ipv4Addr) -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((host, 0)).await.expect("loopback");
    let address = listener.local_addr().expect("bound");
    (listener, address)
}

/// Listens at an address that was used before.
pub async fn listen_at(address: SocketAddr) -> TcpListener {
    let end = std::time::Instant::now() + TIMEOUT;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => assert!(std::time::Instant::now() < end, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Starts two connected nodes.
pub async fn pair(config: Config) -> (Node, Node) {
    let ((first, first_address), (second, second_address)) = (listen().await, listen().await);
    let a = Node::start(identity(1), config.clone(), &[(2, second_address)]);
    let b = Node::start(identity(2), config, &[(1, first_address)]);
    a.serve(first);
    b.serve(second);
    a.until(2, "connection", |peer| peer.connected).await;
    b.until(1, "connection", |peer| peer.connected).await;
    (a, b)
}

/// Returns the next `count` messages of a lane.
pub async fn receive<M>(lane: &mut mpsc::Receiver<Vec<M>>, count: usize) -> Vec<M> {
    let mut received = Vec::new();
    while received.len() < count {
        let batch = tokio::time::timeout(TIMEOUT, lane.recv()).await;
        received.extend(batch.expect("messages arrive in time").expect("the transport is running"));
    }
    received
}

pub fn heartbeat(from: u64, to: u64, round: u64) -> Envelope {
    let message = Message::Heartbeat { commit: Index(3), round: Round(round), sent_at: Instant(0) };
    Envelope { from: id(from), to: id(to), term: Term(5), message }
}

/// Returns an append of one entry for each size, starting at index `first`.
pub fn append(from: u64, to: u64, first: u64, sizes: &[usize]) -> Envelope {
    let entry = |(index, &size): (u64, &usize)| Entry {
        index: Index(index),
        term: Term(5),
        payload: Payload::Command(Bytes::from(vec![index as u8; size])),
    };
    let entries: Entries = (first..).zip(sizes).map(entry).collect();
    let previous = LogPosition { term: Term(5), index: Index(first - 1) };
    let message = Message::Append(Append { previous, entries, commit: Index(first - 1) });
    Envelope { from: id(from), to: id(to), term: Term(5), message }
}

pub fn appended(envelope: &Envelope) -> &Append {
    match &envelope.message {
        Message::Append(append) => append,
        other => panic!("expected an append, got {other:?}"),
    }
}
