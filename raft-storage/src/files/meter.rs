//! Counters for the cost of writing the log, for metrics. Each sync costs a few atomic additions;
//! there is no lock and no cost per entry.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The number of histogram bounds. The first is 1 ms, and each is twice the previous one.
const BOUNDS: usize = 14;

/// Counts the syncs and bytes written of a log since it was opened.
#[derive(Debug, Default)]
pub struct WriteMeter {
    /// The number of syncs in each histogram bucket. The last bucket has no upper bound.
    syncs: [AtomicU64; BOUNDS + 1],
    sync_nanos: AtomicU64,
    written_bytes: AtomicU64,
}

/// The values of a [`WriteMeter`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteCounts {
    /// A cumulative histogram: upper bounds in ascending order, each with the number of syncs that
    /// took no longer.
    pub within: Vec<(Duration, u64)>,
    /// The total number of syncs.
    pub syncs: u64,
    /// The total duration of all syncs.
    pub sync_time: Duration,
    /// The number of bytes written to segments.
    pub written_bytes: u64,
}

impl WriteMeter {
    /// Counts a written batch.
    pub(crate) fn on_written(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts a completed sync.
    pub(crate) fn on_synced(&self, took: Duration) {
        let at = (0..BOUNDS).find(|at| took <= bound(*at)).unwrap_or(BOUNDS);
        self.syncs[at].fetch_add(1, Relaxed);
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.sync_nanos.fetch_add(nanos, Relaxed);
    }

    /// Returns the current values. A sync that completes at the same time may be included in only
    /// some of them.
    pub fn counts(&self) -> WriteCounts {
        let mut syncs = 0;
        let mut add = |at: usize| {
            syncs += self.syncs[at].load(Relaxed);
            syncs
        };
        let within = (0..BOUNDS).map(|at| (bound(at), add(at))).collect();
        let syncs = add(BOUNDS);
        WriteCounts {
            within,
            syncs,
            sync_time: Duration::from_nanos(self.sync_nanos.load(Relaxed)),
            written_bytes: self.written_bytes.load(Relaxed),
        }
    }
}

fn bound(at: usize) -> Duration {
    Duration::from_millis(1 << at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_a_sync_in_every_bound_it_does_not_exceed() {
        let meter = WriteMeter::default();
        let ms = Duration::from_millis;
        for took in [Duration::ZERO, ms(1), ms(2) + Duration::from_nanos(1), ms(9000)] {
            meter.on_synced(took);
        }
        meter.on_written(512);
        meter.on_written(1024);
        let counts = meter.counts();
        assert_eq!(counts.within.len(), BOUNDS);
        assert_eq!(counts.within[..3], [(ms(1), 2), (ms(2), 2), (ms(4), 3)]);
        assert_eq!(counts.within[BOUNDS - 1], (ms(8192), 3));
        assert_eq!((counts.syncs, counts.written_bytes), (4, 1536));
        assert_eq!(counts.sync_time, ms(9003) + Duration::from_nanos(1));
    }
}
