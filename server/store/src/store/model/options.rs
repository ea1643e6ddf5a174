//! The settings of a store.

use std::time::Duration;

/// Memory and disk settings of the store. They do not affect the replicated state.
#[derive(Clone, Debug)]
pub struct Options {
    /// Flush when this many bytes of changes have collected in memory.
    pub flush_bytes: usize,
    /// Flush changes that are older than this.
    pub flush_interval: Duration,
    /// Size of the block cache, in bytes.
    pub cache_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { flush_bytes: 8 << 20, flush_interval: Duration::from_secs(10), cache_bytes: 4 << 20 }
    }
}
