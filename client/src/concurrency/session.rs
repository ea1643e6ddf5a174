//! Sessions: a lease that is renewed in the background, and a local deadline after which this
//! process no longer relies on it. Only a granted renewal extends the deadline.
//!
//! ```text
//!          last granted renewal was sent
//!          │◄──────────────── time to live ────────────────►│
//!  ────────┼──────────────┬───────────────────┬─────────────┼───────► the cluster may expire
//!          │   renewed every third of the TTL │◄── margin ──►│         the lease from here on
//!          └──────────────┴───────────────────┤
//!                                          deadline: the session is lost permanently
//! ```
//!
//! **Assumptions.** The cluster keeps a lease for its whole time to live after a renewal has
//! reached it. The local clock runs at most `margin / ttl` slower than the cluster's. Clocks are
//! never compared with each other.
//!
//! **Cost.** One small call every third of the time to live.

use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::concurrency::clock::BootInstant;
use crate::concurrency::store::is_not_found;
use crate::concurrency::validity::Validity;
use crate::proto::etcdserverpb::lease_client::LeaseClient;
use crate::proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use crate::{Client, ClientError, Retry};

/// Limits of the pause after a failed renewal.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_millis(500);

/// The time to live of a session, and its safety margin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionOptions {
    /// The time to live to request, in whole seconds. The cluster may grant more.
    pub ttl: Duration,
    /// The session counts as lost this long before the lease may expire. The margin leaves time for
    /// work to stop, and compensates for clocks that run at different speeds.
    pub margin: Duration,
}

/// The reason why a session cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The time to live is not a whole number of seconds.
    #[error("the session TTL {0:?} must be a whole number of seconds, at least one")]
    Ttl(Duration),
    /// The margin leaves too little time for renewals.
    #[error("the session margin {margin:?} must not exceed half of the TTL {ttl:?}")]
    Margin {
        /// The requested margin.
        margin: Duration,
        /// The requested time to live.
        ttl: Duration,
    },
    /// No lease was granted, or the outcome is unknown. An unused lease expires by itself.
    #[error(transparent)]
    Store(#[from] ClientError),
}

/// The session is lost. Its locks and leaderships may belong to other processes now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the session is lost, and others may hold its locks; stop the work and open a new session")]
pub struct SessionLost;

/// A lease that is renewed in the background. Clones share the session. When the last one is
/// dropped, renewals stop and the lease expires.
#[derive(Clone, Debug)]
pub struct Session {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    shared: Arc<Shared>,
    renewals: JoinHandle<()>,
    /// One lock per queue key: only one task of a session can be in a queue.
    permits: Mutex<HashMap<Bytes, Arc<AsyncMutex<()>>>>,
}

#[derive(Debug)]
struct Shared {
    client: Client,
    lease: i64,
    ttl: Duration,
    margin: Duration,
    validity: Arc<Validity>,
    renewed: Notify,
    lost: CancellationToken,
}

impl SessionOptions {
    /// Uses `ttl`, with a tenth of it as the margin.
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, margin: ttl / 10 }
    }

    fn check(self) -> Result<i64, SessionError> {
        let Self { ttl, margin } = self;
        match i64::try_from(ttl.as_secs()) {
            Ok(seconds @ 1..) if ttl.subsec_nanos() == 0 => {
                if margin > ttl / 2 {
                    return Err(SessionError::Margin { margin, ttl });
                }
                Ok(seconds)
            }
            Ok(_) | Err(_) => Err(SessionError::Ttl(ttl)),
        }
    }
}

impl Session {
    /// Requests a lease and starts to renew it. Elections and locks of this session use the time
    /// limits of `client`; renewals have their own.
    ///
    /// # Errors
    /// Fails if the options are invalid or no lease is granted.
    pub async fn open(client: &Client, options: SessionOptions) -> Result<Self, SessionError> {
        let ttl = options.check()?;
        // The request may be repeated: a lease whose grant gets no answer expires without keys.
        let send = |channel, request| async move {
            let sent_at = BootInstant::now();
            let granted = LeaseClient::new(channel).lease_grant(request).await?;
            Ok(granted.map(|granted| (sent_at, granted)))
        };
        let request = LeaseGrantRequest { ttl, id: 0 };
        let (sent_at, granted) = client.call(Retry::Safe, request, send).await?;
        let ttl = seconds(granted.ttl);
        let shared = Arc::new(Shared {
            client: client.clone(),
            lease: granted.id,
            ttl,
            margin: options.margin,
            validity: Arc::new(Validity::new(sent_at, deadline(sent_at, ttl, options.margin))),
            renewed: Notify::new(),
            lost: CancellationToken::new(),
        });
        let renewals = tokio::spawn(keep_alive(shared.clone(), sent_at));
        Ok(Self { inner: Arc::new(Inner { shared, renewals, permits: Mutex::default() }) })
    }

    /// Returns the lease id. Attach keys to it that must disappear with the session.
    pub fn lease(&self) -> i64 {
        self.inner.shared.lease
    }

    /// Returns the granted time to live.
    pub fn ttl(&self) -> Duration {
        self.inner.shared.ttl
    }

    /// Returns the client of this session.
    pub fn client(&self) -> &Client {
        &self.inner.shared.client
    }

    /// Returns `true` until the deadline. This method reads the clock, so it is correct immediately
    /// after a pause of the process. Once `false`, it stays `false`.
    pub fn is_alive(&self) -> bool {
        self.inner.shared.is_alive()
    }

