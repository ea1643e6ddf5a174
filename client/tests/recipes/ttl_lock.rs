//! The lock with a time to live.

use std::time::Duration;

use kontiki_client::concurrency::TtlLock;
use kontiki_client::concurrency::ttl_lock::{HeldTtlLock, RenewError};
use kontiki_client::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use kontiki_harness::with_deadline;
use tokio::time::sleep;

use crate::system::Store;
use crate::{client, each_system};

each_system!(
    one_owner_at_a_time_and_each_gets_a_larger_token,
    only_the_owner_can_renew_or_release,
    an_unrenewed_lock_expires,
    the_lock_is_available_after_a_lost_response,
);

const TTL: Duration = Duration::from_secs(2);

async fn acquire(lock: &TtlLock) -> HeldTtlLock {
    with_deadline("the lock", async {
        loop {
            match lock.acquire().await {
                Ok(Some(held)) => return held,
                Ok(None) => sleep(Duration::from_millis(50)).await,
                Err(error) => println!("not yet: {error}"),
            }
        }
    })
    .await
}

async fn one_owner_at_a_time_and_each_gets_a_larger_token(store: &Store) {
    let (one, other) = (
        TtlLock::new(&store.client(), "lock", TTL * 10),
        TtlLock::new(&store.client(), "lock", TTL * 10),
    );
    let mut last = 0;
    for lock in [&one, &other, &other, &one] {
        let held = lock.acquire().await.expect("answered").expect("the lock is free");
        assert!(held.is_valid());
        let key =
            store.client().range(RangeRequest::key("lock")).await.expect("read").kvs.remove(0);
        assert_eq!(held.token().0, key.create_revision.cast_unsigned());
        assert!(held.token().0 > last, "each acquisition has a larger token");
        last = held.token().0;
        assert!(one.acquire().await.expect("answered").is_none(), "the lock is taken");
        assert!(held.release().await.expect("answered"), "the owner can release it");
        assert!(!held.is_valid());
        assert!(!held.release().await.expect("answered"), "it was already released");
    }
}

async fn only_the_owner_can_renew_or_release(store: &Store) {
    // Renew it for longer than its TTL, each time long before it expires.
    let lock = TtlLock::new(&store.client(), "lock", 3 * TTL);
    let held = acquire(&lock).await;
    for _ in 0..4 {
        sleep(TTL).await;
        held.renew().await.expect("renewed");
    }
    assert!(held.is_valid() && lock.acquire().await.expect("answered").is_none());

    // The lock is deleted and acquired by another owner.
    let client = store.client();
    client.delete(DeleteRangeRequest::key("lock")).await.expect("deleted");
    let other = acquire(&lock).await;
    let lost = held.renew().await.expect_err("another owner holds it");
    assert!(matches!(lost, RenewError::Lost), "{lost}");
    assert!(!held.is_valid());
    assert!(!held.release().await.expect("answered"), "it must not release another owner's lock");
    assert!(other.is_valid() && other.token() > held.token());
    other.renew().await.expect("the new owner still holds it");
}

async fn an_unrenewed_lock_expires(store: &Store) {
    let lock = TtlLock::new(&store.client(), "lock", TTL);
    let old = acquire(&lock).await;
    let new = acquire(&lock).await;
    assert!(!old.is_valid(), "the old owner must know before another one acquires it");
    let lost = old.renew().await.expect_err("the lock has expired");
    assert!(matches!(lost, RenewError::Lost), "{lost}");
    assert!(new.token() > old.token());
}

async fn the_lock_is_available_after_a_lost_response(store: &Store) {
    let proxy = store.proxy().await;
    let lock = TtlLock::new(&client(&[proxy.port()]), "lock", 3 * TTL);
    proxy.hold();
    let acquired = lock.acquire().await;
    assert!(acquired.is_err(), "the store cannot answer: {acquired:?}");
    proxy.open();
    // Whether or not the first attempt was executed, the lock becomes available.
    let held = acquire(&lock).await;
    assert!(held.is_valid());
    store.client().put(PutRequest::new("done", "")).await.expect("written");
}
