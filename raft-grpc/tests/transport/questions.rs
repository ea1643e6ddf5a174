//! Tests questions and their answers.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::Lane;
use kontiki_grpc::{Config, QuestionError};
use kontiki_harness::certificates::Issuer;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::common::certificates::{NodeIssuer, uri};
use crate::common::{Node, Serving, TIMEOUT, id, identity, listen, listen_at, pair};

/// Lets a node answer with the id of the sender and the question.
fn echo(node: &Node) {
    node.transport.answer_with(|from, question: Bytes| async move {
        [format!("{from}:").as_bytes(), &question].concat().into()
    });
}

async fn ask(node: &Node, question: impl Into<Bytes>) -> Result<Bytes, QuestionError> {
    timeout(TIMEOUT, node.transport.ask(id(2), question.into())).await.expect("an end in time")
}

/// Starts node 1, and node 2, which answers. Returns their addresses too.
async fn start(configs: [Config; 2]) -> (Node, Node, Serving, [SocketAddr; 2]) {
    let started = start_silent(configs).await;
    echo(&started.1);
    started
}

async fn start_silent([first, second]: [Config; 2]) -> (Node, Node, Serving, [SocketAddr; 2]) {
    let ((one, one_address), (two, two_address)) = (listen().await, listen().await);
    let asking = Node::start(identity(1), first, &[(2, two_address)]);
    let answering = Node::start(identity(2), second, &[(1, one_address)]);
    asking.serve(one);
    let serving = answering.serve(two);
    asking.until(2, "connection", |peer| peer.connected).await;
    (asking, answering, serving, [one_address, two_address])
}

#[tokio::test]
async fn concurrent_questions_get_their_own_answers_with_and_without_tls() {
    let issuer = Issuer::new("ours");
    let secured =
        |node| issuer.config(issuer.issue(|params| params.subject_alt_names = vec![uri(node)]));
    for configs in [[Config::default(), Config::default()], [secured(1), secured(2)]] {
        let (asking, _answering, ..) = start(configs).await;
        // The first question is larger than a connection may send before its handshake.
        let large = "x".repeat(1 << 20);
        assert!(ask(&asking, large.clone()).await == Ok(format!("1:{large}").into()));
        let mut calls = JoinSet::new();
        for number in 0..200 {
            let answer = asking.transport.ask(id(2), number.to_string().into());
            calls.spawn(async move { assert_eq!(answer.await, Ok(format!("1:{number}").into())) });
        }
        timeout(TIMEOUT, calls.join_all()).await.expect("all answers in time");
    }
}

#[tokio::test]
async fn reports_peers_that_are_unknown_or_take_no_questions() {
    let (asking, _silent) = pair(Config::default()).await;
    assert_eq!(ask(&asking, "?").await, Err(QuestionError::Unsupported));
    let unknown = asking.transport.ask(id(9), Bytes::new()).await;
    assert_eq!(unknown, Err(QuestionError::Failed("node 9 is not a peer".to_owned())));
}

#[tokio::test]
async fn a_removed_node_gets_no_answer_on_its_open_connection() {
    let (asking, answering, ..) = start(Default::default()).await;
    assert_eq!(ask(&asking, "?").await, Ok("1:?".into()));
    answering.transport.mark_removed(id(1));
    let error = ask(&asking, "?").await.expect_err("refused").to_string();
    assert!(error.contains("removed"), "{error}");
}

#[tokio::test]
async fn a_question_over_the_limit_of_the_receiver_spares_the_others_of_its_lane() {
    let small = Config { message_bytes_max: 600 << 10, ..Config::default() };
    let (asking, answering, ..) = start_silent([Config::default(), small]).await;
    let (gate, mut holds) = hold(&answering);
    let held = tokio::spawn(asking.transport.ask(id(2), "ab".into()));
    timeout(TIMEOUT, holds.recv()).await.expect("the question in time");
    let error = ask(&asking, vec![0; 1 << 20]).await.expect_err("too large").to_string();
    assert!(error.contains("too large"), "{error}");
    gate.add_permits(1);
    assert_eq!(held.await.expect("no panic"), Ok("a".into()));
}

