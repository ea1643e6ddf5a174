//! The pluggable transport interface: [`Peers`] sends Raft messages, snapshots and RPCs, and an
//! [`Inbox`] receives messages and events.
//!
//! Sending never blocks, and messages may be lost. An RPC is sent at most once. Each snapshot
//! transfer reports its end exactly once, and dropping it reports a failure. Only the sending of
//! messages is mandatory, but without snapshots a member cannot catch up after the log is
//! compacted.

mod endpoint;
mod greeting;
#[cfg(feature = "grpc-plaintext")]
mod grpc;
mod own;
mod reports;
mod rpc;
pub(crate) mod transfer;
pub(crate) mod wire;

use std::fmt;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{
    Envelope, Incarnation, Index, LogPosition, Membership, NodeId, Snapshot, SnapshotSource, Term,
    Transport,
};
use tokio::sync::mpsc;

pub use endpoint::{AdmittedPeer, Endpoint, PeerRefused};
pub(crate) use greeting::Records;
pub(crate) use own::OwnTransport;
pub(crate) use reports::{IncomingReport, ReportReceiver, ask_for_report};
pub(crate) use rpc::{AnswerFn, Rpcs};
pub use rpc::{Answerer, AskError, Asking, QUESTION_BYTES_MAX};

/// A transport that follows membership changes, sends snapshots and carries RPCs, which the API
/// also calls *questions*. The default methods do none of this, which suffices for a group that
/// needs none of it.
#[doc(alias("RaftNetwork", "network"))]
pub trait Peers: Transport {
    /// Called when a configuration comes into force. Connects to members that have no connection
    /// yet. Keeps all other connections, because the change may still be undone.
    fn on_membership_changed(&self, membership: &Membership) {
        let _ = membership;
    }

    /// Called when the configuration at `index` is committed. Disconnects from nodes that are not
    /// members, and tells removed nodes of their removal.
    fn on_membership_committed(&self, index: Index, membership: &Arc<Membership>) {
        let _ = (index, membership);
    }

    /// Sends a snapshot, and cancels any other transfer to the same peer. Must not block.
    ///
    /// The default sends nothing. A member then never catches up once the leader has compacted the entries
    /// that it needs, and the leader reports that in its log and its
    /// [status](crate::status::Status::snapshot_failure).
    fn send_snapshot(&self, mut outgoing: OutgoingSnapshot) {
        outgoing.tell(Sent::Unsupported);
    }

    /// Returns whether [`send_snapshot`](Self::send_snapshot) can send a
    /// [stream](SnapshotSource::is_stream) to `peer`. A durable state then needs no snapshot file. `false`
    /// by default.
    fn takes_streams(&self, peer: NodeId) -> bool {
        let _ = peer;
        false
    }

    /// Counts bytes of a state that travel in RPCs, as for a repair, against the rate limit of
    /// snapshots. The future waits until they may be sent. It is ready at once by default.
    fn pace_snapshot(&self, bytes: usize) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let _ = bytes;
        Box::pin(ready(()))
    }

    /// Cancels all snapshot transfers.
    fn cancel_snapshots(&self) {}

    /// Called once, before a node that stops frees its directory. The next process may start before this
    /// transport is dropped.
    fn on_stopping(&self) {}

    /// Sends an RPC request to `peer` at most once, and returns the reply of its [`Answerer`]. Must
    /// not block. The node drops the future at its call timeout.
    ///
    /// The nodes also ask each other about their logs. Without RPCs, a node that was restored from
    /// an old copy is protected only by a leader's heartbeats, and a command that panics on one
    /// node is rejected even if another has executed it.
    ///
    /// # Errors
    /// Fails with [`AskError::Unsupported`] or [`AskError::Unreachable`].
    #[doc(alias = "RPC")]
    fn ask(&self, peer: NodeId, request: Bytes) -> Asking {
        let _ = request;
        Box::pin(ready(Err(AskError::Unsupported(peer))))
    }

    /// Called once, when the node starts. The transport passes the requests of members to
    /// `answerer`.
    fn answer_with(&self, answerer: Answerer) {
        let _ = answerer;
    }
}

/// A transport that also carries the messages of the other groups of a host.
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) trait HostPeers: Peers {
    /// Does the same as [`Peers::ask`]. RPCs on one lane never wait for those on the other.
    fn ask_on_lane(&self, host: NodeId, lane: kontiki_core::Lane, request: Bytes) -> Asking;

    /// Returns whether a host's machine answers with another disk.
    fn has_other_disk(&self, host: NodeId) -> bool;

    /// Returns the size of a chunk that suits the rate limit of snapshots, up to `bytes_max`.
    fn snapshot_chunk_bytes(&self, bytes_max: usize) -> usize;

    /// Sends and removes the messages. Must not block.
    fn send_to_hosts(&self, messages: &mut Vec<kontiki_core::HostMessage>);
}

