//! The sans-I/O interface of the core: [`Event`]s go in, and [`Effect`]s come out, like the `Ready`
//! of etcd. The caller performs each effect, and reports its completion as another event.
//!
//! Effects may be performed in any order, except that writes keep their order, and so do applies
//! and snapshot installations. The core itself holds a message back until the write that it depends
//! on is reported as durable. A refused request is never executed.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::ManuallyDrop;

use crate::{
    AdminRequest, Entries, Envelope, HardState, Incarnation, Index, Instant, Knowledge,
    LogPosition, Membership, NodeId, Refusal, RequestId, Requests, Snapshot, SnapshotMark, Stop,
    Term, Ticket,
};

/// An event, to be passed to [`Raft::handle`](crate::Raft::handle).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Event {
    /// [`Raft::deadline`](crate::Raft::deadline) has passed. Timers that fire early are ignored.
    #[doc(alias = "tick")]
    Timer,
    /// A message was received.
    Receive(Envelope),
    /// A caller proposes entries; see [`Entries::proposal`].
    Propose {
        /// The requests, one for each entry.
        requests: Requests,
        /// The entries.
        entries: Entries,
    },
    /// Callers request linearizable reads.
    #[doc(alias("ReadIndex", "linearizable"))]
    Read {
        /// The requests.
        requests: Requests,
        /// Whether a lease suffices (see [`Config::lease`](crate::Config::lease)).
        lease: bool,
    },
    /// A caller wants to change the members or to transfer leadership. A follower forwards it.
    ///
    /// A change ends with [`Effect::Resolve`] when it is committed and its joint phase is over, or
    /// with [`Effect::Refuse`]. New voters are promoted later, and the voters that they replace are
    /// removed then. A transfer ends with [`Effect::Transferred`] or [`Effect::Refuse`]. If the
    /// leader does not answer a forwarded request, the request ends with [`Outcome::Unknown`].
    Admin {
        /// The id of the request.
        request: RequestId,
        /// The change or the transfer.
        operation: AdminRequest,
    },
    /// A peer has identified its disk. Report that before the peer's first message. The leader records the
    /// disk in the configuration, and only then do the peer's votes and acknowledgements count.
    Identified {
        /// The peer.
        peer: NodeId,
        /// The incarnation of its disk.
        incarnation: Incarnation,
    },
    /// The process of this peer has ended, as far as the transport can tell. If it was the leader,
    /// the next election starts at once. A false report costs a few refused pre-votes.
    PeerGone(NodeId),
    /// This write and all earlier ones are durable.
    Persisted(Ticket),
    /// A write or sync failed, so the content of the disk is unknown. The node stops taking part.
    StorageFailed,
    /// Entries were read from storage, as requested with [`Effect::Load`].
    Loaded {
        /// The peer that needs the entries.
        peer: NodeId,
        /// The entries from the requested first index on. Empty if the log no longer has them.
        entries: Entries,
    },
    /// A snapshot of this node's state machine is durable, so that the log can be compacted.
    SnapshotTaken(Snapshot),
    /// A snapshot from the leader of `term` was received completely and is durable.
    #[doc(alias = "InstallSnapshot")]
    SnapshotReceived {
        /// The sender.
        from: NodeId,
        /// The sender's term.
        term: Term,
        /// The description of the snapshot.
        snapshot: Snapshot,
    },
    /// A snapshot transfer that [`Effect::SendSnapshot`] requested has ended.
    SnapshotSent {
        /// The peer.
        peer: NodeId,
        /// The last entry of the snapshot that the peer has now. `None` if the transfer failed.
        last: Option<LogPosition>,
    },
    /// The state machine has applied all entries up to this one.
    Applied(Index),
    /// The transport has learned that this node must stop for good. The node takes no further part,
    /// stores what a restart must know, and then returns [`Effect::Stop`].
    Stop(Stop),
}

