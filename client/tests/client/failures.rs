//! Failover and retries: the rules in the crate documentation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kontiki_client::ClientError;
use kontiki_client::proto::etcdserverpb::{Compare, PutRequest, RangeRequest, TxnRequest};
use kontiki_harness::eventually;
use kontiki_harness::proxy::Proxy;
use tonic::{Code, Status};

use crate::fake::{Answer, Fake, RENEWAL_DELAY};
use crate::{Closed, PATIENCE, client, silent_port, url};

fn create_if_absent() -> TxnRequest {
    TxnRequest::when([Compare::create_revision("key", 0)]).then(PutRequest::new("key", "mine"))
}

fn unavailable() -> Answer {
    Answer::Refuse(Status::unavailable("etcdserver: request timed out"))
}

#[tokio::test]
async fn the_error_has_the_last_answer_although_the_deadline_ends_a_later_attempt() {
    let refusal = Answer::Refuse(Status::unavailable("etcdserver: no leader"));
    let (fake, port) = Fake::start(refusal).await;
    let client = client(&[port], Duration::from_secs(3));
    let fall_silent = async {
        eventually("the read is repeated", async || fake.seen().0 > 1).await;
        fake.answer(Answer::Never);
    };
    let (read, ()) = tokio::join!(client.get("key"), fall_silent);
    let error = read.expect_err("there is no leader").to_string();
    assert!(error.contains("no leader"), "{error}");
}

/// The transaction is executed but its response is lost. A retry would fail, because its comparison
/// no longer holds.
#[tokio::test]
async fn a_transaction_with_a_lost_response_is_unknown_and_not_resent() {
    let (fake, port) = Fake::start(Answer::Never).await;
    let (other, other_port) = Fake::start(Answer::Good).await;
    let proxy = Arc::new(Proxy::to(port).await);
    fake.answer(Answer::Disconnect(Arc::clone(&proxy)));
    let client = client(&[proxy.port(), other_port], PATIENCE);

    let error = client.txn(create_if_absent()).await.expect_err("the response is lost");
    assert!(
        matches!(&error, ClientError::Unknown { endpoint, .. } if *endpoint == url(proxy.port())),
        "{error}"
    );
    assert!(!error.was_not_executed());
    assert_eq!((fake.seen(), other.seen()), ((0, 1), (0, 0)));

    // The next call goes to the other endpoint.
    client.range(RangeRequest::key("key")).await.expect("a response");
    assert_eq!((fake.seen(), other.seen()), ((0, 1), (1, 0)));
}

#[tokio::test]
async fn a_read_with_a_lost_response_is_sent_to_the_next_endpoint() {
    let (fake, port) = Fake::start(Answer::Never).await;
    let (other, other_port) = Fake::start(Answer::Good).await;
    let proxy = Arc::new(Proxy::to(port).await);
    fake.answer(Answer::Disconnect(Arc::clone(&proxy)));

    client(&[proxy.port(), other_port], PATIENCE).get("key").await.expect("a response");
    assert_eq!((fake.seen(), other.seen()), ((1, 0), (1, 0)));
}

#[tokio::test]
async fn a_write_tries_the_next_endpoint_if_it_cannot_connect() {
    let (fake, port) = Fake::start(Answer::Good).await;
    let closed = [Closed::new(), Closed::new()];
    let client = client(&[closed[0].port, closed[1].port, port], PATIENCE);
    client.put(PutRequest::new("key", "value")).await.expect("the third endpoint is open");
    assert_eq!(fake.seen(), (0, 1));
}

