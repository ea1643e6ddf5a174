//! `Connected`, the common result of starting the built-in or a custom transport, and the start of
//! a custom one.
//!
//! A custom transport and its endpoint get the committed and the newest membership from the log
//! before the node runs. The endpoint can therefore refuse a peer with the wrong disk from the
//! first connection on. A node that was restored from a copy, and has other voters, refuses a
//! transport without RPCs, because it would wait forever for their reports.

use std::sync::Arc;

use kontiki_core::{ReplicaId, SnapshotStore};
use kontiki_platform::Boxed;
use kontiki_storage::{Recovered, Wal};
use tokio::sync::mpsc::WeakSender;

use super::{HostService, Opened};
use crate::engine::meters::Meters;
use crate::error::{StartError, StartErrorKind as Kind};
use crate::handle::Handle;
use crate::handle::launch::StartGroups;
use crate::peers::{Inbox, Notice, OwnTransport, Peers, Records};
use crate::start::log::newest_membership;
use crate::start::own_transport::{StartOwnTransport, check_rpc_support};

/// A running transport, with its channels and its services, for a node that is about to launch.
pub(super) struct Connected<R> {
    pub(super) peers: Arc<dyn Peers>,
    pub(super) inbox: Inbox,
    pub(super) notices: WeakSender<Notice>,
    pub(super) meters: Meters,
    /// Frees the addresses.
    pub(super) close: Boxed<'static, ()>,
    /// Takes the running node, and returns the background tasks to run until it stops.
    pub(super) attach: Attach<R>,
    /// Set for a host.
    pub(super) host: Option<Arc<HostService>>,
    /// Starts the other groups of a host.
    pub(super) groups: Option<StartGroups>,
    /// Tells a host that the snapshot of one of its groups is damaged.
    pub(super) on_snapshot_damaged: Box<dyn Fn(ReplicaId) + Send>,
}

pub(super) type Attach<R> = Box<dyn FnOnce(&Handle<R>) -> Boxed<'static, ()>>;

impl Opened {
    /// Starts a transport of the user's, which knows its group before its first connection.
    pub(super) fn connect_own<R: Send + 'static>(
        &self,
        own: &StartOwnTransport,
        snapshots: &Arc<dyn SnapshotStore>,
    ) -> Result<Connected<R>, StartError> {
        let Recovered { memberships, hard_state, snapshot, .. } = &self.recovered;
        let records = Records::new(self.cluster_id(), self.config.raft.id, self.incarnation);
        let commit = hard_state.commit.max(snapshot.index);
        let started = OwnTransport::start(records, memberships, commit, snapshots, |endpoint| {
            own.start(endpoint)
        });
        let (transport, inbox) = started.map_err(|error| {
            Kind::Transport
                .error(format!("cannot start the transport of Builder::transport: {error}"))
        })?;
        let endpoint = transport.endpoint();
        let other = newest_membership(&self.recovered)
            .and_then(|newest| newest.voters().find(|voter| *voter != endpoint.id()));
        if let Some(peer) = other.filter(|_| self.log.knowledge().is_restored) {
            check_rpc_support(&transport, peer)?;
        }
        let notices = endpoint.notices().downgrade();
        let attach = move |node: &Handle<R>| -> Boxed<'static, ()> {
            node.link().metrics.endpoint.get_or_init(|| endpoint);
            Box::pin(async {})
        };
        Ok(Connected {
            peers: Arc::new(transport),
            inbox,
            notices,
            meters: Meters {
                log: self.log.built_in().map(Wal::meter),
                #[cfg(feature = "grpc-plaintext")]
                transport: std::sync::Weak::new(),
            },
            close: Box::pin(async {}),
            attach: Box::new(attach),
            host: None,
            groups: None,
            on_snapshot_damaged: Box::new(|_| {}),
        })
    }
}
