//! InstallSnapshot (Raft §7) as a resumable transfer in chunks: the state machines of the sender
//! and the receiver. The transport, the hosts and the simulators share them, and only carry their
//! messages.
//!
//! ```text
//!   Sender                     Receiver
//!     │ offer ──────────────────▶ │  begins, or resumes after the bytes that it has
//!     │ ◀──────────── received: n │
//!     │ chunks from n on ───────▶ │  writes them; the last one publishes the snapshot
//!     │ ◀──────────── received: m │
//!     │ ◀────────────── delivered │
//! ```
//!
//! A snapshot counts as delivered only once it is durable. After a connection is lost, the sender
//! repeats its offer.
//!
//! The offer of a file states its length and its checksum. A [stream](Extent::Stream) has neither:
//! each of its chunks travels with a checksum, and an empty chunk ends it.

mod receiver;
mod sender;

pub use receiver::{Handled, Incident, Receiver};
pub use sender::{Sender, SenderTask};

/// The way in which a receiver knows the end of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// The offer has the length and the checksum.
    File,
    /// The sender encodes its state while it sends, and can repeat only the chunks in flight.
    Stream,
}

/// The receiver's reply to an offer or a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receipt {
    /// The receiver has this many bytes, and needs a further chunk, which may be empty.
    Received(u64),
    /// The snapshot is durable.
    Delivered,
    /// The receiver cannot continue or publish the snapshot. Another offer may succeed.
    Failed,
    /// The receiver does not want the snapshot.
    Refused,
    /// The host of the receiver has no free slot for a transfer.
    Busy,
}

#[cfg(test)]
mod tests;