/// An action that the caller must perform.
///
/// Effects may be performed in any order, except that [`Persist`](Effect::Persist) effects must
/// keep their order, and so must [`Apply`](Effect::Apply) and [`Install`](Effect::Install) effects.
#[doc(alias = "Ready")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Effect {
    /// Write this to storage, make it durable, and report [`Event::Persisted`].
    Persist(Write),
    /// Send this message. It may be lost.
    Send(Envelope),
    /// Apply the committed entries `first..=last` exactly once, and report [`Event::Applied`]. The
    /// entries are durable on this node.
    Apply {
        /// The first index.
        first: Index,
        /// The last index.
        last: Index,
    },
    /// Replace the state by the snapshot that ends exactly at `last`, and report [`Event::Applied`]
    /// with that index. Finish all earlier [`Apply`](Effect::Apply) effects first, and begin no later
    /// one meanwhile.
    ///
    /// The next `Apply` begins right after `last`. The store may hold a newer snapshot by now, and a
    /// state that is restored from the newer one would get some entries twice. `AppliedState` in
    /// `kontiki-storage` performs both effects, and checks their order.
    Install {
        /// The last entry of the snapshot.
        last: LogPosition,
    },
    /// Send the newest durable snapshot to `peer` on a separate stream, and report
    /// [`Event::SnapshotSent`]. A new transfer replaces an earlier one to the same peer.
    #[doc(alias = "InstallSnapshot")]
    SendSnapshot {
        /// The receiver.
        peer: NodeId,
        /// The sender's term.
        term: Term,
        /// The snapshot must cover at least this entry.
        at_least: LogPosition,
    },
    /// Cancel all snapshot transfers, because this node is no longer the leader.
    CancelSnapshots,
    /// Read the entries `first..=last` for `peer` from storage, up to `bytes_max` but at least one,
    /// and report [`Event::Loaded`].
    Load {
        /// The peer that needs the entries.
        peer: NodeId,
        /// The first index.
        first: Index,
        /// The last index.
        last: Index,
        /// The maximum size, as counted by [`Entry::size_bytes`](crate::Entry::size_bytes).
        bytes_max: usize,
    },
    /// Serve these reads once the state machine has applied `index`.
    #[doc(alias("ReadIndex", "ReadState"))]
    ReadReady {
        /// The requests.
        requests: Requests,
        /// The read index.
        index: Index,
        /// Set for a read under a lease: the end of the lease by this node's clock. Check the clock
        /// after reading the state. If the lease has ended, discard the result and read again
        /// without it.
        until: Option<Instant>,
    },
    /// A leadership transfer succeeded.
    Transferred {
        /// The request.
        request: RequestId,
        /// The new leader.
        leader: NodeId,
    },
    /// Another configuration is in force: the members changed, a disk was recorded, or a change was
    /// reverted.
    ///
    /// Pass it to the transport before any later message is sent. The transport must refuse a peer
    /// whose disk differs from the recorded one, or a member that has lost its disk can elect a leader
    /// that lacks committed entries. `CoreTransport` in `kontiki-grpc` does that by itself.
    MembershipChanged {
        /// The index of the configuration.
        index: Index,
        /// The members.
        membership: Arc<Membership>,
    },
    /// The configuration in force is committed. Let the transport refuse the removed members, which
    /// then stop. The first event after a start repeats this effect.
    MembershipCommitted {
        /// The index of the configuration.
        index: Index,
        /// The members.
        membership: Arc<Membership>,
    },
    /// The outcome of these proposals is known. This effect precedes the [`Apply`](Effect::Apply)
    /// of their entries, with one exception: if the leader's reply to a forwarded proposal is late,
    /// its entry may have been applied already.
    Resolve {
        /// The proposals.
        requests: Requests,
        /// The outcome.
        outcome: Outcome,
    },
    /// These requests were refused. They were not executed, and will not be.
    Refuse {
        /// The requests.
        requests: Requests,
        /// The reason.
        reason: Refusal,
    },
    /// A peer has lost entries that it had acknowledged, and receives them again. The report may
    /// also be caused by a reply that was delayed for a long time.
    PeerRegressed {
        /// The peer.
        peer: NodeId,
        /// The last index that the peer had acknowledged.
        acknowledged: Index,
        /// The last index that the peer may still have.
        holds: Index,
    },
    /// The role, the term or the known leader changed. Nothing needs to be done.
    RoleChanged(RoleChange),
    /// Show the reason to the operator, and end the process. All writes are durable. The node takes no
    /// further part, and refuses all requests.
    Stop(Stop),
}

/// An atomic write to storage: after a crash, either all of it is there or nothing. Only the
/// knowledge may be stored in a second step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// The ticket to be returned in [`Event::Persisted`].
    pub ticket: Ticket,
    /// First, truncate the log after this index.
    pub truncate: Option<Index>,
    /// Then append these entries.
    pub entries: Entries,
    /// Replace the hard state.
    pub hard_state: Option<HardState>,
    /// Record this snapshot, and remove the log up to its base. Boxed because it is rare and large.
    pub snapshot: Option<Box<SnapshotMark>>,
    /// Last, replace the knowledge, and return it as [`Saved::knowledge`](crate::Saved::knowledge) at the
    /// next start.
    pub knowledge: Option<Box<Knowledge>>,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// All were committed, in consecutive entries.
    Committed {
        /// The index of the first request's entry.
        first: Index,
    },
    /// Not executed: another entry was committed in its place.
    Superseded,
    /// Unknown: the entries may have been committed, or may be committed later.
    Unknown,
}

/// The role, the term and the leader of a node.
#[doc(alias = "SoftState")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RoleChange {
    /// The current term.
    pub term: Term,
    /// The role of this node in the term.
    pub role: RoleKind,
    /// The leader of the term, if known.
    pub leader: Option<NodeId>,
    /// The last entry of the log.
    pub last: LogPosition,
}

/// The role of a node (Raft §5.1).
#[doc(alias("StateRole", "ServerState"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RoleKind {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks the voters whether it would win an election (thesis §9.6).
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Leads the group.
    Leader,
}

/// Pushes a frequent effect, and lets the compiler build it in place.
///
/// `Vec::push` alone builds the effect on the stack, so that it can be dropped if growing the
/// vector panics. Copying it from there stalls the processor.
#[inline(always)]
pub(crate) fn emit(effects: &mut Vec<Effect>, effect: Effect) {
    let effect = ManuallyDrop::new(effect);
    // The loop's condition proves to the compiler that `push` needs no allocation.
    while effects.len() == effects.capacity() {
        effects.reserve(1);
    }
    effects.push(ManuallyDrop::into_inner(effect));
}
