//! Sessions: renewal, deadlines and loss.

use std::time::Duration;

use kontiki_client::concurrency::clock::BootInstant;
use kontiki_client::concurrency::{Session, SessionError, SessionLost, SessionOptions};
use kontiki_client::proto::etcdserverpb::{LeaseTimeToLiveRequest, PutRequest};
use kontiki_harness::{eventually, with_deadline};
use tokio::time::{Instant, sleep};

use crate::system::Store;
use crate::{PATIENCE, client, each_system, session, session_of};

each_system!(
    #[ignore = "slow"]
    a_session_lives_until_it_is_closed,
    a_session_is_lost_at_its_deadline_while_calls_hang,
    #[ignore = "slow"]
    renewals_fail_over_when_an_endpoint_hangs,
    #[ignore = "slow"]
    a_failed_renewal_is_retried,
    a_session_opens_when_the_first_endpoint_hangs,
    reads_do_not_extend_a_session,
    a_late_renewal_counts_from_when_it_was_sent,
    a_revoked_lease_ends_the_session,
    #[ignore = "slow"]
    a_dropped_session_is_not_renewed,
    rejects_invalid_options,
);

/// The TTL, in seconds, of a session that must not expire: a busy machine may renew it seconds
/// late.
const LASTING_S: u64 = 6;

async fn lease_lives(store: &Store, lease: i64) -> bool {
    let request = LeaseTimeToLiveRequest { id: lease, keys: false };
    store.client().lease_time_to_live(request).await.is_ok_and(|answer| answer.ttl > 0)
}

async fn a_session_lives_until_it_is_closed(store: &Store) {
    let client = store.client();
    let session = session_of(&client, LASTING_S).await;
    let key = PutRequest::new("k", "v").with_lease(session.lease());
    client.put(key).await.expect("written");
    sleep(session.ttl() * 3).await;
    assert!(session.is_alive(), "renewals must keep it alive");
    assert!(client.get("k").await.expect("read").is_some(), "its keys must remain");

    session.close().await.expect("closed");
    assert!(!session.is_alive() && session.lost().is_cancelled());
    assert_eq!(session.remaining(), Duration::ZERO);
    assert!(client.get("k").await.expect("read").is_none(), "its keys must be deleted");
    session.close().await.expect("a repeated close succeeds");
    assert_eq!(session.run(async {}).await, Err(SessionLost));
}

/// Both the renewal and the work of the session hang. Both must end at the deadline.
async fn a_session_is_lost_at_its_deadline_while_calls_hang(store: &Store) {
    let proxy = store.proxy().await;
    let own = client(&[proxy.port()]).with_command_timeout(Duration::from_secs(600));
    let session = session(&own).await;
    sleep(session.ttl() / 2).await;
    proxy.hold();
    let held_at = BootInstant::now();
    let (lost, work) = (session.lost(), session.clone());
    let work = tokio::spawn(async move { work.run(own.get("k")).await.map(drop) });
    with_deadline("the session is lost", lost.cancelled()).await;
    let lived = BootInstant::now().since(held_at);
    // The last renewal was sent before the proxy held back data, and the margin is a tenth of the
    // TTL. The call would take ten minutes. The timer may be late.
    assert!(lived <= session.ttl() * 9 / 10 + PATIENCE / 2, "lived on for {lived:?}");
    assert!(!session.is_alive());
    let ended = with_deadline("the work ends", work).await;
    assert_eq!(ended.expect("no panic"), Err(SessionLost));

    // A late renewal does not revive the session.
    proxy.open();
    sleep(Duration::from_millis(500)).await;
    assert!(!session.is_alive());
    let lease = session.lease();
    eventually("the lease expires", async || !lease_lives(store, lease).await).await;
}

async fn renewals_fail_over_when_an_endpoint_hangs(store: &Store) {
    let (silent, good) = (store.proxy().await, store.proxy().await);
    let session = session_of(&client(&[silent.port(), good.port()]), LASTING_S).await;
    silent.hold();
    sleep(session.ttl() * 3).await;
    assert!(session.is_alive(), "the other endpoint renews it in time");
}