#[tokio::test]
async fn a_connection_that_closed_between_calls_neither_repeats_nor_loses_writes() {
    let (first, first_port) = Fake::start(Answer::Good).await;
    let (second, second_port) = Fake::start(Answer::Good).await;
    let proxy = Proxy::to(first_port).await;
    let client = client(&[proxy.port(), second_port], PATIENCE);
    client.put(PutRequest::new("key", "1")).await.expect("written");
    drop(proxy); // The connection closes, and the port refuses new ones.

    // The client may notice the closed connection before or after it sends the first request.
    let mut unknown = 0;
    for _ in 0..3 {
        match client.put(PutRequest::new("key", "2")).await {
            Ok(_) => {}
            Err(ClientError::Unknown { .. }) => unknown += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(unknown <= 1, "{unknown} writes were sent on closed connections");
    assert_eq!((first.seen(), second.seen()), ((0, 1), (0, 3 - unknown)));
}

#[tokio::test]
async fn an_ambiguous_status_ends_a_write_but_not_a_read() {
    let (first, first_port) = Fake::start(unavailable()).await;
    let (second, second_port) = Fake::start(Answer::Good).await;
    let client = client(&[first_port, second_port], PATIENCE);
    client.get("key").await.expect("the second endpoint answers");
    assert_eq!((first.seen(), second.seen()), ((1, 0), (1, 0)));

    // The first endpoint would accept the write now, so a retry would be counted.
    first.answer(Answer::Good);
    second.answer(unavailable());
    let error = client.put(PutRequest::new("key", "value")).await.expect_err("ambiguous");
    assert!(matches!(&error, ClientError::Unknown { .. }), "{error}");
    assert!(error.to_string().contains("etcdserver: request timed out (Unavailable)"), "{error}");
    assert_eq!((first.seen(), second.seen()), ((1, 0), (1, 1)));
}

#[tokio::test]
async fn a_read_is_retried_until_an_endpoint_answers() {
    let (fake, port) = Fake::start(unavailable()).await;
    let reader = client(&[port], PATIENCE);
    let call = tokio::spawn(async move { reader.get("key").await });
    while fake.seen().0 < 3 {
        assert!(!call.is_finished(), "the call ended after {:?} requests", fake.seen());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    fake.answer(Answer::Good);
    call.await.expect("no panic").expect("a response");
}

#[tokio::test]
async fn a_rejection_is_returned_without_a_retry() {
    let refusal = Status::out_of_range("etcdserver: mvcc: required revision has been compacted");
    let (first, first_port) = Fake::start(Answer::Refuse(refusal)).await;
    let (second, second_port) = Fake::start(Answer::Good).await;
    let client = client(&[first_port, second_port], PATIENCE);
    for error in [
        client.get("key").await.expect_err("refused"),
        client.put(PutRequest::new("key", "value")).await.expect_err("refused"),
    ] {
        assert!(error.was_not_executed());
        let ClientError::Refused(refusal) = error else { panic!("{error}") };
        assert_eq!(refusal.code(), Code::OutOfRange);
        assert_eq!(refusal.message(), "etcdserver: mvcc: required revision has been compacted");
    }
    assert_eq!((first.seen(), second.seen()), ((1, 1), (0, 0)));
}

#[tokio::test]
async fn reads_and_writes_skip_learners() {
    let learner = Status::failed_precondition("etcdserver: rpc not supported for learner");
    let (first, first_port) = Fake::start(Answer::Refuse(learner)).await;
    let (second, second_port) = Fake::start(Answer::Good).await;
    let both = client(&[first_port, second_port], PATIENCE);
    both.put(PutRequest::new("key", "value")).await.expect("a voter accepts it");
    assert_eq!((first.seen(), second.seen()), ((0, 1), (0, 1)));

    let alone = client(&[first_port], PATIENCE).put(PutRequest::new("key", "value")).await;
    assert!(matches!(alone, Err(ClientError::Refused(_))), "{alone:?}");
}

#[tokio::test]
async fn a_server_that_does_not_answer_delays_a_call_until_its_deadline_only() {
    let silent = silent_port().await;
    let brief = Duration::from_millis(300);
    let started = Instant::now();
    let error = client(&[silent], brief).put(PutRequest::new("key", "value")).await;
    assert!(matches!(error, Err(ClientError::Unknown { .. })), "{error:?}");
    let error = client(&[silent], brief).get("key").await;
    assert!(matches!(error, Err(ClientError::Unreachable(_))), "{error:?}");
    let took = started.elapsed();
    assert!(took >= 2 * brief && took < PATIENCE / 2, "{took:?}");
}

#[tokio::test]
async fn a_server_that_does_not_answer_leaves_time_for_the_next_endpoint() {
    let (fake, port) = Fake::start(Answer::Good).await;
    let client = client(&[silent_port().await, port], Duration::from_secs(10));
    client.get("key").await.expect("the second endpoint answers in its half of the time");
    client.put(PutRequest::new("key", "value")).await.expect("the second endpoint is current");
    assert_eq!(fake.seen(), (1, 1));
}

#[tokio::test]
async fn a_call_fails_at_once_if_no_endpoint_accepts_connections() {
    let closed = [Closed::new(), Closed::new()];
    let ports = closed.each_ref().map(|closed| closed.port);
    let error = client(&ports, 10 * PATIENCE).get("key").await.expect_err("all ports are closed");
    let ClientError::Unreachable(tried) = error else { panic!("{error}") };
    assert_eq!(tried.iter().map(|(url, _)| url.clone()).collect::<Vec<_>>(), ports.map(url));
}

/// Tests and checkers need the outcome of each single read.
#[tokio::test]
async fn a_client_without_retries_does_not_repeat_reads() {
    let (fake, port) = Fake::start(unavailable()).await;
    let error =
        client(&[port], PATIENCE).without_retries().get("key").await.expect_err("ambiguous");
    assert!(matches!(error, ClientError::Unknown { .. }), "{error}");
    assert_eq!(fake.seen(), (1, 0));
}

/// Counted from the response, a lease would be trusted for too long if the response was delayed.
#[tokio::test]
async fn a_lease_renewal_counts_from_when_it_was_sent() {
    let (_fake, port) = Fake::start(Answer::Good).await;
    let closed = Closed::new();
    let client = client(&[closed.port, port], PATIENCE);
    let called_at = tokio::time::Instant::now();
    let renewal = client.keep_alive_once(7).await.expect("renewed after a delay");
    assert_eq!(renewal.ttl_s, 9);
    assert!(renewal.sent_at >= called_at, "sent before the call");
    assert!(
        renewal.sent_at.elapsed() >= RENEWAL_DELAY,
        "{:?} after a response that took {RENEWAL_DELAY:?}",
        renewal.sent_at.elapsed()
    );
}
