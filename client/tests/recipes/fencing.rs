//! Fencing: a holder was paused for longer than the TTL of its lease, and then writes.

use kontiki_client::concurrency::{Election, FencedError};
use kontiki_client::proto::etcdserverpb::{PutRequest, TxnRequest};
use kontiki_harness::with_deadline;
use kontiki_torture::protected::{Appended, Protected, ProtectedError};

use crate::system::Store;
use crate::{client, each_system, session_of};

each_system!(stale_writes_are_rejected);

/// The first leader is disconnected, the second one leads and writes. Then the first one reconnects
/// and writes with its old token, to the store and to the database.
async fn stale_writes_are_rejected(store: &Store) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("work.db");
    let balance = |value: &'static str| TxnRequest::default().then(PutRequest::new("b", value));
    let proxy = store.proxy().await;
    let own = client(&[proxy.port()]);
    let one = session_of(&own, 6).await;
    let first = Election::new(&one, "e").campaign("first").await.expect("leads");
    first.fence().write(&store.client(), balance("1")).await.expect("written");
    let mut database = Protected::open(&path).expect("a database");
    assert_eq!(database.append(first.token(), "first", "1").expect("written"), Appended::Now(1));

    proxy.hold();
    let (other, two) = (store.client(), session_of(&store.client(), 20).await);
    let second = Election::new(&two, "e");
    let second = with_deadline("another leads", second.campaign("second")).await.expect("leads");
    assert!(second.token() > first.token());
    second.fence().write(&other, balance("2")).await.expect("written");
    let mut elsewhere = Protected::open(&path).expect("a database");
    assert_eq!(elsewhere.append(second.token(), "second", "2").expect("written"), Appended::Now(2));

    proxy.open();
    let stale = with_deadline("an answer", async {
        loop {
            match first.fence().write(&own, balance("3")).await {
                Err(FencedError::Store(error)) => println!("not yet: {error}"),
                answer => return answer.expect_err("the token is stale"),
            }
        }
    })
    .await;
    assert!(matches!(stale, FencedError::Stale(token) if token == first.token()), "{stale}");
    let kv = other.get("b").await.expect("read").expect("there");
    assert_eq!(&kv.value[..], b"2", "the stale write was executed");
    let stale = database.append(first.token(), "first", "3").expect_err("stale");
    assert!(
        matches!(stale, ProtectedError::Stale { token, fence }
            if token == first.token() && fence == second.token()),
        "{stale}"
    );
    assert_eq!(database.work(1, 10).expect("read").len(), 2);
}
