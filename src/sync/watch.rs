//! A channel that keeps only its newest value, with the interface of `tokio::sync::watch`.
//!
//! Tokio's channel wakes its receivers in an order that a seed cannot repeat. This one wakes them in
//! the order in which they began to wait.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct Sender<T>(Arc<Shared<T>>);

#[derive(Debug)]
pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// The sender was dropped.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Closed;

#[derive(Debug, Default)]
struct Shared<T> {
    value: RwLock<T>,
    /// The number of changes. It changes only while the value is locked for writing.
    version: AtomicU64,
    is_closed: AtomicBool,
    changed: Notify,
}

pub(crate) fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender(Arc::new(Shared {
        value: RwLock::new(value),
        version: AtomicU64::new(0),
        is_closed: AtomicBool::new(false),
        changed: Notify::new(),
    }));
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    pub(crate) fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.0.read()
    }

    /// Returns a receiver that has seen the present value.
    pub(crate) fn subscribe(&self) -> Receiver<T> {
        Receiver { shared: Arc::clone(&self.0), seen: self.0.version.load(SeqCst) }
    }

    pub(crate) fn send_replace(&self, mut value: T) {
        self.send_modify(|old| mem::swap(old, &mut value));
    }

    pub(crate) fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Wakes the receivers if `modify` returns true.
    pub(crate) fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) {
        let mut value = self.0.value.write();
        if modify(&mut value) {
            self.0.version.fetch_add(1, SeqCst);
            drop(value);
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.is_closed.store(true, SeqCst);
        self.0.changed.notify_waiters();
    }
}

impl<T> Receiver<T> {
    pub(crate) fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.shared.read()
    }

    pub(crate) fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.read();
        self.seen = self.shared.version.load(SeqCst);
        value
    }

    pub(crate) fn mark_unchanged(&mut self) {
        self.seen = self.shared.version.load(SeqCst);
    }

    /// Waits for a value that this receiver has not seen.
    pub(crate) async fn changed(&mut self) -> Result<(), Closed> {
        tokio::task::coop::consume_budget().await;
        loop {
            let changed = self.shared.changed.notified();
            // Read in this order, so that the last value is not missed.
            let is_closed = self.shared.is_closed.load(SeqCst);
            let version = self.shared.version.load(SeqCst);
            if mem::replace(&mut self.seen, version) != version {
                return Ok(());
            }
            if is_closed {
                return Err(Closed);
            }
            changed.await;
        }
    }

    /// Returns the first value for which `holds` returns true, which may be the present one.
    pub(crate) async fn wait_for(&mut self, mut holds: impl FnMut(&T) -> bool) -> Result<T, Closed>
    where
        T: Clone,
    {
        tokio::task::coop::consume_budget().await;
        loop {
            if let Some(value) = Some(self.borrow_and_update()).filter(|it| holds(it)) {
                return Ok(value.clone());
            }
            self.changed().await?;
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), seen: self.seen }
    }
}

impl<T> Shared<T> {
    fn read(&self) -> RwLockReadGuard<'_, T> {
        self.value.read()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_value_arrives_before_the_end() {
        let (sender, mut receiver) = channel(0);
        sender.send_replace(1);
        drop(sender);
        assert_eq!(receiver.changed().await, Ok(()));
        assert_eq!(receiver.changed().await, Err(Closed));
        assert_eq!(receiver.wait_for(|it| *it == 1).await, Ok(1));
        assert_eq!(receiver.wait_for(|it| *it == 2).await, Err(Closed));
    }

    #[tokio::test]
    async fn receivers_wake_in_the_order_in_which_they_waited() {
        let (sender, receiver) = channel(());
        let mut tasks = tokio::task::JoinSet::new();
        for number in 0..20 {
            let mut receiver = receiver.clone();
            tasks.spawn(async move { receiver.changed().await.map(|()| number) });
        }
        tokio::task::yield_now().await;
        sender.send_replace(());
        assert_eq!(tasks.join_all().await, (0..20).map(Ok).collect::<Vec<_>>());
    }
}
