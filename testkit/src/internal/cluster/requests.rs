//! Requests that callers send to nodes.

use bytes::Bytes;
use kontiki_core::{AdminRequest, Change, ChangeSet, Entries, Event, NodeId, RequestId, Requests};

use super::{CoreCluster, disk_of};

/// Requests.
impl CoreCluster {
    /// Proposes payloads at a node. Returns `None` if the node is stopped.
    pub fn propose<P: Into<Bytes>>(
        &mut self,
        id: NodeId,
        payloads: impl IntoIterator<Item = P>,
    ) -> Option<Requests> {
        let entries = Entries::proposal(payloads.into_iter().map(Into::into));
        self.request(id, entries.len() as u64, |requests| Event::Propose { requests, entries })
    }

    /// Requests a linearizable read. Returns `None` if the node is stopped.
    pub fn read(&mut self, id: NodeId) -> Option<Requests> {
        self.request(id, 1, |requests| Event::Read { requests, lease: false })
    }

    /// Requests a lease read. Returns `None` if the node is stopped.
    pub fn lease_read(&mut self, id: NodeId) -> Option<Requests> {
        self.request(id, 1, |requests| Event::Read { requests, lease: true })
    }

    /// Requests a membership change. Returns `None` if the node is stopped.
    ///
    /// A new member that exists already is added together with its disk. The disk of any other one is
    /// recorded after its first message.
    pub fn change(&mut self, id: NodeId, mut set: ChangeSet) -> Option<RequestId> {
        let added = set.changes.iter().filter_map(|change| match change {
            Change::AddVoter(new) | Change::AddLearner(new) => Some(new.id),
            _ => None,
        });
        let existing: Vec<_> = added.filter(|new| self.members.contains_key(new)).collect();
        set.changes
            .extend(existing.into_iter().map(|new| Change::SetIncarnation(new, disk_of(new))));
        self.administer(id, AdminRequest::Change(set))
    }

    /// Requests a leadership transfer. Returns `None` if the node is stopped.
    pub fn transfer(&mut self, id: NodeId, to: Option<NodeId>) -> Option<RequestId> {
        self.administer(id, AdminRequest::Transfer(to))
    }

    /// Accepts that equal payloads are committed more than once.
    pub(crate) fn allow_repetitions(&mut self) {
        self.oracles.allow_repetitions();
    }

    fn administer(&mut self, id: NodeId, operation: AdminRequest) -> Option<RequestId> {
        let event = |requests: Requests| Event::Admin { request: requests.first, operation };
        Some(self.request(id, 1, event)?.first)
    }

    fn request(
        &mut self,
        id: NodeId,
        count: u64,
        event: impl FnOnce(Requests) -> Event,
    ) -> Option<Requests> {
        let member = self.member_mut(id);
        member.raft.as_ref()?;
        let requests = Requests { first: RequestId(member.next_request), count };
        member.next_request += count;
        let event = event(requests);
        // The request is open from now on, also if the node is paused.
        self.oracles.on_event(id, self.clock, &event);
        self.handle_event(id, event);
        Some(requests)
    }
}
