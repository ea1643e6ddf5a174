//! Watches return every event once and in order, even if streams break and members fail.

use std::time::Duration;

use kontiki_client::proto::etcdserverpb::watch_request::RequestUnion;
use kontiki_client::proto::etcdserverpb::{
    CompactionRequest, PutRequest, ResponseHeader, WatchCreateRequest, WatchResponse,
};
use kontiki_client::proto::mvccpb::{Event, KeyValue};
use kontiki_client::{ClientError, WatchError, Watcher};
use kontiki_harness::proxy::Proxy;
use tonic::Status;

use crate::cluster::{Cluster, each_system};
use crate::fake::{Answer, Fake};
use crate::{PATIENCE, client};

each_system!(
    a_watch_from_a_compacted_revision_fails: 1,
    #[ignore = "slow: writes through many failures"]
    a_watch_neither_misses_nor_repeats_events_when_connections_break: 1,
    #[ignore = "slow: writes through many failures"]
    a_watch_survives_the_failure_of_each_member: 3,
);

fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

pub(crate) fn created(revision: i64) -> WatchResponse {
    WatchResponse { header: header(revision), created: true, ..WatchResponse::default() }
}

fn progress(watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse { header: header(revision), watch_id, ..WatchResponse::default() }
}

pub(crate) fn events(revisions: &[i64]) -> WatchResponse {
    let event = |&mod_revision: &i64| Event {
        kv: Some(KeyValue { mod_revision, ..KeyValue::default() }),
        ..Event::default()
    };
    WatchResponse {
        header: header(1000),
        events: revisions.iter().map(event).collect(),
        ..WatchResponse::default()
    }
}

fn revisions(changes: &kontiki_client::Changes) -> Vec<i64> {
    changes.events.iter().map(|event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision)).collect()
}

pub(crate) async fn next(watcher: &mut Watcher) -> Result<Vec<i64>, WatchError> {
    let next = tokio::time::timeout(PATIENCE, watcher.next()).await.expect("a result in time");
    next.map(|changes| revisions(&changes))
}

fn starts(fake: &Fake) -> Vec<i64> {
    let watches = fake.watches.lock().expect("not poisoned");
    let start = |(request, has_leader): &(_, bool)| {
        assert!(has_leader, "the watch must require a leader");
        let kontiki_client::proto::etcdserverpb::WatchRequest { request_union } = request;
        match request_union {
            Some(RequestUnion::CreateRequest(create)) => create.start_revision,
            other => panic!("{other:?}"),
        }
    };
    watches.iter().map(start).collect()
}

#[tokio::test]
async fn a_watch_resumes_after_the_last_complete_revision() {
    let (fake, port) = Fake::start(Answer::Good).await;
    let script = fake.expect_watch();
    script.try_send(Ok(created(4))).expect("capacity");
    let mut watcher =
        client(&[port], PATIENCE).watch(WatchCreateRequest::key("k")).await.expect("open");
    script.try_send(Ok(events(&[5, 7, 7]))).expect("capacity");
    assert_eq!(next(&mut watcher).await.expect("events"), [5, 7, 7]);

    // The stream ends in the middle of revision 9, so the whole revision is sent again.
    let part = WatchResponse { fragment: true, ..events(&[9]) };
    script.try_send(Ok(part.clone())).expect("capacity");
    let again = fake.expect_watch();
    again.try_send(Ok(created(9))).expect("capacity");
    again.try_send(Ok(part)).expect("capacity");
    again.try_send(Ok(events(&[9, 9]))).expect("capacity");
    drop(script);
    assert_eq!(next(&mut watcher).await.expect("events"), [9, 9, 9]);

    // Progress of this watch advances it; progress of the stream does not.
    again.try_send(Ok(progress(0, 20))).expect("capacity");
    assert_eq!(next(&mut watcher).await.expect("progress"), [0_i64; 0]);
    again.try_send(Ok(progress(-1, 30))).expect("capacity");
    assert_eq!(next(&mut watcher).await.expect("progress"), [0_i64; 0]);
    let last = fake.expect_watch();
    last.try_send(Ok(created(30))).expect("capacity");
    // Events that were already returned are skipped.
    last.try_send(Ok(events(&[19, 20]))).expect("capacity");
    last.try_send(Ok(events(&[20, 21]))).expect("capacity");
    again.try_send(Err(Status::unavailable("etcdserver: no leader"))).expect("capacity");
    assert_eq!(next(&mut watcher).await.expect("events"), [21]);
    assert_eq!(starts(&fake), [0, 8, 21]);
    assert_eq!(watcher.next_revision(), 22);
}

