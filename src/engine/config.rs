//! The settings of the engine, beside those of the Raft core: the call timeout, the backpressure
//! limit for pending commands, and the thresholds for snapshots.
//!
//! By default, a call may take seven election timeouts, and at least 7 s. A snapshot is due after
//! 100,000 entries or 64 MiB; unless the user sets one of these, a large state waits longer.
//! Validation refuses a timeout or a threshold of zero, and a limit that the largest entry exceeds.

use std::time::Duration;

use kontiki_driver::sessions::linger::Callers;
use kontiki_driver::threshold::Threshold;
use kontiki_driver::trace::Sink;

use crate::error::StartError;

const SNAPSHOT_ENTRIES: Threshold<u64> = Threshold { usual: 100_000, shrunk: 20 };
const SNAPSHOT_BYTES: u64 = 64 << 20;
const LOG_AGE_MAX: Duration = Duration::from_secs(2 * 24 * 3600);

/// The settings of a node: those of the core, and those of the engine.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The settings of the core.
    pub raft: kontiki_core::Config,
    /// The longest time that a call may take. A call waits for a leader until one election timeout
    /// before its end. Default: seven of the election timeouts given to [`new`](Self::new), and at least 7 s.
    #[doc(alias = "request timeout")]
    pub call_timeout: Duration,
    /// The maximum size of the commands that are pending on this node, from the call to the answer.
    /// Further callers wait. Default 64 MiB.
    #[doc(alias = "backpressure")]
    pub proposing_bytes_max: usize,
    /// The number of applied entries after which the next snapshot is taken. Default 100 000.
    #[doc(alias("SnapshotThreshold", "snapshot-count", "log compaction"))]
    pub snapshot_entries: u64,
    /// The size of the applied entries after which the next snapshot is taken. Default 64 MiB.
    ///
    /// While both have their defaults, a snapshot also waits until the log is as large as the last one, or
    /// would take a second to replay for each 10 MB of that one.
    pub snapshot_bytes: u64,
    /// Records every event and effect of the core. Default: off.
    pub trace: Option<Sink>,
    /// True if the user has chosen one of the two thresholds, even at its default.
    pub(crate) has_own_snapshots: bool,
    /// The time by which an entry may outlast its retention. Only the builder sets it.
    pub(crate) log_age_max: Option<Duration>,
    pub(crate) callers: Callers,
    /// Overrides the constant of an `App`.
    pub(crate) key_memory_bytes: Option<u64>,
}

impl Config {
    /// Returns the default settings of the engine with these settings of the core.
    pub fn new(raft: kontiki_core::Config) -> Self {
        Self {
            call_timeout: Self::default_call_timeout(raft.election_timeout),
            raft,
            proposing_bytes_max: 64 << 20,
            snapshot_entries: SNAPSHOT_ENTRIES.get(),
            snapshot_bytes: SNAPSHOT_BYTES,
            has_own_snapshots: false,
            log_age_max: None,
            trace: None,
            key_memory_bytes: None,
            callers: Callers::default(),
        }
    }

    pub(crate) fn snapshots_follow_size(&self) -> bool {
        let thresholds = (self.snapshot_entries, self.snapshot_bytes);
        !self.has_own_snapshots && thresholds == (SNAPSHOT_ENTRIES.get(), SNAPSHOT_BYTES)
    }

    /// Returns `None` if a threshold is raised, because that program wants a long log, or no snapshots.
    pub(crate) fn default_log_age_max(&self) -> Option<Duration> {
        let is_raised =
            self.snapshot_entries > SNAPSHOT_ENTRIES.usual || self.snapshot_bytes > SNAPSHOT_BYTES;
        (!is_raised).then_some(LOG_AGE_MAX)
    }

    pub(crate) fn default_call_timeout(election_timeout: Duration) -> Duration {
        election_timeout.max(Duration::from_secs(1)).saturating_mul(7)
    }

    pub(crate) fn validate(&self) -> Result<(), StartError> {
        let wrong = |reason| Err(StartError::settings(reason));
        let (most, entry) = (self.proposing_bytes_max, self.raft.entry_bytes_max);
        if most < entry {
            return wrong(format!(
                "proposing_bytes_max ({most}) is less than entry_bytes_max ({entry}), so the \
                 largest entry could never be proposed; increase it"
            ));
        }
        if self.call_timeout.is_zero() {
            return wrong("call_timeout is zero, so every call would fail; set it to 7 s".into());
        }
        if let Some(age) = self.log_age_max.filter(|age| *age < Duration::from_secs(10)) {
            return wrong(format!("log_age_max is {age:?}; set it to at least 10 s"));
        }
        for (name, value) in
            [("snapshot_entries", self.snapshot_entries), ("snapshot_bytes", self.snapshot_bytes)]
        {
            if value == 0 {
                return wrong(format!("{name} is zero; set it to at least 1"));
            }
        }
        Ok(())
    }
}
