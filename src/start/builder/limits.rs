//! The builder's tuning settings: the timeouts of Raft and of calls, the sizes of entries and
//! caches, the thresholds for snapshots, log retention and lease reads.
//!
//! The setters only record their arguments. A setting that is not made keeps its default, and the
//! start validates all of them together. Only `lease_reads` affects safety: it makes reads under a
//! lease depend on the accuracy of the clocks.

use std::time::Duration;

use kontiki_core::Lease;
use kontiki_driver::trace::Sink;

use super::Builder;
use kontiki_driver::sessions::linger::Callers;

/// Timeouts and limits.
impl Builder {
    /// Sets how often the leader sends heartbeats. 100 ms by default.
    #[must_use]
    pub fn heartbeat_interval(mut self, interval: Duration) -> Self {
        self.settings.engine.heartbeat_interval = Some(interval);
        self
    }

    /// Sets the time scale of elections. Followers replace a silent leader after half of it, or
    /// after all of it if long pauses are usual. A node without a leader campaigns after one to two
    /// times as long, at random. A leader that does not hear from a majority for this long steps
    /// down. 1 s by default; at least five heartbeats.
    #[must_use]
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.settings.engine.election_timeout = Some(timeout);
        self
    }

    /// Sets the longest time that a command, a linearizable read or a membership change may take. A
    /// call waits for a leader until one election timeout before its end, so make this at least three
    /// election timeouts. By default seven election timeouts, and at least 7 s. `Duration::MAX` turns
    /// the timeout off.
    #[doc(alias("request_timeout", "deadline"))]
    #[must_use]
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.settings.engine.call_timeout = Some(timeout);
        self
    }

    /// Sets the size of the largest command, in bytes. 8 MiB by default, and at most 1000 MiB.
    #[doc(alias = "max_request_bytes")]
    #[must_use]
    pub fn entry_bytes_max(mut self, bytes: usize) -> Self {
        self.settings.engine.entry_bytes_max = Some(bytes);
        self
    }

    /// Sets the memory for the [keys](crate::Node::execute_with_key) of each group, in place of
    /// [`App::KEY_MEMORY_BYTES`](crate::App::KEY_MEMORY_BYTES). A node refuses its callers' new keys at its
    /// own limit, but keeps all keys that other nodes accept. So a rolling restart can change the limit.
    #[doc(alias = "idempotency")]
    #[must_use]
    pub fn key_memory_bytes(mut self, bytes: u64) -> Self {
        self.settings.engine.key_memory_bytes = Some(bytes);
        self
    }

    /// Sets how many bytes of recent entries are kept in memory. 32 MiB by default.
    #[doc(alias = "entry cache")]
    #[must_use]
    pub fn recent_bytes_max(mut self, bytes: usize) -> Self {
        self.settings.engine.recent_bytes_max = Some(bytes);
        self
    }

    /// Sets the size of a file of the log, in bytes. 64 MiB by default.
    #[must_use]
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.settings.segment_bytes = Some(bytes);
        self
    }

    /// Sets after how many entries another snapshot is taken. 100 000 by default.
    ///
    /// Unless this or [`snapshot_bytes`](Self::snapshot_bytes) is set, a snapshot also waits until the log is
    /// as large as the last one, or would take a second to replay for each 10 MB of that one.
    #[doc(alias("snapshot_count", "snapshot_threshold", "log compaction"))]
    #[must_use]
    pub fn snapshot_entries(mut self, entries: u64) -> Self {
        self.settings.engine.snapshot_entries = Some(entries);
        self
    }

    /// Sets after how many bytes of the log another snapshot is taken. 64 MiB by default.
    #[must_use]
    pub fn snapshot_bytes(mut self, bytes: u64) -> Self {
        self.settings.engine.snapshot_bytes = Some(bytes);
        self
    }

    /// Sets how many bytes of the file with the [tables](crate::Tables) are kept in memory, for all groups
    /// together. 32 MiB by default.
    #[doc(alias("buffer pool", "page cache"))]
    #[must_use]
    pub fn table_cache_bytes(mut self, bytes: usize) -> Self {
        self.settings.table_cache_bytes = Some(bytes);
        self
    }

    /// Sets how long entries stay in the log after they were written, even if a snapshot covers
    /// them. A follower that was away for less receives entries instead of a snapshot, unless it has
    /// missed the activation of a version or a forced state. 60 s by default.
    ///
    /// A [`Replay`](crate::replay::Replay) from a backup needs the entries after that backup, so set more than
    /// the time between two backups. The snapshots that an `App` takes for a backup, an activation or a forced
    /// state remove only entries beyond [`log_retention_bytes`](Self::log_retention_bytes), and none after the
    /// last regular snapshot, or after the one with which the node has started.
    #[doc(alias = "trailing_logs")]
    #[must_use]
    pub fn log_retention(mut self, time: Duration) -> Self {
        self.settings.engine.log_retention = Some(time);
        self
    }

    /// Sets the time after its [retention](Self::log_retention) within which deleted data leaves the
    /// log and the snapshots, however little the node writes. Each replica that has entries takes
    /// a snapshot whenever two fifths of that time have passed. At least 10 s; `Duration::MAX` turns it off.
    ///
    /// Two days by default, and off if [`snapshot_entries`](Self::snapshot_entries) or
    /// [`snapshot_bytes`](Self::snapshot_bytes) is above its default. The page `docs/embed/erase.md`
    /// lists the exceptions, and the other places where deleted data remains.
    #[doc(alias("GDPR", "erasure", "purge"))]
    #[must_use]
    pub fn log_age_max(mut self, time: Duration) -> Self {
        self.settings.engine.log_age_max = Some(time);
        self
    }

    /// Sets the most bytes of entries that [`log_retention`](Self::log_retention) keeps. On disk,
    /// the log also contains the entries since the last snapshot. 512 MiB by default.
    #[must_use]
    pub fn log_retention_bytes(mut self, bytes: u64) -> Self {
        self.settings.engine.log_retention_bytes = Some(bytes);
        self
    }

    /// Limits the bytes of snapshots that this node sends per second, to all others together. No
    /// limit by default.
    #[doc(alias("throttle", "rate limit"))]
    #[must_use]
    pub fn snapshot_bytes_per_second(mut self, bytes: u64) -> Self {
        self.settings.snapshot_bytes_per_second = Some(bytes);
        self
    }

    /// Sets how long a write to the log may take before the disk counts as stalled. The node then
    /// warns, and a leader transfers its leadership if another voter's disk is much faster. 3 s by default.
    #[must_use]
    pub fn disk_stall_timeout(mut self, timeout: Duration) -> Self {
        self.settings.engine.disk_stall_timeout = Some(timeout);
        self
    }

    /// Allows reads under a [lease](crate::Consistency::Lease), which need no message to other
    /// nodes. They are linearizable only while the clocks of all nodes gain or lose less than
    /// `clock_error_ppm` parts per million; `margin` shortens the lease in addition. A leader has a
    /// lease only if it and a majority of the voters have this setting. Off by default.
    #[doc(alias("leader lease", "LeaseRead"))]
    #[must_use]
    pub fn lease_reads(mut self, clock_error_ppm: u32, margin: Duration) -> Self {
        self.settings.engine.lease = Some(Lease { clock_error_ppm, margin });
        self
    }

    /// Records every event and effect of the consensus core, for the test kit to check and
    /// draw. The node waits for the sink, so it must be quick.
    #[must_use]
    pub fn trace(mut self, sink: Sink) -> Self {
        self.settings.engine.trace = Some(sink);
        self
    }

    /// Lets a batch wait up to 2 ms for the callers that were just answered. Use this if they are clients
    /// in other processes, whose next calls take a round trip to arrive.
    #[doc(alias("group commit", "linger"))]
    #[must_use]
    pub fn remote_callers(mut self) -> Self {
        self.settings.engine.callers = Callers::Remote;
        self
    }
}