/// The channels into which a transport puts the messages that it receives.
#[derive(Debug)]
pub struct Inbox {
    /// Elections, heartbeats and read rounds.
    pub control: mpsc::Receiver<Vec<Envelope>>,
    /// Entries, and messages that must stay in order with them.
    pub bulk: mpsc::Receiver<Vec<Envelope>>,
    /// Events of the transport and of the disk.
    pub notices: mpsc::Receiver<Notice>,
}

/// A snapshot to be sent. Dropping it reports a failed transfer.
#[doc(alias = "InstallSnapshot")]
pub struct OutgoingSnapshot {
    /// The receiver.
    pub peer: NodeId,
    /// The term in which this node leads.
    pub term: Term,
    /// The snapshot.
    pub source: Arc<dyn SnapshotSource>,
    /// Receives the result. `None` once it was called.
    ended: Option<Ended>,
}

type Ended = Box<dyn FnOnce(Sent) + Send>;

/// The outcome of a transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sent {
    /// The last entry of the snapshot that the peer now has, or `None` if the transfer failed.
    Ended(Option<LogPosition>),
    /// The peer has refused a stream.
    NeedsFile,
    /// The transport carries no snapshots.
    Unsupported,
}

impl OutgoingSnapshot {
    /// Creates a transfer. `ended` is called once, with the last entry of the snapshot that the
    /// peer now has, or with `None` if the transfer failed.
    pub fn new(
        peer: NodeId,
        term: Term,
        source: Arc<dyn SnapshotSource>,
        ended: impl FnOnce(Option<LogPosition>) + Send + 'static,
    ) -> Self {
        Self::reporting(peer, term, source, |sent| match sent {
            Sent::Ended(last) => ended(last),
            Sent::NeedsFile | Sent::Unsupported => ended(None),
        })
    }

    pub(crate) fn reporting(
        peer: NodeId,
        term: Term,
        source: Arc<dyn SnapshotSource>,
        ended: impl FnOnce(Sent) + Send + 'static,
    ) -> Self {
        Self { peer, term, source, ended: Some(Box::new(ended)) }
    }

    /// Reports the end of the transfer. `last` is the last entry of the snapshot that the peer now
    /// has durably, or `None` if the transfer failed.
    pub fn end(mut self, last: Option<LogPosition>) {
        self.tell(Sent::Ended(last));
    }

    /// Reports that the peer has refused a [stream](SnapshotSource::is_stream). The node then sends a file.
    pub fn need_file(mut self) {
        self.tell(Sent::NeedsFile);
    }

    fn tell(&mut self, sent: Sent) {
        if let Some(ended) = self.ended.take() {
            ended(sent);
        }
    }
}

impl Drop for OutgoingSnapshot {
    fn drop(&mut self) {
        self.tell(Sent::Ended(None));
    }
}

impl fmt::Debug for OutgoingSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.source.snapshot().last;
        write!(f, "OutgoingSnapshot({last:?} to {}, {:?})", self.peer, self.term)
    }
}

/// An event that the transport or the scrubber reports to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A peer has identified its disk.
    Identified {
        /// The node.
        peer: NodeId,
        /// The incarnation of its disk.
        incarnation: Incarnation,
    },
    /// The process of this peer has ended: its connections closed, and its address refuses new ones.
    /// If it was the leader, the next election starts at once.
    PeerGone(NodeId),
    /// A snapshot was received completely and is durable.
    SnapshotReceived {
        /// The sender.
        from: NodeId,
        /// The term in which the sender leads.
        term: Term,
        /// The description of the snapshot.
        snapshot: Snapshot,
    },
    /// The group has removed this node permanently. The node stops.
    Removed,
    /// The group knows this member with another disk, so this node lacks the member's vote and log.
    /// The node stops with this message.
    WrongDisk(String),
    /// A peer has refused this node, because another process runs on a copy of its directory. The node
    /// marks its log as restored, and stops with this message.
    RunsTwice(String),
    /// The newest snapshot is damaged. The node takes another one.
    SnapshotDamaged,
    /// The log is damaged; the text names the position and the cause. The node transfers its
    /// leadership and stops.
    Damaged(String),
}
