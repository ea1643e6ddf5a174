//! A decorator around a custom transport: forwards the engine's calls to it, and keeps its
//! [`Endpoint`] informed. The endpoint is the receiving side, which admits peers by the membership.
//!
//! The endpoint learns of each membership before the transport does, so it knows a member by the
//! time the transport connects. Snapshots always travel as files, never as streams. A transport
//! that carries no RPCs causes one warning.

use std::io;
use std::sync::{Arc, Once};

use bytes::Bytes;
use kontiki_core::{Envelope, Index, Membership, NodeId, SnapshotStore, Transport};
use kontiki_platform::Boxed;

use super::{Answerer, AskError, Asking, Endpoint, Inbox, OutgoingSnapshot, Peers, Records};

pub(crate) struct OwnTransport {
    endpoint: Endpoint,
    peers: Box<dyn Peers>,
    /// Guards the warning that the transport carries no RPCs.
    warning: Arc<Once>,
}

impl OwnTransport {
    /// Starts a transport that knows its group before its first connection. `memberships` are those of the
    /// log, which is committed up to `commit`.
    pub(crate) fn start(
        mut records: Records,
        memberships: &[(Index, Arc<Membership>)],
        commit: Index,
        snapshots: &Arc<dyn SnapshotStore>,
        start: impl FnOnce(Endpoint) -> io::Result<Box<dyn Peers>>,
    ) -> io::Result<(Self, Inbox)> {
        // A node that has not joined yet has an empty membership.
        let known = || memberships.iter().filter(|(_, group)| !group.members().is_empty());
        let committed = known().rfind(|(index, _)| *index <= commit);
        let newest = known().next_back();
        committed.iter().for_each(|(_, group)| records.on_committed(group));
        newest.iter().for_each(|(_, group)| records.on_changed(group));
        let (endpoint, inbox) = Endpoint::new(records, snapshots);
        let peers = start(endpoint.clone())?;
        committed.iter().for_each(|(index, group)| peers.on_membership_committed(*index, group));
        newest.iter().for_each(|(_, group)| peers.on_membership_changed(group));
        Ok((Self { endpoint, peers, warning: Arc::new(Once::new()) }, inbox))
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }
}

impl Transport for OwnTransport {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        self.peers.send(envelopes);
    }

    fn is_reachable(&self, peer: NodeId) -> bool {
        self.peers.is_reachable(peer)
    }
}

impl Peers for OwnTransport {
    fn on_membership_changed(&self, membership: &Membership) {
        self.endpoint.change_records(|records| records.on_changed(membership));
        self.peers.on_membership_changed(membership);
    }

    fn on_membership_committed(&self, index: Index, membership: &Arc<Membership>) {
        self.endpoint.change_records(|records| records.on_committed(membership));
        self.peers.on_membership_committed(index, membership);
    }

    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        self.peers.send_snapshot(outgoing);
    }

    // `takes_streams` keeps its default, because an endpoint receives only files.

    fn pace_snapshot(&self, bytes: usize) -> Boxed<'static, ()> {
        self.peers.pace_snapshot(bytes)
    }

    fn cancel_snapshots(&self) {
        self.peers.cancel_snapshots();
    }

    fn on_stopping(&self) {
        self.peers.on_stopping();
    }

    fn ask(&self, peer: NodeId, request: Bytes) -> Asking {
        let asking = self.peers.ask(peer, request);
        let warning = Arc::clone(&self.warning);
        Box::pin(async move {
            let answer = asking.await;
            if let Err(AskError::Unsupported(_)) = answer {
                warning.call_once(warn_of_no_questions);
            }
            answer
        })
    }

    fn answer_with(&self, answerer: Answerer) {
        self.endpoint.answer_with(answerer.clone());
        self.peers.answer_with(answerer);
    }
}

fn warn_of_no_questions() {
    tracing::warn!(
        "the transport carries no questions, so members cannot compare their logs, repair a diverged \
         state or use ask_leader; implement Peers::ask"
    );
}
