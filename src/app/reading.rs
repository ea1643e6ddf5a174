//! The read path of a [`Node`]: linearizable (ReadIndex), lease and stale reads, and a watch on the
//! state.
//!
//! A read first waits until its index is applied. It then waits for the gate of the supervisor, which opens when
//! the digest of the replica is not in dispute, and the group has decided every panic whose outcome the read could
//! see. So the read does not show a state which the group may still replace.
//!
//! A stale read passes the same gate, but does not wait for the first comparison of digests after a start.
//! A lease read whose lease has expired meanwhile is repeated as a
//! linearizable read.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::Index;
use kontiki_driver::protocol::{AnyApp, Claim, Closed, Replica};
use kontiki_driver::sessions::Clocks;
use kontiki_driver::{App, ReadKind};
use tokio::time::{Instant, sleep, timeout_at};

use super::Node;
use super::host::WaitingReader;
use super::service::{Service, describe};
use crate::engine::reads::{Consistency, ReadPermit};
use crate::error::{NotExecuted, ReadError};
use crate::sync::SyncBoxed;

/// The pause before a read of [`Changes`], or a waiting query, is retried.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(50);

impl<A: App> Node<A> {
    /// Reads the state with `read`. It sees the effect of every command that was executed anywhere
    /// before this call. Commands of this node wait while `read` runs, so keep it short. The call
    /// does not block its thread while commands are executed.
    ///
    /// # Errors
    /// See [`ReadError`]. Reads change nothing, so they can always be retried.
    #[doc(alias("ReadIndex", "read_index", "linearizable read", "ensure_linearizable"))]
    pub async fn read<T>(&self, read: impl FnOnce(&A) -> T) -> Result<T, ReadError> {
        self.service.read(|replica| read(replica.state().typed())).await
    }

    /// Works like [`read`](Self::read), and also passes the present time of the group.
    ///
    /// The clocks are this node's estimate of those that a command would get now. So they advance in an idle group, and
    /// may differ between nodes by the delay of a message. Decide in `apply` whether a deadline has passed.
    ///
    /// # Errors
    /// See [`ReadError`].
    #[doc(alias("now", "time_of_day"))]
    pub async fn read_with_clocks<T>(
        &self,
        read: impl FnOnce(&A, Clocks) -> T,
    ) -> Result<T, ReadError> {
        let service = &self.service;
        service
            .read(|replica| read(replica.state().typed(), service.present(replica.clocks())))
            .await
    }

    /// Reads the state under another [`Consistency`]. `read` may be called twice, and the last
    /// result counts. A [`Stale`](Consistency::Stale) read fails if the node does not reach its
    /// index, or gets no state of its group, within the call timeout. It does not wait until a node that has
    /// just started was compared with the group.
    ///
    /// # Errors
    /// See [`ReadError`].
    #[doc(alias("lease read", "stale read", "follower read"))]
    pub async fn read_with<T>(
        &self,
        consistency: Consistency,
        mut read: impl FnMut(&A) -> T,
    ) -> Result<T, ReadError> {
        let link = &self.service.link;
        link.await_index(consistency, link.call_timeout).await?;
        self.service.read_with(consistency, |replica| read(replica.state().typed())).await
    }

    /// Works like [`read_with`](Self::read_with), but waits without a timeout for an index that the group
    /// has yet to commit.
    pub(crate) async fn read_when_applied<T>(
        &self,
        consistency: Consistency,
        mut read: impl FnMut(&A) -> T,
    ) -> Result<T, ReadError> {
        self.service.read_with(consistency, |replica| read(replica.state().typed())).await
    }

