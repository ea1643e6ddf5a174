//! The receiving side of a custom transport: an [`Endpoint`] admits peers by a handshake, and
//! delivers their messages, snapshots and RPCs to the node.
//!
//! **A message counts only if it comes from this cluster, and from the disk that the group has recorded
//! for its sender.** The built-in transport checks that in its handshake. Any other transport carries a
//! [greeting](super::greeting) instead, and can deliver nothing without one.
//!
//! Every delivery checks the greeting again. Messages reach the node through two queues (*lanes*),
//! so that entries cannot delay elections and heartbeats. Messages that do not fit are dropped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use kontiki_core::{
    Envelope, Incarnation, Lane, NodeId, SnapshotOffer, SnapshotSink, SnapshotStore,
    SnapshotStoreError,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::greeting::{Greeting, Records, Rejection};
use super::{Answerer, Inbox, Notice};
use crate::error::error_from;

/// The capacity of each channel to the node.
const QUEUE_MAX: usize = 1024;

/// The part of a node that [your own transport](crate::Builder::transport) delivers to. Clones are cheap,
/// and do not keep the node running.
///
/// When two nodes connect, each sends its [`greeting`](Self::greeting), and passes the other's to
/// [`admit`](Self::admit). Send the greeting even to a node that is refused, because it tells that
/// node why. Carry messages, snapshots and RPCs only if both nodes have admitted each other.
///
/// A greeting is no proof. A transport between machines must authenticate its peers.
#[derive(Clone)]
pub struct Endpoint(Arc<Receiver>);

struct Receiver {
    id: NodeId,
    records: Mutex<Records>,
    /// The reason why each member was refused at its last greeting.
    refusals: Mutex<BTreeMap<NodeId, String>>,
    control: mpsc::Sender<Vec<Envelope>>,
    bulk: mpsc::Sender<Vec<Envelope>>,
    notices: mpsc::Sender<Notice>,
    /// Weak, because a store may keep the file of the tables open.
    snapshots: Weak<dyn SnapshotStore>,
    answerer: OnceLock<Answerer>,
}

/// A peer whose greeting was [admitted](Endpoint::admit). Each call checks the greeting again, because the
/// group may have recorded another disk since. Close the connection after a [`PeerRefused`].
#[derive(Clone, Debug)]
pub struct AdmittedPeer {
    endpoint: Endpoint,
    greeting: Greeting,
}

/// The reason why a node takes nothing from a peer. The transport may connect again later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PeerRefused(String);

error_from!(PeerRefused);

impl Endpoint {
    /// Creates the endpoint of a node that has no records of its group, to test a transport. The `Inbox`
    /// receives all deliveries, and the caller keeps `snapshots` alive. In a running node,
    /// [`Builder`](crate::Builder) creates the endpoint.
    pub fn for_test(
        cluster_id: u64,
        id: NodeId,
        snapshots: &Arc<dyn SnapshotStore>,
    ) -> (Self, Inbox) {
        let disk = Incarnation::new(1).expect("not zero");
        Self::new(Records::new(cluster_id, id, disk), snapshots)
    }

    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Returns the bytes with which this node introduces itself to `peer`, at most 64. They change with the
    /// membership, so call this method for each new connection.
    #[doc(alias = "handshake")]
    pub fn greeting(&self, peer: NodeId) -> Bytes {
        self.0.records.lock().greeting(peer).encode()
    }

    /// Checks the greeting of a peer. The node stops if the greeting shows that it has lost its disk, or
    /// was removed.
    ///
    /// # Errors
    /// Fails if the peer belongs to another group, has lost its disk, or has called another node.
    /// [`Status::refusals`](crate::status::Status::refusals) lists the refused members.
    pub fn admit(&self, greeting: &[u8]) -> Result<AdmittedPeer, PeerRefused> {
        let greeting = Greeting::decode(greeting).ok_or_else(|| {
            PeerRefused("the greeting is malformed; pass on the bytes of Endpoint::greeting".into())
        })?;
        self.check(&greeting)?;
        self.0.refusals.lock().remove(&greeting.from);
        Ok(AdmittedPeer { endpoint: self.clone(), greeting })
    }

    /// Reports that the process of a peer has ended. If it was the leader, the next election starts at
    /// once. Otherwise followers detect a dead leader by its missing heartbeats.
    pub fn report_gone(&self, peer: NodeId) {
        // Ignore the error: the election timeout has the same effect.
        let _ = self.0.notices.try_send(Notice::PeerGone(peer));
    }

    /// Stops the node at once with [`WrongDisk`](crate::StopReason::WrongDisk), if the transport has learned
    /// in another way than by a greeting that this node must not act for its member.
    pub fn report_wrong_disk(&self, reason: impl Into<String>) {
        // Ignore the error: the node has stopped, or the caller repeats its report.
        let _ = self.0.notices.try_send(Notice::WrongDisk(reason.into()));
    }

    /// Returns whether the node has stopped.
    pub fn is_closed(&self) -> bool {
        self.0.control.is_closed()
    }

    pub(crate) fn new(records: Records, snapshots: &Arc<dyn SnapshotStore>) -> (Self, Inbox) {
        let (control, from_control) = mpsc::channel(QUEUE_MAX);
        let (bulk, from_bulk) = mpsc::channel(QUEUE_MAX);
        let (notices, from_notices) = mpsc::channel(QUEUE_MAX);
        let receiver = Receiver {
            id: records.id(),
            records: Mutex::new(records),
            refusals: Mutex::default(),
            control,
            bulk,
            notices,
            snapshots: Arc::downgrade(snapshots),
            answerer: OnceLock::new(),
        };
        let inbox = Inbox { control: from_control, bulk: from_bulk, notices: from_notices };
        (Self(Arc::new(receiver)), inbox)
    }

