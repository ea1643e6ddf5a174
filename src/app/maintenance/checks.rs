//! Paces the checks that a leader proposes while commands are executed.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::app::service::Service;

impl Service {
    /// Proposes checks while this node leads.
    pub(super) async fn propose_checks(&self) {
        let mut earliest = Instant::now();
        loop {
            self.wait_as_leader(|overview| overview.needs_check).await;
            let due = self.link.checks.reserve().max(earliest);
            if due > Instant::now() {
                sleep_until(due).await;
            }
            // Ignore the error: the check is still needed then.
            let _ = self.check(false).await;
            self.publish().await;
            earliest = Instant::now() + self.check_interval();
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