    /// Waits until `holds` returns true for the state of this node, without a timeout. The first
    /// state that it sees has the effect of every command that was executed before this call.
    ///
    /// Commands are applied in batches, so a state that lasts only briefly may be missed.
    ///
    /// # Errors
    /// This node has [stopped](ReadError::Stopped) or [diverged](ReadError::Diverged), or is a
    /// replica of a host that is [down](ReadError::ReplicaDown).
    pub async fn wait_for(&self, mut holds: impl FnMut(&A) -> bool) -> Result<(), ReadError> {
        let mut changes = self.changes();
        while !changes.next(&mut holds).await? {}
        Ok(())
    }

    /// Follows the state of this node. The result does not keep the node running.
    #[doc(alias("watch", "subscribe"))]
    pub fn changes(&self) -> Changes<A> {
        Changes { service: Arc::clone(&self.service), seen: None, app: PhantomData }
    }
}

/// Follows the state of a node; see [`Node::changes`].
pub struct Changes<A> {
    service: Arc<Service>,
    /// The last entry whose effect was seen.
    seen: Option<Index>,
    app: PhantomData<fn() -> A>,
}

impl<A: App> Changes<A> {
    /// Waits until a command was executed since the last call, and reads the state with `read`.
    /// Several commands may appear as one change. The first call is a [read](Node::read) that waits
    /// for a leader without a timeout. Dropping the future loses no change.
    ///
    /// # Errors
    /// The node has [stopped](ReadError::Stopped) or [diverged](ReadError::Diverged), or is a
    /// replica of a host that is [down](ReadError::ReplicaDown).
    pub async fn next<T>(&mut self, read: impl FnOnce(&A) -> T) -> Result<T, ReadError> {
        let Self { service, seen, .. } = self;
        let mut applied = service.link.applied.clone();
        let mut read = Some(read);
        loop {
            applied.mark_unchanged();
            let is_first = seen.is_none();
            let look = |replica: &Replica<dyn AnyApp>| {
                let is_new = seen.replace(replica.changed_at()) != Some(replica.changed_at());
                read.take_if(|_| is_new).map(|read| read(replica.state().typed()))
            };
            let looking = async {
                match is_first {
                    true => service.read(look).await,
                    false => service.look_through_gate(None, service.link.deadline(), look).await,
                }
            };
            let is_unchanged = match looking.await {
                Ok(Some(value)) => return Ok(value),
                Err(
                    error @ (ReadError::Stopped
                    | ReadError::Diverged(_)
                    | ReadError::ReplicaDown(_)),
                ) => return Err(error),
                Ok(None) => true,
                Err(_) => false,
            };
            match is_unchanged {
                true => {
                    applied.changed().await.map_err(|_| service.link.explain(ReadError::Stopped))?
                }
                false => sleep(RETRY_AFTER).await,
            }
        }
    }
}

impl<A> fmt::Debug for Changes<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").field("seen", &self.seen).finish_non_exhaustive()
    }
}

/// A read whose index is applied.
pub(super) struct ReadPass {
    pub(super) permit: ReadPermit,
    /// The index that the read must see. `None` for a stale read.
    pub(super) at_least: Option<Index>,
    deadline: Instant,
}

impl Service {
    /// Performs a linearizable read.
    async fn read<T>(&self, read: impl FnOnce(&Replica<dyn AnyApp>) -> T) -> Result<T, ReadError> {
        let deadline = self.link.deadline();
        let permit = self.link.read_until(ReadKind::Confirmed, deadline).await?;
        self.readable(deadline).await?;
        self.look_through_gate(Some(permit.index), deadline, read).await
    }

    pub(super) async fn read_with<T>(
        &self,
        consistency: Consistency,
        mut read: impl FnMut(&Replica<dyn AnyApp>) -> T,
    ) -> Result<T, ReadError> {
        let ReadPass { permit, at_least, deadline } = self.admit_read(consistency).await?;
        let seen = self.look_through_gate(at_least, deadline, &mut read).await?;
        if permit.still_valid() {
            return Ok(seen);
        }
        self.read(read).await
    }

