//! Tests the limits on the memory that callers can take.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_all;
use kontiki_core::{Change, Index, Membership};
use kontiki_grpc::internal::calls::{CallError, CallerTransport};
use kontiki_grpc::{CallerLimits, Config};
use tokio::sync::Barrier;
use tokio::time::{sleep, timeout};

use crate::common::{Node, TIMEOUT, id, identity, listen};

/// Starts a node that holds its answers back until `together` calls are in flight, and two callers.
/// A request that begins with 1 counts as 4,096 calls.
async fn start(together: usize, answer: Bytes) -> (Node, [CallerTransport; 2]) {
    let config = || Config::for_timing(TIMEOUT / 10, TIMEOUT);
    let (listener, address) = listen().await;
    let address = address.to_string();
    let node = Node::start(identity(1), config(), &[]);
    let members = Membership::founded([(id(1), address.as_str())]).expect("a voter");
    let disk = Change::SetIncarnation(id(1), identity(1).incarnation);
    let members = members.changed(&[disk], |_| true).expect("recorded");
    node.transport.publish_membership(Index(1), Arc::new(members));
    let barrier = Arc::new(Barrier::new(together));
    let mut limits = CallerLimits::default();
    limits.calls = 1 << 20;
    node.transport.serve_callers(
        limits,
        |request| if request.first() == Some(&1) { 4096 } else { 1 },
        Arc::new(move |_| {
            let barrier = Arc::clone(&barrier);
            let answer = answer.clone();
            Box::pin(async move {
                barrier.wait().await;
                answer
            })
        }),
    );
    node.serve(listener);
    let callers = [(); 2].map(|()| CallerTransport::start(&address, config()).expect("valid"));
    let opening = async {
        while !callers.iter().all(|it| it.is_reachable(id(1))) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, opening).await.expect("the streams open");
    (node, callers)
}

#[tokio::test]
async fn all_callers_together_have_64_mib_in_flight() {
    let mebibyte = Bytes::from(vec![0; 1 << 20]);
    let batch = Bytes::from_static(&[1]);
    for (request, count, first_end) in [
        (&mebibyte, 64, Ok(Bytes::new())),
        (&mebibyte, 65, Err(CallError::Busy)),
        (&batch, 16, Ok(Bytes::new())),
        (&batch, 17, Err(CallError::Busy)),
    ] {
        let (_node, callers) = start(count, Bytes::new()).await;
        let calls = callers.iter().cycle().take(count);
        let calls = calls.map(|it| Box::pin(it.call(id(1), request.clone())));
        assert_eq!(select_all(calls).await.0, first_end);
    }
}

/// On one thread, both answers are ready before the connection takes the first.
#[tokio::test]
async fn a_stream_keeps_64_mib_of_unread_answers() {
    for (len, expected) in [(32 << 20, 2), ((32 << 20) + 1, 1)] {
        let (_node, [caller, _]) = start(2, vec![0; len].into()).await;
        let call = async || caller.call(id(1), "a".into()).await.map(|it| it.len());
        for _ in 0..2 {
            let ends = <[_; 2]>::from(tokio::join!(call(), call()));
            assert_eq!(ends.iter().filter(|it| **it == Ok(len)).count(), expected, "{ends:?}");
        }
    }
}
