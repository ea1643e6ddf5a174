//! The consistency levels of reads, and the permit with which a caller reads its node's state
//! machine.
//!
//! - A *linearizable* read waits until the leader has confirmed it with a majority (ReadIndex).
//! - A *lease* read skips that round on the leader, and relies on clocks. Its result counts only if
//!   the lease is still valid after the read, because the process may have been paused.
//! - A *stale* read asks no other node, and waits only until a given index is applied.

use kontiki_core::{Index, Instant};

use crate::clock::Clock;

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias("ReadOnlyOption", "ReadPolicy"))]
pub enum Consistency {
    /// The read sees every command that was acknowledged anywhere before it began (Raft §8): a
    /// leader confirms it with a majority. Any node can serve it.
    #[doc(alias("ReadIndex", "ReadOnlySafe", "quorum read"))]
    Linearizable,
    /// The same, without a message to other nodes if this node leads (thesis §6.4.1), but only as
    /// long as the clocks of all nodes run as evenly as
    /// [`lease_reads`](crate::Builder::lease_reads) says. If leases are off, or the lease is in
    /// doubt, the read is confirmed like a linearizable one.
    #[doc(alias("LeaseRead", "ReadOnlyLeaseBased"))]
    Lease,
    /// The read sees what this node has applied, however old that is, and waits until it has
    /// applied at least this index. With the index of an earlier command or read, it never sees an
    /// older state than that. With index zero it waits only until the node has a state of
    /// its group, as after the loss of its disk.
    ///
    /// The read fails with [`UnknownIndex`](crate::ReadError::UnknownIndex) if the group has not committed
    /// the index, as after a restore. To wait for a future change, use [`wait_for`](crate::Node::wait_for).
    #[doc(alias("serializable", "follower read", "local read"))]
    Stale {
        /// The index that must be applied first.
        at_least: Index,
    },
}

/// The permission to read the state machine of this node.
#[derive(Clone, Copy, Debug)]
#[doc(alias = "ReadState")]
pub struct ReadPermit {
    /// The state machine has applied at least this index.
    pub index: Index,
    lease: Option<(Instant, Clock)>,
}

impl ReadPermit {
    pub(crate) fn new(index: Index, until: Option<Instant>, clock: Clock) -> Self {
        Self { index, lease: until.map(|until| (until, clock)) }
    }

    /// Returns whether a read that has just ended may be used. Call this after a read under a
    /// lease: the process may have been paused, and the lease may have expired. Other reads are
    /// always valid.
    pub fn still_valid(&self) -> bool {
        self.lease.is_none_or(|(until, clock)| clock.now() < until)
    }
}
