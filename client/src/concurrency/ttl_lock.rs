//! A lock with a time to live, as in Redis: a key that is created if absent, and that only its
//! owner renews or releases. The revision that created the key is the fencing token. Nothing runs in the
//! background, and `acquire` does not wait.
//!
//! **Use it** for work that should not run twice at the same time but does no harm if it does, such
//! as filling a cache. **Do not use it** as the only protection between two writers: an owner that
//! was paused for longer than the time to live believes that it holds the lock until it reads the
//! clock. Such writers must send the token to a resource that rejects smaller ones; see
//! [`fence`](crate::concurrency::fence). Unlike a lock on asynchronous replicas, this one is never
//! lost in a failover once it was acknowledged.
//!
//! **Cost.** A new lease and a transaction for each acquisition and renewal. Waiters must poll, and
//! get the lock in no particular order. If they should queue, use a
//! [`mutex`](crate::concurrency::mutex).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, TxnRequest,
};
use crate::{Client, ClientError};
use bytes::Bytes;

use crate::concurrency::clock::BootInstant;
use crate::concurrency::fence::Token;
use crate::concurrency::metrics::{Kind, Meter, Tenure};
use crate::concurrency::store::{first_keys, idempotent_txn, is_not_found};
use crate::concurrency::validity::Validity;

/// The beginning of the value of a lock that is held. A random number follows, which identifies the owner.
pub const OWNER_PREFIX: &str = "ttl-lock:";

/// A lock with a time to live.
#[derive(Clone, Debug)]
pub struct TtlLock {
    client: Client,
    key: Bytes,
    ttl_s: i64,
    meter: Meter,
}

/// A lock that was acquired. It expires by itself; dropping it changes nothing.
#[derive(Debug)]
pub struct HeldTtlLock {
    lock: TtlLock,
    /// A random value that identifies this owner.
    owner: Bytes,
    created: i64,
    token: Token,
    /// The current lease of the key.
    lease: AtomicI64,
    validity: Arc<Validity>,
    tenure: Tenure,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    lease: i64,
    sent_at: BootInstant,
    deadline: BootInstant,
}

/// The reason why a lock was not renewed.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    /// The lock has expired or was deleted. Stop: another process may hold it.
    #[error("the lock is lost: it has expired or was deleted")]
    Lost,
    /// The call failed. The lock is held until its old deadline; try again.
    #[error(transparent)]
    Store(#[from] ClientError),
}

impl TtlLock {
    /// Creates a handle to the lock `key`. `ttl` is rounded up to whole seconds.
    pub fn new(client: &Client, key: &str, ttl: Duration) -> Self {
        let ttl_s = i64::try_from(ttl.as_millis().div_ceil(1000)).unwrap_or(i64::MAX).max(1);
        let meter = client.meters.meter(Kind::TtlLock, key);
        Self { client: client.clone(), key: key.to_owned().into(), ttl_s, meter }
    }

    /// Acquires the lock if it is free; otherwise returns `None`.
    ///
    /// # Errors
    /// Same as [`Client::txn`]. If the lock was acquired without an answer, it expires by itself.
    pub async fn acquire(&self) -> Result<Option<HeldTtlLock>, ClientError> {
        let grant = self.grant().await?;
        let owner = Bytes::from(format!("{OWNER_PREFIX}{:032x}", rand::random::<u128>()));
        let put = PutRequest::new(self.key.clone(), owner.clone()).with_lease(grant.lease);
        let acquire = TxnRequest::when([Compare::create_revision(self.key.clone(), 0)])
            .then(put)
            .then(RangeRequest::key(self.key.clone()));
        let answer = match self.client.txn(acquire).await {
            Err(ClientError::Unknown { .. }) => {
                // If the key has this owner's value, the lock was acquired.
                let ours = Compare::value(self.key.clone(), owner.clone());
                let check = TxnRequest::when([ours]).then(RangeRequest::key(self.key.clone()));
                idempotent_txn(&self.client, &check).await?
            }
            outcome => outcome?,
        };
        if !answer.succeeded {
            self.revoke_in_background(grant.lease);
            return Ok(None);
        }
        let created = first_keys(answer).next().flatten().map_or(0, |kv| kv.create_revision);
        let token = Token::of_revision(created);
        let validity = Arc::new(Validity::new(grant.sent_at, grant.deadline));
        if validity.deadline().is_none() {
            return Ok(None);
        }
        let tenure = self.meter.acquired(token, b"", Arc::clone(&validity));
        let lease = grant.lease.into();
        Ok(Some(HeldTtlLock { lock: self.clone(), owner, created, token, lease, validity, tenure }))
    }

