//! The queue behind elections and locks: holders take turns in the order of their keys, and a
//! waiter without a key or a session never holds.

use std::time::Duration;

use bytes::Bytes;
use kontiki_client::concurrency::{AcquireError, Election, FencedError, Mutex, Token};
use kontiki_client::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};
use kontiki_harness::{eventually, with_deadline};
use kontiki_torture::protected::Protected;
use tokio::time::{sleep, timeout};

use crate::system::Store;
use crate::{client, each_system, session, session_of};

each_system!(
    holders_take_turns_in_the_order_of_their_tokens,
    a_waiter_with_an_expired_lease_never_leads,
    a_waiter_without_a_key_never_leads,
    a_waiter_still_waits_when_the_one_before_it_leaves,
    the_next_waiter_leads_when_the_lease_of_the_holder_expires,
    a_campaign_adopts_a_key_written_without_a_response,
    a_repeated_first_write_creates_one_key,
    a_dropped_campaign_leaves_the_queue,
    tasks_of_one_session_exclude_each_other,
    keys_of_other_clients_share_the_queue,
);

/// Returns the number of keys in a queue.
async fn candidates(store: &Store, name: &str) -> usize {
    let all = RangeRequest::prefix(format!("{name}/"));
    store.client().range(all).await.map_or(0, |answer| answer.kvs.len())
}

async fn holders_take_turns_in_the_order_of_their_tokens(store: &Store) {
    const HOLDERS: usize = 8;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("work.db");
    let mut tasks = Vec::new();
    for at in 0..HOLDERS {
        let (client, path) = (store.client(), path.clone());
        tasks.push(tokio::spawn(async move {
            let session = session_of(&client, 20).await;
            let held = Mutex::new(&session, "turn").lock().await.expect("it is held");
            let mut log = Protected::open(&path).expect("a database");
            let mut write = |what| {
                log.append(held.token(), &at.to_string(), &format!("{what} {at}")).expect(what)
            };
            write("begin");
            sleep(Duration::from_millis(10)).await;
            write("end");
            held.unlock().await.expect("unlocked");
            held.token()
        }));
    }
    let mut tokens = Vec::new();
    for task in tasks {
        tokens.push(with_deadline("a turn", task).await.expect("no panic"));
    }
    let log = Protected::open(&path).expect("a database").work(1, 100).expect("read");
    assert_eq!(log.len(), 2 * HOLDERS);
    for turn in log.chunks(2) {
        assert_eq!(turn[0].writer, turn[1].writer, "two holders at the same time: {turn:?}");
        assert_eq!(turn[0].request, format!("begin {}", turn[0].writer));
    }
    assert!(log.is_sorted_by_key(|work| work.token), "not in the order of tokens");
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), HOLDERS, "each has its own token");
}

/// The waiter is disconnected until its lease has expired. Meanwhile the holder resigns.
async fn a_waiter_with_an_expired_lease_never_leads(store: &Store) {
    let holder = session_of(&store.client(), 30).await;
    let first = Election::new(&holder, "e").campaign("first").await.expect("leads");

    let proxy = store.proxy().await;
    let waiter = session(&client(&[proxy.port()])).await;
    let waiting = waiter.clone();
    let campaign =
        tokio::spawn(async move { Election::new(&waiting, "e").campaign("second").await });
    eventually("both are in the queue", async || candidates(store, "e").await == 2).await;
    proxy.hold();
    with_deadline("the waiter's session is lost", waiter.lost().cancelled()).await;
    eventually("its lease expires", async || candidates(store, "e").await == 1).await;
    first.resign().await.expect("resigned");
    proxy.open();
    let outcome = with_deadline("the wait ends", campaign).await.expect("no panic");
    assert!(matches!(outcome, Err(AcquireError::Lost(_))), "{outcome:?}");
    assert_eq!(candidates(store, "e").await, 0);
}

