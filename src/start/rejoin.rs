//! The two sides of [`Builder::rejoin`].
//!
//! A node that has lost its disk cannot ask for anything: the members refuse its handshakes. The
//! refusal itself is the request. The node runs a transport without a log behind it, under its old
//! id and with a new incarnation. The members confirm at its address that it is the caller, and
//! record that they have refused its disk. The leader then replaces the member.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Incarnation, NodeId};
use kontiki_grpc::{Discovered, GrpcTransport, Identity, Inbound};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Builder;
use super::open::addresses;
use super::servers::Servers;
use crate::engine::link::Link;
use crate::engine::meters::Meters;
use crate::error::{StartError, StartErrorKind as Kind};
use crate::handle::Handle;
use crate::status::ids::{current_id, next_id};

/// The time between two looks of a member at the disks that it has refused.
const WATCH_PAUSE: Duration = Duration::from_millis(250);

/// A transport that shows the members that a node has another disk. It drops all messages.
pub(super) struct Knocking {
    transport: GrpcTransport,
    servers: Servers,
}

impl Knocking {
    pub(super) async fn begin(
        builder: &Builder,
        node: NodeId,
        group: &Discovered,
    ) -> Result<Self, StartError> {
        // Fail before the member is replaced if its certificate names the old id.
        next_id(node).map(|next| builder.transport(next)).transpose()?;
        tracing::warn!(node = %node.display(), "this member has lost its disk; waiting for the leader to replace it");
        let listeners = builder.bind_as(node, &group.membership).await?;
        let incarnation = Incarnation::new(kontiki_platform::random() | 1).expect("an odd number");
        let identity = Identity { cluster: group.cluster, node, incarnation };
        let (control, bulk, events) = (mpsc::channel(1).0, mpsc::channel(1).0, mpsc::channel(1).0);
        let inbound = Inbound { control, bulk, events, snapshots: None };
        let settings = builder.transport(node)?;
        let transport =
            GrpcTransport::start(identity, settings, &addresses(&group.membership), inbound);
        let transport = transport.map_err(|error| Kind::Transport.error(error))?;
        builder.port.iter().for_each(|port| transport.mount(port));
        let servers = Servers::start(&transport, listeners);
        Ok(Self { transport, servers })
    }

    /// Closes the connections and frees the addresses.
    pub(super) async fn end(self) {
        self.transport.shutdown();
        self.servers.close().await;
    }
}

/// Replaces the members whose disks this node refuses, while it leads and until it stops.
pub(super) fn watch_disks<R: Send + 'static>(node: &Handle<R>, meters: Meters) {
    let (link, stopped) = (node.link(), node.stopped());
    kontiki_platform::spawn(async move {
        tokio::select! {
            biased;
            () = replace_refused(link, meters) => {}
            _ = stopped => {}
        }
    });
}

async fn replace_refused<R: Send + 'static>(link: Link<R>, meters: Meters) {
    // The refused disks of members that have come back with the right one since.
    let mut outdated = BTreeMap::new();
    loop {
        sleep(WATCH_PAUSE).await;
        let peers = meters.peers();
        outdated.retain(|id, _| peers.contains_key(id));
        for (id, peer) in peers {
            let Some(refused) = peer.refused_incarnation else { continue };
            if peer.connected {
                outdated.insert(id, refused);
            }
            let group = link.members.borrow().membership.clone();
            let is_lost = outdated.get(&id) != Some(&refused)
                && group.member(id).is_some_and(|member| member.incarnation != Some(refused))
                && current_id(&group, id) == id;
            if is_lost && link.fencing_token().is_some() {
                match link.replace_member(id).await {
                    Ok(new) => {
                        tracing::warn!(id = %id.display(), new = %new.display(), "replacing a member that lost its disk")
                    }
                    Err(error) => {
                        tracing::debug!(id = %id.display(), %error, "cannot replace a member yet")
                    }
                }
            }
        }
    }
}
