//! The builder's settings for multi-Raft, and the start of a *host*: a process that runs replicas
//! of many groups.
//!
//! A host starts as an ordinary node of the *root*, the group of all hosts. The application's
//! factory function then starts each other replica, and its failure stops only that replica.
//! *Placement*, the automatic rebalancer, also turns `rejoin` on, so that a host may return with an
//! empty disk.

use std::io;
use std::sync::Arc;

use kontiki_core::GroupId;
use kontiki_driver::{App, Runner};

use super::Builder;
use crate::app::{Node, typed};
use crate::error::StartError;
use crate::host::{Group, Host, HostLimits, OnRemoved, Placement, Started};
use crate::start::opened::HostSettings;
use crate::start::plan::Program;

/// Many groups in one process; see [`host`](crate::host).
impl Builder {
    /// Lets the hosts place, repair and balance the groups that are [created](Host::create) without a
    /// list of hosts. This includes [`rejoin`](Self::rejoin), so a host may return with an empty disk.
    #[doc(alias = "rebalance")]
    #[must_use]
    pub fn placement(mut self, placement: Placement) -> Self {
        self.settings.placement = Some(placement);
        self.rejoin()
    }

    /// Sets the limits that the groups of a host share. The timeouts, and the settings for entries,
    /// snapshots and retention, apply to each group.
    #[must_use]
    pub fn host_limits(mut self, limits: HostLimits) -> Self {
        self.settings.host_limits = limits;
        self
    }

    /// Sets the function that deletes the data of a [state machine](Group::start_machine) outside of its
    /// directory, after its replica was moved away or removed. The host deletes the directory itself.
    ///
    /// The function runs on another thread, after the machine was dropped, and before the next replica of
    /// the group starts here. After an error or a crash, the next start of the host calls it again.
    #[must_use]
    pub fn on_replica_removed(
        mut self,
        delete: impl Fn(GroupId) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.settings.on_removed = OnRemoved(Some(Arc::new(delete)));
        self
    }

    /// Starts a host, whose root group runs `root` like [`start`](Self::start). The directory of a
    /// node can become that of a host. Once it has another group, it cannot go back. Pass `()` if the
    /// root has nothing to remember.
    ///
    /// The host calls `start_group` for each of its replicas, on another thread: when the group is
    /// created, when it moves to this host, and after a restart. If the function fails, only that
    /// replica stays stopped.
    ///
    /// # Errors
    /// See [`StartError`]. The id of a host is below 2^48.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[doc(alias("multi-raft", "shard"))]
    pub async fn start_host<R: App>(
        self,
        root: R,
        start_group: impl Fn(Group) -> Result<Started, StartError> + Send + Sync + 'static,
    ) -> Result<Host<R>, StartError> {
        let settings = HostSettings {
            factory: Arc::new(start_group),
            limits: self.settings.host_limits,
            placement: self.settings.placement.clone(),
            on_removed: self.settings.on_removed.clone(),
        };
        let machine = Runner::new(root).map_err(StartError::state)?.erase();
        let opened = self.open_for(Program::Host).await?;
        let started = opened.start_app(typed::of::<R>(), machine, Some(settings))?;
        let root = Node::new(started.handle, started.service);
        Ok(Host::new(root, started.host.expect("a host was requested")))
    }
}
