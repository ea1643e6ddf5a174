//! Admission control for idempotency keys: limits the memory of the table that remembers the
//! responses to recent commands.
//!
//! The member that proposes a command decides by its own limit, and the entry carries that
//! decision, so all replicas act alike. A new key is admitted if the unexpired keys are below the
//! limit. It is refused if the member cannot tell by the deadline. The node warns at three quarters
//! of the limit.

use std::sync::atomic::Ordering::Relaxed;

use tokio::time::{Instant, timeout_at};

use super::service::{Facts, Service};

impl Service {
    /// Returns the limit for the memory of all keys.
    pub(super) fn key_bytes_max(&self) -> u64 {
        self.link.key_memory_bytes.unwrap_or(self.app.constants().key_memory_bytes)
    }

    /// Returns whether the keys are below their limit, so that a command with a new key may be
    /// proposed.
    pub(super) async fn has_room_for_key(&self, deadline: Instant) -> bool {
        let bytes_max = self.key_bytes_max();
        if self.host.key_bytes.load(Relaxed) < bytes_max {
            return true;
        }
        // An idle group still has its expired keys.
        let clock_ms = self.session.clock_ms();
        let has_room = self.look(|replica| replica.has_room_for_key(clock_ms, bytes_max));
        timeout_at(deadline, has_room).await.unwrap_or(false)
    }

    /// Warns when the keys pass three quarters of their limit, and again after they were below half of it.
    pub(super) fn warn_of_keys(&self, facts: &mut Facts, bytes: u64) {
        let bytes_max = self.key_bytes_max();
        facts.has_warned_of_keys &= bytes > bytes_max / 2;
        if bytes > bytes_max / 4 * 3 && !facts.has_warned_of_keys {
            facts.has_warned_of_keys = true;
            tracing::warn!(
                bytes,
                bytes_max,
                "the memory for idempotency keys is nearly full, and new keys are refused once it \
                 is full; raise Builder::key_memory_bytes, or lower App::KEY_RETENTION"
            );
        }
    }
}
