//! The job queue of a standby, and the backpressure that bounds its lag. A *standby* is a second
//! copy of the state in this process, which replays the commands.
//!
//! During a *capture* (a snapshot or a digest), the standby may lag by commands of the state's own
//! size. Afterwards it must catch up, even with an `apply` that is never idle. So while it lags by
//! more than 20 ms, each batch waits until the standby has replayed about two. If too many digests
//! are queued, the newest is dropped for the next one.

use std::collections::VecDeque;
use std::time::Duration;

use kontiki_core::Index;

use super::{Finding, Job};
use crate::app::copies::surveys::DIGESTS_MAX;
use crate::threshold::Threshold;

/// The lag that a small state may have.
const LAG_BYTES_MIN: Threshold = Threshold { usual: 4 << 20, shrunk: 1 << 10 };
/// The lag at which the work begins.
const WORK_BYTES: Threshold = Threshold { usual: 256 << 10, shrunk: 512 };
const WORK_TIME: Duration = Duration::from_millis(10);
/// The lag from which commands wait for the standby.
const LAG_TIME_MAX: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Queue {
    jobs: VecDeque<Job>,
    /// The number of jobs that are captures.
    captures: usize,
    /// The size of the batches, and the time that the serving copy has taken for them.
    lag_bytes: usize,
    lag_time: Duration,
    /// The results that the replica does not have yet.
    pub(super) findings: Vec<Finding>,
    pub(super) has_worker: bool,
    /// True during a pass over the whole state.
    pub(super) is_paused: bool,
}

impl Queue {
    pub(super) fn push(&mut self, job: Job) {
        if let Job::Follow(batch) = &job {
            self.lag_bytes += batch.steps.size_bytes();
            self.lag_time += batch.time;
        } else {
            self.captures += 1;
        }
        self.jobs.push_back(job);
    }

    pub(super) fn pop(&mut self) -> Option<Job> {
        self.is_paused = false;
        let job = self.jobs.pop_front()?;
        if let Job::Follow(batch) = &job {
            self.lag_bytes -= batch.steps.size_bytes();
            self.lag_time -= batch.time;
        } else {
            self.captures -= 1;
            self.is_paused = true;
        }
        Some(job)
    }

    /// Removes the newest digest if too many wait, and returns its check.
    pub(super) fn drop_excess_digest(&mut self) -> Option<Index> {
        let check_of =
            |job: &Job| if let Job::Digest(check, _) = job { Some(*check) } else { None };
        let checks =
            self.jobs.iter().enumerate().filter_map(|(at, job)| Some((at, check_of(job)?)));
        let (position, check) = checks.skip(DIGESTS_MAX - 1).last()?;
        self.jobs.remove(position);
        self.captures -= 1;
        Some(check)
    }

    pub(super) fn len(&self) -> usize {
        self.jobs.len()
    }

    pub(super) fn lags(&self) -> bool {
        self.lag_time > LAG_TIME_MAX
    }

    /// Returns whether the standby is as close as it gets while commands continue: only the last batch has
    /// made it lag.
    pub(super) fn is_close(&self) -> bool {
        let last = self.last_time().unwrap_or_default();
        !self.has_captures() && self.lag_time - last <= LAG_TIME_MAX
    }

    pub(super) fn has_captures(&self) -> bool {
        self.captures > 0
    }

    pub(super) fn is_worth_work(&self) -> bool {
        let lags = self.lag_bytes >= WORK_BYTES.get() || self.lag_time >= WORK_TIME;
        lags || self.has_captures() || !self.findings.is_empty()
    }

    pub(super) fn has_room(&self, bytes: usize, state_bytes: u64) -> bool {
        self.lag_bytes + bytes <= LAG_BYTES_MIN.get().max(state_bytes as usize)
    }

    /// Returns the lag to which the standby must catch up before the next batch begins.
    pub(super) fn time_for_next_batch(&self) -> Duration {
        let Some(last) = self.last_time() else { return Duration::MAX };
        self.lag_time.saturating_sub(2 * last).max(LAG_TIME_MAX)
    }

    /// Returns whether the next batch must wait for the worker.
    pub(super) fn holds_back(&self, time_max: Duration, state_bytes: u64) -> bool {
        let is_catching_up = !self.is_paused && self.lag_time > time_max;
        self.has_worker && (is_catching_up || !self.has_room(0, state_bytes))
    }

    fn last_time(&self) -> Option<Duration> {
        let Job::Follow(last) = self.jobs.back()? else { return None };
        Some(last.time)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Batch;
    use super::*;
    use crate::app::copies::steps::Steps;

    fn batch(time_ms: u64) -> Job {
        let time = Duration::from_millis(time_ms);
        Job::Follow(Batch { steps: Steps::default(), time })
    }

    #[test]
    fn a_batch_waits_for_two_unless_the_standby_stands_still() {
        let mut queue = Queue { has_worker: true, ..Queue::default() };
        queue.push(Job::Digest(Index(1), Default::default()));
        (0..10).for_each(|_| queue.push(batch(10)));
        let time_max = queue.time_for_next_batch();
        let waits = [(); 4].map(|()| {
            queue.pop();
            queue.holds_back(time_max, 0)
        });
        assert_eq!(waits, [false, true, false, false]);
    }

    #[test]
    fn the_newest_digest_gives_way_to_the_next() {
        let mut queue = Queue::default();
        let dropped = Vec::from_iter((1..=10).filter_map(|check| {
            let dropped = queue.drop_excess_digest();
            queue.push(Job::Digest(Index(check), Default::default()));
            dropped
        }));
        assert_eq!(dropped, [Index(8), Index(9)]);
    }
}
