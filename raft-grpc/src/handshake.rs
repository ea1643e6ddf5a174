//! The peer handshake: authenticates the node at the other end of a stream, and connects this node
//! to its peers.
//!
//! Every stream between two nodes begins with a [`Hello`] in each direction. The [`Handshaker`] writes and
//! checks them:
//!
//! | module | decides |
//! |---|---|
//! | [`admission`] | may this node open a stream to us? |
//! | [`confirm`] | did the node that the handshake names really send it? |
//! | [`foreign`] | does the node belong to our group? |
//! | [`moved`] | where is a member that is not at its address? |
//! | [`discovery`] | which group runs at an address? |
//! | [`connect`] | when do we open, and reopen, our streams to a peer? |
//!
//! A response is accepted only from the expected node of this cluster, with the known disk and
//! this version of the protocol.

mod admission;
mod confirm;
pub(crate) mod connect;
pub(crate) mod discovery;
mod foreign;
mod moved;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use http::Uri;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use self::foreign::ForeignClusters;
use self::moved::OwnAddress;
use crate::config::{Config, ConfigError, Identity, TIMEOUT_FACTOR_MAX};
use crate::log_limit::LogLimiter;
use crate::net::Expected;
use crate::net::dialer::{Channel, Dialer};
use crate::net::failure::Failure;
use crate::peers::PeerTable;
use crate::peers::event::PeerEvent;
use crate::peers::peer::{CONFIRMING_MAX, Kind, Peer};
use crate::protocol::hello::{Claim, ConnectReason, Hello, StreamKind};
use crate::protocol::refusal::HandshakeError;

/// Performs the handshakes of one node.
#[derive(Debug)]
pub(crate) struct Handshaker {
    pub(crate) identity: Identity,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) peers: PeerTable,
    pub(crate) foreign: ForeignClusters,
    pub(crate) own_address: OwnAddress,
    kind: NodeKind,
    /// The parsed addresses of [`Config::seeds`].
    pub(crate) seeds: Vec<Uri>,
    /// True if no handshake is accepted before the node has peers. Otherwise the seeds confirm callers.
    pub(crate) waits_for_peers: AtomicBool,
    /// True once the node is about to free its directory. A later process on that directory is no copy, so
    /// this one then neither answers probes nor denies handshakes.
    pub(crate) is_stopping: AtomicBool,
    /// Limits how many handshakes of unknown nodes are confirmed at the same time.
    confirming: Arc<Semaphore>,
    events: mpsc::Sender<PeerEvent>,
    /// The rejections that were logged recently.
    refusals: Mutex<LogLimiter>,
}

/// The messages that a node takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeKind {
    /// The node carries only the messages of the root group.
    Single,
    /// The node also carries the messages of hosted groups.
    Host,
}

impl Handshaker {
    pub(crate) fn new(
        identity: Identity,
        kind: NodeKind,
        dialer: Arc<Dialer>,
        events: mpsc::Sender<PeerEvent>,
    ) -> Result<Self, ConfigError> {
        let seeds = match dialer.config.seeds.as_str() {
            "" => Vec::new(),
            seeds => dialer
                .parse(seeds)
                .map_err(|reason| ConfigError::Seeds { address: seeds.to_owned(), reason })?,
        };
        Ok(Self {
            identity,
            dialer,
            peers: PeerTable::default(),
            foreign: ForeignClusters::default(),
            own_address: OwnAddress::new(),
            kind,
            waits_for_peers: AtomicBool::new(seeds.is_empty()),
            seeds,
            is_stopping: AtomicBool::new(false),
            confirming: Arc::new(Semaphore::new(CONFIRMING_MAX)),
            events,
            refusals: Mutex::default(),
        })
    }

    pub(crate) fn config(&self) -> &Config {
        &self.dialer.config
    }

    pub(crate) fn is_host(&self) -> bool {
        self.kind == NodeKind::Host
    }

    /// Fails if the transport was shut down.
    pub(crate) fn check_open(&self) -> Result<(), Status> {
        if self.peers.is_closed() {
            let node = self.identity.node;
            return Err(Status::unavailable(format!("node {node:#} is shutting down")));
        }
        Ok(())
    }

    /// Opens a connection to `peer` beside its two lanes, for snapshots or calls.
    pub(crate) async fn dial(&self, peer: &Arc<Peer>, address: &Uri) -> Result<Channel, Failure> {
        let watchdog = peer.watchdog(self.config());
        self.dialer.keep(Expected::Node(peer.id), address, watchdog, TIMEOUT_FACTOR_MAX).await
    }

    /// Returns a request to `peer` with this node's `Hello`.
    pub(crate) fn request<T>(&self, peer: &Peer, stream: StreamKind, body: T) -> Request<T> {
        let mut request = Request::new(body);
        self.hello(peer, stream).write(request.metadata_mut());
        request
    }

    /// Returns a response to `peer` with this node's `Hello`.
    pub(crate) fn response<T>(&self, peer: &Peer, stream: StreamKind, body: T) -> Response<T> {
        let mut response = Response::new(body);
        self.hello(peer, stream).write(response.metadata_mut());
        response
    }

    /// Checks and returns the `Hello` in the response of `peer`.
    pub(crate) fn check_response<T>(
        &self,
        peer: &Peer,
        response: &Response<T>,
    ) -> Result<Hello, HandshakeError> {
        let node = self.identity.node;
        let theirs = Hello::read(response.metadata(), node)?;
        theirs.check(&self.identity)?;
        theirs.check_sender(peer.id, node)?;
        peer.check_incarnation(theirs.from.incarnation, node, &self.events)?;
        Ok(theirs)
    }

    /// Returns whether to log this rejection. Repeated ones are logged once a minute.
    pub(crate) fn should_log(&self, refusal: &str) -> bool {
        let mut refusals = self.refusals.lock();
        refusals.should_log(refusal, Instant::now())
    }

    fn hello(&self, peer: &Peer, stream: StreamKind) -> Hello {
        Hello {
            from: self.identity,
            to: peer.id,
            stream,
            session: peer.session,
            reason: match peer.kind() {
                Kind::Member => ConnectReason::Peer,
                Kind::Unknown => ConnectReason::CallBack,
            },
            is_host: self.is_host(),
            claim: Claim {
                standing: self.foreign.standing(),
                your_disk: peer.disk(),
                has_majority: self.has_majority(),
            },
        }
    }
}
