//! Synchronization helpers: a deterministic watch channel, and a lock that ignores poisoning.

pub(crate) mod watch;

use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A boxed future that public futures may contain, because it keeps them `Send` and `Sync`.
pub(crate) type SyncBoxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

/// Locks a mutex whose data stays valid if a holder panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