    /// Returns the time until the deadline, if no further renewal succeeds.
    pub fn remaining(&self) -> Duration {
        self.inner.shared.deadline().map_or(Duration::ZERO, BootInstant::remaining)
    }

    /// Waits until the deadline is later than `known`, and returns it. Use this method to pass each
    /// new deadline to a watchdog outside of this process. Cancel safe.
    ///
    /// # Errors
    /// Returns [`SessionLost`] if the session is lost first.
    pub async fn deadline_after(&self, known: BootInstant) -> Result<BootInstant, SessionLost> {
        let shared = &self.inner.shared;
        loop {
            let renewed = shared.renewed.notified();
            match shared.deadline().ok_or(SessionLost)? {
                deadline if deadline > known => return Ok(deadline),
                _ => self.run(renewed).await?,
            }
        }
    }

    /// Returns a token that is cancelled when the session is lost or closed.
    pub fn lost(&self) -> CancellationToken {
        self.inner.shared.lost.clone()
    }

    /// Runs `work` while the session is alive. Checks the deadline before each poll, and drops
    /// `work` when it passes.
    ///
    /// # Errors
    /// Returns [`SessionLost`] if the deadline passes first. Parts of the work may have been done.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, SessionLost> {
        let mut work = pin!(work);
        let mut end = pin!(self.inner.shared.end());
        poll_fn(|context| {
            if end.as_mut().poll(context).is_ready() || !self.is_alive() {
                return Poll::Ready(Err(SessionLost));
            }
            work.as_mut().poll(context).map(Ok)
        })
        .await
    }

    /// Ends the session, and revokes its lease with all attached keys. Idempotent.
    ///
    /// # Errors
    /// Fails if no endpoint answers. The lease then expires by itself.
    pub async fn close(&self) -> Result<(), ClientError> {
        let shared = &self.inner.shared;
        shared.mark_lost();
        self.inner.renewals.abort();
        let request = LeaseRevokeRequest { id: shared.lease };
        // Safe to repeat, because lease ids are not reused.
        let revoked = shared.client.call(Retry::Safe, request, |channel, request| async move {
            LeaseClient::new(channel).lease_revoke(request).await
        });
        match revoked.await {
            Ok(_) => Ok(()),
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn validity(&self) -> Arc<Validity> {
        Arc::clone(&self.inner.shared.validity)
    }

    /// Marks the session as lost before its deadline, because the cluster does not know the lease.
    pub(crate) fn mark_lost(&self) {
        self.inner.shared.mark_lost();
    }

    /// Waits until no other task of this session uses the queue key `key`.
    pub(crate) async fn permit(&self, key: &Bytes) -> Result<OwnedMutexGuard<()>, SessionLost> {
        let permit = {
            let mut permits = self.inner.permits.lock();
            permits.retain(|_, permit| Arc::strong_count(permit) > 1);
            permits.entry(key.clone()).or_default().clone()
        };
        self.run(permit.lock_owned()).await
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.renewals.abort();
        self.shared.mark_lost();
    }
}

impl Shared {
    /// Returns the deadline, or `None` if it has passed.
    fn deadline(&self) -> Option<BootInstant> {
        let deadline = self.validity.deadline();
        if deadline.is_none() {
            self.lost.cancel();
        }
        deadline
    }

    fn is_alive(&self) -> bool {
        self.deadline().is_some()
    }

    fn mark_lost(&self) {
        self.validity.end();
        self.lost.cancel();
    }

    /// Waits until the session is lost.
    async fn end(&self) {
        while let Some(deadline) = self.deadline() {
            tokio::select! {
                () = self.lost.cancelled() => {}
                () = sleep(deadline.remaining()) => {}
            }
        }
    }

    /// Extends the deadline after a granted renewal. Has no effect on a lost session.
    fn extend(&self, sent_at: BootInstant, ttl: Duration) {
        self.validity.extend(sent_at, deadline(sent_at, ttl, self.margin));
        self.renewed.notify_waiters();
    }

    /// Renews the lease once, and returns when the renewal was sent. The time limit is a third of
    /// the TTL, so that several attempts fit before the deadline.
    async fn renew(&self) -> Result<BootInstant, ClientError> {
        let (started, started_at) = (BootInstant::now(), Instant::now());
        let renewed =
            self.client.with_command_timeout(self.ttl / 3).keep_alive_once(self.lease).await?;
        let sent_at = started + renewed.sent_at.duration_since(started_at);
        self.extend(sent_at, seconds(renewed.ttl_s));
        Ok(sent_at)
    }
}

/// Renews the lease until the session is lost.
async fn keep_alive(shared: Arc<Shared>, granted_at: BootInstant) {
    let period = shared.ttl / 3;
    let mut next = granted_at + period;
    loop {
        let renewal = async {
            sleep(next.remaining()).await;
            shared.renew().await
        };
        let outcome = tokio::select! {
            biased;
            () = shared.end() => return,
            outcome = renewal => outcome,
        };
        next = match outcome {
            Ok(sent_at) => sent_at + period,
            Err(error) if is_not_found(&error) => return shared.mark_lost(),
            Err(_) => BootInstant::now() + (shared.ttl / 50).clamp(RETRY_MIN, RETRY_MAX),
        };
    }
}

fn deadline(sent_at: BootInstant, ttl: Duration, margin: Duration) -> BootInstant {
    sent_at + ttl.saturating_sub(margin)
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}