    async fn grant(&self) -> Result<Grant, ClientError> {
        let sent_at = BootInstant::now();
        let granted = self.client.lease_grant(LeaseGrantRequest { ttl: self.ttl_s, id: 0 }).await?;
        let ttl = Duration::from_secs(u64::try_from(granted.ttl).unwrap_or(0));
        // Subtract a tenth for clocks that run at different speeds.
        Ok(Grant { lease: granted.id, sent_at, deadline: sent_at + (ttl - ttl / 10) })
    }

    /// Revokes an unused lease in the background. If that fails, it expires by itself.
    fn revoke_in_background(&self, lease: i64) {
        let client = self.client.clone();
        tokio::spawn(async move { client.lease_revoke(lease).await });
    }
}

impl HeldTtlLock {
    /// Returns the fencing token: the revision of the store at this acquisition.
    pub fn token(&self) -> Token {
        self.token
    }

    /// Returns `true` until the lock expires by the local clock. Does not ask the store.
    pub fn is_valid(&self) -> bool {
        self.validity.deadline().is_some()
    }

    /// Restarts the time to live if this owner still holds the lock.
    ///
    /// # Errors
    /// Returns [`RenewError::Lost`] if it does not, and [`RenewError::Store`] if the call fails.
    pub async fn renew(&self) -> Result<(), RenewError> {
        if !self.is_valid() {
            return Err(RenewError::Lost);
        }
        let old = self.lease.load(Ordering::Relaxed);
        let new = self.lock.grant().await?;
        match self.move_to(old, new.lease).await? {
            true => self.validity.extend(new.sent_at, new.deadline),
            false => self.validity.end(),
        }
        if !self.is_valid() {
            self.lock.revoke_in_background(new.lease);
            return Err(RenewError::Lost);
        }
        self.lease.store(new.lease, Ordering::Relaxed);
        self.lock.revoke_in_background(old);
        Ok(())
    }

    /// Attaches the key to another lease. Returns `false` if this owner no longer holds the lock.
    /// The expected lease is compared, so a delayed request of an earlier renewal has no effect.
    async fn move_to(&self, mut old: i64, new: i64) -> Result<bool, ClientError> {
        loop {
            let [value, created] = self.ours();
            let put = PutRequest::new(self.lock.key.clone(), self.owner.clone()).with_lease(new);
            let renew =
                TxnRequest::when([value, created, Compare::lease(self.lock.key.clone(), old)])
                    .then(put)
                    .otherwise(RangeRequest::key(self.lock.key.clone()));
            let answer = match idempotent_txn(&self.lock.client, &renew).await {
                Err(error) if is_not_found(&error) => return Ok(false),
                outcome => outcome?,
            };
            if answer.succeeded {
                return Ok(true);
            }
            match first_keys(answer).next().flatten() {
                Some(kv) if kv.value == self.owner && kv.create_revision == self.created => {
                    if kv.lease == new {
                        return Ok(true);
                    }
                    // An earlier renewal was executed without an answer.
                    old = kv.lease;
                }
                Some(_) | None => return Ok(false),
            }
        }
    }

    /// Releases the lock. Returns `false` if this owner no longer held it.
    ///
    /// # Errors
    /// Fails if no endpoint answers or the store rejects the request. The lock then expires by
    /// itself.
    pub async fn release(&self) -> Result<bool, ClientError> {
        self.validity.end();
        self.tenure.end();
        let delete = DeleteRangeRequest::key(self.lock.key.clone());
        let release = TxnRequest::when(self.ours()).then(delete);
        // Idempotent: no other owner writes this value.
        let answer = idempotent_txn(&self.lock.client, &release).await?;
        if answer.succeeded {
            self.lock.revoke_in_background(self.lease.load(Ordering::Relaxed));
        }
        Ok(answer.succeeded)
    }

    fn ours(&self) -> [Compare; 2] {
        let key = self.lock.key.clone();
        [
            Compare::value(key.clone(), self.owner.clone()),
            Compare::create_revision(key, self.created),
        ]
    }
}
