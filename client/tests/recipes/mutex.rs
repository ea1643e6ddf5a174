//! Locks. The module `queue` has further tests.

use kontiki_client::concurrency::Mutex;
use kontiki_client::proto::etcdserverpb::RangeRequest;
use kontiki_harness::with_deadline;

use crate::system::Store;
use crate::{each_system, session_of};

each_system!(try_lock_does_not_join_the_queue, the_lock_is_released_with_the_session);

async fn try_lock_does_not_join_the_queue(store: &Store) {
    let (a, b) = (session_of(&store.client(), 20).await, session_of(&store.client(), 20).await);
    let (one, other) = (Mutex::new(&a, "m"), Mutex::new(&b, "m"));
    let held = one.try_lock().await.expect("answered").expect("the lock is free");
    let revision = async || {
        let answer = store.client().range(RangeRequest::prefix("m/")).await.expect("read");
        answer.header.expect("every response has a header").revision
    };
    let before = revision().await;
    assert!(other.try_lock().await.expect("answered").is_none());
    assert_eq!(revision().await, before, "it must not join the queue");
    held.unlock().await.expect("unlocked");
    held.unlock().await.expect("a repeated unlock succeeds");
    let next = other.try_lock().await.expect("answered").expect("the lock is free");
    assert!(next.token() > held.token() && next.is_held());
}

async fn the_lock_is_released_with_the_session(store: &Store) {
    let (a, b) = (session_of(&store.client(), 20).await, session_of(&store.client(), 20).await);
    let held = Mutex::new(&a, "m").lock().await.expect("held");
    let next = Mutex::new(&b, "m");
    let (closed, next) = tokio::join!(a.close(), with_deadline("its turn", next.lock()));
    closed.expect("closed");
    assert!(!held.is_held() && held.lost().is_cancelled());
    assert!(next.expect("held").token() > held.token());
}
