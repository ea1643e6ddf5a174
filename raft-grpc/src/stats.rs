//! Connection statistics, for status pages and metrics: plain copies of the state of each peer, of
//! its snapshot transfer, and of its two *lanes* (the connections for urgent messages and for
//! entries).
//!
//! Counters begin at zero when the node starts, and never decrease. Round trips are counted in a
//! histogram whose bounds double, from 100 µs on.

use std::time::Duration;

use kontiki_core::{Incarnation, LogPosition};

/// The current statistics of one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStats {
    /// The configured addresses, in the order in which they are tried, separated by commas.
    pub address: String,
    /// True for an unknown member, which is connected to this node but is not one of its peers.
    pub guest: bool,
    /// Whether both streams to it are open.
    pub connected: bool,
    /// The accepted incarnation: the first one seen since this node started, or the one from the
    /// membership.
    pub incarnation: Option<Incarnation>,
    /// The incarnation of the last handshake, if it was rejected: the peer has lost its data, or
    /// two nodes use one id.
    pub refused_incarnation: Option<Incarnation>,
    /// The lane for votes, heartbeats and read requests.
    pub control: LaneStats,
    /// The lane for entries, and for messages that must stay in order with them.
    pub bulk: LaneStats,
    /// The snapshot that is being sent to the peer.
    pub sending: Option<TransferStats>,
    /// The times until the peer replied to a message in the lane for heartbeats.
    pub round_trips: RoundTrips,
}

/// The number of histogram bounds. The first is 100 µs, and each is twice the previous one.
const BOUNDS: usize = 16;

/// A histogram of the round trips to a peer, which are measured every few seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrips {
    /// The number of round trips in each bucket. The last bucket has no upper bound.
    buckets: [u64; BOUNDS + 1],
    /// The total duration of all round trips.
    pub total: Duration,
}

impl RoundTrips {
    pub(crate) fn add(&mut self, took: Duration) {
        let at = (0..BOUNDS).find(|at| took <= bound(*at)).unwrap_or(BOUNDS);
        self.buckets[at] += 1;
        self.total += took;
    }

    /// Returns the number of round trips.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns upper bounds in ascending order, each with the number of round trips that took no
    /// longer.
    pub fn within(&self) -> Vec<(Duration, u64)> {
        let up_to = |at: usize| self.buckets[..=at].iter().sum();
        (0..BOUNDS).map(|at| (bound(at), up_to(at))).collect()
    }
}

fn bound(at: usize) -> Duration {
    Duration::from_micros(100 << at)
}

/// The current progress of a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferStats {
    /// The last log position that the snapshot covers.
    pub last: LogPosition,
    /// The number of bytes that have arrived.
    pub bytes: u64,
    /// The size of the snapshot in bytes. For a stream, it equals `bytes`.
    pub bytes_total: u64,
    /// The average rate since the transfer was started or resumed.
    pub bytes_per_second: u64,
}

/// The current statistics of one lane. Counters start at zero with the node and never decrease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneStats {
    /// Whether the stream to the peer is open.
    pub connected: bool,
    /// Whether a stream from the peer is open.
    pub reading: bool,
    /// The number of times that the stream to the peer was opened.
    pub connects: u64,
    /// The last error of the stream to the peer. `None` while the stream is open.
    pub last_error: Option<String>,
    /// The number of queued messages.
    pub queued_messages: usize,
    /// The size of the queued messages: slightly more than they take on the wire.
    pub queued_bytes: usize,
    /// The number of messages passed to the connection. The parts of a split message count
    /// separately.
    pub sent_messages: u64,
    /// The size of the sent messages.
    pub sent_bytes: u64,
    /// The number of messages dropped because the queue was full, because they were stale when a
    /// connection was lost or opened, or because they were for a host and the peer is none.
    pub dropped_messages: u64,
    /// The number of messages not sent because a single entry exceeds `message_bytes_max`.
    pub too_large_messages: u64,
    /// The number of messages received from the peer.
    pub received_messages: u64,
    /// The size of the received messages.
    pub received_bytes: u64,
}
