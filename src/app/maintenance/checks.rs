//! Paces the checks that a leader proposes while commands are executed.
//!
//! A check and its reports take one entry more than the group has members. So a light load is compared less often
//! than a heavy one, and its commands fill most of the log. The first command after a pause is compared at once.

use std::time::Duration;

use kontiki_core::Index;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::app::service::Service;

/// The number of entries after which the next check is due.
const ENTRIES_BETWEEN: u64 = 128;
/// The time after which it is due with fewer entries.
const TIME_BETWEEN: Duration = Duration::from_secs(2);

impl Service {
    /// Proposes checks while this node leads.
    pub(super) async fn propose_checks(&self) {
        loop {
            self.wait_as_leader(|overview| overview.needs_check).await;
            Box::pin(self.wait_for_next_check()).await;
            // Ignore the error: the check is still needed then.
            let _ = self.check(false).await;
            self.publish().await;
            let applied = *self.link.applied.borrow();
            self.facts.send_modify(|facts| facts.checked = Some((Instant::now(), applied)));
        }
    }

    async fn wait_for_next_check(&self) {
        let checked = self.facts.borrow().checked;
        if let Some((at, index)) = checked {
            sleep_until(at + self.check_interval()).await;
            let mut applied = self.link.applied.clone();
            let filled = applied.wait_for(|applied| *applied >= Index(index.0 + ENTRIES_BETWEEN));
            drop(timeout_at(at + TIME_BETWEEN, filled).await);
        }
        let due = self.link.checks.reserve();
        if due > Instant::now() {
            sleep_until(due).await;
        }
    }

    /// Returns the least time between two checks. Digests take a hundredth of the time, or up to a twentieth
    /// where that finds a divergence within ten seconds.
    pub(super) fn check_interval(&self) -> Duration {
        let digest_time = self.facts.borrow().usual_digest_time;
        let usual = (100 * digest_time).clamp(Duration::from_millis(100), Duration::from_secs(10));
        usual.max(20 * digest_time)
    }
}
