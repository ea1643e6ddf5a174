//! A server that has fallen silent is left soon, and a slow one is not. The connection stays open in
//! both cases.

use std::time::{Duration, Instant};

use kontiki_client::ClientError;
use kontiki_client::proto::etcdserverpb::{PutRequest, WatchCreateRequest};
use kontiki_harness::proxy::Proxy;
use tonic::Status;
use tonic::transport::Server;

use crate::fake::{Answer, Fake};
use crate::watches::{created, events, next};
use crate::{PATIENCE, client, url};

/// Pings notice a silent server after nine seconds.
const SOON: Duration = Duration::from_secs(6);

fn put() -> PutRequest {
    PutRequest::new("key", "value")
}

#[tokio::test]
async fn calls_and_watches_leave_a_server_that_has_fallen_silent() {
    let (first, first_port) = Fake::start(Answer::Good).await;
    let (second, second_port) = Fake::start(Answer::Good).await;
    let proxy = Proxy::to(first_port).await;
    let client = client(&[proxy.port(), second_port], PATIENCE);
    let script = first.expect_watch();
    script.try_send(Ok(created(4))).expect("capacity");
    let mut watcher = client.watch(WatchCreateRequest::key("key")).await.expect("open");
    client.get("key").await.expect("a response");

    proxy.hold();
    let script = second.expect_watch();
    script.try_send(Ok(created(5))).expect("capacity");
    script.try_send(Ok(events(&[5]))).expect("capacity");
    let stopped_at = Instant::now();
    let (read, write) = tokio::join!(client.get("key"), client.put(put()));
    read.expect("the second server answers");
    let error = write.expect_err("the write may have been executed");
    assert!(
        matches!(&error, ClientError::Unknown { endpoint, .. } if *endpoint == url(proxy.port())),
        "{error}"
    );
    assert!(error.to_string().contains("the server does not answer"), "{error}");
    assert_eq!(next(&mut watcher).await.expect("the second server has the watch"), [5]);

    // Calls do not return to the silent server while another one may answer.
    second.answer(Answer::Refuse(Status::unavailable("etcdserver: leader changed")));
    let (reader, reads) = (client.clone(), second.seen().0);
    let read = tokio::spawn(async move { reader.get("key").await });
    while second.seen().0 < reads + 3 {
        tokio::time::sleep(Duration::from_millis(5)).await;
        assert!(stopped_at.elapsed() < SOON, "{:?}", stopped_at.elapsed());
    }
    second.answer(Answer::Good);
    read.await.expect("no panic").expect("a response");
    assert!(stopped_at.elapsed() < SOON, "{:?}", stopped_at.elapsed());
    assert_eq!(first.seen(), (1, 0));
}

/// A server that has no leader still tells that it is healthy.
#[tokio::test]
async fn a_server_that_waits_for_a_leader_is_not_left() {
    let answer = Answer::Late(Duration::from_secs(2));
    let (other, other_port) = Fake::start(Answer::Good).await;
    // The second server accepts no question about its health while it executes a call.
    let busy = Server::builder().max_concurrent_streams(1);
    for settings in [Server::builder(), busy] {
        let (fake, port) = Fake::start_with(answer.clone(), settings).await;
        client(&[port, other_port], PATIENCE).put(put()).await.expect("a leader is elected");
        assert_eq!((fake.seen(), other.seen()), ((0, 1), (0, 0)));
    }
}

/// The first bytes tell how long a round trip takes.
#[tokio::test]
async fn a_distant_server_is_not_left() {
    let (fake, port) = Fake::start(Answer::Late(Duration::from_secs(2))).await;
    let (_other, other_port) = Fake::start(Answer::Good).await;
    let proxy = Proxy::to(port).await;
    proxy.slow_down(Duration::from_millis(400));
    let client = client(&[proxy.port(), other_port], PATIENCE);
    client.put(put()).await.expect("written");
    assert_eq!(fake.seen(), (0, 1));
}

