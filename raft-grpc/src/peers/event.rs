//! The events that the transport reports to the engine, besides messages: a peer has identified its
//! disk, has ended, runs twice or refuses this node, or a snapshot has arrived. An *incarnation* is
//! the random identity of a node's data directory.
//!
//! `report` never blocks. If the engine's channel is full, it returns false, and its caller reports
//! the event again later. Most events are reported once, until their condition changes.

use kontiki_core::{Event, Incarnation, NodeId, Snapshot, Stop, Term};
use tokio::sync::mpsc;

use crate::config::ClusterId;
use crate::protocol::refusal::Refused;

/// An event about a peer, for the engine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent {
    /// A node has sent its incarnation. Reported once after a start, and again if another
    /// incarnation becomes the accepted one.
    Identified {
        /// The node: a peer or an unknown member.
        peer: NodeId,
        /// The identity of its data directory.
        incarnation: Incarnation,
    },
    /// The process of a peer has ended: its connections closed, and its address refuses new ones.
    /// Reported once, until it is connected again.
    Gone {
        /// The peer.
        peer: NodeId,
    },
    /// A peer rejected this node's handshake. Reported once for each peer and reason, until the
    /// peer accepts a handshake. [`Refused::Removed`], [`Refused::Incarnation`] and
    /// [`Refused::NotMember`] are final, and are reported only if they come from this node's own
    /// group. Rejections by unknown members are not reported.
    RefusedUs {
        /// The peer.
        peer: NodeId,
        /// The reason, for programs.
        reason: Refused,
        /// The error message, which includes what to do.
        message: String,
    },
    /// A node that is not a peer has connected and was accepted as an unknown member. It belongs to a newer
    /// or an older configuration.
    Unknown {
        /// The node.
        node: NodeId,
        /// Its address.
        address: String,
    },
    /// Two processes with the same identity are running, because a data directory was copied. The
    /// second one is rejected while the first one runs.
    Twins {
        /// The node id that both use.
        peer: NodeId,
    },
    /// A snapshot was received and is durable.
    SnapshotReceived {
        /// The sender.
        from: NodeId,
        /// The sender's term as leader.
        term: Term,
        /// The position and membership of the snapshot.
        snapshot: Snapshot,
    },
    /// This node is about to found a group, but was called by a member of an existing one, which knows
    /// it with another disk. Reported at each such call.
    FoundedBefore {
        /// The caller.
        peer: NodeId,
        /// The caller's cluster.
        cluster: ClusterId,
        /// True if the caller is connected to a majority of its group.
        has_majority: bool,
    },
}

impl PeerEvent {
    /// Returns the event for the core. Logs an event that does not concern the core.
    pub fn into_core_event(self) -> Option<Event> {
        match self {
            Self::Identified { peer, incarnation } => {
                return Some(Event::Identified { peer, incarnation });
            }
            Self::Gone { peer } => return Some(Event::PeerGone(peer)),
            Self::SnapshotReceived { from, term, snapshot } => {
                return Some(Event::SnapshotReceived { from, term, snapshot });
            }
            Self::RefusedUs { reason: Refused::Removed, message, .. } => {
                return Some(Event::Stop(Stop::Removed(message)));
            }
            Self::RefusedUs {
                reason: Refused::Incarnation { .. } | Refused::NotMember,
                message,
                ..
            } => return Some(Event::Stop(Stop::WrongDisk(message))),
            Self::RefusedUs { reason: Refused::Twin, message, .. } => {
                return Some(Event::Stop(Stop::RunsTwice(message)));
            }
            Self::RefusedUs { peer, message, .. } => {
                tracing::warn!(peer = %peer.display(), message, "a peer refused this node");
            }
            Self::Unknown { node, address } => {
                tracing::info!(node = %node.display(), address, "admitted a member that this node does not know yet");
            }
            Self::Twins { peer } => {
                tracing::error!(peer = %peer.display(), "two processes run as this member; the second one is refused");
            }
            Self::FoundedBefore { .. } => tracing::debug!(event = ?self, "ignored a peer event"),
        }
        None
    }
}

/// Sends an event to the engine. Returns false if the channel is full or closed; the caller then
/// reports the event again later.
pub(crate) fn report(events: &mpsc::Sender<PeerEvent>, event: PeerEvent) -> bool {
    events.try_send(event).is_ok()
}
