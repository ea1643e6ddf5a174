//! Watches across node failures, without a leader, and with slow clients.

use std::time::{Duration, Instant};

use kontiki_server::proto::etcdserverpb::watch_client::WatchClient;
use kontiki_server::proto::etcdserverpb::watch_request::RequestUnion;
use kontiki_server::proto::etcdserverpb::{
    DeleteRangeRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use kontiki_server::proto::mvccpb::Event;
use tokio::task::JoinSet;
use tokio_stream::{StreamExt, once, pending};
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status, Streaming};

use crate::kit::{Client, Cluster, ELECTION_MS, Load, rounds, until, with_deadline};
use crate::refusals::{single_node, start_with_key};

/// The flow control window. It is small, so that a client that does not read blocks its stream
/// early.
const WINDOW_BYTES: u32 = 64 << 10;

/// Opens a stream with one watch of all keys below `prefix`.
async fn watch(
    endpoint: &str,
    prefix: &str,
    start_revision: i64,
    wants_leader: bool,
) -> Result<Streaming<WatchResponse>, Status> {
    let unavailable = |error: tonic::transport::Error| Status::unavailable(error.to_string());
    let endpoint = Endpoint::from_shared(format!("http://{endpoint}")).expect("an address");
    let endpoint = endpoint
        .connect_timeout(Duration::from_secs(2))
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .http2_keep_alive_interval(Duration::from_secs(1))
        .keep_alive_timeout(Duration::from_secs(2));
    let channel = endpoint.connect().await.map_err(unavailable)?;
    let create = WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: format!("{prefix}\u{7f}").into(),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request = Request::new(once(create).chain(pending()));
    if wants_leader {
        request.metadata_mut().insert("hasleader", "true".parse().expect("valid metadata"));
    }
    Ok(WatchClient::new(channel).watch(request).await?.into_inner())
}

/// A client that resumes its watch on the next node, like etcd's clients.
struct Watcher {
    endpoints: Vec<String>,
    at: usize,
    prefix: &'static str,
    next: i64,
    stream: Option<Streaming<WatchResponse>>,
    resumed: usize,
}

impl Watcher {
    fn new(endpoints: Vec<String>, at: usize, prefix: &'static str) -> Self {
        Self { endpoints, at, prefix, next: 1, stream: None, resumed: 0 }
    }

