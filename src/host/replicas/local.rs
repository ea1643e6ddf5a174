//! The actor handle through which any task reaches the replicas of this host. Only the event loop
//! owns their state, so a task sends it a closure, and awaits the result.
//!
//! The closure runs in the loop's next iteration, unless its caller has gone by then. `change` also
//! waits until the closure's writes are durable. The handle does not keep the loop running, and its
//! calls fail as stopped once the loop has ended.

use std::sync::Arc;

use kontiki_core::GroupId;
use kontiki_driver::host;
use kontiki_driver::sessions::Answer;
use tokio::sync::{mpsc, oneshot};

use super::engine::{Call, HostGroups};
use crate::app::relay::Relay;
use crate::engine::link::Link;
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::files::Files;
use crate::host::table::{ReplicaTable, Running, StartFailure};

/// This host. It does not keep the engine running.
pub(crate) struct LocalHost {
    pub(in crate::host) cluster: Arc<Cluster>,
    pub(in crate::host) table: Arc<ReplicaTable>,
    pub(in crate::host) files: Arc<Files>,
    pub(in crate::host) calls: mpsc::Sender<Call>,
}

impl LocalHost {
    /// Returns whether the engine has ended. That includes the shutdown of its runtime, which
    /// leaves no stop reason.
    pub(in crate::host) fn has_stopped(&self) -> bool {
        self.calls.is_closed()
    }

    /// Returns the link of the root, or of a replica that has started.
    pub(in crate::host) fn link_of(&self, group: GroupId) -> Option<Link<Answer>> {
        match group {
            GroupId::ROOT => Some(self.cluster.root().link().clone()),
            _ => Some(self.table.running(group)?.link.clone()),
        }
    }

    /// Waits until a restored host knows which groups it lacks.
    pub(in crate::host) async fn wait_for_lost_groups(&self) -> Result<(), HostError> {
        while self.call(|it| it.host.lacks_groups()).await? {
            self.cluster.pause().await;
        }
        Ok(())
    }

    /// Calls a function in the engine's next turn, unless this future is dropped before.
    pub(in crate::host) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut HostGroups) -> T + Send + 'static,
    ) -> Result<T, HostError> {
        let (answer, answered) = oneshot::channel();
        let call = move |groups: &mut HostGroups| {
            if !answer.is_closed() {
                drop(answer.send(call(groups)));
            }
        };
        self.calls.send(Box::new(call)).await.map_err(|_| HostError::Stopped)?;
        answered.await.map_err(|_| HostError::Stopped)
    }

    /// Changes the replicas of the host, and waits until that is durable.
    pub(in crate::host) async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut host::Host) -> T + Send + 'static,
    ) -> Result<T, HostError> {
        let (result, durable) =
            self.call(|groups| (change(&mut groups.host), groups.durable())).await?;
        durable.await.map(|()| result).map_err(|_| HostError::Stopped)
    }

    /// Returns the service of a replica, for an operator.
    pub(crate) async fn service_of(&self, group: GroupId) -> Result<Arc<dyn Relay>, HostError> {
        Ok(Arc::clone(&self.cluster.in_time(group, self.started(group)).await?.service))
    }

    /// Returns the replica of a group, as soon as it has started.
    pub(in crate::host) async fn started(&self, group: GroupId) -> Result<Arc<Running>, HostError> {
        if group == GroupId::ROOT {
            return Err(HostError::Root);
        }
        loop {
            if let Some(replica) = self.table.get(group) {
                return replica.map_err(|StartFailure(reason)| HostError::Failed { group, reason });
            }
            let start = self.call(move |groups| groups.start_of(group)).await?;
            // The sender is dropped when the start has ended, whether or not it has succeeded.
            drop(
                start
                    .ok_or(HostError::NoReplica { group, host: self.cluster.this_host.get() })?
                    .await,
            );
        }
    }
}
