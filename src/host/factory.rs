//! Starts the `App` of a replica, with the function that the application has given.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use kontiki_core::{GroupId, Instant, ReplicaId, SavedReplica};
use kontiki_driver::host::{self, ReplicaState};
use kontiki_driver::{App, Runner};
use kontiki_storage::GroupReader;
use tokio::sync::{oneshot, watch};

use super::peers::GroupPeers;
use super::shared::{Running, Shared};
use crate::app::{Node, OldEntries};
use crate::error::{StartError, StopReason};
use crate::handle::Handle;
use crate::replica::{Facilities, Replica, Seed};

/// The function that starts each replica of a host.
pub(crate) type Factory = dyn Fn(Group) -> Result<Started, StartError> + Send + Sync;

/// A replica that is about to start: after its creation, after a move to this host, or after a
/// restart of the host.
pub struct Group {
    pub(super) saved: SavedReplica,
    pub(super) config: kontiki_core::Config,
    pub(super) facilities: Arc<Facilities>,
    pub(super) shared: Arc<Shared>,
}

/// A replica that [`Group::start`] has prepared. Return it to the host.
#[must_use]
pub struct Started {
    pub(super) hosted: Box<dyn Hosted>,
    pub(super) running: Running,
    pub(super) stopped: watch::Sender<Option<StopReason>>,
}

/// A replica of any `App`.
pub(super) trait Hosted: Send {
    /// Takes a turn. Returns the reason if the replica must stop.
    fn turn(&mut self, now: Instant, id: ReplicaId, host: &mut host::Host) -> Option<StopReason>;

    /// Stops the replica. The future waits for its jobs.
    fn stop(
        self: Box<Self>,
        id: ReplicaId,
        host: &mut host::Host,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>>;
}

impl Group {
    /// Returns the id of the group.
    pub fn id(&self) -> GroupId {
        self.saved.id.group
    }

    /// Returns the kind with which the group was [created](super::Host::create).
    pub fn kind(&self) -> &str {
        self.saved.founding.kind()
    }

    /// Runs `app` in this replica. As with [`Builder::start`](crate::Builder::start), it is the state
    /// of a new group, and an existing group ignores it.
    ///
    /// # Errors
    /// The state cannot be encoded, or the replica's snapshot is missing or damaged.
    pub fn start<A: App>(self, app: A) -> Result<Started, StartError> {
        let Self { saved, config, facilities, shared } = self;
        let SavedReplica { id, founding, saved, knowledge, .. } = saved;
        let mut created = None;
        let node = Node::launch(app, OldEntries::Retained, |machine| {
            let seed = Seed {
                raft: config,
                saved,
                knowledge,
                reader: shared.files.reader(id),
                snapshots: shared.files.snapshots(id),
                transport: Arc::new(GroupPeers::new(&shared, id, &founding)),
                machine,
                hosted: Some((id, shared.root().clone())),
            };
            let (replica, link, stopped) = Replica::new(&facilities, seed)?;
            link.metrics.group.get_or_init(|| id.group);
            created = Some((replica, stopped));
            // The host keeps the replica running, not its handles.
            Ok(Handle::new(link, oneshot::channel().0))
        })?;
        shared.registry().adopt(&node, founding.kind());
        let (replica, stopped) = created.expect("the node has started");
        let completions = Arc::clone(replica.completions());
        let running =
            Running { id, founding, link: node.link(), completions, service: Box::new(node) };
        Ok(Started { hosted: Box::new(replica), running, stopped })
    }
}

/// Returns the span that names a group in log messages. Its level keeps it when only errors are shown.
pub(super) fn span(group: GroupId) -> tracing::Span {
    tracing::error_span!("group", id = group.0)
}

impl<A: App> Hosted for Replica<Runner<A>, GroupReader, GroupPeers> {
    fn turn(&mut self, now: Instant, id: ReplicaId, host: &mut host::Host) -> Option<StopReason> {
        let _span = span(id.group).entered();
        host.begin_turn(now, id, &mut self.driver, &mut self.work);
        self.has_room = host.has_room();
        let reason = self.take_mail(now).or_else(|| self.perform_tasks(now));
        host.end_turn(now, id, &mut self.driver, &mut self.work);
        self.dispatch();
        if let Some(due) = self.gathering_until() {
            host.notify_at(id, due);
        }
        if host.state(id.group) == Some(ReplicaState::Asleep) {
            self.work = Default::default(); // Frees the buffers.
        }
        reason.or_else(|| self.has_finished(now))
    }

    fn stop(
        mut self: Box<Self>,
        id: ReplicaId,
        host: &mut host::Host,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.halt();
        host.end_turn(self.now(), id, &mut self.driver, &mut self.work);
        host.on_stopped(id);
        Box::pin(self.end())
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.id())
            .field("kind", &self.kind())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Started {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Started").field(&self.running.id).finish()
    }
}
