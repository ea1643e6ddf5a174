//! The transport of one replica: the host's connections, addressed by member ids.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kontiki_core::{Envelope, Founding, GroupId, NodeId, ReplicaId, Transport};

use super::question::{Address, Question, Reply};
use super::shared::Shared;
use super::transfer;
use crate::peers::{AskError, Asking, OutgoingSnapshot, Peers};

pub(super) struct GroupPeers {
    shared: Arc<Shared>,
    group: GroupId,
    member: NodeId,
    fingerprint: u64,
    /// The number of times that all transfers were cancelled.
    cancellations: Arc<AtomicU64>,
}

impl GroupPeers {
    pub(super) fn new(shared: &Arc<Shared>, id: ReplicaId, founding: &Founding) -> Self {
        let ReplicaId { group, member } = id;
        let (shared, fingerprint) = (Arc::clone(shared), founding.fingerprint());
        Self { shared, group, member, fingerprint, cancellations: Arc::default() }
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
        self.shared.is_reachable(peer.host())
    }
}

impl Peers for GroupPeers {
    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        let (shared, address) = (Arc::clone(&self.shared), self.address(outgoing.peer));
        let cancellations = Arc::clone(&self.cancellations);
        let before = cancellations.load(Ordering::Relaxed);
        kontiki_platform::spawn(async move {
            let is_cancelled = || cancellations.load(Ordering::Relaxed) != before;
            let sent = transfer::send_snapshot(
                &shared,
                address,
                outgoing.term,
                &outgoing.source,
                is_cancelled,
            )
            .await;
            if let Err(reason) = &sent {
                tracing::warn!(group = %address.group, peer = %address.to, reason, "a snapshot transfer failed");
            }
            let last = outgoing.source.snapshot().last;
            outgoing.end(sent.ok().map(|()| last));
        });
    }

    fn cancel_snapshots(&self) {
        self.cancellations.fetch_add(1, Ordering::Relaxed);
    }

    fn ask(&self, peer: NodeId, question: Bytes) -> Asking {
        let (shared, address) = (Arc::clone(&self.shared), self.address(peer));
        Box::pin(async move {
            match shared.ask(peer.host(), Question::ForReplica { address, question }).await {
                Ok(Reply::OfReplica(reply)) => Ok(reply),
                Ok(_) => Err(AskError::NotAnswering(peer)),
                Err(reason) => Err(AskError::Unreachable { leader: peer, reason }),
            }
        })
    }
}

impl Drop for GroupPeers {
    fn drop(&mut self) {
        self.cancel_snapshots();
    }
}