/// The connection is cut for longer than one renewal may take, but a retry fits before the
/// deadline.
async fn a_failed_renewal_is_retried(store: &Store) {
    let proxy = store.proxy().await;
    let session = session_of(&client(&[proxy.port()]), 24).await;
    proxy.cut();
    sleep(Duration::from_millis(16_500)).await; // The renewal of second 8 times out at second 16.
    proxy.open();
    sleep(Duration::from_secs(6)).await; // Without a retry, the session is lost at second 22.
    assert!(session.is_alive(), "the renewal was not retried");
}

/// Renewals hang, but reads show that the lease still exists. This must not extend the session.
async fn reads_do_not_extend_a_session(store: &Store) {
    let proxy = store.proxy().await;
    let session = session(&client(&[proxy.port()])).await;
    proxy.hold();
    let began = Instant::now();
    while session.is_alive() {
        lease_lives(store, session.lease()).await;
        assert!(began.elapsed() < PATIENCE / 2, "reads extend the session");
        sleep(Duration::from_millis(20)).await;
    }
}

/// The response to a renewal arrives more than a second late.
async fn a_late_renewal_counts_from_when_it_was_sent(store: &Store) {
    let (late, proxy) = (Duration::from_millis(1500), store.proxy().await);
    let session = session_of(&client(&[proxy.port()]), 12).await;
    let first = session.remaining();
    let (ttl, margin) = (session.ttl(), session.ttl() / 10);
    proxy.mute(); // The renewal is sent after a third of the time to live.
    sleep(ttl / 3 + late).await;
    proxy.open();
    eventually("it is renewed", async || session.remaining() > first.saturating_sub(ttl / 3)).await;
    let remaining = session.remaining();
    assert!(
        remaining <= ttl - margin - late / 2,
        "{remaining:?} remain: counted from the response"
    );
}

async fn a_session_opens_when_the_first_endpoint_hangs(store: &Store) {
    let (first, second) = (store.proxy().await, store.proxy().await);
    let client = client(&[first.port(), second.port()]).with_command_timeout(PATIENCE);
    client.get("k").await.expect("connected to the first");
    first.hold();
    let options = SessionOptions::new(Duration::from_secs(600));
    let session = Session::open(&client, options).await.expect("granted by the second");
    assert!(lease_lives(store, session.lease()).await);
}

async fn a_revoked_lease_ends_the_session(store: &Store) {
    let session = session_of(&store.client(), 30).await;
    store.client().lease_revoke(session.lease()).await.expect("revoked");
    with_deadline("a renewal finds no lease", session.lost().cancelled()).await;
    assert!(!session.is_alive());
}

async fn a_dropped_session_is_not_renewed(store: &Store) {
    let first = session_of(&store.client(), LASTING_S).await;
    let (lease, lost, second) = (first.lease(), first.lost(), first.clone());
    drop(first);
    sleep(second.ttl() * 2).await;
    assert!(second.is_alive(), "a clone must keep it alive");
    drop(second);
    assert!(lost.is_cancelled());
    eventually("the lease expires", async || !lease_lives(store, lease).await).await;
}

async fn rejects_invalid_options(store: &Store) {
    let client = store.client();
    let open = async |ttl, margin| Session::open(&client, SessionOptions { ttl, margin }).await;
    let (second, half) = (Duration::from_secs(1), Duration::from_millis(1500));
    let refused = open(half, Duration::ZERO).await.expect_err("not whole seconds");
    assert!(matches!(refused, SessionError::Ttl(_)), "{refused}");
    let refused = open(Duration::ZERO, Duration::ZERO).await.expect_err("zero");
    assert!(matches!(refused, SessionError::Ttl(_)), "{refused}");
    let refused = open(second * 2, half).await.expect_err("margin too large");
    assert!(matches!(refused, SessionError::Margin { .. }), "{refused}");
}

/// After a pause of the process, the session must be lost before any timer has fired.
#[tokio::test(flavor = "current_thread")]
async fn a_session_is_lost_after_a_pause_before_any_timer_fires() {
    let store = Store::kontiki().await;
    let proxy = store.proxy().await;
    let session = session(&client(&[proxy.port()])).await;
    let mut steps = 0;
    let work = async {
        loop {
            steps += 1;
            // Blocks the only thread, so that no timer can fire.
            std::thread::sleep(session.ttl());
            assert!(!session.is_alive(), "the deadline has passed");
            tokio::task::yield_now().await;
        }
    };
    assert_eq!(session.run(work).await, Err::<(), _>(SessionLost));
    assert_eq!(steps, 1, "the work continued after the deadline");
}