    /// Returns the next events, and remembers the last revision to resume from there.
    async fn next(&mut self) -> Vec<Event> {
        loop {
            let Some(stream) = &mut self.stream else {
                let endpoint = &self.endpoints[self.at % self.endpoints.len()];
                match watch(endpoint, self.prefix, self.next, true).await {
                    Ok(stream) => self.stream = Some(stream),
                    Err(_) => {
                        self.at += 1;
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                }
                continue;
            };
            match stream.message().await {
                Ok(Some(message)) => {
                    assert!(!message.canceled, "nothing is compacted: {message:?}");
                    let Some(last) = message.events.last() else { continue };
                    self.next = last.kv.as_ref().expect("a key").mod_revision + 1;
                    return message.events;
                }
                Ok(None) | Err(_) => {
                    (self.stream, self.at) = (None, self.at + 1);
                    self.resumed += 1;
                }
            }
        }
    }
}

fn revisions(events: &[Event]) -> Vec<i64> {
    events.iter().map(|event| event.kv.as_ref().expect("a key").mod_revision).collect()
}

/// Reads until the event of revision `last`, and checks that each revision appears once and in
/// order.
async fn expect_all(watcher: &mut Watcher, first: i64, last: i64) {
    let mut expected = first;
    let reading = async {
        while expected <= last {
            for revision in revisions(&watcher.next().await) {
                assert_eq!(revision, expected, "each revision once, and in order");
                expected += 1;
            }
        }
    };
    with_deadline(&format!("all events up to {last}"), reading).await;
}

/// ```text
/// writers    ───────────────────────────────────────────────────────
/// watchers   one per node; it resumes on the next node after a kill
/// nodes      kill -9 of the leader ── start ── kill -9 of a follower
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn watches_resume_on_another_node_without_gaps_or_duplicates() {
    let mut cluster = Cluster::start().await;
    let mut first = 2;
    for round in 0..rounds(2) {
        let load = Load::start(&format!("round{round}"), &cluster.endpoints(), 4);
        let mut watchers = Vec::new();
        for at in 0..3 {
            let mut watcher = Watcher::new(cluster.endpoints(), at, "");
            watcher.next = first;
            let begun = with_deadline("the first events", watcher.next()).await;
            watchers.push((watcher, begun));
        }
        load.wait_for_writes(50).await;
        let leader = cluster.leader().await;
        let victim = if round % 2 == 0 { leader } else { (leader + 1) % 3 };
        let read_on = |(mut watcher, begun): (Watcher, Vec<Event>)| {
            tokio::spawn(async move {
                let mut expected = first;
                let mut events = begun;
                loop {
                    for revision in revisions(&events) {
                        assert_eq!(revision, expected, "each revision once, and in order");
                        expected += 1;
                    }
                    if expected >= first + 60 {
                        return (watcher, expected);
                    }
                    events = watcher.next().await;
                }
            })
        };
        // The watchers read while a node is killed.
        let reading: Vec<_> = watchers.into_iter().map(read_on).collect();
        cluster.nodes[victim].kill();
        load.wait_for_writes(50).await;
        cluster.nodes[victim].start();
        load.wait_for_writes(50).await;
        load.stop().await;
        cluster.converged().await;
        let last = cluster
            .client(0)
            .status()
            .await
            .expect("the node is running")
            .header
            .expect("a header");
        for reading in reading {
            let read = with_deadline("the watchers read", reading).await;
            let (mut watcher, expected) = read.expect("no watcher panics");
            expect_all(&mut watcher, expected, last.revision).await;
            // During an election, a watcher may have started at another node than its first.
            let has_left = watcher.resumed > 0 || watcher.at % 3 != victim;
            assert!(has_left, "the stream of the dead node has ended");
        }
        first = last.revision + 1;
    }
}

/// With two of three nodes down, a watch with the `hasleader` header ends. A watch without it stays
/// open, and continues when there is a leader again.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for elections and timeouts"]
async fn watches_that_require_a_leader_end_without_one() {
    let mut cluster = Cluster::start().await;
    let alone = cluster.leader().await;
    let endpoint = cluster.endpoint(alone);
    let mut with_leader = watch(&endpoint, "key", 0, true).await.expect("there is a leader");
    let mut without_leader = watch(&endpoint, "key", 0, false).await.expect("the stream opens");
    for stream in [&mut with_leader, &mut without_leader] {
        let created = stream.message().await.expect("the stream is open").expect("a response");
        assert!(created.created);
    }
    let others = [(alone + 1) % 3, (alone + 2) % 3];
    others.iter().for_each(|other| cluster.nodes[*other].kill());
    let ended = with_deadline("the stream ends", with_leader.message()).await;
    let status = ended.expect_err("there is no leader");
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    let refused = watch(&endpoint, "key", 0, true).await.expect_err("there is no leader");
    assert_eq!((refused.code(), refused.message()), (Code::Unavailable, "etcdserver: no leader"));

    let wait = Duration::from_millis(ELECTION_MS);
    let silent = tokio::time::timeout(wait, without_leader.message()).await;
    assert!(silent.is_err(), "a watch without `hasleader` has ended: {silent:?}");
    others.iter().for_each(|other| cluster.nodes[*other].start());
    cluster.client(alone).put_with_retry("key", "again").await;
    let response =
        with_deadline("an event", without_leader.message()).await.expect("the stream is open");
    assert_eq!(response.expect("an event").events.len(), 1);
}

/// The followers notice the end of the leader at once. Watches with the `hasleader` header that start
/// before there is another leader wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for elections and timeouts"]
async fn watches_that_require_a_leader_start_during_an_election() {
    // They wait for an election timeout, which must be long enough for a busy machine.
    let mut cluster = Cluster::plan("watched");
    for node in &mut cluster.nodes {
        let timeouts = ["--election-timeout=3000", "--heartbeat-interval=300"];
        node.serve.extra_args = timeouts.map(str::to_owned).to_vec();
    }
    cluster.start_all();
    for _ in 0..rounds(3) {
        let leader = cluster.leader().await;
        let survivors = [(leader + 1) % 3, (leader + 2) % 3];
        cluster.nodes[leader].kill();
        let began = Instant::now();
        while began.elapsed() < Duration::from_millis(ELECTION_MS / 2) {
            for at in survivors {
                let opened = watch(&cluster.endpoint(at), "key", 0, true).await;
                opened.expect("the watch waits for the next leader");
            }
        }
        cluster.nodes[leader].start();
        cluster.converged().await;
    }
}

/// The node buffers a bounded amount of events for clients that do not read. When they read again,
/// they receive all events.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn slow_watchers_use_bounded_memory_and_delay_nobody() {
    const SLOW_WATCHERS: usize = 40;
    const VALUE_BYTES: usize = 4 << 10;
    const PUTS: usize = 4000;
    const WRITERS: usize = 16;
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let endpoint = cluster.endpoint(leader);
    let mut slow_watchers = Vec::new();
    for _ in 0..SLOW_WATCHERS {
        slow_watchers.push(watch(&endpoint, "", 2, false).await.expect("the stream opens"));
    }
    let before = cluster.nodes[leader].peak_kib();
    let mut reader = Watcher::new(vec![endpoint.clone()], 0, "");
    reader.next = 2;
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let mut client = cluster.client(leader);
        writers.spawn(async move {
            for number in 0..PUTS / WRITERS {
                let value = vec![b'v'; VALUE_BYTES];
                client.put_with_retry(&format!("{writer}/{number}"), value).await;
            }
        });
    }
    let last = 1 + (PUTS / WRITERS * WRITERS) as i64;
    expect_all(&mut reader, 2, last).await;
    writers.join_all().await;
    let after = cluster.nodes[leader].peak_kib();
    println!(
        "{SLOW_WATCHERS} slow watchers, {} MiB written: peak {before:?} → {after:?} KiB",
        (PUTS * VALUE_BYTES) >> 20
    );
    if let (Some(before), Some(after)) = (before, after) {
        // Each watcher may have half a MiB in its queue, and some data in socket buffers.
        let allowed = (SLOW_WATCHERS as u64) * 1024 + (128 << 10);
        assert!(after < before + allowed, "{before} → {after} KiB");
    }
    let mut slow_watcher = slow_watchers.swap_remove(0);
    let mut expected = 2;
    let reading = async {
        while expected <= last {
            let message =
                slow_watcher.message().await.expect("the stream is open").expect("a response");
            for revision in revisions(&message.events) {
                assert_eq!(revision, expected, "each revision once, and in order");
                expected += 1;
            }
        }
    };
    with_deadline("a slow watcher receives all events", reading).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stopping_a_node_ends_its_watches() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let stream = watch(&cluster.endpoint(leader), "key", 0, false).await;
    let mut stream = stream.expect("the stream opens");
    stream.message().await.expect("the stream is open").expect("a response");
    let ended = tokio::spawn(async move { stream.message().await });
    assert_eq!(cluster.nodes[leader].stop(), Some(0));
    let status = with_deadline("the stream ends", ended).await.expect("no panic");
    let status = status.expect_err("the node stops");
    assert_eq!(
        (status.code(), status.message()),
        (Code::Unavailable, "etcdserver: server stopped")
    );
    until("another node is elected", async || {
        (cluster.client((leader + 1) % 3).status().await.ok()?.leader != 0).then_some(())
    })
    .await;
}

