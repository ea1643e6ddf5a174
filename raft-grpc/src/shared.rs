//! The state shared by the sending and the receiving side: identity, settings and peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use http::Uri;
use kontiki_core::{Index, Lane, Membership, NodeId};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::address;
use crate::caller::Callers;
use crate::channel::Dialer;
use crate::config::{CONNECT_PATIENCE_MAX, Config, ConfigError, Identity, PATIENCE_MAX};
use crate::event::PeerEvent;
use crate::hello::{ConnectReason, Hello, REVISION, StreamKind};
use crate::host::HostInbound;
use crate::kinship::{Claim, Kinship};
use crate::line::ServedCallers;
use crate::log_limit::LogLimiter;
use crate::moved::Whereabouts;
use crate::operator::OperatedNode;
use crate::peer::{CONFIRMING_MAX, Kind, Peer};
use crate::questions::Answerer;
use crate::queue::Pusher;
use crate::refusal::HandshakeError;
use crate::snapshot::{Incoming, RateLimit};
use crate::sockets::Runtime;
use crate::tls::Tls;

/// The state shared by the transport, its tasks and its services.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) identity: Identity,
    pub(crate) config: Config,
    /// `None`: this node has no certificates.
    pub(crate) tls: Option<Tls>,
    /// The parsed addresses of [`Config::seeds`].
    pub(crate) seeds: Vec<Uri>,
    /// Limits how many handshakes of unknown nodes are confirmed at the same time.
    pub(crate) confirming: Arc<Semaphore>,
    pub(crate) runtime: Runtime,
    pub(crate) events: mpsc::Sender<PeerEvent>,
    /// `None`: this node is not a host.
    pub(crate) groups: Option<HostInbound>,
    peers: Mutex<Peers>,
    /// The rejections that were logged recently.
    refusals: Mutex<LogLimiter>,
    /// The connections without an accepted handshake.
    pub(crate) callers: Arc<Callers>,
    /// The snapshot that is being received.
    pub(crate) incoming: Incoming,
    /// The rate limit for outgoing snapshots.
    pub(crate) rate_limit: RateLimit,
    pub(crate) answerer: Answerer,
    pub(crate) operated: OperatedNode,
    pub(crate) served_callers: ServedCallers,
    pub(crate) kinship: Kinship,
    pub(crate) whereabouts: Whereabouts,
    /// Notified when the streams from other nodes must end.
    pub(crate) closing: Arc<Notify>,
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) by_id: BTreeMap<NodeId, Arc<Peer>>,
    /// Nodes that were removed from the cluster. Their handshakes are rejected.
    pub(crate) removed: BTreeSet<NodeId>,
    /// The latest committed membership and its index, for nodes that want to join.
    pub(crate) membership: Option<(Index, Arc<Membership>)>,
    /// True once a peer has been set.
    pub(crate) were_named: bool,
    pub(crate) closed: bool,
    /// The number of messages dropped because the receiver is not a peer or the sender is not this
    /// node.
    pub(crate) misdirected: u64,
    wakers: Vec<Waker>,
}

impl Shared {
    pub(crate) fn new(
        identity: Identity,
        config: Config,
        events: mpsc::Sender<PeerEvent>,
        groups: Option<HostInbound>,
    ) -> Result<Self, ConfigError> {
        let tls = config.load_tls()?;
        let seeds = match config.seeds.as_str() {
            "" => Vec::new(),
            seeds => address::parse_all(seeds, tls.is_some())
                .map_err(|reason| ConfigError::Seeds { address: seeds.to_owned(), reason })?,
        };
        Ok(Self {
            identity,
            tls,
            seeds,
            confirming: Arc::new(Semaphore::new(CONFIRMING_MAX)),
            callers: Callers::new(config.handshake_timeout * PATIENCE_MAX),
            runtime: Runtime::current(),
            events,
            groups,
            peers: Mutex::default(),
            refusals: Mutex::default(),
            incoming: Incoming::default(),
            rate_limit: RateLimit::new(config.snapshot_bytes_per_second),
            answerer: Answerer::default(),
            operated: OperatedNode::default(),
            served_callers: ServedCallers::default(),
            kinship: Kinship::default(),
            whereabouts: Whereabouts::new(),
            closing: Arc::default(),
            config,
        })
    }