    /// Waits until the state has this consistency.
    pub(super) async fn admit_read(&self, consistency: Consistency) -> Result<ReadPass, ReadError> {
        let mut deadline = self.link.deadline();
        let permit = self.link.read(consistency).await?;
        let at_least = if let Consistency::Stale { .. } = consistency {
            deadline = self.link.deadline();
            None
        } else {
            self.readable(deadline).await?;
            Some(permit.index)
        };
        Ok(ReadPass { permit, at_least, deadline })
    }

    /// Waits until the node serves, and converts the error to that of a read.
    async fn readable(&self, deadline: Instant) -> Result<(), ReadError> {
        match self.serving(deadline).await {
            Ok(_) => Ok(()),
            Err(NotExecuted::Diverged(reason)) => Err(ReadError::Diverged(reason)),
            Err(NotExecuted::Stopped) => Err(ReadError::Stopped),
            Err(NotExecuted::ReplicaDown(down)) => Err(ReadError::ReplicaDown(down)),
            Err(_) => Err(ReadError::TimedOut),
        }
    }

    /// Calls `read` once the gate opens for a read that must see this index, or else for a stale one.
    pub(super) async fn look_through_gate<T>(
        &self,
        at_least: Option<Index>,
        deadline: Instant,
        read: impl FnOnce(&Replica<dyn AnyApp>) -> T,
    ) -> Result<T, ReadError> {
        let mut read = Some(read);
        let mut waiter = None;
        loop {
            let attempt = |replica: &Replica<dyn AnyApp>| {
                let replica = replica.for_read(at_least).ok()?;
                read.take().map(|read| replica.guarded(read))
            };
            // No variable may hold the result across an `await`, because it need not be `Send`.
            match self.view.try_look(attempt).ok().flatten() {
                Some(Ok(seen)) => return Ok(seen),
                Some(Err(_)) => break,
                None => drop(waiter),
            }
            waiter = self.wait_until_open(at_least, deadline).await?;
        }
        drop(waiter);
        Err(self.on_tables_failed(deadline).await)
    }

    /// Waits until the gate is open and the replica is unlocked. A reader that had to wait for the lock gets
    /// its registration, which holds the next change back for a moment. Any other reader may find
    /// the replica locked again.
    fn wait_until_open(
        &self,
        at_least: Option<Index>,
        deadline: Instant,
    ) -> SyncBoxed<'_, Result<Option<WaitingReader<'_>>, ReadError>> {
        let attempts = async move {
            loop {
                let mut facts = None;
                let attempt = |replica: &Replica<dyn AnyApp>| match replica.for_read(at_least) {
                    Ok(_) => Some(Ok(())),
                    Err(Closed::Diverged(reason)) => {
                        Some(Err(ReadError::Diverged(reason.to_string())))
                    }
                    Err(_) => {
                        facts = Some(self.facts.subscribe());
                        None
                    }
                };
                let (result, waiter) = self.host.look_and_keep_priority(&self.view, attempt).await;
                if let Some(result) = result {
                    return result.map(|()| waiter);
                }
                drop(waiter);
                let mut facts = facts.expect("set unless there is a result");
                tokio::select! {
                    biased;
                    _ = facts.changed() => {}
                    _ = self.link.stopped() => return Err(self.link.explain(ReadError::Stopped)),
                }
            }
        };
        let late = |_| {
            let closed = self.supervision.look(|supervisor| supervisor.admits(Claim::Call)).err();
            closed.as_ref().and_then(describe).map_or(ReadError::TimedOut, ReadError::Diverged)
        };
        Box::pin(async move { timeout_at(deadline, attempts).await.map_err(late)? })
    }

    /// Waits until the failure has stopped the replica.
    fn on_tables_failed(&self, deadline: Instant) -> SyncBoxed<'_, ReadError> {
        self.host.overview_changed.notify_one();
        Box::pin(async move {
            drop(timeout_at(deadline, self.link.stopped()).await);
            self.link.explain(ReadError::Stopped)
        })
    }
}
