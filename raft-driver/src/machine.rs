//! The replicated state machine interface, between the engine and the application's state: apply
//! entries, take a snapshot, and restore one.
//!
//! A state machine must be deterministic, and gives one response for each command, in log order. An
//! error of `apply` is a failure of this node alone, and stops the node. A command that no release
//! can execute must therefore get a response instead, or it would stop every replica. A state on
//! disk stores its applied index in the same transaction as the effects.

use std::fmt::Display;
use std::io::Read;

use kontiki_core::{Entry, Index, NodeId};

/// A deterministic state machine. Every replica applies the same commands in the same order and
/// must reach the same state: use no clock, no randomness, and nothing that only one node knows.
///
/// Every proposed command reaches every replica, even one that cannot be decoded; see
/// [`apply`](Self::apply).
///
/// The engine calls it from one thread at a time. How readers share the state with it is up to you;
/// `Handle::read` waits until they may read.
#[doc(alias("FSM", "RSM"))]
pub trait StateMachine: Send + 'static {
    /// The response to the caller of a command.
    type Response: Send + 'static;
    /// A failure of this node only, such as a full disk or a release that is too old. It stops the
    /// node.
    type Error: Display;

    /// Returns the index of the last entry whose effects are in the state; zero for a new state.
    /// The engine asks once, at the start, and applies the entries after it.
    #[doc(alias = "lastApplied")]
    fn applied(&self) -> Index;

    /// Returns the index up to which the state survives a crash by itself, or `None` if it lives in
    /// memory.
    ///
    /// For a state in memory, the engine takes a snapshot now and then and removes the log before
    /// it. For a durable state it removes the log up to this index, and takes a snapshot only for a
    /// node that needs one.
    fn durable(&self) -> Option<Index> {
        None
    }

    /// Returns whether the next entries can be applied within microseconds, without waiting for a
    /// disk or for readers. The engine then applies them at once on its own thread, which saves two
    /// thread switches. If this is wrong, heartbeats are late. Always `false` by default.
    fn is_quick(&self, entries: &[Entry]) -> bool {
        let _ = entries;
        false
    }

    /// Tells the id of this member, once, before the first entry is applied. Does nothing by default.
    fn identify(&mut self, member: NodeId) {
        let _ = member;
    }

    /// Shows the entries that the log has after the snapshot, once, before the first one is applied.
    /// The last ones may not be committed, and may be replaced. Entries are read only as the
    /// iterator is advanced. Does nothing by default.
    fn preview(&mut self, entries: &mut dyn Iterator<Item = Entry>) {
        let _ = entries;
    }

    /// Applies consecutive committed entries, and adds to `responses` one for each
    /// [`Command`](kontiki_core::Payload::Command) among them, in order. Entries without a command
    /// change nothing but the applied index.
    ///
    /// A state that survives a restart keeps the index of the last entry in the same
    /// transaction as the effects. It need not be synced: the log brings back what was lost.
    ///
    /// # Errors
    /// The state cannot be stored on this node, or a command has the format of a later release. The
    /// node stops, and no caller is told that the entries were applied. A command that *no* release
    /// can decode or execute is not an error, nor a reason to panic: every replica would stop at it,
    /// and again after each restart. Leave the state unchanged and return a response that is the
    /// same on every replica.
    fn apply(
        &mut self,
        entries: &[Entry],
        responses: &mut Vec<Self::Response>,
    ) -> Result<(), Self::Error>;

    /// Returns the present state as bytes for [`restore`](Self::restore). Another thread reads them
    /// while more entries are applied, which must not change them. This method must return quickly,
    /// however large the state is; reading the bytes may take long. If the machine is
    /// [durable](Self::durable), a peer waits for the bytes after the first MiB, and the transfer begins
    /// again if none come for 30 seconds.
    ///
    /// # Errors
    /// The state cannot be read. No snapshot is taken; the engine retries later.
    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error>;

    /// Replaces the whole state by that of a snapshot, which holds the effects of all entries up to
    /// `applied`. Afterwards [`applied`](Self::applied) returns that index. After a failure or a
    /// crash in the middle it must return a lower one, so that the engine restores the snapshot
    /// again.
    ///
    /// # Errors
    /// The bytes cannot be read or decoded, or the state cannot be stored. The node stops.
    #[doc(alias = "InstallSnapshot")]
    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Self::Error>;
}

/// A command that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied<R> {
    /// The index of its entry in the log.
    pub index: Index,
    /// The response of the state machine.
    pub response: R,
}
