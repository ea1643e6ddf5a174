//! Records what a client does on its connection, and decides when it has been idle for too long.

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Duration, Instant, sleep, sleep_until};

use crate::server::net::limits::{
    CLOSE_TIME_MAX, IDLE_TIME_CROWDED, IDLE_TIME_IN_USE, PAUSES_CROWDED, UNREAD_TIME_CROWDED,
    UNREAD_TIME_MAX,
};
use crate::server::net::tracking::is_crowded;

/// The activity of a client on its connection.
pub(crate) struct Activity {
    usage: Mutex<Usage>,
    close_requested: Notify,
}

struct Usage {
    /// The number of complete requests without a response and of unread parts of responses.
    requests: usize,
    /// The end of the last request, or the start of the connection.
    since: Instant,
    has_served: bool,
    /// The longest time between two requests.
    pause_max: Duration,
    is_closing: bool,
    /// The number of parts of responses that the client has not read.
    unread: usize,
    /// The last time that the client read such a part.
    read_at: Instant,
}

impl Activity {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        let usage = Usage {
            requests: 0,
            since: now,
            has_served: false,
            pause_max: Duration::ZERO,
            is_closing: false,
            unread: 0,
            read_at: now,
        };
        Self { usage: Mutex::new(usage), close_requested: Notify::new() }
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock()
    }

    /// Records the start of a complete request.
    pub(crate) fn begin(&self) {
        let mut usage = self.usage();
        if usage.has_served && usage.requests == 0 {
            usage.pause_max = usage.pause_max.max(usage.since.elapsed());
        }
        usage.requests += 1;
    }

    /// Records the end of a request.
    pub(crate) fn end(&self) {
        let mut usage = self.usage();
        usage.requests -= 1;
        (usage.since, usage.has_served) = (Instant::now(), true);
    }

    /// Records a part of a response that the client has to read. Until then, the connection is not
    /// idle.
    pub(crate) fn begin_reading(&self) {
        let mut usage = self.usage();
        usage.requests += 1;
        usage.unread += 1;
        if usage.unread == 1 {
            usage.read_at = Instant::now();
        }
    }

    /// Records that the client has read a part of a response.
    pub(crate) fn end_reading(&self) {
        self.end();
        let mut usage = self.usage();
        usage.unread -= 1;
        usage.read_at = Instant::now();
    }

    /// Returns the rank of the connection among those that may be closed at the connection limit:
    /// those that never had a request come first, then the oldest.
    pub(super) fn closing_rank(&self) -> Option<(bool, Instant)> {
        let usage = self.usage();
        let [least, most] = IDLE_TIME_IN_USE;
        let in_use = (usage.pause_max * PAUSES_CROWDED).clamp(least, most);
        let patience = if usage.has_served { in_use } else { IDLE_TIME_CROWDED };
        let is_idle = usage.requests == 0 && usage.since.elapsed() >= patience;
        (is_idle && !usage.is_closing).then_some((usage.has_served, usage.since))
    }

    /// Asks the connection to close.
    pub(super) fn request_close(&self) {
        self.usage().is_closing = true;
        self.close_requested.notify_one();
    }

    /// Returns the time since which the connection has been idle, or `None` if it is not idle.
    fn idle_since(&self) -> Option<Instant> {
        let usage = self.usage();
        (usage.requests == 0).then_some(usage.since)
    }

    /// Waits until the connection has been idle for too long or is asked to close.
    pub(super) async fn close_due(&self, idle_time_max: Duration) {
        loop {
            let now = Instant::now();
            let until = self.idle_since().unwrap_or(now) + idle_time_max;
            if until <= now {
                return;
            }
            tokio::select! {
                () = sleep_until(until) => {}
                () = self.close_requested.notified() => return,
            }
        }
    }

    /// Waits until the client has left a response unread for too long.
    pub(super) async fn unread_too_long(&self) {
        loop {
            // Check often, because the budgets can become crowded at any time.
            sleep(UNREAD_TIME_CROWDED).await;
            let time_max = if is_crowded() { UNREAD_TIME_CROWDED } else { UNREAD_TIME_MAX };
            let usage = self.usage();
            if usage.unread > 0 && usage.read_at.elapsed() >= time_max {
                return;
            }
        }
    }

    /// Waits until the client has had [`CLOSE_TIME_MAX`] to close the connection, and no request is
    /// open.
    pub(super) async fn close_timeout(&self) {
        loop {
            sleep(CLOSE_TIME_MAX).await;
            if self.idle_since().is_some() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_may_be_closed_only_after_several_of_its_usual_pauses() {
        for (pause_ms, patience_ms) in [(10, 1000), (900, 3600), (3000, 4000)] {
            let activity = Activity::new();
            for wait_ms in [pause_ms, patience_ms - 1] {
                activity.begin();
                activity.end();
                sleep(Duration::from_millis(wait_ms)).await;
            }
            assert!(activity.closing_rank().is_none(), "{pause_ms}");
            sleep(Duration::from_millis(1)).await;
            assert!(activity.closing_rank().is_some(), "{pause_ms}");
        }
    }
}
