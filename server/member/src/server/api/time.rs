//! Keeps the [clock of the cluster](crate::server::node::clock), by which tokens expire.

use std::time::{Duration, Instant};

use kontiki::NodeId;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::Api;
use super::questions::Topic;
use crate::server::node::clock::own_time;

/// The interval between two questions. An answer that takes longer is too inexact.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after the first failure. It doubles up to [`INTERVAL`].
const RETRY_PAUSE: Duration = Duration::from_millis(25);
/// The largest difference between clocks without a warning, as in etcd.
const DIFFERENCE_MAX: Duration = Duration::from_secs(1);
const WARN_INTERVAL: Duration = Duration::from_secs(60);

impl Api {
    /// Exchanges the time with the leader until the node stops.
    pub(super) async fn follow_time(self) {
        let mut leadership = self.node.leadership();
        let mut retry_pause = RETRY_PAUSE;
        let mut warn_at = Instant::now();
        while leadership.wait_for(|now| now.leader.is_some()).await.is_some() {
            let Some(ahead_micros) = self.ask_for_time().await else {
                sleep(retry_pause).await;
                retry_pause = INTERVAL.min(2 * retry_pause);
                continue;
            };
            let difference = Duration::from_micros(ahead_micros.unsigned_abs());
            if difference > DIFFERENCE_MAX && warn_at <= Instant::now() {
                warn_at = Instant::now() + WARN_INTERVAL;
                tracing::warn!(
                    ahead_seconds =
                        ahead_micros.saturating_add(ahead_micros.signum() * 500_000) / 1_000_000,
                    "the clock of this machine differs from that of the cluster; synchronize it"
                );
            }
            retry_pause = RETRY_PAUSE;
            sleep(INTERVAL).await;
        }
    }

    /// Sets the clock from the leader's answer. Returns how far this machine is ahead of it.
    async fn ask_for_time(&self) -> Option<i64> {
        let began = Instant::now();
        let own = own_time();
        let agreed = *timeout(INTERVAL, self.ask(Topic::Time, &[own])).await.ok()?.ok()?.first()?;
        // After a pause of the process, the answer can be ready before the timeout is noticed.
        let round_trip = Some(began.elapsed()).filter(|time| *time <= INTERVAL)?;
        self.clock.set(agreed, began + round_trip / 2);
        Some(own.saturating_sub(agreed))
    }

    /// Answers a member that reports its time of day.
    pub(super) fn agree_on_time(&self, from: NodeId, time: i64) -> Result<i64, Status> {
        let voters: Vec<NodeId> = self.node.membership().current().membership.voters().collect();
        let agreed = self.clock.on_report(from, time, &voters, Instant::now());
        agreed.ok_or_else(|| Status::unavailable("too few voters have reported their clocks"))
    }
}
