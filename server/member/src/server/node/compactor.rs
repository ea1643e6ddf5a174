//! Automatic compaction of old revisions.
//!
//! Only the leader compacts. All nodes record how the revision grows, so that a new leader can
//! continue immediately.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::sleep;
use tonic::Status;

use super::backend::Backend;
use crate::config::AutoCompaction;
use crate::proto::etcdserverpb::CompactionRequest;
use crate::proto::kontiki::command::Action;
use crate::store::{Caller, KvError};

/// The compaction interval for retention by age, as in etcd. A shorter retention time also shortens
/// the interval.
const PERIOD_MAX: Duration = Duration::from_secs(3600);
/// The number of checks per interval.
const TICKS_PER_PERIOD: u32 = 10;
/// The check interval for retention by number of revisions, as in etcd.
const COUNT_INTERVAL: Duration = Duration::from_secs(300);

/// Compacts according to the settings, until the task is aborted.
pub(crate) async fn run(backend: Backend) {
    match backend.config.auto_compaction {
        None => {}
        Some(AutoCompaction::Periodic(age)) => by_age(&backend, age).await,
        Some(AutoCompaction::Revisions(count)) => by_count(&backend, count).await,
    }
}

async fn by_age(backend: &Backend, age: Duration) {
    let period = age.min(PERIOD_MAX);
    let tick = (period / TICKS_PER_PERIOD).max(Duration::from_millis(1));
    let mut window = Window::new(age, tick, backend.reader.revision());
    loop {
        sleep(tick).await;
        window.elapse();
        if let Some(revision) = window.due()
            && compact(backend, revision).await
        {
            window.on_compacted(revision);
        }
        window.push(backend.reader.revision());
    }
}

async fn by_count(backend: &Backend, count: i64) {
    loop {
        sleep(COUNT_INTERVAL).await;
        let revision = backend.reader.revision().saturating_sub(count);
        if revision > 0 && revision > backend.reader.compacted() {
            compact(backend, revision).await;
        }
    }
}

/// Compacts if this node is the leader. Returns true if the revision is compacted, by any node.
async fn compact(backend: &Backend, revision: i64) -> bool {
    if revision <= backend.reader.compacted() {
        return true;
    }
    if !backend.node.leadership().current().is_leader() {
        return false;
    }
    let request = CompactionRequest { revision, physical: false };
    match backend.propose(&Caller::Node, Action::Compact(request)).await {
        Ok(_) => {
            tracing::info!(revision, "compacted automatically");
            true
        }
        Err(status) if is_compacted(&status) => true,
        Err(status) => {
            tracing::warn!(revision, %status, "automatic compaction failed, retrying");
            false
        }
    }
}

fn is_compacted(status: &Status) -> bool {
    status.message() == KvError::Compacted.message()
}

/// The revisions at the last ticks. The first one is the oldest to keep.
#[derive(Debug)]
struct Window {
    revisions: VecDeque<i64>,
    /// The number of ticks to keep.
    ticks: u32,
    /// The number of ticks since the last compaction, and until the next one.
    elapsed: u32,
    due: u32,
    period: u32,
    compacted: i64,
}

impl Window {
    fn new(age: Duration, tick: Duration, revision: i64) -> Self {
        let ticks = u32::try_from(age.as_nanos() / tick.as_nanos().max(1)).unwrap_or(u32::MAX);
        let (elapsed, compacted) = (0, 0);
        let period = TICKS_PER_PERIOD.min(ticks);
        Self { revisions: [revision].into(), ticks, elapsed, due: ticks, period, compacted }
    }

    fn elapse(&mut self) {
        self.elapsed = self.elapsed.saturating_add(1);
    }

    fn push(&mut self, revision: i64) {
        self.revisions.push_back(revision);
        while self.revisions.len() > self.ticks as usize {
            self.revisions.pop_front();
        }
    }

    /// Returns the revision to compact now.
    fn due(&self) -> Option<i64> {
        let revision = self.revisions.front().copied()?;
        (self.elapsed >= self.due && revision != self.compacted).then_some(revision)
    }

    fn on_compacted(&mut self, revision: i64) {
        (self.compacted, self.elapsed, self.due) = (revision, 0, self.period);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the ticks and revisions of the compactions, with a new revision before each tick.
    fn compacted(age: u64, ticks: i64, works: impl Fn(i64) -> bool) -> Vec<(i64, i64)> {
        let mut window = Window::new(Duration::from_secs(age), Duration::from_secs(1), 100);
        let mut done = Vec::new();
        for tick in 1..=ticks {
            window.elapse();
            if let Some(revision) = window.due()
                && works(tick)
            {
                done.push((tick, revision));
                window.on_compacted(revision);
            }
            window.push(100 + tick);
        }
        done
    }

    #[test]
    fn keeps_the_retention_time_and_compacts_older_revisions() {
        assert_eq!(compacted(10, 35, |_| true), [(10, 100), (20, 110), (30, 120)]);
        // A longer retention time delays only the first compaction, not the later ones.
        assert_eq!(compacted(30, 55, |_| true), [(30, 100), (40, 110), (50, 120)]);
    }

    #[test]
    fn retries_a_failed_compaction_at_the_next_tick() {
        assert_eq!(compacted(10, 30, |tick| tick > 13), [(14, 104), (24, 114)]);
    }

    #[test]
    fn does_not_compact_a_revision_twice() {
        let mut window = Window::new(Duration::from_secs(10), Duration::from_secs(1), 7);
        for _ in 0..10 {
            window.elapse();
            window.push(7);
        }
        assert_eq!(window.due(), Some(7));
        window.on_compacted(7);
        for _ in 0..30 {
            window.elapse();
            window.push(7);
            assert_eq!(window.due(), None);
        }
    }
}
