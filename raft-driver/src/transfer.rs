//! Chunked snapshot transfer (InstallSnapshot), for the engine and the simulators.
//!
//! | part | job |
//! |---|---|
//! | [`Sender`], [`Receiver`] | offer, resume and publish a snapshot; they are in the core, for the transport |
//! | [`Stream`] | reads a captured state once, and keeps the chunks in flight |
//! | [`Window`] | decides the size and the number of the chunks in flight |

mod stream;
mod window;

use std::time::Duration;

pub use kontiki_core::transfer::{
    Extent, Handled, Incident, Receipt, Receiver, Sender, SenderTask,
};
pub use stream::{Stream, StreamSource};
pub use window::{STALL_TIMEOUT, Window, time_on_slow_link};

/// The timeout without progress, up to which the transfer of a hosted group or of a repair is
/// resumed.
#[doc(alias = "timeout")]
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Returns the space that a transfer, a repair or a backup must leave on a disk that had `free_bytes`: two
/// segments of the log. On a disk that is nearly full it is less, so that a state can still move away.
pub fn reserve_bytes(free_bytes: u64) -> u64 {
    (free_bytes / 2).min(128 << 20)
}

/// Returns the checksum with which a chunk of a stream travels.
pub fn checksum(chunk: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(chunk)
}
