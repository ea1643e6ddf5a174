//! Load shedding for disk space: aborts snapshot transfers before the disk is full.
//!
//! A leader keeps all entries that are written during a transfer, so it polls the free space until
//! its receivers have caught up. If that space falls below a reserve, the leader cancels all
//! transfers and compacts its log. The reserve is 128 MiB, or half of the most free space seen if
//! that is less. Serving matters more than a transfer, which can be retried.

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::Instant;
use kontiki_driver::transfer::reserve_bytes;
use kontiki_platform::JoinSet;

use super::Replica;
use crate::engine::completion::Completion;

/// The pause between two checks of the free space.
const PAUSE: Duration = Duration::from_millis(100);

impl<R: Send + 'static> Replica<R> {
    /// Watches the free space from the start of a transfer on.
    pub(super) fn watch_space(&mut self) {
        if self.space_watch.is_some() {
            return;
        }
        let store = Arc::clone(&self.snapshots);
        let free_bytes = move || store.free_bytes();
        let blocking = self.facilities.blocking.clone();
        let completions = Arc::clone(&self.worker.completions);
        self.space_watch = Some(JoinSet::from_iter([async move {
            // The space of an earlier attempt may be released only after this one has begun.
            let mut most = 0;
            while let Ok(Some(free)) = blocking.run(free_bytes.clone()).await {
                most = free.max(most);
                if free < reserve_bytes(most) {
                    completions.send(Completion::DiskRunsLow);
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
        }]));
    }

    /// Ends the watch once all receivers have caught up.
    pub(super) fn review_space_watch(&mut self) {
        self.space_watch.take_if(|_| !self.driver.raft().keeps_log_for_peers());
    }

    /// Cancels all transfers, so that the log can be compacted.
    pub(super) fn abort_transfers(&mut self, now: Instant) {
        tracing::warn!(
            "the disk is nearly full, so snapshot transfers are aborted and retried; free some \
             disk space, or write less"
        );
        self.space_watch = None;
        self.transfers.cancel();
        self.transport.cancel_snapshots();
        self.driver.give_way(now, &mut self.work);
    }
}
