//! Proposes the entries of the timers that are due, while this node leads.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_driver::protocol::Overview;
use kontiki_driver::sessions::{Clocks, Outcome};
use kontiki_driver::threshold::Threshold;
use tokio::time::{sleep, timeout};

use super::RETRY_AFTER;
use crate::app::service::Service;

/// The most timers that are fired at once.
const FIRED_MAX: Threshold = Threshold { usual: 2048, shrunk: 64 };
/// The most entries in one proposal. With the longest commands, they are as large as a full batch.
const RUN_MAX: Threshold = Threshold { usual: 128, shrunk: 8 };
/// The longest time between two looks at the clocks, which may jump ahead.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Service {
    pub(super) async fn fire_timers(&self) {
        let mut count_max = FIRED_MAX.get();
        loop {
            self.wait_as_leader(Overview::has_timers).await;
            let Overview { timers, clocks, .. } = self.facts.borrow().overview;
            let now = self.present(clocks);
            if let Some(left) = timers.time_left(now).filter(|left| !left.is_zero()) {
                drop(timeout(left.min(PAUSE_MAX), self.wait(|it| it.timers != timers)).await);
                continue;
            }
            let fired = Box::pin(self.fire(now, count_max)).await;
            self.publish().await;
            // A timer that schedules or cancels a due one voids the entries behind its own.
            count_max = (2 * fired).clamp(1, FIRED_MAX.get());
            if fired == 0 {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Returns the number of entries that have taken effect. The next round repeats those that have failed.
    async fn fire(&self, now: Clocks, count_max: usize) -> usize {
        let bytes_max = self.link.entry_bytes_max;
        let entries = self.blocking(move |view| {
            view.change(|replica| replica.due_timers(now, count_max, bytes_max))
        });
        let entries = entries.await.unwrap_or_default();
        let deadline = self.link.deadline();
        let propose = |run: &[Bytes]| self.session.sender.propose_once(run.to_vec(), deadline);
        let results = join_all(entries.chunks(RUN_MAX.get()).map(propose)).await;
        let answers = results.iter().flatten().flatten();
        answers.filter(|answer| answer.outcome != Outcome::Forgotten).count()
    }
}