/// A large request takes seconds to arrive, and the server is silent until then.
#[tokio::test]
async fn a_server_behind_a_slow_line_is_not_left() {
    let (fake, port) = Fake::start(Answer::Good).await;
    let (_other, other_port) = Fake::start(Answer::Good).await;
    let proxy = Proxy::to(port).await;
    proxy.slow_down(Duration::from_millis(100));
    let client = client(&[proxy.port(), other_port], PATIENCE);
    client.put(PutRequest::new("key", vec![0; 1 << 20])).await.expect("written");
    assert_eq!(fake.seen(), (0, 1));
}

/// The response takes over 3 s, and the share of each endpoint is 2 s.
#[tokio::test]
async fn a_read_is_not_repeated_while_its_response_arrives() {
    let (_fake, port) = Fake::start(Answer::Large(1 << 20)).await;
    let (other, other_port) = Fake::start(Answer::Good).await;
    let proxy = Proxy::to(port).await;
    proxy.slow_down(Duration::from_millis(100));
    let mut ports = [other_port; 30];
    ports[0] = proxy.port();
    client(&ports, PATIENCE).get("key").await.expect("a response");
    assert_eq!(other.seen(), (0, 0));
}

/// The response would take over ten seconds.
#[tokio::test]
async fn a_read_that_outlasts_its_timeout_says_that_bytes_have_arrived() {
    let (_fake, port) = Fake::start(Answer::Large(3 << 20)).await;
    let proxy = Proxy::to(port).await;
    proxy.slow_down(Duration::from_millis(150));
    let read = client(&[proxy.port()], Duration::from_secs(5)).get("key").await;
    let error = read.expect_err("too slow").to_string();
    assert!(error.contains("bytes have arrived; raise the command timeout"), "{error}");
}

#[tokio::test]
async fn the_events_of_a_watch_do_not_keep_a_read_waiting() {
    let (fake, port) = Fake::start(Answer::Never).await;
    let (_other, other_port) = Fake::start(Answer::Good).await;
    let mut ports = [other_port; 30];
    ports[0] = port;
    let client = client(&ports, PATIENCE);
    let script = fake.expect_watch();
    script.try_send(Ok(created(4))).expect("capacity");
    let mut watcher = client.watch(WatchCreateRequest::key("key")).await.expect("open");
    let watching = async {
        for revision in 5..i64::MAX {
            script.send(Ok(events(&[revision; 200]))).await.expect("open");
            next(&mut watcher).await.expect("events");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        read = client.get("key") => drop(read.expect("the other server answers")),
        () = watching => {}
    }
}

/// Answers take longer and longer.
#[tokio::test]
async fn a_server_that_becomes_busy_is_not_left() {
    let (fake, port) = Fake::start(Answer::Good).await;
    let (_other, other_port) = Fake::start(Answer::Good).await;
    let proxy = Proxy::to(port).await;
    let client = client(&[proxy.port(), other_port], PATIENCE);
    let round_trips_ms = [0, 150, 300, 400, 500, 600];
    for round_trip_ms in round_trips_ms {
        proxy.slow_down(Duration::from_millis(round_trip_ms));
        client.put(put()).await.expect("written");
    }
    assert_eq!(fake.seen(), (0, round_trips_ms.len()));
}

#[tokio::test]
async fn the_only_server_is_not_left() {
    let (_fake, port) = Fake::start(Answer::Good).await;
    let proxy = Proxy::to(port).await;
    let client = client(&[proxy.port()], PATIENCE);
    client.put(put()).await.expect("written");
    proxy.slow_down(Duration::from_secs(2));
    client.put(put()).await.expect("the answer arrives at last");
}

/// The other server may be the leader that has fallen silent.
#[tokio::test]
async fn a_server_that_has_a_new_leader_is_not_left() {
    for (reason, writes) in [(", possibly due to previous leader failure", 2), ("", 1)] {
        let lost = Status::unavailable(format!("etcdserver: request timed out{reason}"));
        let (fake, port) = Fake::start(Answer::Refuse(lost)).await;
        let (_other, other_port) = Fake::start(Answer::Good).await;
        let client = client(&[port, other_port], PATIENCE);
        let error = client.put(put()).await.expect_err("the write is lost");
        assert!(matches!(error, ClientError::Unknown { .. }), "{error}");
        fake.answer(Answer::Good);
        client.put(put()).await.expect("written");
        assert_eq!(fake.seen(), (0, writes), "{error}");
    }
}
