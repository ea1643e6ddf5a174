//! Sessions, leader elections, locks and fencing, on any store with the etcd v3 API.
//!
//! | type | purpose | fencing token | failover |
//! |---|---|---|---|
//! | [`Election`] | one leader; candidates queue | creation revision of its key | when the lease ends |
//! | [`Mutex`] | one holder; waiters queue | creation revision of its key | when the lease ends |
//! | [`LeaseElector`] | one leader, as in Kubernetes | revision of the acquisition | by polling |
//! | [`TtlLock`] | one holder, as in Redis | creation revision of its key | by polling |
//!
//! None of them can prevent two writers alone: a process may be paused at any instruction and still
//! believe that it leads when it resumes. Every acquisition therefore has a [`Token`] that is
//! larger than all before it. Check it with every write: in the store with a [`Fence`], or in
//! another resource that remembers the largest token and rejects smaller ones.
//!
//! [`Client::metrics`](crate::Client::metrics) exports the state of all four.
//!
//! ```no_run
//! use std::time::Duration;
//! use kontiki_client::concurrency::{Election, Session, SessionOptions};
//! use kontiki_client::proto::etcdserverpb::{PutRequest, TxnRequest};
//! use kontiki_client::{Client, Timeouts};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::new(vec!["127.0.0.1:2379".parse()?], Timeouts::default());
//! let session = Session::open(&client, SessionOptions::new(Duration::from_secs(5))).await?;
//! let leadership = Election::new(&session, "billing").campaign("host-1").await?;
//! let work = async {
//!     // The store executes this write only while the leadership lasts.
//!     let write = TxnRequest::default().then(PutRequest::new("billed", "42"));
//!     leadership.fence().write(&client, write).await
//! };
//! session.run(work).await??;
//! leadership.resign().await?;
//! # Ok(())
//! # }
//! ```

pub mod clock;
pub mod election;
pub mod elector;
pub mod fence;
pub(crate) mod metrics;
pub mod mutex;
pub mod observe;
mod queue;
pub mod session;
mod store;
pub mod ttl_lock;
mod validity;

pub use election::{Election, Leadership};
pub use elector::LeaseElector;
pub use fence::{Fence, FencedError, Token};
pub use mutex::Mutex;
pub use queue::AcquireError;
pub use session::{Session, SessionError, SessionLost, SessionOptions};
pub use ttl_lock::TtlLock;
