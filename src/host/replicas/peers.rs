//! The transport of one replica on a multi-Raft host: multiplexes its snapshots and RPCs over the
//! host's connections. Raft messages do not pass here, because the host sends those of all replicas
//! in one batch.
//!
//! Each request names the group, both members, and the *fingerprint* (a hash of the group's
//! bootstrap arguments), so it cannot reach another replica. A new snapshot transfer to a host
//! cancels the previous one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Envelope, Founding, GroupId, NodeId, ReplicaId, Transport};
use kontiki_driver::transfer::{PATIENCE, Sender};
use kontiki_platform::Boxed;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::host::cluster::Cluster;
use crate::host::messages::{Address, Reply, Rpc};
use crate::host::transfer::sending::{self, NotSent};
use crate::peers::{AskError, Asking, OutgoingSnapshot, Peers};

pub(super) struct GroupPeers {
    cluster: Arc<Cluster>,
    group: GroupId,
    member: NodeId,
    fingerprint: u64,
    /// The last snapshot transfer to each host. Dropping its sender cancels it.
    transfers: Mutex<BTreeMap<NodeId, oneshot::Sender<Infallible>>>,
}

impl GroupPeers {
    pub(super) fn new(cluster: Arc<Cluster>, id: ReplicaId, founding: &Founding) -> Self {
        let ReplicaId { group, member } = id;
        let fingerprint = founding.fingerprint();
        Self { cluster, group, member, fingerprint, transfers: Mutex::default() }
    }

    fn address(&self, to: NodeId) -> Address {
        Address { group: self.group, fingerprint: self.fingerprint, from: self.member, to }
    }
}

impl Transport for GroupPeers {
    fn send(&self, _: &mut Vec<Envelope>) {
        unreachable!("the host takes the messages at the end of a turn");
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.cluster.is_reachable(peer.host())
    }
}

impl Peers for GroupPeers {
    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        let (cluster, address) = (Arc::clone(&self.cluster), self.address(outgoing.peer));
        let (running, cancelled) = oneshot::channel();
        self.transfers.lock().insert(outgoing.peer.host(), running);
        let source = Arc::clone(&outgoing.source);
        let sender =
            Sender::new(self.member, outgoing.term, kontiki_platform::random(), source, PATIENCE);
        kontiki_platform::spawn(async move {
            let sent = tokio::select! {
                biased;
                _ = cancelled => Err(NotSent::Cancelled),
                sent = sending::send_snapshot(&cluster, address, sender) => sent,
            };
            if let Err(reason) = &sent {
                tracing::warn!(group = %address.group, peer = %address.to.host().display(), %reason, "a snapshot transfer failed");
            }
            let last = outgoing.source.snapshot().last;
            outgoing.end(sent.ok().map(|()| last));
        });
    }

    fn takes_streams(&self, _: NodeId) -> bool {
        true
    }

    fn pace_snapshot(&self, bytes: usize) -> Boxed<'static, ()> {
        self.cluster.pace(bytes)
    }

    fn cancel_snapshots(&self) {
        self.transfers.lock().clear();
    }

    fn ask(&self, peer: NodeId, request: Bytes) -> Asking {
        let (cluster, address) = (Arc::clone(&self.cluster), self.address(peer));
        Box::pin(async move {
            match cluster.ask(peer.host(), Rpc::ForReplica { address, request }).await {
                Ok(Reply::OfReplica(reply)) => Ok(reply),
                Ok(_) => Err(AskError::NotAnswering(peer)),
                Err(error) => {
                    Err(AskError::Unreachable { leader: peer, reason: error.to_string() })
                }
            }
        })
    }
}
