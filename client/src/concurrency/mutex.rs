//! A distributed lock. Waiters get it in the order in which they joined.
//!
//! The guarantees, assumptions and costs are those of an
//! [`election`](crate::concurrency::election): at most one process with a live session holds the
//! lock, and tokens grow. Use the token to protect writes: a paused holder may not know that it has
//! lost the lock.

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use crate::concurrency::fence::{Fence, Token};
use crate::concurrency::metrics::Kind;
use crate::concurrency::queue::{AcquireError, QueueEntry};
use crate::concurrency::session::Session;

/// A lock with a name. All sessions that use the same name share it.
#[derive(Clone, Debug)]
pub struct Mutex {
    session: Session,
    name: String,
}

/// A lock that was acquired. Dropping it unlocks in the background.
#[derive(Debug)]
pub struct MutexGuard {
    entry: QueueEntry,
}

impl Mutex {
    /// Creates a handle to the lock `name`. A lock held through it ends with the session.
    pub fn new(session: &Session, name: impl Into<String>) -> Self {
        Self { session: session.clone(), name: name.into() }
    }

    /// Waits until this session holds the lock. Tasks that share a session also exclude each other.
    /// Dropping the future leaves the queue in the background.
    ///
    /// # Errors
    /// Fails if the session is lost, another client deletes the key, or the store rejects a
    /// request.
    pub async fn lock(&self) -> Result<MutexGuard, AcquireError> {
        let entry =
            QueueEntry::acquire(&self.session, Kind::Mutex, &self.name, Bytes::new()).await?;
        Ok(MutexGuard { entry })
    }

    /// Acquires the lock if it is free and has no waiters; otherwise returns `None`. If another
    /// task of this session uses the lock, the method waits for that task.
    ///
    /// # Errors
    /// Fails if the session is lost, another client deletes the key, or the store rejects a
    /// request.
    pub async fn try_lock(&self) -> Result<Option<MutexGuard>, AcquireError> {
        let entry = QueueEntry::try_acquire(&self.session, &self.name).await?;
        Ok(entry.map(|entry| MutexGuard { entry }))
    }
}

impl MutexGuard {
    /// Returns the fencing token. It is larger than the tokens of all earlier holders.
    pub fn token(&self) -> Token {
        self.entry.fence().token()
    }

    /// Returns the fence for this holder's writes to the store.
    pub fn fence(&self) -> &Fence {
        self.entry.fence()
    }

    /// Returns `false` after an unlock has started or the session has passed its deadline. Does not
    /// ask the store.
    pub fn is_held(&self) -> bool {
        self.entry.is_held()
    }

    /// Returns a token that is cancelled when the session is lost. Stop the protected work then.
    pub fn lost(&self) -> CancellationToken {
        self.entry.session().lost()
    }

    /// Unlocks, and lets the next waiter in. Idempotent.
    ///
    /// # Errors
    /// Fails if the session is lost or the store rejects the request. The lock then ends with the
    /// session.
    pub async fn unlock(&self) -> Result<(), AcquireError> {
        self.entry.leave().await
    }
}
