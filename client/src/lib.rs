//! A client for the etcd v3 API. It works with the Kontiki store and with etcd itself.
//!
//! [`Client`] reads, writes and watches keys, and manages leases and members. The module
//! [`concurrency`] builds sessions, leader elections, locks and fencing on top of it. Every error
//! tells whether the request was executed.
//!
//! # Connect, put and get
//!
//! List the endpoints of all members: the client uses one of them and fails over to the next.
//!
//! ```no_run
//! use kontiki_client::proto::etcdserverpb::PutRequest;
//! use kontiki_client::{Client, Timeouts};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let endpoints = vec!["127.0.0.1:2379".parse()?, "127.0.0.1:22379".parse()?];
//!     let client = Client::new(endpoints, Timeouts::default());
//!
//!     client.put(PutRequest::new("greeting", "hello")).await?;
//!     if let Some(kv) = client.get("greeting").await? {
//!         println!("{:?} at revision {}", kv.value, kv.mod_revision);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! A transaction compares and writes in one step. This one creates a key unless it exists:
//!
//! ```no_run
//! # use kontiki_client::proto::etcdserverpb::{Compare, PutRequest, RangeRequest, TxnRequest};
//! # async fn example(client: kontiki_client::Client) -> Result<(), kontiki_client::ClientError> {
//! let txn = TxnRequest::when([Compare::create_revision("stage", 0)])
//!     .then(PutRequest::new("stage", "one"))
//!     .otherwise(RangeRequest::key("stage"));
//! println!("created: {}", client.txn(txn).await?.succeeded);
//! # Ok(())
//! # }
//! ```
//!
//! # Watch keys
//!
//! A [`Watcher`] returns every event once and in order. If its member fails, it reconnects to
//! another member. It returns an error if the events that it missed have been compacted.
//!
//! ```no_run
//! # use kontiki_client::proto::etcdserverpb::WatchCreateRequest;
//! # async fn example(client: kontiki_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let mut watcher = client.watch(WatchCreateRequest::prefix("jobs/")).await?;
//! loop {
//!     for event in watcher.next().await?.events {
//!         println!("{:?} {:?}", event.r#type(), event.kv);
//!     }
//! }
//! # }
//! ```
//!
//! # Sessions, elections, locks and fencing
//!
//! A [`Session`](concurrency::Session) is a lease that is renewed in the background. Elections and
//! locks belong to a session and end with it. A paused process may still believe that it leads, so
//! write through the [`Fence`](concurrency::Fence): the store then rejects writes of former
//! leaders.
//!
//! ```no_run
//! # use std::time::Duration;
//! use kontiki_client::concurrency::{Election, Mutex, Session, SessionOptions};
//! # use kontiki_client::proto::etcdserverpb::{PutRequest, TxnRequest};
//!
//! # async fn example(client: kontiki_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! let session = Session::open(&client, SessionOptions::new(Duration::from_secs(5))).await?;
//!
//! // Lead an election, and write only while leading.
//! let leadership = Election::new(&session, "billing").campaign("host-1").await?;
//! let write = TxnRequest::default().then(PutRequest::new("billed", "42"));
//! leadership.fence().write(&client, write).await?;
//! leadership.resign().await?;
//!
//! // Hold a lock while working, and stop the work if the session is lost.
//! let guard = Mutex::new(&session, "nightly-job").lock().await?;
//! session.run(async { /* the work */ }).await?;
//! guard.unlock().await?;
//!
//! session.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The directory `client/examples` has complete programs.
//!
//! # Was a failed write executed?
//!
//! | error of a write | executed? | next step |
//! |---|---|---|
//! | [`ClientError::Unreachable`] | no | check the endpoints, then retry |
//! | [`ClientError::Refused`] | no | correct the request |
//! | [`ClientError::Unknown`] | perhaps | read the keys, then decide whether to retry |
//!
//! The outcome is unknown when the connection breaks, when the deadline passes after the request
//! was sent, and when the server answers with a code that it also uses for requests it has already
//! proposed: Unavailable, Cancelled, DeadlineExceeded, Unknown, Internal or DataLoss. Dropping the
//! future of a write has the same effect: the write may still be executed.
//!
//! # Failover and retries
//!
//! A call ends at its deadline ([`Timeouts::command`]), however many endpoints it tries. Each address of
//! a name counts as an endpoint, up to 16. A read gives each endpoint an equal share of the remaining time,
//! and renews that share whenever a part of its response arrives.
//!
//! | event | reads ([`Retry::Safe`]) | writes ([`Retry::Never`]) |
//! |---|---|---|
//! | cannot connect | tries the next endpoint | tries the next endpoint: nothing was sent |
//! | cannot connect to any endpoint | returns `Unreachable` at once | the same |
//! | connection closed before the call was sent | retries until the deadline | the same |
//! | the server stops responding | tries the next endpoint | returns `Unknown` |
//! | outcome unknown | retries until the deadline | returns `Unknown`, never resends |
//! | rejected by the server | returns `Refused` | the same |
//!
//! When a server's machine loses power, its connections stay open, so the client has to detect the
//! failure itself. If a call has no answer after 250 ms, the client sends a health check. If another
//! 250 ms pass without any data, it closes the connection, and all calls and watches move to another
//! endpoint. The client waits longer if the network or the server is usually slow. It keeps the
//! connection if the server responds but has no leader, or if there is no other endpoint. While no
//! call is pending, pings detect a silent server within nine seconds.
//!
//! Connections are opened on first use, and closed when the last clone of the client is dropped.
//! Only the connections, the health checks and the sessions run in the background.

mod advice;
mod client;
mod codec;
pub mod concurrency;
mod dial;
mod endpoint;
mod error;
mod liveness;
mod login;
mod name;
mod options;
pub mod proto;
mod requests;
mod share;
mod url;
mod users;
mod verbs;
mod watch;

pub use client::{Client, Retry};
pub use dial::Stream;
pub use error::{ClientError, ErrorStatus};
pub use kontiki_tls as tls;
pub use liveness::TlsMismatch;
pub use login::Channel;
pub use options::{Options, Timeouts, User};
pub use requests::prefix_end;
pub use url::{ClientUrl, HttpUrl, ServerUrl, UnixUrl, UrlError};
pub use verbs::{LeaseRenewal, kv};
pub use watch::{Changes, WatchError, Watcher};
