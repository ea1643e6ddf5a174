//! The queue behind elections and locks. Each waiter creates a key under a common prefix, and the
//! oldest key is the holder. A waiter never trusts a watch event alone: it holds only after one
//! transaction has found its own key, unchanged and with its lease, and no older one.
//!
//! ```text
//!  name/3f01  created at 12   holds, with token 12
//!  name/3f07  created at 15   watches name/3f01
//!  name/3f02  created at 21   watches name/3f07     each deletion wakes one waiter, not all
//! ```
//!
//! The key ends in the lease id. A first write with an unknown outcome is therefore safe to repeat:
//! it finds the key that it created. Names and order are those of etcd's clients,
//! which can share the queue.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::ClientError;
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, WatchCreateRequest,
};
use crate::proto::mvccpb::event::EventType;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};

use crate::concurrency::fence::{Fence, Token};
use crate::concurrency::metrics::{Kind, Tenure};
use crate::concurrency::session::{Session, SessionLost};
use crate::concurrency::store::{first_keys, revision, txn_until_answered};

/// Pause between the end of a watch and the next check.
const PAUSE: Duration = Duration::from_millis(50);

/// The reason why nothing was acquired, or why it is no longer held.
#[derive(Debug, thiserror::Error)]
pub enum AcquireError {
    /// The session was lost. Open a new one.
    #[error(transparent)]
    Lost(#[from] SessionLost),
    /// Another client deleted the key of this waiter or holder. Campaign or lock again if that was
    /// not intended.
    #[error(
        "another client deleted the key of this session, so it has lost its place in the queue; \
         campaign or lock again"
    )]
    Removed,
    /// The store rejected a request.
    #[error(transparent)]
    Refused(ClientError),
}

/// A key in the queue. Dropping it deletes the key in the background.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    session: Session,
    prefix: Bytes,
    fence: Fence,
    /// Set before the key is deleted.
    is_leaving: AtomicBool,
    /// Excludes other tasks of this session. Released when the key is deleted.
    permit: Mutex<Option<OwnedMutexGuard<()>>>,
    /// Set once the key is the oldest.
    tenure: Option<Tenure>,
}

/// Returns the common prefix of all keys in a queue.
pub(crate) fn prefix(name: &str) -> Bytes {
    format!("{name}/").into()
}

/// Returns a request for the oldest key of a queue.
pub(crate) fn first(prefix: &Bytes) -> RangeRequest {
    sorted(RangeRequest::prefix(prefix.clone()), SortOrder::Ascend)
}

fn sorted(range: RangeRequest, order: SortOrder) -> RangeRequest {
    let (sort_order, sort_target) = (order.into(), SortTarget::Create.into());
    RangeRequest { sort_order, sort_target, limit: 1, ..range }
}

impl QueueEntry {
    /// Joins the queue, and waits until its key is the oldest.
    pub(crate) async fn acquire(
        session: &Session,
        kind: Kind,
        name: &str,
        value: Bytes,
    ) -> Result<Self, AcquireError> {
        let meter = session.client().meters.meter(kind, name);
        let mut entry = Self::reserve(session, name).await?;
        let no_key = Compare::create_revision(entry.key().clone(), 0);
        entry.join(TxnRequest::when([no_key]), value.clone()).await?;
        entry.wait_until_first().await?;
        entry.tenure = Some(meter.acquired(entry.fence.token(), &value, session.validity()));
        Ok(entry)
    }

    /// Joins the queue of a lock only if it is empty. Returns `None` if it is not.
    pub(crate) async fn try_acquire(
        session: &Session,
        name: &str,
    ) -> Result<Option<Self>, AcquireError> {
        let meter = session.client().meters.meter(Kind::Mutex, name);
        let mut entry = Self::reserve(session, name).await?;
        let RangeRequest { key, range_end, .. } = RangeRequest::prefix(entry.prefix.clone());
        let is_empty = Compare { range_end, ..Compare::create_revision(key, 0) };
        if !entry.join(TxnRequest::when([is_empty]), Bytes::new()).await? {
            entry.release_permit();
            return Ok(None);
        }
        // A key that an earlier attempt of this session left behind may have older ones before it.
        if entry.predecessor().await?.is_some() {
            entry.leave().await?;
            return Ok(None);
        }
        entry.tenure = Some(meter.acquired(entry.fence.token(), b"", session.validity()));
        Ok(Some(entry))
    }

    /// Reserves the key of this session without creating it. From here on, dropping the entry
    /// deletes the key.
    async fn reserve(session: &Session, name: &str) -> Result<Self, AcquireError> {
        let prefix = prefix(name);
        let key: Bytes = format!("{name}/{:x}", session.lease()).into();
        let permit = session.permit(&key).await?;
        Ok(Self {
            session: session.clone(),
            prefix,
            fence: Fence::new(key, Token(0)),
            is_leaving: AtomicBool::new(false),
            permit: Mutex::new(Some(permit)),
            tenure: None,
        })
    }

    pub(crate) fn fence(&self) -> &Fence {
        &self.fence
    }

    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    pub(crate) fn tenure(&self) -> Option<&Tenure> {
        self.tenure.as_ref()
    }

