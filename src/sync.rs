//! Synchronization helpers: a deterministic watch channel, and a future that threads can share.

pub(crate) mod watch;

use std::pin::Pin;

/// A boxed future that public futures may contain, because it keeps them `Send` and `Sync`.
pub(crate) type SyncBoxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;