#[tokio::test]
async fn watches_that_nobody_reads_delay_no_call_and_lose_nothing() {
    let (fake, port) = Fake::start(Answer::Good).await;
    let client = client(&[port], PATIENCE);
    let large = |revision| {
        let mut response = events(&[revision]);
        response.events[0].kv.as_mut().expect("a key").value = vec![0; 900_000].into();
        Ok(response)
    };
    let mut watchers = Vec::new();
    for _ in 0..4 {
        let script = fake.expect_watch();
        script.try_send(Ok(created(0))).expect("capacity");
        watchers.push(client.watch(WatchCreateRequest::key("k")).await.expect("open"));
        (1..=8).for_each(|revision| script.try_send(large(revision)).expect("capacity"));
        script.try_send(Ok(WatchResponse { canceled: true, ..events(&[]) })).expect("capacity");
        tokio::time::timeout(PATIENCE, script.closed()).await.expect("the watch is paused");
    }
    client.put(PutRequest::new("k", "v")).await.expect("written");

    let resumed = fake.expect_watch();
    resumed.try_send(Ok(created(8))).expect("capacity");
    resumed.try_send(Ok(events(&[4, 5]))).expect("capacity");
    assert_eq!(watchers[0].next_revision(), 1);
    for expected in [&[1][..], &[2], &[3], &[4, 5]] {
        assert_eq!(next(&mut watchers[0]).await.expect("events"), expected);
    }
    assert_eq!(starts(&fake), [0, 0, 0, 0, 4]);
}

#[tokio::test]
async fn a_dropped_watcher_ends_its_watch() {
    let (fake, port) = Fake::start(Answer::Good).await;
    let script = fake.expect_watch();
    script.try_send(Ok(created(4))).expect("capacity");
    let client = client(&[port], PATIENCE);
    drop(client.watch(WatchCreateRequest::key("k")).await.expect("open"));
    tokio::time::timeout(PATIENCE, script.closed()).await.expect("the stream ends");
}

#[tokio::test]
async fn a_rejected_or_cancelled_watch_ends_with_the_reason() {
    let (_leaderless, port) = Fake::start(Answer::Good).await;
    let brief = client(&[port], Duration::from_millis(300));
    // Members without a leader reject watches.
    let error = brief.watch(WatchCreateRequest::key("k")).await.expect_err("no leader");
    assert!(matches!(error, ClientError::Unreachable(_)), "{error}");

    // Use another server, because a late attempt of the first watch would take the script.
    let (fake, port) = Fake::start(Answer::Good).await;
    let client = client(&[port], PATIENCE);
    let script = fake.expect_watch();
    let cancelled = WatchResponse {
        canceled: true,
        cancel_reason: "etcdserver: permission denied".into(),
        ..created(4)
    };
    script.try_send(Ok(cancelled)).expect("capacity");
    let mut watcher = client.watch(WatchCreateRequest::key("k")).await.expect("an answer");
    for _ in 0..2 {
        let error = next(&mut watcher).await.expect_err("cancelled");
        assert_eq!(error.to_string(), "the watch was cancelled: etcdserver: permission denied");
    }
}

async fn a_watch_from_a_compacted_revision_fails(cluster: Cluster) {
    let client = client(&cluster.ports, PATIENCE);
    let mut revision = 0;
    for _ in 0..5 {
        let put = client.put(PutRequest::new("k", "v")).await.expect("written");
        revision = put.header.expect("a header").revision;
    }
    client.compact(CompactionRequest { revision, physical: false }).await.expect("compacted");
    let watch = WatchCreateRequest::key("k").from_revision(2);
    let mut watcher = client.watch(watch).await.expect("open");
    let error = next(&mut watcher).await.expect_err("compacted");
    assert!(matches!(error, WatchError::Compacted { revision: at } if at == revision), "{error:?}");
}

/// Writes a key `count` times, and returns the revisions.
async fn write(client: kontiki_client::Client, count: usize) -> Vec<i64> {
    let mut revisions = Vec::new();
    for number in 0..count {
        let put = client.put(PutRequest::new("w/k", number.to_string())).await.expect("written");
        revisions.push(put.header.expect("a header").revision);
    }
    revisions
}

async fn a_watch_neither_misses_nor_repeats_events_when_connections_break(cluster: Cluster) {
    const WRITES: usize = 1500;
    let proxy = Proxy::to(cluster.ports[0]).await;
    let watching = client(&[proxy.port()], PATIENCE);
    let mut watcher = watching.watch(WatchCreateRequest::prefix("w/")).await.expect("open");
    let disconnects = tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(130)).await;
            proxy.disconnect();
        }
    });
    let writer = tokio::spawn(write(client(&cluster.ports, PATIENCE), WRITES));
    let mut seen = Vec::new();
    while seen.len() < WRITES {
        seen.extend(next(&mut watcher).await.expect("events"));
    }
    disconnects.abort();
    assert_eq!(seen, writer.await.expect("no panic"));
}

async fn a_watch_survives_the_failure_of_each_member(mut cluster: Cluster) {
    let mut watcher = client(&cluster.ports, Duration::from_secs(6))
        .watch(WatchCreateRequest::prefix("w/"))
        .await
        .expect("open");
    let (mut seen, mut written) = (Vec::new(), Vec::new());
    for node in 0..3 {
        // The watch uses the first endpoint, then the next: always the member that is killed.
        cluster.nodes[node].kill();
        cluster.wait_until_writable().await;
        let alive = [cluster.ports[(node + 1) % 3]];
        written.extend(write(client(&alive, PATIENCE), 20).await);
        while seen.len() < written.len() {
            seen.extend(next(&mut watcher).await.expect("events"));
        }
        cluster.nodes[node].start();
        cluster.wait_until_writable().await;
    }
    assert_eq!(seen, written);
}