    pub(crate) fn is_held(&self) -> bool {
        self.session.is_alive() && !self.is_leaving.load(Ordering::Acquire)
    }

    fn key(&self) -> &Bytes {
        self.fence.key()
    }

    fn permit(&self) -> MutexGuard<'_, Option<OwnedMutexGuard<()>>> {
        self.permit.lock()
    }

    /// Creates the key if `condition` holds; otherwise adopts a key that this session created
    /// earlier. Returns `false` if there is neither.
    async fn join(&mut self, condition: TxnRequest, value: Bytes) -> Result<bool, AcquireError> {
        let put = PutRequest::new(self.key().clone(), value.clone());
        let put = put.with_lease(self.session.lease());
        let join = condition.then(put.clone()).otherwise(RangeRequest::key(self.key().clone()));
        loop {
            let answer = txn_until_answered(&self.session, &join).await?;
            if answer.succeeded {
                self.fence = Fence::new(self.key().clone(), Token::of_revision(revision(&answer)));
                return Ok(true);
            }
            let Some(kv) = first_keys(answer).next().flatten() else { return Ok(false) };
            self.fence = Fence::new(self.key().clone(), Token::of_revision(kv.create_revision));
            if kv.value == value {
                return Ok(true);
            }
            let overwrite = TxnRequest::when([self.fence.compare()]).then(put.clone());
            if txn_until_answered(&self.session, &overwrite).await?.succeeded {
                return Ok(true);
            }
        }
    }

    async fn wait_until_first(&self) -> Result<(), AcquireError> {
        while let Some((key, seen)) = self.predecessor().await? {
            // Check again after a while, in case the watch has failed silently.
            let deleted = timeout(self.session.ttl(), self.wait_until_deleted(key, seen + 1));
            let _ = self.session.run(deleted).await?;
        }
        Ok(())
    }

    /// Returns the next older key and the revision of the check, or `None` if this key is the
    /// oldest. The same transaction verifies that the own key and its lease still exist.
    ///
    /// # Errors
    /// Fails if they do not exist, or if the session is lost before the answer arrives.
    pub(crate) async fn predecessor(&self) -> Result<Option<(Bytes, i64)>, AcquireError> {
        let range = sorted(RangeRequest::prefix(self.prefix.clone()), SortOrder::Descend);
        let before = RangeRequest {
            max_create_revision: self.fence.token().as_revision().saturating_sub(1).max(1),
            keys_only: true,
            ..range
        };
        let has_lease = Compare::lease(self.key().clone(), self.session.lease());
        let check = TxnRequest::when([self.fence.compare(), has_lease]).then(before);
        let answer = txn_until_answered(&self.session, &check).await?;
        if !self.session.is_alive() {
            return Err(SessionLost.into());
        }
        if !answer.succeeded {
            self.tenure().inspect(|tenure| tenure.end());
            return Err(AcquireError::Removed);
        }
        let revision = revision(&answer);
        Ok(first_keys(answer).next().flatten().map(|kv| (kv.key, revision)))
    }

    /// Waits until `key` is deleted or the watch ends.
    async fn wait_until_deleted(&self, key: Bytes, from: i64) {
        let filters = vec![FilterType::Noput.into()];
        let request = WatchCreateRequest { filters, ..WatchCreateRequest::key(key) };
        if let Ok(mut watcher) = self.session.client().watch(request.from_revision(from)).await {
            while let Ok(changes) = watcher.next().await {
                if changes.events.iter().any(|event| event.r#type() == EventType::Delete) {
                    return;
                }
            }
        }
        sleep(PAUSE).await;
    }

    /// Deletes the key, unless it was deleted and created again since. Idempotent.
    pub(crate) async fn leave(&self) -> Result<(), AcquireError> {
        if self.permit().is_none() {
            return Ok(());
        }
        self.is_leaving.store(true, Ordering::Release);
        self.tenure().inspect(|tenure| tenure.end());
        delete_entry(&self.session, &self.fence).await?;
        self.release_permit();
        Ok(())
    }

    /// Lets other tasks of this session join the queue.
    fn release_permit(&self) {
        self.permit().take();
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        let permit = self.permit().take();
        if let (Some(permit), true, Ok(runtime)) =
            (permit, self.session.is_alive(), Handle::try_current())
        {
            let (session, fence) = (self.session.clone(), self.fence.clone());
            runtime.spawn(async move {
                // If this fails, the session is lost and the key ends with it.
                let _ = delete_entry(&session, &fence).await;
                drop(permit);
            });
        }
    }
}

async fn delete_entry(session: &Session, fence: &Fence) -> Result<(), AcquireError> {
    let key = fence.key().clone();
    let ours = match fence.token() {
        // Dropped before the first write was answered: delete any key of this session.
        Token(0) => Compare::lease(key.clone(), session.lease()),
        Token(_) => fence.compare(),
    };
    let txn = TxnRequest::when([ours]).then(DeleteRangeRequest::key(key));
    txn_until_answered(session, &txn).await.map(drop)
}