/// The waiter watches only the key before its own, so it must check its own key before it leads.
async fn a_waiter_without_a_key_never_leads(store: &Store) {
    let holder = session_of(&store.client(), 30).await;
    let first = Election::new(&holder, "e").campaign("first").await.expect("leads");
    let waiter = session_of(&store.client(), 30).await;
    let key = format!("e/{:x}", waiter.lease());
    let waiting = tokio::spawn(async move { Election::new(&waiter, "e").campaign("second").await });
    eventually("both are in the queue", async || candidates(store, "e").await == 2).await;
    store.client().delete(DeleteRangeRequest::key(key)).await.expect("deleted");
    first.resign().await.expect("resigned");
    let outcome = with_deadline("the wait ends", waiting).await.expect("no panic");
    assert!(matches!(outcome, Err(AcquireError::Removed)), "{outcome:?}");
}

async fn a_waiter_still_waits_when_the_one_before_it_leaves(store: &Store) {
    let [a, b, c] = [(), (), ()].map(|()| store.client());
    let (a, b, c) = (session_of(&a, 20).await, session_of(&b, 20).await, session_of(&c, 20).await);
    let first = Mutex::new(&a, "m").lock().await.expect("held");
    let middle = tokio::spawn({
        let b = b.clone();
        async move { Mutex::new(&b, "m").lock().await.map(drop) }
    });
    eventually("the second waits", async || candidates(store, "m").await == 2).await;
    let mut last = tokio::spawn(async move { Mutex::new(&c, "m").lock().await });
    eventually("the third waits", async || candidates(store, "m").await == 3).await;

    b.close().await.expect("closed");
    let lost = with_deadline("the second notices", middle).await.expect("no panic");
    assert!(matches!(lost, Err(AcquireError::Lost(_))), "{lost:?}");
    assert!(timeout(Duration::from_secs(1), &mut last).await.is_err(), "the first holds it");
    assert!(first.is_held());
    first.unlock().await.expect("unlocked");
    let last = with_deadline("its turn", last).await.expect("no panic").expect("held");
    assert!(last.token() > first.token());
}

async fn the_next_waiter_leads_when_the_lease_of_the_holder_expires(store: &Store) {
    let proxy = store.proxy().await;
    let holder = session(&client(&[proxy.port()])).await;
    let first = Election::new(&holder, "e").campaign("first").await.expect("leads");
    let next = session_of(&store.client(), 20).await;
    proxy.hold();
    let election = Election::new(&next, "e");
    let second =
        with_deadline("the next one leads", election.campaign("second")).await.expect("leads");
    assert!(!first.is_held() && first.lost().is_cancelled(), "the old holder must know first");
    assert!(second.token() > first.token() && second.is_held());
}

/// The first write is executed without a response. The campaign must adopt its key.
async fn a_campaign_adopts_a_key_written_without_a_response(store: &Store) {
    let proxy = store.proxy().await;
    let session = session_of(&client(&[proxy.port()]), 20).await;
    let key = format!("e/{:x}", session.lease());
    // The state after the first attempt.
    let put = PutRequest::new(key.clone(), "older").with_lease(session.lease());
    let written = store.client().put(put).await.expect("written");
    let created = written.header.expect("every response has a header").revision;
    proxy.cut();
    let campaign = tokio::spawn({
        let session = session.clone();
        async move { Election::new(&session, "e").campaign("newer").await }
    });
    sleep(Duration::from_millis(200)).await;
    proxy.open();
    let leadership = with_deadline("it leads", campaign).await.expect("no panic").expect("leads");
    assert_eq!(leadership.token(), Token(u64::try_from(created).expect("positive")));
    let kv = store.client().get(key).await.expect("read").expect("there");
    assert_eq!((kv.value, kv.create_revision), (Bytes::from("newer"), created));
    assert_eq!(kv.lease, session.lease());
}

