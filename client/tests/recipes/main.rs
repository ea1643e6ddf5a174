//! Tests of `kontiki_client::concurrency` against Kontiki, and against etcd if it is installed or
//! `KONTIKI_ETCD` names it, with networks that hang and holders that fail.
//!
//! - `system`: starts a store; `each_system!` runs a test on both;
//! - `session`, `election`, `queue`, `mutex`, `elector`, `ttl_lock`, `fencing`, `metrics`: the
//!   tests.

mod election;
mod elector;
mod fencing;
mod metrics;
mod mutex;
#[path = "../node/mod.rs"]
mod node;
mod queue;
mod session;
mod system;
mod ttl_lock;

use std::time::Duration;

use kontiki_client::concurrency::{Session, SessionOptions};
use kontiki_client::{Client, ClientUrl, HttpUrl, Timeouts};
use kontiki_harness::with_deadline;

/// The time limit of a call that must succeed. Generous, for slow machines.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs each test on etcd and on Kontiki.
macro_rules! each_system {
    ($($(#[$attribute:meta])* $test:ident),+ $(,)?) => {
        mod on_etcd {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "slow"]
            async fn $test() {
                if let Some(store) = crate::system::Store::etcd().await {
                    super::$test(&store).await;
                }
            })+
        }
        mod on_kontiki {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            $(#[$attribute])*
            async fn $test() {
                super::$test(&crate::system::Store::kontiki().await).await;
            })+
        }
    };
}
pub(crate) use each_system;

fn url(port: u16) -> ClientUrl {
    ClientUrl::from(HttpUrl::new("127.0.0.1", port))
}

/// Returns a client with a time limit of one second per call, less than the TTL of any session.
fn client(ports: &[u16]) -> Client {
    let timeouts = Timeouts { dial: Duration::from_secs(1), command: Duration::from_secs(1) };
    Client::new(ports.iter().copied().map(url).collect(), timeouts)
}

/// Opens a session with the shortest TTL that both systems grant.
async fn session(client: &Client) -> Session {
    session_of(client, 2).await
}

async fn session_of(client: &Client, ttl_s: u64) -> Session {
    let options = SessionOptions::new(Duration::from_secs(ttl_s));
    with_deadline("a session", async {
        loop {
            match Session::open(client, options).await {
                Ok(session) => return session,
                Err(error) => println!("no session yet: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    })
    .await
}
