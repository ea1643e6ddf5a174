//! The state that all threads share, and the thread that flushes and sweeps it.

pub(super) mod flush;
pub(super) mod flusher;
pub(super) mod meter;
mod summary;
pub(super) mod sweep;
