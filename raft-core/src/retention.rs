//! Log retention: keeps recent entries after a snapshot, up to an age and a total size. Followers
//! that were unavailable for a short time then need no snapshot.
//!
//! The log is divided into buckets of known age and size. Entries from before the start of the
//! node count as written at its start, with the average size of the entries written since.

use alloc::collections::VecDeque;

use crate::{Config, Entry, Index, Instant};

/// The number of buckets into which the retained log is divided. More would be more precise.
const BUCKETS: u32 = 64;
/// The maximum number of buckets. Beyond it, the oldest ones are merged; they have expired.
const BUCKETS_MAX: usize = 4 * BUCKETS as usize;

/// Invariant: the buckets ascend, are not empty, and end where the log ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retention(VecDeque<Bucket>);

/// Consecutive entries that were written at about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bucket {
    last: Index,
    /// `None` if the entries were written before the start.
    bytes: Option<u64>,
    since: Instant,
    /// Entries from this time on begin the next bucket.
    until: Instant,
}

impl Retention {
    /// Returns the buckets of the log that was found at the start.
    pub(crate) fn restored(base: Index, last: Index, now: Instant) -> Self {
        let entries = u128::from(last.0 - base.0);
        let ends = (1..=u128::from(BUCKETS))
            .map(|part| Index(base.0 + (entries * part / u128::from(BUCKETS)) as u64));
        let mut buckets: VecDeque<Bucket> =
            ends.map(|last| Bucket { last, bytes: None, since: now, until: now }).collect();
        let mut before = base;
        buckets.retain(|bucket| core::mem::replace(&mut before, bucket.last) < bucket.last);
        buckets.shrink_to_fit();
        Self(buckets)
    }

    /// Adds entries that are being written now.
    pub(crate) fn add(&mut self, last: Index, bytes: usize, now: Instant, config: &Config) {
        let bytes = bytes as u64;
        let bytes_max = config.log_retention_bytes / u64::from(BUCKETS);
        if let Some(newest) = self.0.back_mut()
            && let Some(held) = &mut newest.bytes
            && *held + bytes <= bytes_max
            && now < newest.until
        {
            *held += bytes;
            newest.last = last;
            return;
        }
        let until = now + config.log_retention / BUCKETS;
        self.0.reserve_exact(1); // Most replicas of a host have one bucket.
        self.0.push_back(Bucket { last, bytes: Some(bytes), since: now, until });
        if self.0.len() > BUCKETS_MAX
            && let Some(oldest) = self.0.pop_front()
            && let Some(next) = self.0.front_mut()
        {
            next.since = oldest.since;
            next.bytes = next.bytes.zip(oldest.bytes).map(|(next, oldest)| next + oldest);
        }
    }

    /// Removes everything after `last`.
    pub(crate) fn truncate(&mut self, last: Index) {
        let kept = self.0.partition_point(|bucket| bucket.last < last);
        self.0.truncate(kept + 1);
        if let Some(newest) = self.0.back_mut() {
            newest.last = newest.last.min(last);
        }
    }

    /// Removes everything up to `base`.
    pub(crate) fn compact(&mut self, base: Index) {
        while self.0.pop_front_if(|bucket| bucket.last <= base).is_some() {}
    }

