//! The conformance suite for [`Transport`]. It checks delivery, order, limits, that `send` never
//! blocks, and that connections recover. That suffices for an event loop of your own. The transport of a node
//! must also carry snapshots, so check it with `peers::check`, which includes this suite.
//!
//! A complete example:
//!
//! ```
//! use std::collections::{BTreeMap, VecDeque};
//! use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
//!
//! use kontiki_core::{Envelope, NodeId, Transport};
//! use kontiki_testkit::conformance::transport::{self, Who};
//!
//! /// A network in one process, with an inbox for each running node.
//! #[derive(Clone, Default)]
//! struct Network(Arc<Mutex<BTreeMap<NodeId, Inbox>>>);
//!
//! struct Inbox {
//!     owner: Who,
//!     waiting: VecDeque<Envelope>,
//! }
//!
//! struct End {
//!     place: NodeId,
//!     channel: Arc<Channel>,
//! }
//!
//! struct Channel {
//!     owner: Who,
//!     network: Network,
//! }
//!
//! const MESSAGES_MAX: usize = 10_000;
//!
//! impl Network {
//!     fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Inbox>> {
//!         self.0.lock().unwrap_or_else(PoisonError::into_inner)
//!     }
//! }
//!
//! impl Transport for Channel {
//!     fn send(&self, envelopes: &mut Vec<Envelope>) {
//!         let mut network = self.network.lock();
//!         for envelope in envelopes.drain(..) {
//!             let wanted = Who { node: envelope.to, ..self.owner };
//!             let inbox = network.get_mut(&envelope.to).filter(|it| it.owner == wanted);
//!             if let Some(inbox) = inbox.filter(|it| it.waiting.len() < MESSAGES_MAX) {
//!                 inbox.waiting.push_back(envelope);
//!             }
//!         }
//!     }
//! }
//!
//! impl transport::Harness for Network {
//!     type End = End;
//!
//!     fn start(&self, place: NodeId, owner: Who) -> Option<End> {
//!         self.lock().insert(place, Inbox { owner, waiting: VecDeque::new() });
//!         let channel = Arc::new(Channel { owner, network: self.clone() });
//!         Some(End { place, channel })
//!     }
//!
//!     fn stop(&self, end: End) {
//!         self.lock().remove(&end.place);
//!     }
//!
//!     fn transport(&self, end: &End) -> Arc<dyn Transport> {
//!         Arc::clone(&end.channel) as Arc<dyn Transport>
//!     }
//!
//!     // Messages arrive immediately, so there is no need to wait.
//!     fn take(&self, end: &mut End, _count: usize) -> Vec<Envelope> {
//!         let mut network = self.lock();
//!         network.get_mut(&end.place).map_or(Vec::new(), |it| it.waiting.drain(..).collect())
//!     }
//!
//!     fn until(&self, done: &mut dyn FnMut() -> bool) -> bool {
//!         // Gives other threads up to five seconds.
//!         (0..5000).any(|_| {
//!             std::thread::sleep(std::time::Duration::from_millis(1));
//!             done()
//!         })
//!     }
//!
//!     fn bytes_max(&self) -> usize {
//!         0 // The network keeps no messages for stopped nodes.
//!     }
//! }
//!
//! let figures = transport::check_messages(&Network::default())?;
//! println!("{figures}");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use kontiki_core::{Envelope, NodeId, Transport};

use super::Nonconformance;

pub(super) mod fixture;
mod flood;
mod messages;
mod rules;

/// The interface between the suite and a transport. The harness does all the waiting.
pub trait Harness {
    /// A running node: its transport and the messages that have arrived.
    type End;

    /// Starts a node at the address that all others use for the node `place`. The address stays the
    /// same across restarts. The node's peers are nodes 1, 2 and 3 of its own cluster. Returns
    /// `None` if the transport has no addresses, so that a node cannot take the place of another.
    fn start(&self, place: NodeId, who: Who) -> Option<Self::End>;

    /// Stops a node as if its process had died.
    fn stop(&self, end: Self::End);

    /// Returns the transport of a node.
    fn transport(&self, end: &Self::End) -> Arc<dyn Transport>;

    /// Returns the messages that have arrived since the last call, in order on each lane. Waits
    /// until there are `count` of them, or until no more are likely to arrive.
    fn take(&self, end: &mut Self::End, count: usize) -> Vec<Envelope>;

    /// Polls `done` until it returns true or a timeout expires. Returns whether it did.
    fn until(&self, done: &mut dyn FnMut() -> bool) -> bool;

    /// Returns the most bytes of entries that the transport may buffer for a peer that does not
    /// read.
    fn bytes_max(&self) -> usize;

    /// Returns the size of the largest append that must arrive, complete or in parts.
    fn append_bytes(&self) -> usize {
        6 << 20
    }
}

/// The identity of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Who {
    /// The cluster ID.
    pub cluster: u64,
    /// The node ID.
    pub node: NodeId,
}

rules! {
    /// The rules for transports.
    pub enum Rule {
        Arrives: "messages arrive if the peer is reachable and the buffers have space",
        AsSent: "every kind of message arrives unchanged",
        Order: "messages on one lane arrive in order",
        Receiver: "messages arrive only at their receiver",
        Large: "a large append arrives, either complete or in equivalent parts",
        TakesAll: "send takes or drops all messages that it is given",
        NeverBlocks: "send never blocks",
        Bounded: "buffers for unreachable peers are bounded",
        Reconnects: "a restarted node can send and receive again",
        Cluster: "messages never pass between clusters",
        WrongNode: "messages are never delivered to a wrong node at the receiver's address",
    }
}

/// Statistics of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of sent messages.
    pub sent: u64,
    /// The number of messages that arrived.
    pub arrived: u64,
    /// The rules that the harness could not check.
    pub skipped: BTreeSet<Rule>,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} messages, {} of them arrived", self.sent, self.arrived)?;
        self.skipped.iter().try_for_each(|rule| write!(f, "\n  not checked: {rule}"))
    }
}

/// Checks every rule for messages. Snapshots are not checked.
///
/// # Errors
/// Returns the first violation.
pub fn check_messages<H: Harness>(harness: &H) -> Result<Figures, Nonconformance<Rule>> {
    let mut figures = Figures::default();
    rules::check(harness, &mut figures)?;
    Ok(figures)
}