/// Requests arrive but responses do not, until the client has sent the write more than once.
async fn a_repeated_first_write_creates_one_key(store: &Store) {
    let proxy = store.proxy().await;
    let session = session_of(&client(&[proxy.port()]), 30).await;
    proxy.mute();
    let campaign = tokio::spawn({
        let session = session.clone();
        async move { Election::new(&session, "e").campaign("a").await }
    });
    eventually("the write was executed", async || candidates(store, "e").await == 1).await;
    sleep(Duration::from_millis(1500)).await; // A call times out after a second and is repeated.
    assert!(!campaign.is_finished(), "it cannot know that it leads");
    let kv = store.client().get(format!("e/{:x}", session.lease())).await.expect("read");
    let created = kv.expect("there").create_revision;
    proxy.open();
    let leadership = with_deadline("it leads", campaign).await.expect("no panic").expect("leads");
    assert_eq!(leadership.token(), Token(u64::try_from(created).expect("positive")));
    leadership.confirm().await.expect("it holds the key of the first write");
    assert_eq!(candidates(store, "e").await, 1);
}

async fn a_dropped_campaign_leaves_the_queue(store: &Store) {
    let holder = session_of(&store.client(), 20).await;
    let waiter = session_of(&store.client(), 20).await;
    let first = Election::new(&holder, "e").campaign("first").await.expect("leads");
    let election = Election::new(&waiter, "e");
    let campaign = timeout(Duration::from_millis(500), election.campaign("second")).await;
    assert!(campaign.is_err(), "it waits");
    eventually("the campaign has left the queue", async || candidates(store, "e").await == 1).await;
    drop(first);
    eventually("the leadership has ended", async || candidates(store, "e").await == 0).await;
    let again = with_deadline("it leads", election.campaign("second")).await;
    again.expect("leads");
}

async fn tasks_of_one_session_exclude_each_other(store: &Store) {
    let session = session_of(&store.client(), 20).await;
    let mutex = Mutex::new(&session, "m");
    let first = mutex.lock().await.expect("held");
    let waiting = mutex.clone();
    let mut second = tokio::spawn(async move { waiting.lock().await });
    assert!(timeout(Duration::from_millis(500), &mut second).await.is_err(), "it is held");
    first.unlock().await.expect("unlocked");
    let second = with_deadline("its turn", second).await.expect("no panic").expect("held");
    assert!(second.token() > first.token() && !first.is_held() && second.is_held());
    first.unlock().await.expect("a repeated unlock has no effect");
    second.fence().write(&store.client(), TxnRequest::default()).await.expect("still held");
}

/// A key of another client, which does not end in a lease id.
async fn keys_of_other_clients_share_the_queue(store: &Store) {
    let client = store.client();
    client.put(PutRequest::new("m/other-program", "")).await.expect("written");
    let session = session_of(&client, 20).await;
    let mutex = Mutex::new(&session, "m");
    assert!(mutex.try_lock().await.expect("answered").is_none(), "the other client holds it");
    let waiting = mutex.clone();
    let mut lock = tokio::spawn(async move { waiting.lock().await });
    assert!(timeout(Duration::from_millis(500), &mut lock).await.is_err(), "it waits");
    client.delete(DeleteRangeRequest::key("m/other-program")).await.expect("deleted");
    let held = with_deadline("its turn", lock).await.expect("no panic").expect("held");

    // A stale token prevents the write even if the conditions of the transaction hold.
    let fence = kontiki_client::concurrency::Fence::new("m/other-program", Token(1));
    let txn = TxnRequest::when([Compare::create_revision("x", 0)]).then(PutRequest::new("x", "1"));
    let stale = fence.write(&client, txn.clone()).await.expect_err("stale");
    assert!(matches!(stale, FencedError::Stale(Token(1))), "{stale}");
    assert!(held.fence().write(&client, txn.clone()).await.expect("written").succeeded);
    let again = held.fence().write(&client, txn).await.expect("answered");
    assert!(!again.succeeded, "its own condition does not hold");
}