    /// Returns the time at which the oldest bucket was begun.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        self.0.front().map(|bucket| bucket.since)
    }

    /// Returns the last entry that is not retained, in a log that begins after `base`.
    pub(crate) fn expired(&self, base: Index, now: Instant, config: &Config) -> Index {
        // A bucket is as old as its oldest entry.
        let age_max = config.log_retention.saturating_add(config.log_retention / BUCKETS);
        let average = self.average_bytes(base);
        let mut bytes = 0_u64;
        for (at, bucket) in self.0.iter().enumerate().rev() {
            let before = at.checked_sub(1).map_or(base, |at| self.0[at].last);
            let estimate = || average.saturating_mul(bucket.last.0 - before.0);
            bytes = bytes.saturating_add(bucket.bytes.unwrap_or_else(estimate));
            if bytes > config.log_retention_bytes || now.since(bucket.since) >= age_max {
                return bucket.last;
            }
        }
        base
    }

    /// Returns the average size of the entries written since the start.
    fn average_bytes(&self, base: Index) -> u64 {
        let restored = self.0.iter().rfind(|bucket| bucket.bytes.is_none());
        let first = restored.map_or(base, |bucket| bucket.last);
        let entries = self.0.back().map_or(0, |newest| newest.last.0 - first.0);
        let bytes: u64 = self.0.iter().filter_map(|bucket| bucket.bytes).sum();
        (bytes / entries.max(1)).max(Entry::OVERHEAD_BYTES as u64)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::time::Duration;

    use super::*;
    use crate::NodeId;

    fn config(bytes: u64, seconds: u64) -> Config {
        let node = NodeId::new(1).expect("not zero");
        let log_retention = Duration::from_secs(seconds);
        Config { log_retention, log_retention_bytes: bytes, ..Config::new(node) }
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    /// Adds 100 entries of 100 bytes each per second, from `from` to `until`.
    fn write(log: &mut Retention, from: u64, until: u64, config: &Config) {
        for entry in from * 100..until * 100 {
            let now = at(0) + Duration::from_millis(entry * 10);
            log.add(Index(entry + 1), 100, now, config);
        }
    }

    #[test]
    fn entries_are_retained_by_age_and_by_size() {
        for (bytes, seconds, retained) in [
            (u64::MAX, 64, 6_400..=6_501),
            (64_000, 64, 630..=640),
            (64_000, 3, 300..=305),
            (u64::MAX, 0, 0..=0),
            (0, 64, 0..=0),
            (u64::MAX, u64::MAX, 20_000..=20_000),
        ] {
            let config = config(bytes, seconds);
            let mut log = Retention::default();
            write(&mut log, 0, 200, &config);
            assert!(log.0.len() <= BUCKETS_MAX);
            let expired = log.expired(Index::ZERO, at(200), &config);
            let kept = 20_000 - expired.0;
            assert!(retained.contains(&kept), "{kept} for {bytes} bytes and {seconds} s");
        }
    }

    #[test]
    fn an_idle_log_expires_completely() {
        let config = config(u64::MAX, 60);
        let mut log = Retention::default();
        write(&mut log, 0, 1, &config);
        assert_eq!(log.expired(Index::ZERO, at(59), &config), Index::ZERO);
        assert_eq!(log.expired(Index::ZERO, at(63), &config), Index(100));
    }

    #[test]
    fn the_oldest_time_follows_compaction_and_outlasts_merges() {
        let config = config(u64::MAX, 64);
        let mut log = Retention::default();
        write(&mut log, 0, 300, &config);
        assert_eq!(log.oldest(), Some(at(0)));
        log.compact(Index(10_000));
        assert_eq!(log.oldest(), Some(at(100)));
        log.compact(Index(30_000));
        assert_eq!(log.oldest(), None);
    }

    #[test]
    fn retains_the_newest_entries_after_a_restart() {
        let config = config(640_000, 60);
        let mut log = Retention::restored(Index(1_000), Index(7_400), at(0));
        assert_eq!(log.0.len(), 64);
        for entry in 7_400..8_400 {
            log.add(Index(entry + 1), 100, at(1), &config);
        }
        let expired = log.expired(Index(1_000), at(1), &config);
        assert_eq!(expired, Index(2_000), "6400 entries of 100 bytes");
        assert_eq!(log.expired(Index(1_000), at(61), &config), Index(7_400), "by age");
    }

    #[test]
    fn a_restored_log_has_no_empty_stretches() {
        let ends = |log: Retention| log.0.iter().map(|it| it.last.0).collect::<Vec<_>>();
        assert_eq!(ends(Retention::restored(Index(5), Index(5), at(0))), []);
        assert_eq!(ends(Retention::restored(Index(5), Index(7), at(0))), [6, 7]);
    }

    #[test]
    fn truncated_and_compacted_stretches_are_removed() {
        let config = config(0, 60);
        let mut log = Retention::default();
        for last in [2, 4, 6, 8] {
            log.add(Index(last), 100, at(1), &config);
        }
        log.truncate(Index(5));
        log.compact(Index(2));
        let ends: Vec<u64> = log.0.iter().map(|bucket| bucket.last.0).collect();
        assert_eq!(ends, [4, 5]);
        log.truncate(Index(4));
        assert_eq!(log.0.back().map(|bucket| bucket.last), Some(Index(4)));
    }
}
