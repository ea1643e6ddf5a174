//! The rules for moving a state in chunks, for the engine and the simulators. It is not a stable API.
//!
//! ```text
//!   Sender                     Receiver
//!     │ offer ──────────────────▶ │  begins, or resumes after the bytes that it has
//!     │ ◀──────────── received: n │
//!     │ chunks from n on ───────▶ │  writes them; the last one publishes the snapshot
//!     │ ◀──────────── received: m │
//!     │ ◀────────────── delivered │
//! ```
//! After a loss, the sender repeats its offer. The [`Window`] decides the size and the number of the
//! chunks in flight, also for a diverged replica that fetches a state.

mod receiver;
mod sender;
mod window;

pub use receiver::{Handled, Incident, Receiver};
pub use sender::{Sender, Step};
pub use window::{STALL_TIMEOUT, Window, time_on_slow_link};

/// The receiver's answer to an offer or a chunk.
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
    /// The host of the receiver has no free place.
    Busy,
}