/// Half of the keys are deleted one by one, and the other half in one revision. The client accepts
/// messages of 4 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn large_previous_values_arrive_in_small_messages() {
    const KEYS: usize = 24;
    const VALUE_BYTES: usize = 900_000;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start_with_key(single_node(&dir, "node")).await;
    let mut client = Client::new(node.serve.client_port);
    let keys: Vec<String> = (0..KEYS).map(|number| format!("large/{number:02}")).collect();
    let mut start_revision = 0;
    for key in &keys {
        start_revision = client.put_with_retry(key, vec![b'v'; VALUE_BYTES]).await + 1;
    }
    for end in keys[1..=KEYS / 2].iter().cloned().chain(["large0".to_owned()]) {
        let range =
            DeleteRangeRequest { key: "large/".into(), range_end: end.into(), prev_kv: false };
        client.0.delete(range).await.expect("deleted");
    }
    for (fragment, expected) in [(false, &keys[..KEYS / 2]), (true, &keys[..])] {
        let create = WatchCreateRequest {
            key: "large/".into(),
            range_end: "large0".into(),
            start_revision,
            prev_kv: true,
            fragment,
            ..WatchCreateRequest::default()
        };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let url = format!("http://127.0.0.1:{}", node.serve.client_port);
        let mut watches = WatchClient::connect(url).await.expect("connected");
        let mut stream = watches.watch(once(create).chain(pending())).await.expect("a stream");
        let mut deleted = Vec::new();
        while deleted.len() < expected.len() {
            let message = with_deadline("a message", stream.get_mut().message()).await;
            for event in message.expect("a small message").expect("the stream is open").events {
                let before = event.prev_kv.expect("a previous value");
                assert_eq!(before.value.len(), VALUE_BYTES);
                deleted.push(before.key);
            }
        }
        assert_eq!(deleted, expected);
    }
}
