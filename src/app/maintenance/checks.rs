//! Paces the checks that a leader proposes while commands are executed.
//!
//! A check and its reports take one entry more than the group has members. So a steady light load is compared less
//! often than a heavy one, and its commands fill most of the log. A few checks after a pause need not wait, so a
//! group that is rarely used is compared at once, and can then sleep.

use std::time::Duration;

use kontiki_core::Index;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::app::capturing::Capturing;
use crate::app::service::{LastCheck, Service};

/// The number of entries after which the next check is due.
const ENTRIES_BETWEEN: u64 = 128;
/// The time after which it is due with fewer entries.
const TIME_BETWEEN: Duration = Duration::from_secs(2);
/// The number of checks that may be ahead of that pace.
const BURST: u32 = 8;
/// The time in which a check should find a divergence. Only a state whose digests are too slow for that takes longer.
const DETECTION_TIME: Duration = Duration::from_secs(10);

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
            self.facts.send_modify(|facts| {
                let lead = facts
                    .last_check
                    .map_or(Duration::ZERO, |last| last.lead.saturating_sub(last.at.elapsed()));
                let lead = (lead + TIME_BETWEEN).min(BURST * TIME_BETWEEN);
                facts.last_check = Some(LastCheck { at: Instant::now(), applied, lead });
            });
        }
    }

    async fn wait_for_next_check(&self) {
        let last = self.facts.borrow().last_check;
        if let Some(LastCheck { at, applied, lead }) = last {
            self.wait_for_captures().await; // The interval depends on the last digest.
            sleep_until(at + self.check_interval()).await;
            let due = at + lead.saturating_sub((BURST - 1) * TIME_BETWEEN);
            let enough = Index(applied.0 + ENTRIES_BETWEEN);
            let mut applied = self.link.applied.clone();
            drop(timeout_at(due, applied.wait_for(|applied| *applied >= enough)).await);
        }
        let due = self.link.checks.reserve();
        if due > Instant::now() {
            sleep_until(due).await;
        }
        self.wait_for_captures().await;
    }

    /// Waits for a limited time until the members have probably finished their last digests or snapshots.
    async fn wait_for_captures(&self) {
        let finished = async {
            loop {
                self.publish().await; // A snapshot is no news until it is encoded.
                let seen = self.facts.borrow().capturing;
                match seen {
                    Capturing::Since(_) => {
                        self.until(|facts| (facts.capturing != seen).then_some(())).await
                    }
                    Capturing::Until(end) if Instant::now() < end => sleep_until(end).await,
                    Capturing::Until(_) | Capturing::Never => return,
                }
            }
        };
        let wait_max = capture_wait_max(self.facts.borrow().usual_digest_time);
        drop(timeout(wait_max, finished).await);
    }

    /// Returns the least time between two checks.
    pub(super) fn check_interval(&self) -> Duration {
        interval(self.facts.borrow().usual_digest_time)
    }
}

/// Digests take a hundredth of the time, or up to a twentieth where that keeps the [`DETECTION_TIME`].
fn interval(digest_time: Duration) -> Duration {
    let usual = (100 * digest_time).clamp(Duration::from_millis(100), DETECTION_TIME);
    usual.max(20 * digest_time)
}

/// Returns the longest time for which a check waits for an earlier capture. The verification of a snapshot takes
/// many times as long as a digest, so the limit grows with the state.
fn capture_wait_max(digest_time: Duration) -> Duration {
    interval(digest_time).max(DETECTION_TIME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_state_with_slow_digests_waits_longer_for_a_capture() {
        let waits = [0, 500, 4000].map(|ms| capture_wait_max(Duration::from_millis(ms)).as_secs());
        assert_eq!(waits, [10, 10, 80]);
    }
}
