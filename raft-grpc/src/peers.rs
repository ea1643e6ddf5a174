//! The other nodes: the state of each [`Peer`] with its queues, and the [`PeerTable`] that lists them. This
//! layer opens no connection.
//!
//! A peer is either a *member* that the engine has named, or an *unknown member* that has connected
//! by itself. The number of unknown members is limited. A message to a node that is not in the
//! table is dropped.

pub(crate) mod calls;
pub(crate) mod event;
pub(crate) mod inbound;
mod lanes;
pub(crate) mod peer;
pub(crate) mod queue;
pub(crate) mod route;
pub(crate) mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::task::Waker;

use kontiki_core::{Index, Membership, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use self::peer::{Kind, Peer};
use self::queue::Pusher;
use self::route::Route;
use crate::config::Config;

/// The peers of a node, and its view of the membership.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    state: Mutex<State>,
    /// Notified when the streams from other nodes must end.
    closing: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    by_id: BTreeMap<NodeId, Arc<Peer>>,
    /// Nodes that were removed from the cluster. Their handshakes are rejected.
    removed: BTreeSet<NodeId>,
    /// The latest committed membership and its index, for nodes that want to join.
    membership: Option<(Index, Arc<Membership>)>,
    /// True once the engine has named a member.
    were_named: bool,
    closed: bool,
    misdirected: u64,
    wakers: Vec<Waker>,
}

/// The result of [`PeerTable::add_unknown`].
pub(crate) enum Added {
    New(Arc<Peer>),
    Before(Arc<Peer>),
    /// The table is closed, or has its limit of unknown members.
    Refused,
}

impl PeerTable {
    pub(crate) fn get(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.lock().by_id.get(&id).cloned()
    }

    /// Returns all peers, in the order of their ids.
    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        self.lock().by_id.values().cloned().collect()
    }

    /// Returns the peers that the engine has named.
    pub(crate) fn members(&self) -> Vec<Arc<Peer>> {
        let mut peers = self.all();
        peers.retain(|peer| peer.kind() == Kind::Member);
        peers
    }

    /// Records that the engine has named a member, and calls `connect` with it. Does neither if the table
    /// is closed, and the table does not close in between.
    pub(crate) fn add_member(&self, id: NodeId, config: &Config, connect: impl FnOnce(&Arc<Peer>)) {
        let mut state = self.lock();
        if state.closed {
            return;
        }
        state.were_named = true;
        state.removed.remove(&id);
        let new = || Arc::new(Peer::new(id, Kind::Member, config));
        let peer = state.by_id.entry(id).or_insert_with(new);
        peer.become_member();
        connect(peer);
    }

    /// Adds a node that the engine has not named.
    pub(crate) fn add_unknown(&self, id: NodeId, config: &Config) -> Added {
        // Look up and insert under one lock, because a node opens two streams at the same time.
        let mut state = self.lock();
        if let Some(peer) = state.by_id.get(&id) {
            return Added::Before(Arc::clone(peer));
        }
        let unknown = state.by_id.values().filter(|peer| peer.kind() == Kind::Unknown);
        if state.closed || unknown.count() >= config.guests_max {
            return Added::Refused;
        }
        let peer = Arc::new(Peer::new(id, Kind::Unknown, config));
        state.by_id.insert(id, Arc::clone(&peer));
        Added::New(peer)
    }

    /// Closes the streams of a peer, and removes it unless it has been replaced.
    pub(crate) fn remove(&self, peer: &Arc<Peer>) {
        let mut state = self.lock();
        if state.by_id.get(&peer.id).is_some_and(|listed| Arc::ptr_eq(listed, peer)) {
            state.by_id.remove(&peer.id);
        }
        drop(state);
        peer.close();
    }

    /// Records that the cluster has removed a node.
    pub(crate) fn mark_removed(&self, id: NodeId) {
        self.lock().removed.insert(id);
    }

    pub(crate) fn is_removed(&self, id: NodeId) -> bool {
        self.lock().removed.contains(&id)
    }

    pub(crate) fn set_membership(&self, index: Index, membership: Arc<Membership>) {
        self.lock().membership = Some((index, membership));
    }

    /// Returns the latest committed membership and its index.
    pub(crate) fn membership(&self) -> Option<(Index, Arc<Membership>)> {
        self.lock().membership.clone()
    }

    /// Returns whether the engine has named a member, or has set a membership.
    pub(crate) fn knows_members(&self) -> bool {
        let state = self.lock();
        state.were_named || state.membership.is_some()
    }

    /// Queues `messages` with `push`. `route` returns the receiver and the route of a message, or
    /// `None` if this node must not send it.
    ///
    /// Locks once for consecutive messages to the same peer and route, and wakes the streams after
    /// all messages are queued.
    pub(crate) fn queue<M>(
        &self,
        messages: &mut Vec<M>,
        route: impl Fn(&M) -> Option<(NodeId, Route)>,
        push: impl Fn(&mut Pusher<'_>, M),
    ) {
        let State { by_id, misdirected, wakers, .. } = &mut *self.lock();
        let mut rest = messages.drain(..).peekable();
        while let Some(first) = rest.next() {
            let way = route(&first);
            let queue = way.and_then(|(to, route)| Some(by_id.get(&to)?.queue(route)));
            let Some(queue) = queue else {
                *misdirected += 1;
                continue;
            };
            let mut queue = queue.pusher();
            push(&mut queue, first);
            while let Some(next) = rest.next_if(|it| route(it) == way) {
                push(&mut queue, next);
            }
            wakers.extend(queue.into_waker());
        }
        drop(rest);
        for waker in wakers.drain(..) {
            waker.wake();
        }
    }

    /// Returns the number of messages that [`queue`](Self::queue) has dropped for lack of a route.
    pub(crate) fn misdirected(&self) -> u64 {
        self.lock().misdirected
    }

    /// Returns a future that resolves at the next [`end_inbound_streams`](Self::end_inbound_streams).
    pub(crate) fn closing(&self) -> OwnedNotified {
        Arc::clone(&self.closing).notified_owned()
    }

    /// Ends the streams of messages, ticks and calls that other processes have opened.
    pub(crate) fn end_inbound_streams(&self) {
        self.closing.notify_waiters();
        for peer in self.all() {
            peer.inbound.end();
        }
    }

    /// Removes all peers for good.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        let removed = mem::take(&mut state.by_id);
        drop(state);
        for peer in removed.values() {
            peer.close();
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.lock().closed
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
