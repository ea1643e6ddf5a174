//! Chooses the lane on which a message travels, and avoids head-of-line blocking of
//! acknowledgements. A *lane* is one of the two connections to a peer: *control* for elections,
//! heartbeats and read rounds, and *bulk* for entries.
//!
//! **A follower's forwarded writes must not stop the leader's commits.** Its acknowledgements share the bulk
//! lane with those writes. A link with a wrong MTU blocks that lane at each large write, and lets a few
//! acknowledgements through after each reconnect. The leader would then commit too rarely to serve, and too
//! often to resign.
//!
//! Acknowledgements therefore move to the open control stream when the bulk stream breaks, and use that
//! stream until it ends. They need no order with other kinds of messages. On a healthy link they stay on the
//! bulk lane, where they share packets with the writes, and delay no heartbeat.

use std::sync::atomic::{AtomicBool, Ordering};

use kontiki_core::{HostMessage, Lane, Message};

/// The lanes on which a message may travel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Only(Lane),
    /// The bulk lane, or the control lane during a [`Detour`].
    Acknowledgement,
}

/// The switch that moves the acknowledgements for one peer to the control lane.
#[derive(Debug, Default)]
pub(crate) struct Detour(AtomicBool);

impl Route {
    pub(crate) fn of(message: &Message) -> Self {
        match message {
            Message::AppendReply(_) => Self::Acknowledgement,
            _ => Self::Only(message.lane()),
        }
    }

    pub(crate) fn of_host(message: &HostMessage) -> Self {
        match message {
            HostMessage::Raft { envelope, .. } => Self::of(&envelope.message),
            _ => Self::Only(message.lane()),
        }
    }

    pub(crate) fn allows(self, lane: Lane) -> bool {
        self == Self::Only(lane) || self == Self::Acknowledgement
    }

    pub(crate) fn lane(self, detour: &Detour) -> Lane {
        match self {
            Self::Only(lane) => lane,
            Self::Acknowledgement if detour.0.load(Ordering::Relaxed) => Lane::Control,
            Self::Acknowledgement => Lane::Bulk,
        }
    }
}

impl Detour {
    pub(crate) fn begin(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
