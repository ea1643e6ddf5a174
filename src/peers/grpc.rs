//! The adapter that implements [`Peers`] for the built-in gRPC transport.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Index, Lane, Membership, NodeId};
use kontiki_grpc::{QuestionError, SnapshotSendError};
use kontiki_platform::Boxed;

use super::{Answerer, AskError, Asking, OutgoingSnapshot, Peers};

impl Peers for kontiki_grpc::GrpcTransport {
    fn on_membership_changed(&self, membership: &Membership) {
        self.adopt_membership(membership);
    }

    fn on_membership_committed(&self, index: Index, membership: &Arc<Membership>) {
        self.commit_membership(index, membership);
    }

    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        let (peer, source) = (outgoing.peer, Arc::clone(&outgoing.source));
        let sending = Self::send_snapshot(self, peer, outgoing.term, source);
        kontiki_platform::spawn(async move {
            match sending.await {
                Ok(last) => outgoing.end(Some(last)),
                Err(SnapshotSendError::NeedsFile) => outgoing.need_file(),
                Err(error) => {
                    tracing::warn!(peer = %peer.display(), %error, "a snapshot transfer failed");
                    outgoing.end(None);
                }
            }
        });
    }

    fn takes_streams(&self, _: NodeId) -> bool {
        true
    }

    fn pace_snapshot(&self, bytes: usize) -> Boxed<'static, ()> {
        Box::pin(Self::pace_snapshot(self, bytes))
    }

    fn cancel_snapshots(&self) {
        Self::cancel_snapshots(self);
    }

    fn on_stopping(&self) {
        Self::on_stopping(self);
    }

    fn ask(&self, peer: NodeId, request: Bytes) -> Asking {
        ask(self, peer, Lane::Control, request)
    }

    fn answer_with(&self, answerer: Answerer) {
        Self::answer_with(self, move |from, request| {
            let answerer = answerer.clone();
            async move { answerer.answer(from, request).await }
        });
    }
}

#[cfg(feature = "wal")]
impl super::HostPeers for kontiki_grpc::GrpcTransport {
    fn ask_on_lane(&self, host: NodeId, lane: Lane, request: Bytes) -> Asking {
        ask(self, host, lane, request)
    }

    fn has_other_disk(&self, host: NodeId) -> bool {
        Self::is_absent(self, host)
    }

    fn snapshot_chunk_bytes(&self, bytes_max: usize) -> usize {
        Self::snapshot_chunk_bytes(self, bytes_max)
    }

    fn send_to_hosts(&self, messages: &mut Vec<kontiki_core::HostMessage>) {
        Self::send_to_hosts(self, messages);
    }
}

fn ask(
    transport: &kontiki_grpc::GrpcTransport,
    peer: NodeId,
    lane: Lane,
    request: Bytes,
) -> Asking {
    let asking = transport.ask_on_lane(peer, lane, request);
    Box::pin(async move {
        asking.await.map_err(|error| match error {
            QuestionError::Unsupported => AskError::Unsupported(peer),
            QuestionError::TooLarge(_) => AskError::TooLarge,
            failed => AskError::Unreachable { leader: peer, reason: failed.to_string() },
        })
    })
}
