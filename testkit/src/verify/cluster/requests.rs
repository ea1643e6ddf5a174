//! Requests that callers send to nodes.

use bytes::Bytes;
use kontiki_core::{AdminRequest, ChangeSet, Entries, Event, NodeId, RequestId, Requests};

use super::CoreCluster;

/// Requests.
impl CoreCluster {
    /// Proposes payloads at a node. Returns `None` if the node is stopped.
    pub fn propose<P: Into<Bytes>>(
        &mut self,
        id: NodeId,
        payloads: impl IntoIterator<Item = P>,
    ) -> Option<Requests> {
        let payloads: Vec<Bytes> = payloads.into_iter().map(Into::into).collect();
        let requests = self.number(id, payloads.len() as u64)?;
        self.oracles.on_propose(id, self.clock, requests, &payloads);
        self.handle_event(id, Event::Propose { requests, entries: Entries::proposal(payloads) });
        Some(requests)
    }

    /// Requests a linearizable read. Returns `None` if the node is stopped.
    pub fn read(&mut self, id: NodeId) -> Option<Requests> {
        let requests = self.number(id, 1)?;
        self.oracles.on_read(id, self.clock, requests);
        self.handle_event(id, Event::Read { requests, lease: false });
        Some(requests)
    }

    /// Requests a lease read. Returns `None` if the node is stopped.
    pub fn lease_read(&mut self, id: NodeId) -> Option<Requests> {
        let requests = self.number(id, 1)?;
        self.oracles.on_read(id, self.clock, requests);
        self.handle_event(id, Event::Read { requests, lease: true });
        Some(requests)
    }

    /// Requests a membership change. Returns `None` if the node is stopped.
    pub fn change(&mut self, id: NodeId, set: ChangeSet) -> Option<RequestId> {
        let requests = self.number(id, 1)?;
        self.oracles.on_change(id, self.clock, requests);
        let request = requests.first;
        self.handle_event(id, Event::Admin { request, operation: AdminRequest::Change(set) });
        Some(request)
    }

    /// Requests a leadership transfer. Returns `None` if the node is stopped.
    pub fn transfer(&mut self, id: NodeId, to: Option<NodeId>) -> Option<RequestId> {
        let requests = self.number(id, 1)?;
        self.oracles.on_transfer(id, self.clock, requests);
        let request = requests.first;
        self.handle_event(id, Event::Admin { request, operation: AdminRequest::Transfer(to) });
        Some(request)
    }

    fn number(&mut self, id: NodeId, count: u64) -> Option<Requests> {
        let member = self.member_mut(id);
        member.raft.as_ref()?;
        let first = RequestId(member.next_request);
        member.next_request += count;
        Some(Requests { first, count })
    }
}