#[tokio::test]
async fn questions_fail_while_the_peer_is_down_and_reach_its_next_process() {
    let (asking, answering, serving, [one, two]) = start(Default::default()).await;
    assert_eq!(ask(&asking, "a").await, Ok("1:a".into()));
    serving.stop().await;
    drop(answering);
    assert!(matches!(ask(&asking, "b").await, Err(QuestionError::Failed(_))));
    asking.until(2, "disconnection", |peer| !peer.control.connected).await;

    let restarted = Node::start(identity(2), Config::default(), &[(1, one)]);
    echo(&restarted);
    restarted.serve(listen_at(two).await);
    asking.until(2, "connection", |peer| peer.connected).await;
    assert_eq!(ask(&asking, "c").await, Ok("1:c".into()));
}

async fn start_holding() -> ([Node; 2], Arc<Semaphore>, mpsc::UnboundedReceiver<()>) {
    let (asking, answering) = pair(Config::default()).await;
    let (gate, holds) = hold(&answering);
    ([asking, answering], gate, holds)
}

/// Lets a node return the first byte of each question. It holds back a large one until the semaphore has a
/// permit, and reports that. It panics at an empty one.
fn hold(answering: &Node) -> (Arc<Semaphore>, mpsc::UnboundedReceiver<()>) {
    let gate = Arc::new(Semaphore::new(0));
    let (held, holds) = mpsc::unbounded_channel();
    let permits = Arc::clone(&gate);
    answering.transport.answer_with(move |_, question: Bytes| {
        assert!(!question.is_empty(), "an intended panic");
        let (permits, held) = (Arc::clone(&permits), held.clone());
        async move {
            if question.len() > 1 {
                held.send(()).expect("the test is running");
                drop(permits.acquire().await);
            }
            question.slice(..1)
        }
    });
    (gate, holds)
}

#[tokio::test]
async fn questions_beyond_64_mib_wait_without_delaying_the_other_lane() {
    let ([asking, _answering], gate, mut holds) = start_holding().await;
    let large = Bytes::from(vec![b'a'; 1 << 20]);
    let calls = (0..70).map(|_| asking.transport.ask_on_lane(id(2), Lane::Bulk, large.clone()));
    let calls = JoinSet::from_iter(calls);
    for _ in 0..64 {
        timeout(TIMEOUT, holds.recv()).await.expect("a question in time");
    }
    assert_eq!(ask(&asking, "?").await, Ok("?".into()));
    gate.add_permits(1);
    assert_eq!(timeout(TIMEOUT, calls.join_all()).await, Ok(vec![Ok("a".into()); 70]));
}

#[tokio::test]
async fn a_panic_fails_only_its_own_question() {
    let ([asking, _answering], gate, mut holds) = start_holding().await;
    let held = tokio::spawn(asking.transport.ask(id(2), "ab".into()));
    timeout(TIMEOUT, holds.recv()).await.expect("the question in time");
    assert_eq!(ask(&asking, "").await, Err(QuestionError::Failed("the answer was lost".into())));
    gate.add_permits(1);
    assert_eq!(held.await.expect("no panic"), Ok("a".into()));
}

#[tokio::test]
async fn dropping_a_question_cancels_its_answer() {
    let (asking, answering) = pair(Config::default()).await;
    let (began, mut answers) = mpsc::unbounded_channel();
    answering.transport.answer_with(move |_, _| {
        let (running, ended) = mpsc::channel::<()>(1);
        began.send(ended).expect("the test is running");
        async move {
            let _running = running;
            pending().await
        }
    });
    let mut ended = tokio::select! {
        answer = ask(&asking, "?") => panic!("no answer was given: {answer:?}"),
        ended = answers.recv() => ended.expect("the transport is running"),
    };
    assert_eq!(timeout(TIMEOUT, ended.recv()).await, Ok(None));
}
