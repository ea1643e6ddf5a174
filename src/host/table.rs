//! The routing table from group ids to the started replicas of this host, for tasks outside the
//! event loop. Only the event loop adds and removes replicas. A failed start stays listed, with its
//! reason.
//!
//! A request of a peer finds a replica only if the member id and the *fingerprint* (a hash of the
//! group's bootstrap arguments) match too. A replica that stops is marked as down for its callers,
//! unless the whole host is shutting down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use kontiki_core::{Founding, GroupId, ReplicaId};
use kontiki_driver::Applied;
use kontiki_driver::sessions::Answer;
use kontiki_driver::transfer::Receiver;
use parking_lot::Mutex;

use crate::app::relay::Relay;
use crate::engine::callers::Caller;
use crate::engine::completion::{Completion, Completions};
use crate::engine::link::Link;
use crate::error::{ReplicaDown, StopReason};
use crate::handle::Handle;
use crate::peers::{Answerer, Notice};

/// The replicas by their groups. Only the engine changes it.
#[derive(Default)]
pub(super) struct ReplicaTable {
    replicas: Mutex<BTreeMap<GroupId, Listed>>,
    changes: AtomicUsize,
    is_shutting_down: AtomicBool,
}

/// A replica that has started, or the reason why it could not.
pub(super) type Listed = Result<Arc<Running>, StartFailure>;

/// The description of a failed start, for the operator.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct StartFailure(pub(super) String);

/// A replica that has started.
pub(super) struct Running {
    pub(super) id: ReplicaId,
    pub(super) founding: Founding,
    pub(super) link: Link<Answer>,
    pub(super) handle: Handle<Answer>,
    pub(super) completions: Completions<(Caller, Option<Applied<Answer>>)>,
    pub(super) service: Arc<dyn Relay>,
    /// The receiver of snapshots. It stays locked during disk I/O.
    pub(super) receiver: Mutex<Receiver>,
}

impl Running {
    pub(super) fn answerer(&self) -> &Answerer {
        self.link.rpcs.answerer()
    }
}

impl ReplicaTable {
    pub(super) fn get(&self, group: GroupId) -> Option<Listed> {
        self.replicas.lock().get(&group).cloned()
    }

    /// Returns the replica of a group if it has started.
    pub(super) fn running(&self, group: GroupId) -> Option<Arc<Running>> {
        self.get(group)?.ok()
    }

    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.replicas.lock().keys().copied().collect()
    }

    /// Returns a number that changes whenever a replica is added or removed.
    pub(super) fn changes(&self) -> usize {
        self.changes.load(Ordering::Acquire)
    }

    /// Returns whether the replica of a group is only left over from its removal.
    pub(super) fn is_remnant(&self, group: GroupId) -> bool {
        self.running(group).is_some_and(|replica| replica.link.remnant.lock().is_some())
    }

    /// Returns exactly this replica, if it belongs to the group with this fingerprint.
    pub(super) fn member(&self, id: ReplicaId, fingerprint: u64) -> Option<Arc<Running>> {
        let replica = self.running(id.group)?;
        (replica.id == id && replica.founding.fingerprint() == fingerprint).then_some(replica)
    }

    /// Lets a replica take another snapshot.
    pub(super) fn on_snapshot_damaged(&self, id: ReplicaId) {
        if let Some(replica) = self.running(id.group).filter(|it| it.id == id) {
            replica.completions.send(Completion::Notice(Notice::SnapshotDamaged));
        }
    }

    /// Records the reason for the callers of a replica that stops while its host keeps running.
    pub(super) fn on_stopping(&self, group: GroupId, reason: &StopReason) {
        if let Some(replica) = self.running(group)
            && !self.is_shutting_down.load(Ordering::Relaxed)
        {
            *replica.link.down.lock() = Some(ReplicaDown::stopped(replica.id, reason));
        }
    }

    /// Records that all replicas are asked to stop, and returns their links.
    pub(super) fn begin_shutdown(&self) -> Vec<Link<Answer>> {
        self.is_shutting_down.store(true, Ordering::Relaxed);
        self.replicas.lock().values().flatten().map(|replica| replica.link.clone()).collect()
    }

    pub(super) fn set(&self, group: GroupId, replica: Option<Listed>) {
        let mut replicas = self.replicas.lock();
        let _old = match replica {
            Some(replica) => replicas.insert(group, replica),
            None => replicas.remove(&group),
        };
        self.changes.fetch_add(1, Ordering::Release);
        drop(replicas); // Before the old state is dropped, which may take long.
    }

    pub(super) fn clear(&self) {
        let _old = std::mem::take(&mut *self.replicas.lock());
    }
}