    pub(crate) fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the settings for a new connection. `patience` multiplies its timeout.
    pub(crate) fn dialer(&self, patience: u32) -> Dialer<'_> {
        let Self { runtime, config, tls, .. } = self;
        let patience = config.connect_timeout * patience.min(CONNECT_PATIENCE_MAX);
        Dialer { runtime, config, tls: tls.as_ref(), patience }
    }

    /// Closes every stream from every peer.
    pub(crate) fn close_inbound_streams(&self) {
        self.closing.notify_waiters();
        self.incoming.end();
        for peer in self.peers().by_id.values() {
            peer.inbound.end();
        }
    }

    pub(crate) fn peer(&self, id: NodeId) -> Option<Arc<Peer>> {
        self.peers().by_id.get(&id).cloned()
    }

    /// Removes a peer, unless it has been replaced.
    pub(crate) fn remove(&self, peer: &Arc<Peer>) {
        let mut peers = self.peers();
        if peers.by_id.get(&peer.id).is_some_and(|it| Arc::ptr_eq(it, peer)) {
            peers.by_id.remove(&peer.id);
        }
        drop(peers);
        peer.close();
    }

    /// Returns the `Hello` for a stream to `peer`.
    pub(crate) fn hello(&self, peer: &Peer, stream: StreamKind) -> Hello {
        let reason = match peer.kind() {
            Kind::Peer => ConnectReason::Peer,
            Kind::Guest => ConnectReason::CallBack,
        };
        let (from, to, session) = (self.identity, peer.id, peer.session);
        Hello {
            from,
            to,
            stream,
            session,
            reason,
            revision: REVISION,
            is_host: self.groups.is_some(),
            claim: Claim { standing: self.kinship.standing(), your_disk: peer.disk() },
        }
    }

    /// Checks and returns the `Hello` in the response of `peer`.
    pub(crate) fn check_hello_reply(
        &self,
        peer: &Peer,
        answer: &MetadataMap,
    ) -> Result<Hello, HandshakeError> {
        let (ours, node) = (&self.identity, self.identity.node);
        let theirs = Hello::read(answer, node)?;
        theirs.check(ours)?;
        theirs.check_sender(peer.id, node)?;
        peer.check_incarnation(theirs.from.incarnation, node, &self.events)?;
        peer.set_revision(theirs.revision);
        Ok(theirs)
    }

    /// Returns whether to log this rejection. Repeated ones are logged once a minute.
    pub(crate) fn should_log(&self, refusal: &str) -> bool {
        let mut refusals = self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        refusals.should_log(refusal, Instant::now())
    }
}

impl Peers {
    /// Queues `messages` with `push`. `route` returns the receiver and the lane of a message, or
    /// `None` if this node must not send it.
    ///
    /// Locks once per run of messages to the same peer and lane, and wakes the streams after all
    /// messages are queued.
    pub(crate) fn queue<M>(
        &mut self,
        messages: &mut Vec<M>,
        route: impl Fn(&M) -> Option<(NodeId, Lane)>,
        push: impl Fn(&mut Pusher<'_>, M),
    ) {
        let mut rest = messages.drain(..).peekable();
        while let Some(first) = rest.next() {
            let way = route(&first);
            let queue = way.and_then(|(to, lane)| Some(self.by_id.get(&to)?.queues.of(lane)));
            let Some(queue) = queue else {
                self.misdirected += 1;
                continue;
            };
            let mut queue = queue.pusher();
            push(&mut queue, first);
            while let Some(next) = rest.next_if(|it| route(it) == way) {
                push(&mut queue, next);
            }
            self.wakers.extend(queue.into_waker());
        }
        drop(rest);
        for waker in self.wakers.drain(..) {
            waker.wake();
        }
    }
}