    /// Describes the members that were refused at their last greeting.
    pub(crate) fn refusals(&self) -> Vec<(NodeId, String)> {
        self.0.refusals.lock().clone().into_iter().collect()
    }

    fn check(&self, greeting: &Greeting) -> Result<(), PeerRefused> {
        let Greeting { from: peer, disk: incarnation, .. } = *greeting;
        let mut records = self.0.records.lock();
        let identify = || self.0.notices.try_send(Notice::Identified { peer, incarnation }).is_ok();
        let Err(Rejection { reason, stop }) = records.admit(greeting, identify) else {
            return Ok(());
        };
        if let Some(notice) = stop {
            // Ignore the error: the next greeting repeats the notice.
            let _ = self.0.notices.try_send(notice);
        }
        if records.is_member(peer)
            && self.0.refusals.lock().insert(peer, reason.clone()).as_ref() != Some(&reason)
        {
            tracing::warn!(peer = %peer.display(), reason, "refused a peer");
        }
        Err(PeerRefused(reason))
    }
}

impl Endpoint {
    #[cfg(feature = "wal")]
    pub(crate) fn notices(&self) -> mpsc::Sender<Notice> {
        self.0.notices.clone()
    }

    pub(super) fn change_records(&self, change: impl FnOnce(&mut Records)) {
        let mut records = self.0.records.lock();
        change(&mut records);
        self.0.refusals.lock().retain(|peer, _| records.is_member(*peer));
    }

    pub(super) fn answer_with(&self, answerer: Answerer) {
        self.0.answerer.get_or_init(|| answerer);
    }
}

impl AdmittedPeer {
    /// Returns the id of the peer.
    pub fn id(&self) -> NodeId {
        self.greeting.from
    }

    /// Passes messages of the peer to the node, each in its [`Lane`]. Never blocks: messages for which the
    /// node has no room are dropped.
    ///
    /// # Errors
    /// Fails if the peer is no longer admitted, or a message has another sender or receiver.
    pub fn deliver(&self, envelopes: Vec<Envelope>) -> Result<(), PeerRefused> {
        self.endpoint.check(&self.greeting)?;
        let Receiver { id, control, bulk, .. } = &*self.endpoint.0;
        if let Some(Envelope { from, to, .. }) =
            envelopes.iter().find(|envelope| (envelope.from, envelope.to) != (self.id(), *id))
        {
            return Err(self.misrouted(*from, *to));
        }
        let is_control = |envelope: &Envelope| envelope.message.lane() == Lane::Control;
        let (urgent, bulky): (Vec<_>, Vec<_>) = envelopes.into_iter().partition(is_control);
        for (lane, envelopes) in [(control, urgent), (bulk, bulky)] {
            if !envelopes.is_empty() {
                // Ignore the error: Raft tolerates the loss of messages.
                let _ = lane.try_send(envelopes);
            }
        }
        Ok(())
    }

    /// Begins or resumes a snapshot of the peer. Write its bytes from the sink's offset on, and publish the
    /// sink, which also tells the node. This method and the sink block on the disk.
    ///
    /// # Errors
    /// Fails if the peer is no longer admitted, the offer has another sender, or the disk fails.
    pub fn receive_snapshot(
        &self,
        offer: &SnapshotOffer,
    ) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        self.endpoint.check(&self.greeting)?;
        if offer.from != self.id() {
            return Err(self.misrouted(offer.from, self.endpoint.id()).into());
        }
        let snapshots = self.endpoint.0.snapshots.upgrade().ok_or("the receiver has stopped")?;
        let sink = snapshots.receive(offer)?;
        Ok(Box::new(IncomingSnapshot { peer: self.clone(), offer: offer.clone(), sink }))
    }

    /// Returns the reply to a request that the peer has sent with
    /// [`Peers::ask`](super::Peers::ask).
    ///
    /// # Errors
    /// Fails if the peer is no longer admitted, or the node does not run yet.
    pub async fn answer(&self, request: Bytes) -> Result<Bytes, PeerRefused> {
        self.endpoint.check(&self.greeting)?;
        let starting = || PeerRefused(format!("node {:#} is starting; retry", self.endpoint.id()));
        let answerer = self.endpoint.0.answerer.get().ok_or_else(starting)?;
        Ok(answerer.answer(self.id(), request).await)
    }

    fn misrouted(&self, from: NodeId, to: NodeId) -> PeerRefused {
        PeerRefused(format!(
            "the connection from node {:#} to node {:#} has carried a message from node {from:#} to \
             node {to:#}; correct the transport",
            self.id(),
            self.endpoint.id()
        ))
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("id", &self.id()).finish_non_exhaustive()
    }
}

/// A sink that tells the node when its snapshot is durable.
struct IncomingSnapshot {
    peer: AdmittedPeer,
    offer: SnapshotOffer,
    sink: Box<dyn SnapshotSink>,
}

impl SnapshotSink for IncomingSnapshot {
    fn offset(&self) -> u64 {
        self.sink.offset()
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotStoreError> {
        self.sink.write(bytes)
    }

    fn publish(self: Box<Self>) -> Result<(), SnapshotStoreError> {
        let Self { peer, offer: SnapshotOffer { from, term, snapshot, .. }, sink } = *self;
        peer.endpoint.check(&peer.greeting)?;
        let slot = peer.endpoint.0.notices.try_reserve();
        let slot = slot.map_err(|_| "the receiver is busy or has stopped; retry")?;
        sink.publish()?;
        slot.send(Notice::SnapshotReceived { from, term, snapshot });
        Ok(())
    }
}
